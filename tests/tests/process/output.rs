//! The standard output of agents and commands.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use serde_json::json;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::delivery::Running;

#[test]
#[ignore = "use .ci/run processes"]
fn control_characters_in_names_reach_no_terminal() {
    let agent = Agent::dev();
    let text = "a\x1b[2J\nforged\u{9b}";
    let node = json!({ "Node": "n", "Address": "10.0.0.1", "NodeMeta": { "note": text },
        "Service": { "Service": "web", "Tags": [text] } });
    let key = json!([{ "KV": { "Verb": "set", "Key": text, "Value": "" } }]);
    for (path, body) in [("/v1/catalog/register", node), ("/v1/txn", key)] {
        assert_eq!(agent.put(path, body.to_string()).status, 200);
    }
    assert!(agent.cli(&["maint", "-enable", "-reason", text]).status.success());
    for command in [
        "catalog services -tags",
        "catalog nodes -detailed",
        "kv get -keys",
        "kv get -recurse",
        "maint",
    ] {
        let shown =
            String::from_utf8(agent.cli(&command.split(' ').collect::<Vec<_>>()).stdout).unwrap();
        assert!(shown.contains(r"a\u001b[2J\nforged\u009b"), "{command}: {shown:?}");
    }
    agent.put("/v1/kv/value", text);
    assert_eq!(agent.cli(&["kv", "get", "value"]).stdout, format!("{text}\n").as_bytes());
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_output_that_is_not_read_stops_nothing() {
    let agent = Agent::prepare(&["-dev"]);
    let mut running =
        Running::start(clean_command(&agent.binary).args(&agent.arguments).stdout(Stdio::piped()));
    let put = |path, body: &str| {
        agent.try_call("PUT", path, body.as_bytes()).is_ok_and(|it| it.status == 200)
    };
    eventually("the agent is ready", || put("/v1/kv/a", ""));
    // Each check adds its id to the log. Together they fill the pipe several times.
    let id = |n: usize| format!("{}{n}", "c".repeat(1_000));
    for n in 0..200 {
        let check = json!({ "ID": id(n), "Name": "c", "TTL": "1ms", "Status": "passing" });
        assert!(put("/v1/agent/check/register", &check.to_string()) && put("/v1/kv/a", ""), "{n}");
    }
    let mut lines = BufReader::new(running.child.stdout.take().unwrap()).lines();
    assert!(lines.any(|it| it.unwrap().contains(&id(199))));
}
