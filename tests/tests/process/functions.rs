//! The functions of templates, with data that changes or is unusual.

use serde_json::json;
use tribune_tests::agent::Agent;
use tribune_tests::delivery::Workplace;

fn register(agent: &Agent, name: &str, port: u16, status: &str) {
    let row = json!({
        "Node": format!("n{port}"), "Address": "10.0.0.1",
        "Service": { "Service": name, "Port": port, "Tags": ["www"] },
        "Check": { "Name": "probe", "Status": status },
    });
    assert_eq!(agent.put("/v1/catalog/register", row.to_string()).status, 200);
}

fn render(agent: &Agent, template: &str) -> String {
    let place = Workplace::new(agent.http);
    place.write("in", template);
    let (code, log) = place.run("template -once -timeout=30s -template=in:out", &[]);
    assert_eq!(code, Some(0), "{log}");
    place.read("out")
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_deleted_key_keeps_its_value_only_for_the_function_key() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    agent.put("/v1/kv/k", "5");
    place.write(
        "in",
        "{{key `k`}} {{keyOrDefault `k` `-`}} {{keyExists `k`}} {{len (service `s`)}}",
    );
    let running = place.spawn("template -template=in:out", &[]);
    place.expect("out", "5 5 true 0");
    agent.call("DELETE", "/v1/kv/k", b"");
    running.expect("is deleted, and keeps its last value");
    register(&agent, "s", 1, "passing");
    place.expect("out", "5 - false 1");
    agent.put("/v1/kv/k", "6");
    place.expect("out", "6 6 true 1");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_name_from_the_catalog_means_that_service() {
    let agent = Agent::dev();
    for (name, port) in ["a b|c?d", "pay.eu", "shop", "web@sha256", "www.shop"].into_iter().zip(1..)
    {
        register(&agent, name, port, "passing");
    }
    let template = "{{range services}}{{if .Tags}}{{range service .Name}}{{.Port}}{{end}}
        {{- range printf `www.%s@dc1|any` .Name | service}}{{.Port}} {{end}}{{end}}{{end}}
        {{- range service `www.shop`}}{{.Port}}{{end}}";
    assert_eq!(render(&agent, template), "11 22 33 44 55 3");
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_unknown_status_counts_as_critical() {
    let agent = Agent::dev();
    register(&agent, "s", 1, "unknown");
    let template = "{{len (service `s`)}} {{range service `s|any`}}{{.Status}}{{end}}";
    assert_eq!(render(&agent, template), "0 critical");
}
