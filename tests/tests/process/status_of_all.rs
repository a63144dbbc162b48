//! `tribune status -all`, the first page and the metrics with several datacenters.

use serde_json::Value;
use tribune_tests::agent::{Agent, eventually};

/// dc1 with these arguments, and dc2 with those.
fn pair(of_first: &[&str], of_second: &[&str]) -> [Agent; 2] {
    let one = Agent::start_server("n1", "dc1", of_first);
    let join = format!("-retry-join-wan={}", one.wan);
    let own = ["-server", "-bootstrap", "-bind=127.0.0.1", "-datacenter=dc2", &join];
    let mut two = Agent::prepare_as("n2", &[&own, of_second].concat());
    two.spawn();
    eventually("dc2 has joined and has a leader", || {
        one.get("/v1/status/leader?dc=dc2").text().contains("127.0.0.1")
    });
    [one, two]
}

/// The exit code, and the row of dc2.
fn second_row(agent: &Agent) -> (Option<i32>, Value) {
    let output = agent.cli(&["status", "-all", "-format=json"]);
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(answer["Datacenter"], "dc1");
    (output.status.code(), answer["Datacenters"][1].clone())
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_single_datacenter_has_no_rows() {
    let agent = Agent::dev();
    assert!(!agent.run(&["status", "-all"]).contains("Worst problem"));
    assert!(!agent.run(&["status", "-all", "-format=json"]).contains("Datacenters"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn each_datacenter_has_a_row_and_a_silent_one_is_critical() {
    let [one, two] = pair(&["-ui"], &["-ui"]);
    eventually("dc2 is drained", || one.cli(&["datacenter", "drain", "dc2"]).status.success());
    eventually("dc2 has a copy", || second_row(&one).1["Federation"]["LagMillis"].is_u64());
    let output = one.cli(&["status", "-all"]);
    let text = String::from_utf8(output.stdout).unwrap();
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    assert!(text.contains(" primary 1 n1 - "), "{text}");
    assert!(text.contains(" follows dc1, drained 1 n2 "), "{text}");
    let output = one.cli(&["status", "-all", "-datacenter=dc2"]);
    assert!(!String::from_utf8(output.stdout).unwrap().contains("Worst problem"));

    assert!(one.get("/ui/dc1/status").text().contains(r#"data-status="../dc2/status""#));
    assert!(one.get("/ui/dc2/status").text().contains("<td>follows dc1, drained</td>"));
    let gauges = |agent: &Agent| {
        ["primary", "epoch", "drained", "lost_changes"]
            .map(|it| agent.gauge(&format!("consul.federation.{it}")) as u64)
    };
    assert_eq!([gauges(&one), gauges(&two)], [[1, 1, 0, 0], [0, 1, 1, 0]]);
    assert!(two.gauge("consul.federation.lag") < 60.0);

    two.freeze();
    assert_eq!(one.get("/ui/dc1/status").status, 200);
    let (code, row) = second_row(&one);
    assert_eq!((code, row["Severity"].as_str()), (Some(2), Some("critical")), "{row}");
    assert!(row["Headline"].as_str().unwrap().starts_with("It does not answer: "), "{row}");
    assert!(row["Federation"].is_null() && row["HasLeader"].is_null(), "{row}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_datacenter_with_its_own_tokens_is_unknown() {
    let [mut one, _two] = pair(&[], &[r#"-hcl=acl { enabled = true default_policy = "deny" }"#]);
    one.token = Some("5ec2e700-0000-4000-8000-000000000000".to_owned());
    eventually("dc2 refuses", || second_row(&one).1["Severity"] == "unknown");
    let (code, row) = second_row(&one);
    assert_eq!(code, one.cli(&["status"]).status.code(), "it belongs to another federation");
    assert!(row["Federation"].is_null() && row["HasLeader"].is_null(), "{row}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_secondary_that_has_never_copied_is_not_well() {
    let acl = r#"-hcl=primary_datacenter = "dc9" acl { enabled = true default_policy = "allow" }"#;
    let [one, _two] = pair(&[], &[acl]);
    let (code, row) = second_row(&one);
    assert_ne!(row["Severity"], "ok", "{row}");
    assert_ne!(code, Some(0));
}
