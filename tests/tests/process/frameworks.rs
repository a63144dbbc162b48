//! Requests as the libraries of Spring, .NET and gateways send them. The vectors have those with a single answer.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;
use tribune_tests::agent::{Agent, Response, WAIT_MAX, eventually};
use tribune_tests::client::Client;
use tribune_tests::datacenter::{Datacenter, Mode};

fn json(response: &Response) -> Value {
    serde_json::from_slice(&response.body).unwrap()
}

/// A server, and a client agent of it.
fn agents() -> [Agent; 2] {
    let server = Agent::start_as("s1", &["-dev"]);
    let client =
        Agent::start_as("c1", &["-bind=127.0.0.1", &format!("-retry-join={}", server.lan)]);
    [server, client]
}

/// Sends a request, and returns when the server has parked it or has answered.
fn begin(server: &Agent, at: &Agent, method: &str, path: &str) -> Client {
    let mut client = Client::new(at.http, WAIT_MAX);
    client.send(method, path, b"").unwrap();
    eventually(path, || {
        let metrics = server.get("/v1/agent/metrics?format=prometheus");
        client.has_response(Duration::from_millis(50))
            || !metrics.text().contains("consul_agent_requests_pending 0\n")
    });
    client
}

/// Locks a new key. Returns the paths of another session's request for it, and of its release.
fn held_lock(server: &Agent) -> [String; 2] {
    let [holder, other] = [(); 2].map(|()| {
        let created = server.put("/v1/session/create", r#"{"NodeChecks":[]}"#);
        json(&created)["ID"].as_str().unwrap().to_owned()
    });
    assert_eq!(json(&server.put(&format!("/v1/kv/{holder}?acquire={holder}"), "")), true);
    [format!("acquire={other}"), format!("release={holder}")]
        .map(|it| format!("/v1/kv/{holder}?{it}"))
}

#[test]
#[ignore = "use .ci/run processes"]
fn only_queue_waits_for_a_lock_also_if_a_file_has_the_former_setting() {
    let all = Datacenter::start_with(Mode::Secure, |it| {
        it.add_argument("-hcl=acquire_ignores_wait = false");
    });
    let server = &all.servers[all.leader()];
    for agent in all.agents() {
        for parameters in ["wait=10m", "queue=0&wait=10m"] {
            let [acquire, _] = held_lock(server);
            assert_eq!(json(&agent.put(&format!("{acquire}&{parameters}"), "")), false);
        }
        for parameters in ["queue=10m", "wait=1ms&queue=10m"] {
            let [acquire, release] = held_lock(server);
            let token = agent.token.as_ref().unwrap();
            let mut waiter = Client::new(agent.http, WAIT_MAX);
            waiter.send("PUT", &format!("{acquire}&{parameters}&token={token}"), b"").unwrap();
            assert!(!waiter.has_response(Duration::from_millis(300)), "{parameters}");
            assert_eq!(json(&server.put(&release, "")), true);
            assert_eq!(json(&waiter.receive().unwrap()), true);
        }
    }
    all.client.expect_log("acquire_ignores_wait = false has no effect");
    let invalid = all.client.put(&format!("{}&queue=5", held_lock(server)[0]), "");
    assert!(invalid.status == 400 && invalid.text().contains("Invalid queue time"), "{invalid:?}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_write_that_leaves_the_answer_as_it_is_wakes_spring_and_gateways_at_a_client_agent() {
    let [server, client] = &agents();
    let instance =
        |node| format!(r#"{{"Node":"{node}","Address":"10.0.0.1","Service":{{"Service":"web"}}}}"#);
    let cases = [
        ("/v1/catalog/services?", "/v1/catalog/register", ["a", "b"].map(instance)),
        (
            "/v1/kv/config/shop,dev/?recurse&",
            "/v1/kv/config/shop/data",
            ["1", "2"].map(String::from),
        ),
    ];
    for (watched, written, [first, second]) in cases {
        assert_eq!(server.put(written, first).status, 200);
        let before = client.get(watched);
        let mut watch =
            begin(server, client, "GET", &format!("{watched}index={}&wait=10m", before.index()));
        assert_eq!(server.put(written, second).status, 200);
        let after = watch.receive().unwrap();
        assert!(
            after.body == before.body && before.index() < after.index(),
            "{before:?}\n{after:?}"
        );
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_redirect_keeps_all_parameters() {
    let agent = Agent::dev();
    for (sent, right) in [
        ("/v1/kv//a/b?raw&token=T", "/v1/kv/a/b?raw&token=T"),
        ("/v1/kv?token=T", "/v1/kv/?token=T"),
    ] {
        let response = agent.get(sent);
        assert_eq!((response.status, response.header("location")), (301, Some(right)));
    }
}

/// Sends the pieces on one connection with pauses between them, and returns the heads and bodies of all responses.
fn exchange(agent: &Agent, pieces: &[&[u8]]) -> String {
    let mut stream = TcpStream::connect(agent.http).unwrap();
    stream.set_nodelay(true).unwrap();
    stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
    for piece in pieces {
        stream.write_all(piece).unwrap();
        std::thread::sleep(Duration::from_millis(100));
    }
    let mut responses = String::new();
    stream.read_to_string(&mut responses).unwrap();
    responses
}

#[test]
#[ignore = "use .ci/run processes"]
fn each_request_of_a_connection_is_read_alike() {
    let agent = Agent::dev();
    let filter = b"GET /v1/catalog/nodes?filter=Node==\"s1\" HTTP/1.1\r\n\r\n";
    let chunked =
        b"PUT /v1/kv/<a> HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n3\r\n\"b\"\r\n0\r\n\r\n";
    let late_body = b"GET /v1/status/leader HTTP/1.1\r\nContent-Length: 2\r\n\r\n";
    let last = b"GET /v1/kv/<a>?raw HTTP/1.1\r\nConnection: close\r\n\r\n";
    let pipelined = [&filter[..], chunked, filter].concat();
    let responses = exchange(&agent, &[filter, filter, late_body, b"{}", &pipelined, last]);
    assert_eq!(responses.matches("HTTP/1.1 200").count(), 7, "{responses}");
    assert!(responses.ends_with("\r\n\"b\""), "{responses}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_response_says_that_the_connection_ends_after_a_body_that_is_too_long() {
    let agent = Agent::dev();
    for (method, status) in [("GET", 404), ("PUT", 413)] {
        let head = format!("{method} /v1/kv/a HTTP/1.1\r\nContent-Length: 9999999\r\n\r\n");
        let response = exchange(&agent, &[head.as_bytes()]);
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
        assert!(response.contains("\r\nConnection: close\r\n"), "{response}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_heartbeat_with_broken_text_counts_and_an_unknown_status_leaves_dns() {
    let agent = Agent::dev();
    agent.put("/v1/agent/check/register", r#"{"Name":"beat","TTL":"1h"}"#);
    let latin1 = b"{\"Status\":\"passing\",\"Output\":\"caf\xe9\"}";
    assert_eq!(agent.put("/v1/agent/check/update/beat", latin1).status, 200);
    let check = &json(&agent.get("/v1/agent/checks"))["beat"];
    assert_eq!([&check["Status"], &check["Output"]], ["passing", "caf\u{fffd}"]);

    for (status, is_found) in [("passing", true), ("unknown", false), ("PASSING", false)] {
        let rows = r#""Node":"n","Address":"10.0.0.1","Service":{"Service":"web"}"#;
        let body = format!(r#"{{{rows},"Check":{{"Name":"c","Status":"{status}"}}}}"#);
        assert_eq!(agent.put("/v1/catalog/register", body).status, 200);
        let answer = agent.dns(&tribune_tests::dns::question("web.service.consul"));
        assert_eq!(answer.windows(4).any(|it| it == [10, 0, 0, 1]), is_found, "{status}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn answers_have_the_fields_that_libraries_read() {
    let acl = r#"-hcl=acl { enabled = true, down_policy = "deny", tokens { initial_management = "root" } }"#;
    let agent = Agent::start(&["-dev", acl]);
    let itself = json(&agent.get("/v1/agent/self?token=root"));
    assert_eq!(itself["DebugConfig"]["NodeID"].as_str().unwrap(), itself["Config"]["NodeID"]);

    let own = json(&agent.get("/v1/acl/token/self?token=root"));
    let path =
        format!("/v1/acl/token/{}?token=root&expanded=true", own["AccessorID"].as_str().unwrap());
    assert_eq!(json(&agent.get(&path))["AgentACLDownPolicy"], "deny");
    let preview =
        agent.call("POST", "/v1/acl/templated-policy/preview/builtin/dns?token=root", b"{}");
    assert_eq!(json(&preview)["Description"], "What the templated policy grants");
}
