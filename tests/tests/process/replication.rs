//! Tests of replicating keys between datacenters, with agents as processes.

use serde_json::Value;
use tribune_tests::agent::{Agent, eventually};

use crate::accidents::finding;

mod promotion;

/// Returns the replication status of the prefix `config/` at an agent of the destination.
fn status(agent: &Agent) -> Value {
    let response = agent.get("/v1/operator/kv/replication");
    assert_eq!(response.status, 200, "{}", response.text());
    let status: Value = serde_json::from_slice(&response.body).unwrap();
    assert_eq!((&status["Enabled"], &status["SourceDatacenter"]), (&true.into(), &"dc1".into()));
    status["Prefixes"][0].clone()
}

fn value(agent: &Agent, key: &str) -> Option<String> {
    let response = agent.get(&format!("/v1/kv/{key}?raw"));
    (response.status == 200).then(|| response.text().to_owned())
}

#[test]
#[ignore = "use .ci/run processes"]
fn keys_are_replicated_after_restarts_of_both_sides() {
    let mut one = Agent::start_server("n1", "dc1", &[]);
    let join = format!("-retry-join-wan={}", one.wan);
    let follow = r#"kv_replication { source_datacenter = "dc1" prefixes = ["config/"] }"#;
    let mut two = Agent::start_server("m1", "dc2", &[&join, "-hcl", follow]);
    assert_eq!(one.put("/v1/kv/config/a", "1").text(), "true");
    assert_eq!(one.put("/v1/kv/other", "1").text(), "true");
    assert_eq!(two.put("/v1/kv/mine", "1").text(), "true");
    eventually("the key is replicated", || value(&two, "config/a").as_deref() == Some("1"));
    assert_eq!((value(&two, "other"), value(&two, "mine").as_deref()), (None, Some("1")));
    eventually("the replication is up to date", || status(&two)["LagIndex"] == 0);

    // The destination keeps its data while the source cannot be reached.
    one.kill();
    eventually("the status reports errors", || status(&two)["Errors"] != 0);
    assert_eq!(value(&two, "config/a").as_deref(), Some("1"));
    two.kill();
    one.spawn();
    one.wait_until_ready();
    assert_eq!(one.call("DELETE", "/v1/kv/config/a", b"").text(), "true");
    assert_eq!(one.put("/v1/kv/config/c", "3").text(), "true");
    two.spawn();
    two.wait_until_ready();
    eventually("the replication continues", || {
        value(&two, "config/a").is_none() && value(&two, "config/c").as_deref() == Some("3")
    });
    let shown = two.cli(&["kv", "replication"]);
    let shown = String::from_utf8(shown.stdout).unwrap();
    assert!(shown.contains("config/") && shown.contains("dc1"), "{shown}");
    assert!(one.get("/v1/operator/kv/replication").text().starts_with(r#"{"Enabled":false"#));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_datacenter_cannot_replicate_from_itself() {
    let follow = r#"kv_replication { source_datacenter = "dc1" prefixes = [""] }"#;
    let mut agent = Agent::prepare(&["-dev", "-hcl", follow]);
    agent.spawn();
    assert_eq!(agent.wait(), Some(1));
    assert!(
        agent.log().contains("kv_replication.source_datacenter cannot be dc1"),
        "{}",
        agent.log()
    );
}

/// Starts a server of dc2 that is joined with `source`.
fn start_beside(source: &Agent) -> Agent {
    let join = format!("-retry-join-wan={}", source.wan);
    Agent::start_server("m1", "dc2", &[&join, "-hcl=kv_history { prefix = \"\" }"])
}

/// Restarts a server that then copies a prefix from a datacenter, or nothing.
fn follow(server: &mut Agent, source: Option<(&str, &str)>) {
    server.kill();
    server.arguments.retain(|it| !it.contains("kv_replication"));
    if let Some((datacenter, prefix)) = source {
        server.add_argument(format!(
            "-hcl=kv_replication {{ source_datacenter = {datacenter:?} prefixes = [{prefix:?}] }}"
        ));
    }
    server.spawn();
    server.wait_until_ready();
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_replica_refuses_each_change_of_a_copy_and_nothing_else() {
    let mut one = Agent::start_server("n1", "dc1", &[]);
    let mut two = start_beside(&one);
    let session = two.put("/v1/session/create", "").json()["ID"].as_str().unwrap().to_owned();
    for server in [&one, &two] {
        server.put("/v1/kv/config/held", "1");
    }
    assert_eq!(two.put(&format!("/v1/kv/config/held?acquire={session}"), "1").text(), "true");
    one.put("/v1/kv/config/a", "1");
    follow(&mut two, Some(("dc1", "config/")));
    eventually("the key is copied", || value(&two, "config/a").is_some());
    let backup = two.get("/v1/snapshot");

    let txn = |verb: &str| {
        let own = r#"{"KV": {"Verb": "set", "Key": "mine"}}"#;
        format!(r#"[{own}, {{"KV": {{"Verb": "{verb}", "Key": "config/a"}}}}]"#)
    };
    let refuses_all = |two: &Agent| {
        for (method, path, body) in [
            ("PUT", "kv/config/a", ""),
            ("PUT", "kv/config/new?cas=0", ""),
            ("PUT", "kv/config/new?ttl=1m", ""),
            ("PUT", &format!("kv/config/leader?acquire={session}"), ""),
            ("PUT", &format!("kv/config/a?release={session}"), ""),
            ("DELETE", "kv/config/a", ""),
            ("DELETE", "kv/config/a?cas=1", ""),
            ("DELETE", "kv/config/a?recurse", ""),
            ("DELETE", "kv/?recurse", ""),
            ("PUT", &format!("history/rollback/config/a?to={}", backup.index()), ""),
            ("PUT", "txn", &txn("set")),
            ("PUT", "txn", &txn("delete-tree")),
        ] {
            let response = two.call(method, &format!("/v1/{path}"), body.as_bytes());
            assert_eq!(response.status, 400, "{method} {path}: {}", response.text());
            assert!(response.text().contains("-datacenter=dc1"), "{path}: {}", response.text());
        }
        let lock = two.cli(&["lock", "config/job", "true"]);
        assert!(String::from_utf8_lossy(&lock.stderr).contains("copies from"), "{lock:?}");
        assert_eq!((value(two, "config/a").as_deref(), value(two, "mine")), (Some("1"), None));
    };
    refuses_all(&two);
    assert_eq!(two.put("/v1/kv/config/b?dc=dc1", "2").text(), "true");
    eventually("a write at the source is copied", || value(&two, "config/b").is_some());

    // A new leader refuses them too, although it has never heard from the source.
    one.kill();
    follow(&mut two, Some(("dc1", "config/")));
    refuses_all(&two);
    for key in ["configs", "config", &format!("config/held?release={session}")] {
        assert_eq!(two.put(&format!("/v1/kv/{key}"), "1").text(), "true", "{key}");
    }
    assert_eq!(two.call("DELETE", "/v1/kv/configs?recurse", b"").text(), "true");
    assert_eq!(two.put("/v1/txn", txn("get")).status, 200);
    assert_eq!(two.put("/v1/snapshot", &backup.body).status, 200);

    // The operator takes over, and the returning source does not silently delete what was written then.
    follow(&mut two, None);
    assert_eq!(two.put("/v1/kv/config/meanwhile", "1").text(), "true");
    one.spawn();
    one.wait_until_ready();
    follow(&mut two, Some(("dc1", "config/")));
    assert!(finding(&two, "replication_paused").contains("config/meanwhile"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_prefix_without_a_slash_deletes_nothing_in_a_neighbouring_folder() {
    let one = Agent::start_server("n1", "dc1", &[]);
    let mut two = start_beside(&one);
    for key in ["app/a", "db_a"] {
        one.put(&format!("/v1/kv/{key}"), "1");
    }
    for key in ["apple/x", "app.bak", "db_old"] {
        two.put(&format!("/v1/kv/{key}"), "1");
    }
    follow(&mut two, Some(("dc1", "db_")));
    eventually("plain keys follow", || value(&two, "db_a").is_some());
    assert_eq!(value(&two, "db_old"), None);

    follow(&mut two, Some(("dc1", "app")));
    let paused = finding(&two, "replication_paused");
    assert!(paused.contains("apple/x") && paused.contains("app.bak"), "{paused}");
    assert!(value(&two, "apple/x").is_some());
    two.run(&["operator", "resume-replication"]);
    eventually("the keys follow", || value(&two, "app/a").is_some());
    assert_eq!(value(&two, "apple/x"), None);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_source_with_another_name_is_followed_only_if_it_has_the_copies() {
    let one = Agent::start_server("n1", "dc1", &[]);
    let mut two = start_beside(&one);
    let three = Agent::start_server("o1", "dc3", &[&format!("-retry-join-wan={}", one.wan)]);
    one.put("/v1/kv/config/a", "1");
    follow(&mut two, Some(("dc1", "config/")));
    eventually("the key is copied", || value(&two, "config/a").is_some());

    follow(&mut two, Some(("dc3", "config/")));
    assert!(finding(&two, "replication_paused").contains("config/a"));
    three.put("/v1/kv/config/a", "3");
    three.put("/v1/kv/config/b", "3");
    eventually("it resumes by itself", || value(&two, "config/b").is_some());

    follow(&mut two, Some(("dc1", "config/")));
    assert!(finding(&two, "replication_paused").contains("config/b"));
}
