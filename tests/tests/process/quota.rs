//! The quota on the size of the state.

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::cluster::Cluster;

#[test]
#[ignore = "use .ci/run processes"]
fn a_server_with_little_memory_refuses_growth_and_restarts() {
    let mut server = Agent::prepare(&["-server", "-bootstrap-expect=1", "-bind=127.0.0.1"]);
    server.limit_memory(512 << 20);
    server.spawn();
    server.wait_until_ready();
    let value = vec![b'x'; 500_000];
    let stored = (0..1_000)
        .take_while(|n| server.put(&format!("/v1/kv/big/{n}"), &value).status == 200)
        .count();
    assert!((150..200).contains(&stored), "{stored}");
    let refusal = server.put("/v1/kv/big/more", &value);
    assert!(
        refusal.status == 507 && refusal.text().contains("limits.state_max_size"),
        "{}",
        refusal.text()
    );

    // The quota is now far below the state.
    server.kill();
    server.add_argument("-hcl=limits { state_max_size = 1000000 }");
    server.spawn();
    server.wait_until_ready();
    assert_eq!(server.get("/v1/kv/big/0?raw").body, value);
    assert_eq!(server.put("/v1/kv/small", "").status, 507);
    assert_eq!(server.call("DELETE", "/v1/kv/big/?recurse", b"").status, 200);
    assert_eq!(server.put("/v1/kv/big/more", &value).status, 200);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_cluster_warns_early_and_keeps_working_when_it_is_full() {
    let mut cluster = Cluster { servers: Vec::new() };
    for _ in 0..3 {
        let n = cluster.prepare(&[
            "-bootstrap-expect=3",
            "-ui",
            "-hcl=limits { state_max_size = 1000000 }",
        ]);
        cluster.servers[n].limit_memory(512 << 20);
        cluster.servers[n].spawn();
    }
    cluster.wait_until_ready();
    let first = &cluster.servers[0];
    let client = Agent::start_as("c1", &["-bind=127.0.0.1", &format!("-retry-join={}", first.lan)]);
    let web = json!({ "Name": "web", "Check": { "TTL": "1h", "Status": "passing" } });
    assert_eq!(client.put("/v1/agent/service/register", web.to_string()).status, 200);
    let session = client.put("/v1/session/create", r#"{"TTL": "1h", "NodeChecks": []}"#);
    let session =
        serde_json::from_slice::<Value>(&session.body).unwrap()["ID"].as_str().unwrap().to_owned();
    assert_eq!(client.put(&format!("/v1/kv/lock?acquire={session}"), "a").text(), "true");
    eventually("web is in the catalog", || {
        first.get("/v1/health/checks/web").text().contains("passing")
    });

    let mut keys = (0..).map(|n| format!("/v1/kv/fill/{n}"));
    keys.by_ref().take(8).for_each(|it| assert_eq!(client.put(&it, [0; 100_000]).status, 200));
    let finds = |kind| first.get("/v1/operator/diagnose").text().contains(kind);
    eventually("the diagnosis warns", || finds("state_large"));
    assert!(!finds("state_full"));
    for len in [10_000, 0] {
        assert!(keys.by_ref().take(500).any(|it| client.put(&it, vec![0; len]).status == 507));
    }
    eventually("the diagnosis says that the state is full", || finds("state_full"));
    assert!(
        first
            .get("/v1/agent/metrics?format=prometheus")
            .text()
            .contains("consul_state_quota_bytes 1000000")
    );
    eventually("the web interface says so", || {
        first.get("/ui/dc1/cluster").text().contains("limits.state_max_size")
    });

    let growth = [
        ("PUT", "/v1/kv/new-key", ""),
        ("PUT", "/v1/txn", r#"[{"KV": {"Verb": "set", "Key": "a-new-key", "Value": "eA=="}}]"#),
        ("PUT", "/v1/catalog/register", r#"{"Node": "new", "Address": "10.0.0.1"}"#),
        ("PUT", "/v1/session/create", ""),
        ("POST", "/v1/query", r#"{"Name": "new", "Service": {"Service": "web"}}"#),
        ("PUT", "/v1/config", r#"{"Kind": "service-defaults", "Name": "new"}"#),
    ];
    for agent in cluster.servers.iter().chain([&client]) {
        for (method, path, body) in growth {
            assert_eq!(agent.call(method, path, body.as_bytes()).status, 507, "{path}");
        }
        assert_eq!(agent.put(&format!("/v1/session/renew/{session}"), "").status, 200);
    }
    assert_eq!(client.put(&format!("/v1/kv/lock?release={session}"), "a").text(), "true");
    let update = json!({ "Status": "critical", "Output": "x".repeat(4_000) });
    assert_eq!(client.put("/v1/agent/check/update/service:web", update.to_string()).status, 200);
    eventually("web is critical", || {
        first.get("/v1/health/checks/web").text().contains("critical")
    });
    assert_eq!(client.call("DELETE", "/v1/kv/fill/0", b"").status, 200);
    assert_eq!(client.put("/v1/kv/new-key", "").status, 200);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_backup_may_be_a_little_above_the_quota() {
    let source = Agent::dev();
    for n in 0..10 {
        assert_eq!(source.put(&format!("/v1/kv/{n}"), vec![b'x'; 200_000]).status, 200);
    }
    source.run(&["snapshot", "save", source.dir().join("backup").to_str().unwrap()]);
    let backup = std::fs::read(source.dir().join("backup")).unwrap();
    for (quota, status) in [(1_970_000, 200), (1_000_000, 507)] {
        let setting = format!("-hcl=limits {{ state_max_size = {quota} }}");
        let response = Agent::start_server("n1", "dc1", &[&setting]).put("/v1/snapshot", &backup);
        assert_eq!(response.status, status, "{}", response.text());
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn restores_and_rollbacks_with_a_history_stay_within_the_quota() {
    let source = Agent::dev();
    let backups = b"ab".map(|byte| {
        for n in 0..10 {
            assert_eq!(source.put(&format!("/v1/kv/{n}"), vec![byte; 200_000]).status, 200);
        }
        source.get("/v1/snapshot").body
    });
    let settings = r#"-hcl=kv_history { prefix = "" } limits { state_max_size = 7000000 }"#;
    let mut server = Agent::start_server("n1", "dc1", &[settings]);
    for backup in backups.iter().cycle().take(6) {
        assert_eq!(server.put("/v1/snapshot", backup).status, 200);
        assert!(server.gauge("consul.state.bytes") < 7e6);
    }
    server.expect_log("old versions of keys are removed");
    server.kill();
    server.spawn();
    server.wait_until_ready();
    assert_eq!(server.get("/v1/history/versions/0").json().as_array().unwrap().len(), 2);

    let good = server.get("/v1/kv/0").index();
    assert_eq!(server.call("DELETE", "/v1/kv/?recurse", b"").text(), "true");
    let refusal = server.put(&format!("/v1/history/rollback/?recurse&to={good}"), "");
    assert!(refusal.status == 507 && refusal.text().contains("kv_history"), "{refusal:?}");
}
