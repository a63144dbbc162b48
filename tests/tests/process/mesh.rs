//! The data of the service mesh, where it needs a leader or the command line.

use std::{fs, thread};

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::cluster::Cluster;

/// The values of one field in the rows of a list.
fn column(rows: &Value, field: &str) -> Vec<String> {
    rows.as_array().unwrap().iter().map(|it| it[field].as_str().unwrap().to_owned()).collect()
}

fn get(agent: &Agent, path: &str) -> Value {
    serde_json::from_slice(&agent.get(path).body).unwrap()
}

#[test]
#[ignore = "use .ci/run processes"]
fn of_concurrent_writes_of_an_entry_only_the_intentions_of_one_remain() {
    let cluster = Cluster::start(3);
    let write_all = |query: &str, round: usize| {
        thread::scope(|scope| {
            let write = |n: usize| {
                let sources = json!([{ "Name": format!("s{round}-{n}"), "Action": "allow" }]);
                let entry =
                    json!({ "Kind": "service-intentions", "Name": "db", "Sources": sources });
                let (server, path) = (&cluster.servers[n % 3], format!("/v1/config{query}"));
                scope.spawn(move || server.put(&path, entry.to_string()).text() == "true")
            };
            let writes: Vec<_> = (0..12).map(write).collect();
            writes.into_iter().map(|it| usize::from(it.join().unwrap())).sum::<usize>()
        })
    };
    let server = &cluster.servers[0];
    for round in 0..5 {
        assert_eq!(write_all("", 2 * round), 12);
        let entry = get(server, "/v1/config/service-intentions/db");
        let sources = column(&get(server, "/v1/connect/intentions"), "SourceName");
        assert_eq!((sources.len(), &sources), (1, &column(&entry["Sources"], "Name")));
        assert_eq!(write_all(&format!("?cas={}", entry["ModifyIndex"]), 2 * round + 1), 1);
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_entry_of_the_configuration_creates_intentions_whose_deletion_changes_its_index() {
    let entry = r#"kind = "service-intentions" name = "db"
        sources = [{ name = "web" action = "allow" }, { name = "*" action = "deny" }]"#;
    let agent =
        Agent::start(&["-dev", &format!("-hcl=config_entries {{ bootstrap {{ {entry} }} }}")]);
    let sources = || column(&get(&agent, "/v1/connect/intentions"), "SourceName");
    eventually("the intentions exist", || sources() == ["web", "*"]);
    let index = || get(&agent, "/v1/config/service-intentions/db")["ModifyIndex"].to_string();
    let before = index();
    assert!(agent.cli(&["intention", "delete", "web", "db"]).status.success());
    let path = agent.dir().join("entry.hcl");
    fs::write(&path, entry).unwrap();
    let write = |index: &str| {
        agent.cli(&["config", "write", "-cas", "-modify-index", index, path.to_str().unwrap()])
    };
    assert!(!write(&before).status.success() && sources() == ["*"]);
    assert!(write(&index()).status.success() && sources() == ["web", "*"]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn usage_counts_the_instances_of_applications_and_of_the_mesh() {
    let agent = Agent::dev();
    agent.put(
        "/v1/agent/service/register",
        r#"{"Name": "web", "Port": 1, "Connect": {"SidecarService": {}}}"#,
    );
    let usage = |flag| {
        let output = agent.cli(&["operator", "usage", "instances", flag]).stdout;
        String::from_utf8(output).unwrap().split_whitespace().collect::<Vec<_>>().join(" ")
    };
    eventually("the catalog has all services", || {
        usage("-billable").ends_with("Services Service instances 3 1")
    });
    let all = usage("-all-datacenters");
    assert!(
        all.starts_with("Billable Service Instances Total: 1 dc1 Billable Service Instances: 1"),
        "{all}"
    );
    assert!(all.contains("dc1 connect-native 0 dc1 connect-proxy 1"), "{all}");
}
