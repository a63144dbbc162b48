//! What stays when an agent restarts, and what happens when names and ids are unusual.

use std::fs;

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::cluster::Cluster;

fn get(agent: &Agent, path: &str) -> Value {
    serde_json::from_slice(&agent.get(path).body).unwrap_or_default()
}

#[test]
#[ignore = "use .ci/run processes"]
fn tags_from_the_catalog_survive_a_restart_of_the_agent() {
    let server = Agent::durable();
    let join = format!("-retry-join={}", server.lan);
    let service = r#"-hcl=service { name = "ov" tags = ["standby"] enable_tag_override = true }"#;
    let mut client = Agent::start_as("c1", &["-bind=127.0.0.1", &join, service]);
    let registered = r#"{"Name": "api", "Tags": ["standby"], "EnableTagOverride": true}"#;
    assert_eq!(client.put("/v1/agent/service/register", registered).status, 200);
    let services = || get(&server, "/v1/catalog/node/c1")["Services"].take();
    eventually("the catalog has both", || services().as_object().is_some_and(|it| it.len() == 2));
    for name in ["ov", "api"] {
        let service = json!({ "Service": name, "Tags": ["active"], "EnableTagOverride": true });
        let body = json!({ "Node": "c1", "SkipNodeUpdate": true, "Service": service });
        assert_eq!(server.put("/v1/catalog/register", body.to_string()).status, 200);
    }
    client.kill();
    client.add_argument(r#"-hcl=service { name = "new" }"#);
    client.spawn();
    eventually("the agent has written its services", || services().get("new").is_some());
    for name in ["ov", "api"] {
        assert_eq!(services()[name]["Tags"], json!(["active"]), "{name}");
    }
    assert_eq!(client.put("/v1/agent/service/register", registered).status, 200);
    eventually("a new registration counts", || services()["api"]["Tags"] == json!(["standby"]));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_server_keeps_its_new_name_when_the_old_one_leaves() {
    let mut cluster = Cluster::start(3);
    let (leader, renamed) = (cluster.leader(), cluster.follower());
    let (old, join) = (format!("n{}", renamed + 1), cluster.servers[leader].lan);
    let server = &mut cluster.servers[renamed];
    server.kill();
    server.arguments.retain(|it| !it.starts_with("-node="));
    server.add_argument("-node=other");
    server.add_argument(format!("-retry-join={join}"));
    server.spawn();
    let leader = &cluster.servers[leader];
    let status = |name: &str| {
        let path = format!("/v1/agent/members?filter=Name=={name}");
        get(leader, &path)[0]["Status"].as_u64()
    };
    eventually("the old name has failed", || status("other") == Some(1) && status(&old) == Some(4));
    assert!(leader.cli(&["force-leave", &old]).status.success());
    eventually("the old name has left", || status(&old) == Some(3));
    let peers = String::from_utf8(leader.cli(&["operator", "raft", "list-peers"]).stdout).unwrap();
    assert!(peers.contains("other") && peers.matches("true").count() == 3, "{peers}");
    eventually("all three are healthy", || {
        let health = get(leader, "/v1/operator/autopilot/health");
        health["FailureTolerance"] == 1 && health.to_string().contains(r#""Name":"other""#)
    });
    eventually("the catalog has only the new name", || {
        get(leader, "/v1/health/node/other")[0]["Status"] == "passing"
            && get(leader, &format!("/v1/catalog/node/{old}")).is_null()
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_check_id_of_two_services_gets_a_warning() {
    let agent = Agent::dev();
    let service = |name| json!({ "Name": name, "Check": { "CheckID": "alive", "TTL": "1h" } });
    for name in ["a", "b"] {
        assert_eq!(agent.put("/v1/agent/service/register", service(name).to_string()).status, 200);
    }
    eventually("the warning", || agent.log().contains("a service has lost its check"));
    let path = agent.dir().join("a.json");
    let file = json!({ "data_dir": "d", "bind_addr": "127.0.0.1", "services": [service("a"), service("b")] });
    fs::write(&path, file.to_string()).unwrap();
    let output = agent.cli(&["validate", path.to_str().unwrap()]);
    let warnings = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && warnings.contains(r#"check "alive": defined more"#),
        "{output:?}"
    );
}

#[test]
#[ignore = "use .ci/run processes"]
fn commands_make_no_key_with_dots_as_a_segment_but_reach_an_imported_one() {
    let agent = Agent::dev();
    let errors = |arguments: &[&str]| String::from_utf8(agent.cli(arguments).stderr).unwrap();
    agent.run(&["kv", "delete", "-recurse", "/"]);
    agent.run(&["kv", "put", "app/..db.", "old"]);
    for key in ["app/tmp/../..db.", "./app/x", "app/./", ".", ".."] {
        assert!(errors(&["kv", "put", key, "new"]).contains("segment . or .."), "{key}");
    }
    let import = r#"[{ "key": "..", "value": "b25seS1kb3Rz" }]"#;
    assert!(errors(&["kv", "import", "-prefix=./app", import]).contains("segment . or .."));
    assert!(errors(&["kv", "delete", "app/./..db."]).contains("this name for app/..db."));
    assert_eq!(get(&agent, "/v1/kv/?keys"), json!(["app/..db."]));

    agent.run(&["kv", "import", import]);
    assert!(agent.get("/ui/dc1/kv/").text().contains("kv/=..\""));
    for page in ["=..", "=../edit"] {
        assert!(agent.get(&format!("/ui/dc1/kv/{page}")).text().contains("only-dots"), "{page}");
    }
    agent.run(&["kv", "delete", ".."]);
    assert_eq!(get(&agent, "/v1/kv/?keys"), json!(["app/..db."]));
}

#[test]
#[ignore = "use .ci/run processes"]
fn commands_reach_names_with_empty_segments_and_dots() {
    let agent = Agent::dev();
    let run = |arguments: &[&str]| {
        let output = agent.cli(arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let keys = ["../a", "a/./b", "a///b/", "a//b"];
    run(&["kv", "delete", "-recurse", "/"]);
    run(&["kv", "import", r#"[{ "key": "../a" }, { "key": "a/./b" }]"#]);
    for key in keys {
        run(&["kv", "put", key, "x"]);
        assert_eq!(run(&["kv", "get", key]), "x\n");
    }
    let export = run(&["kv", "export"]);
    run(&["kv", "delete", "-recurse", "/"]);
    run(&["kv", "import", &export]);
    assert_eq!(get(&agent, "/v1/kv/?keys"), json!(keys));

    run(&["services", "register", "-name=a", "-id=/ns/a/b"]);
    assert!(get(&agent, "/v1/agent/services").get("/ns/a/b").is_some());
    run(&["services", "deregister", "-id=/ns/a/b"]);
    assert_eq!(get(&agent, "/v1/agent/services"), json!({}));
}
