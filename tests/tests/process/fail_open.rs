//! A broken check fails all instances of a service: the findings, and failing open.

use serde_json::json;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::delivery::Workplace;
use tribune_tests::dns::{answer_count, question};

const PASSING: &str = "/v1/health/service/web?passing";

fn set_checks(agent: &Agent, verb: &str) {
    for n in 0..5 {
        let path =
            format!("/v1/agent/check/{verb}/service:web-{n}?note=certificate+{n}+has+expired");
        assert_eq!(agent.put(&path, "").status, 200);
    }
}

fn set_fail_open(agent: &Agent, is_on: bool) {
    let entry = json!({ "Kind": "service-defaults", "Name": "web", "FailOpen": is_on });
    assert_eq!(agent.put("/v1/config", entry.to_string()).text(), "true");
}

/// Waits until each way to look the service up has this number of instances.
fn expect_instances(all: &Datacenter, place: &Workplace, count: usize) {
    for agent in [&all.client, &all.servers[0]] {
        for path in [PASSING.to_owned(), format!("{PASSING}&stale"), format!("{PASSING}&cached")] {
            eventually(&path, || agent.get(&path).json().as_array().unwrap().len() == count);
        }
        assert_eq!(
            agent.get("/v1/query/q/execute").json()["Nodes"].as_array().unwrap().len(),
            count
        );
    }
    for name in ["web.service.consul", "q.query.consul"] {
        eventually(name, || {
            usize::from(answer_count(&all.client.dns_tcp(&question(name)))) == count
        });
    }
    place.expect("out", &count.to_string());
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_broken_check_is_reported_and_the_operator_lets_the_service_fail_open() {
    let all = Datacenter::start_with(Mode::Secure, |it| it.add_argument("-ui"));
    let client = &all.client;
    for n in 0..5 {
        let service = json!({ "Name": "web", "ID": format!("web-{n}"), "Address": format!("10.0.0.{n}"), "Check": { "TTL": "1h" } });
        assert_eq!(client.put("/v1/agent/service/register", service.to_string()).status, 200);
    }
    client.call(
        "POST",
        "/v1/query",
        br#"{"Name":"q","Service":{"Service":"web","OnlyPassing":true}}"#,
    );
    let place = Workplace::new(client.http);
    place.write("in", "{{ service `web` | len }}");
    let _template = place.spawn_at(client, "template -template=in:out", &[]);
    set_checks(client, "pass");
    expect_instances(&all, &place, 5);

    set_checks(client, "fail");
    expect_instances(&all, &place, 0);
    let diagnosis = || client.run(&["operator", "diagnose"]);
    for kind in ["mass_failure", "service_down"] {
        eventually(kind, || diagnosis().contains(kind));
        eventually("the metric has the finding", || {
            let metrics = all.servers[all.leader()].get("/v1/agent/metrics?format=prometheus");
            metrics.text().lines().any(|it| it.contains(kind) && it.contains(r#"subject="web""#))
        });
    }
    assert!(diagnosis().contains("has expired"), "{}", diagnosis());

    set_fail_open(client, true);
    expect_instances(&all, &place, 5);
    assert_eq!(client.get(PASSING).header("x-mass-failure"), Some("fail-open"));
    assert!(client.get("/ui/dc1/services").text().contains("Failing open."));
    eventually("the finding says so", || diagnosis().contains("It fails open"));
    client.put("/v1/agent/service/maintenance/web-0?enable=true", "");
    expect_instances(&all, &place, 4);
    set_fail_open(client, false);
    expect_instances(&all, &place, 0);

    set_fail_open(client, true);
    client.put("/v1/agent/check/pass/service:web-1", "");
    expect_instances(&all, &place, 1);
    eventually("the finding ends", || !diagnosis().contains("service_down"));
    assert!(!client.get("/ui/dc1/services").text().contains("Failing open."));
}
