//! `tribune services list` and `tribune services show`, beside real DNS answers.

use std::collections::BTreeSet;
use std::fs;

use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::dns::{addresses, question};

use crate::tls::text;

fn show(agent: &Agent, name: &str) -> String {
    text(agent.cli(&["services", "show", "-no-consumers", name]))
}

/// Registers an instance on a node without an agent. `check` is the id and the status of a check.
fn register(agent: &Agent, service: &str, number: usize, (check, status): (&str, &str)) {
    let of_service = if check == "http" { service } else { "" };
    let instance = json!({
        "Node": format!("{service}-n{number}"), "Address": format!("10.0.0.{number}"),
        "Service": { "Service": service, "Port": 80 },
        "Check": { "CheckID": check, "Name": check, "ServiceID": of_service, "Status": status, "Output": "503", "Notes": "new disk" },
    });
    assert_eq!(agent.put("/v1/catalog/register", instance.to_string()).status, 200);
}

#[test]
#[ignore = "use .ci/run processes"]
fn each_reason_for_a_missing_instance_is_named() {
    let all = Datacenter::start(Mode::Secure);
    let (client, mut second) = (&all.client, all.add_client("c2"));
    register(client, "web", 1, ("http", "passing"));
    register(client, "web", 2, ("http", "critical"));
    register(client, "web", 3, ("_node_maintenance", "critical"));
    register(client, "订单", 1, ("http", "passing"));
    second.put("/v1/agent/service/register", r#"{"Name":"web","ID":"web-on-c2"}"#);
    second.kill();
    let file = client.dir().join("refused.hcl");
    fs::write(&file, r#"service { name = "web" id = "no-token" }"#).unwrap();
    let mut third = all.add_client("c3");
    third.kill();
    third.add_argument(format!("-config-file={}", file.display()));
    third.spawn();
    for wanted in [
        "web.service.consul: 1 of 5 instances in DNS",
        r#"check "http" is critical: 503"#,
        "its node is in maintenance: new disk",
        "its node has failed",
        "no: the servers refuse the registration: Permission denied",
    ] {
        eventually(wanted, || show(client, "web").contains(wanted));
    }
    assert!(show(client, "订单").contains("DNS cannot carry the name"));
    client.put("/v1/agent/service/register", r#"{"Name":"typo","Address":"a..b"}"#);
    assert!(addresses(&client.dns(&question("typo.service.consul"))).is_empty());
    assert!(show(client, "typo").contains("neither an IP address nor a valid host name"));
    let operator = format!("-token={}", client.new_token("operator", r#"operator = "read""#));
    eventually("the finding hides the service", || {
        let diagnosis = text(client.cli(&["operator", "diagnose", &operator]));
        assert!(!diagnosis.contains("no-token"), "{diagnosis}");
        diagnosis.contains("The servers refuse changes of c3")
    });
    let unknown = client.cli(&["services", "show", "wep"]);
    assert_eq!(unknown.status.code(), Some(1));
    assert!(text(unknown).contains(r#"No service has the name "wep". Did you mean "web"?"#));
    let list: Value = client.run(&["services", "list", "-format=json"]).parse().unwrap();
    let web = list.as_array().unwrap().iter().find(|it| it["Name"] == "web").unwrap();
    assert_eq!([&web["Instances"], &web["InDNS"], &web["Refused"]], [4, 1, 1]);

    assert!(
        show(&all.servers[0], "web")
            .contains("has no DNS token, and the anonymous one lacks service:read")
    );
    client.run(&["acl", "set-agent-token", "dns", "does-not-exist"]);
    assert!(show(client, "web").contains("DNS token of c1 has expired, or does not exist"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn without_a_leader_the_command_shows_the_last_state() {
    let mut all = Datacenter::start(Mode::Secure);
    register(&all.client, "web", 1, ("http", "passing"));
    let kept = all.server_of_client();
    eventually("the server has it", || show(&all.servers[kept], "web").contains("web-n1"));
    for position in (0..3).filter(|it| *it != kept) {
        all.servers[position].kill();
    }
    eventually("it knows no leader", || all.client.get("/v1/status/leader").text() == r#""""#);
    let output = text(all.client.cli(&["services", "show", "web"]));
    for wanted in ["1 of 1 instance in DNS", "has no leader", "2 of 4 agents answered"] {
        assert!(output.contains(wanted), "{output}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_command_agrees_with_dns_for_random_catalogs_and_tokens() {
    let all = Datacenter::start(Mode::Secure);
    let client = &all.client;
    let check = prop::sample::select(&[
        ("http", "passing"),
        ("http", "passing"),
        ("http", "warning"),
        ("http", "critical"),
        ("disk", "critical"),
        ("_node_maintenance", "critical"),
    ]);
    let instances = prop::collection::vec((check, prop::bool::weighted(0.8)), 1..6);
    let cases = (instances, prop::bool::weighted(0.85), any::<bool>());
    let mut runner = TestRunner::deterministic();
    for round in 0..30 {
        let (instances, reads_service, fails_open) = cases.new_tree(&mut runner).unwrap().current();
        let (name, mut rules) =
            (format!("s{round}"), r#"node "c1" { policy = "read" }"#.to_owned());
        rules.extend(reads_service.then(|| format!(r#" service "{name}" {{ policy = "read" }}"#)));
        for (number, (check, reads_node)) in instances.into_iter().enumerate() {
            register(client, &name, number, check);
            rules.extend(
                reads_node.then(|| format!(r#" node "{name}-n{number}" {{ policy = "read" }}"#)),
            );
        }
        client.put(
            "/v1/config",
            json!({ "Kind": "service-defaults", "Name": name, "FailOpen": fails_open }).to_string(),
        );
        client.run(&["acl", "set-agent-token", "dns", &client.new_token(&name, &rules)]);

        let shown: Value = client
            .run(&["services", "show", "-no-consumers", "-format=json", &name])
            .parse()
            .unwrap();
        let listed =
            shown["Instances"].as_array().unwrap().iter().filter(|it| it["Reason"].is_null());
        let listed: BTreeSet<_> =
            listed.map(|it| it["Address"].as_str().unwrap().to_owned()).collect();
        let answer = client.dns_tcp(&question(shown["DNSName"].as_str().unwrap()));
        let answered: BTreeSet<_> = addresses(&answer).iter().map(ToString::to_string).collect();
        assert_eq!(listed, answered, "{shown:#}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_failing_check_is_shown_beside_zones_tokens_and_fail_open() {
    let all = Datacenter::start_with(Mode::Secure, |it| {
        it.add_argument(r#"-hcl=locality { zone = "a" }"#);
    });
    let client = &all.client;
    for (node, zone, status) in
        [("w1", "b", "passing"), ("w2", "a", "passing"), ("w3", "c", "critical")]
    {
        let instance = json!({
            "Node": node, "Address": "10.0.0.1", "Service": { "Service": "web", "Locality": { "Zone": zone } },
            "Check": { "Name": "http", "ServiceID": "web", "Status": status, "Output": "refused" },
        });
        assert_eq!(client.put("/v1/catalog/register", instance.to_string()).status, 200);
    }
    register(client, "open", 1, ("http", "critical"));
    register(client, "drained", 1, ("disk", "critical"));
    register(client, "drained", 1, ("_node_maintenance", "critical"));
    for output in [show(client, "drained"), client.run(&["services", "list"])] {
        assert!(
            output.contains(r#""disk" is critical"#) && output.contains("in maintenance"),
            "{output}"
        );
    }
    for entry in [
        json!({ "Kind": "service-resolver", "Name": "web", "PrioritizeByLocality": { "Mode": "failover" } }),
        json!({ "Kind": "service-defaults", "Name": "open", "FailOpen": true }),
    ] {
        assert_eq!(client.put("/v1/config", entry.to_string()).status, 200);
    }
    // The server has no token for DNS.
    for (agent, remarks) in [(client, 0), (&all.servers[0], 1)] {
        let (list, web) = (agent.run(&["services", "list"]), show(agent, "web"));
        assert!(
            list.contains("is critical: refused") && list.contains("is critical: 503"),
            "{list}"
        );
        assert!(!list.contains("zones") && web.contains("is critical: refused"), "{list}{web}");
        assert_eq!([list, web].map(|it| it.matches("has no DNS token").count()), [remarks; 2]);
    }
}
