//! What a mistaken or curious client must not cause: secrets in logs, and answers about rows that it may not see.

use std::fs;

use serde_json::json;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};

fn with_logs(agent: &mut Agent) {
    let path = agent.dir().join("audit.json");
    agent
        .add_argument(format!("-hcl=audit {{ enabled = true, sink \"a\" {{ path = {path:?} }} }}"));
    agent.add_argument("-log-level=debug");
}

fn logs(agent: &Agent) -> String {
    fs::read_to_string(agent.dir().join("audit.json")).unwrap() + &agent.log()
}

#[test]
#[ignore = "use .ci/run processes"]
fn no_log_has_a_secret_that_stands_in_the_wrong_place() {
    let all = Datacenter::start_with(Mode::Secure, with_logs);
    let token = all.client.put("/v1/acl/token", "{}").json();
    let [secret, accessor] = ["SecretID", "AccessorID"].map(|it| token[it].as_str().unwrap());
    let paths = [
        "/v1/acl/token/@",
        "/v1/acl/policy/@",
        "/v1/kv/a&token=@",
        "/v1/kv/a%3Ftoken%3D@",
        "/v1/kv/@",
        "/v1/kv/@?token=@",
        "/v1/session/info/@",
        "/v1/catalog/service/web?tag=@&dc=@",
        "/ui/dc1/acls/tokens/@",
    ];
    for agent in [&all.client, &all.servers[0]] {
        for path in paths {
            agent.get(&path.replace('@', secret));
            Agent::call_at(agent.http, "PUT", &path.replace('@', secret), b"").unwrap();
        }
        agent.dns(&tribune_tests::dns::question(&format!("{secret}.query.consul")));
        agent.get(&format!("/v1/acl/token/{accessor}"));
        agent.get("/v1/kv/the-end");
        eventually("the logs are written", || 3 <= logs(agent).matches("the-end").count());
    }
    for agent in all.agents() {
        let logs = logs(agent);
        assert_eq!(logs.lines().find(|it| it.contains(&secret[9..])), None);
    }
    assert!(logs(&all.servers[0]).contains(&format!("/v1/acl/token/{accessor}")));
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_commands_say_that_no_token_has_an_accessor() {
    let all = Datacenter::start(Mode::Secure);
    let token = all.client.put("/v1/acl/token", "{}").json();
    let run = |verb, field: &str| {
        let id = format!("-id={}", token[field].as_str().unwrap());
        let output = all.client.cli(&["acl", "token", verb, &id]);
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    };
    let (is_success, error) = run("delete", "SecretID");
    assert!(!is_success && error.contains("this is the secret of a token"), "{error}");
    let (_, hint) = run("read", "SecretID");
    assert!(hint.contains("No token has this accessor") && !hint.contains("mistyped"), "{hint}");
    assert_eq!(run("delete", "AccessorID"), (true, String::new()));
    let (is_success, warning) = run("delete", "AccessorID");
    assert!(is_success && warning.contains("nothing was deleted"), "{warning}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_right_guess_about_a_hidden_service_gets_the_answer_of_a_wrong_one() {
    let all = Datacenter::start(Mode::Secure);
    let tenant = all.client.new_token("north", r#"service_prefix "north-" { policy = "write" }"#);
    let index = all.client.get("/v1/catalog/services").index();
    let service = json!({ "Service": "pay", "Meta": { "dsn": "k7q2" } });
    let instance = json!({ "Node": "far", "Address": "10.0.0.1", "Service": service });
    assert_eq!(all.client.put("/v1/catalog/register", instance.to_string()).status, 200);
    let [right, wrong] = ["k7q2", "k8q2"].map(|guess| {
        let filter = format!("filter=Service.Meta.dsn=={guess}&token={tenant}");
        let path = format!("/v1/changes/health/?index={index}&wait=1s&{filter}");
        let answer = Agent::call_at(all.client.http, "GET", &path, b"").unwrap();
        let header = answer.header("x-consul-results-filtered-by-acls").map(str::to_owned);
        (answer.status, answer.text().to_owned(), header)
    });
    assert_eq!((right.0, &right), (200, &wrong));
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_entry_needs_to_read_the_services_to_which_it_newly_sends_calls() {
    let all = Datacenter::start(Mode::Secure);
    let tenant = all.client.new_token("north", r#"service_prefix "north-" { policy = "write" }"#);
    let entries = |target: &str| {
        let target = json!({ "Service": target });
        [
            json!({ "Kind": "service-resolver", "Name": "north-a", "Redirect": target }),
            json!({ "Kind": "service-resolver", "Name": "north-b", "Failover": { "*": { "Targets": [target] } } }),
            json!({ "Kind": "service-splitter", "Name": "north-c", "Splits": [target] }),
            json!({ "Kind": "service-router", "Name": "north-d", "Routes": [{ "Destination": target }] }),
        ]
        .map(|it| it.to_string())
    };
    let path = format!("/v1/config?token={tenant}");
    let write =
        |it: String| Agent::call_at(all.client.http, "PUT", &path, it.as_bytes()).unwrap().status;
    assert_eq!(entries("south-web").map(write), [403; 4]);
    assert_eq!(entries("north-web").map(write), [200; 4]);
    assert_eq!(entries("south-web").map(|it| all.client.put("/v1/config", it).status), [200; 4]);
    assert_eq!(entries("south-web").map(write), [200; 4]);
}
