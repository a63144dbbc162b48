//! Tests of the load generator.

use std::process::{Command, Stdio};

use serde_json::Value;
use tribune_tests::agent::{Agent, binary, eventually, signal};
use tribune_tests::child::clean_command;

#[test]
#[ignore = "use .ci/run processes"]
fn all_workloads_succeed_and_remove_only_their_own_data() {
    let agent = Agent::dev();
    agent.put("/v1/kv/tribune-bench-other/keys/0", "kept");
    let (code, rows, log) = run(&agent, &["-duration=200ms"]);
    assert_eq!((code, rows.len()), (0, 6), "{log}");
    assert!(rows.iter().all(|it| it["successes"] != 0 && it["errors"] == 0), "{rows:?}");
    assert_eq!(keys(&agent), ["tribune-bench-other/keys/0"]);
    assert!(!agent.get("/v1/catalog/nodes").text().contains("tribune-bench"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn refused_requests_are_errors_and_the_cleanup_outlasts_a_rate_limit() {
    let limit = r#"-hcl=limits { request_limits { mode = "enforcing", write_rate = 1 } }"#;
    let agent = Agent::start(&["-dev", limit]);
    let (code, rows, log) = run(&agent, &["-duration=500ms", "write"]);
    assert_eq!(code, 2, "{log}");
    assert_ne!(rows[0]["errors"], 0);
    assert_eq!(keys(&agent), [""; 0]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_dns_answer_without_the_service_is_no_success() {
    let (code, rows, log) = run(&Agent::dev(), &["-domain=example", "dns"]);
    assert_eq!((code, rows.len()), (2, 0));
    assert!(log.contains("Cannot start: DNS"), "{log}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_interrupted_run_removes_its_keys() {
    let agent = Agent::dev();
    let mut child = bench(&agent, &["-duration=1h", "write"]).spawn().unwrap();
    eventually("the keys exist", || 1 < keys(&agent).len());
    signal(&child, "INT");
    assert_eq!(child.wait().unwrap().code(), Some(2));
    assert_eq!(keys(&agent), [""; 0]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_fleet_gets_each_change_and_removes_its_nodes() {
    let agent = Agent::durable();
    let flags = ["-agents=40", "-services=10", "-views=3", "-duration=300ms", "-confirm", "fleet"];
    let (code, rows, log) = run(&agent, &flags);
    assert_eq!(code, 0, "{log}");
    let counts: Vec<_> =
        rows.iter().map(|it| format!("{} {}", it["workload"], it["successes"])).collect();
    let want = r#""register" 40, "subscribe" 40, "commit" 30, "deliver" 30, "reconnect" 40"#;
    assert_eq!(counts.join(", "), want);
    assert!(!agent.get("/v1/catalog/nodes").text().contains("tribune-bench"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_fleet_beyond_the_limit_on_connections_names_the_limit() {
    let (code, _, log) = run(&Agent::durable(), &["-agents=120", "-timeout=3s", "fleet"]);
    assert!(code != 0 && log.contains("rpc_max_conns_per_client"), "{log}");
}

/// Returns the exit code, the results and the standard error.
fn run(agent: &Agent, arguments: &[&str]) -> (i32, Vec<Value>, String) {
    let output = bench(agent, arguments).output().unwrap();
    let log = String::from_utf8(output.stderr).unwrap();
    (output.status.code().unwrap(), serde_json::from_slice(&output.stdout).expect(&log), log)
}

fn bench(agent: &Agent, arguments: &[&str]) -> Command {
    let mut command = clean_command(binary());
    command.args(["bench", "-format=json", "-keys=10", "-connections=4", "-watchers=5"]);
    command.arg(format!("-http-addr={}", agent.http)).arg(format!("-dns-addr={}", agent.dns));
    command.args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn keys(agent: &Agent) -> Vec<String> {
    let response = agent.get("/v1/kv/tribune-bench?keys");
    if response.status == 404 { Vec::new() } else { serde_json::from_str(response.text()).unwrap() }
}
