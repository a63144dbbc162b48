//! Feature flags through a client agent: tokens in headers, revalidation, the clock, and the loss of the leader.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::SystemTime;

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, Response, eventually, parse};
use tribune_tests::cluster::Cluster;
use tribune_tests::secure::Founder;

const ALL: &str = "/ofrep/v1/evaluate/flags";

/// Sends a POST with one further header.
fn post(agent: &Agent, path: &str, header: &str) -> Response {
    let mut stream = TcpStream::connect(agent.http).unwrap();
    let head = format!("POST {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{header}\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    parse(&response).unwrap()
}

fn value(response: &Response) -> Value {
    assert_eq!(response.status, 200, "{}", response.text());
    response.text().parse::<Value>().unwrap()["value"].take()
}

fn client(server: &Agent, setting: &str) -> Agent {
    let join = format!("-retry-join={}", server.lan);
    let mut client = Agent::prepare_as("c1", &["-bind=127.0.0.1", &join, "-hcl", setting]);
    client.spawn();
    eventually("the client agent has a server", || {
        client.try_call("GET", "/v1/kv/none", b"").is_ok_and(|it| it.status == 404)
    });
    client
}

#[test]
fn a_token_gets_only_the_flags_whose_keys_it_may_read() {
    let founder = Founder::start();
    let client = founder.join_client("c1");
    for key in ["acme/dark", "acme/secret", "other/dark"] {
        assert!(founder.cli("kv put", &[&format!("flags/{key}"), "true"]).contains("Success"));
    }
    let token = founder.new_token(
        r#"key_prefix "flags/acme/" { policy = "read" } key "flags/acme/secret" { policy = "deny" }"#,
    );
    let path = |set: &str, name: &str| format!("/v1/flags/{set}{ALL}{name}");
    for header in ["X-API-Key:", "Authorization: Bearer", "X-Consul-Token:"] {
        let ask = |set, name| post(&client, &path(set, name), &format!("{header} {token}"));
        assert_eq!(value(&ask("acme", "/dark")), true, "{header}");
        let refused = [ask("acme", "/secret"), ask("other", "/dark"), ask("other", "/none")];
        assert_eq!(refused.map(|it| it.status), [403; 3], "{header}");
        let dark =
            json!({ "key": "dark", "value": true, "variant": "default", "reason": "STATIC" });
        assert_eq!(ask("acme", "").text(), json!({ "flags": [dark] }).to_string());
        assert_eq!(ask("other", "").text(), r#"{"flags":[]}"#);
    }
    assert_eq!(post(&client, &path("acme", "/dark"), "Accept: */*").status, 403);
    assert_eq!(post(&client, &path("acme", "/dark"), "X-API-Key: wrong").status, 403);
    // The header is no token for other endpoints.
    let key = format!("X-API-Key: {}", founder.token);
    assert_eq!(post(&client, "/v1/operator/raft/transfer-leader", &key).status, 403);
}

#[test]
fn a_set_is_sent_again_only_if_its_results_have_changed() {
    let server = Agent::durable();
    let client = client(&server, "");
    server.put("/v1/kv/flags/dark", "true");
    let tag = client.call("POST", ALL, b"").header("etag").unwrap().to_owned();
    let again = || post(&client, ALL, &format!("If-None-Match: {tag}"));
    server.put("/v1/kv/flags/dark", "true\r\n");
    let same = again();
    assert_eq!((same.status, same.header("etag"), same.text()), (304, Some(&*tag), ""));
    server.put("/v1/kv/flags/dark", "false");
    eventually("the view of the client agent has the change", || again().status != 304);
    let changed = again();
    assert!(changed.status == 200 && changed.header("etag").is_some_and(|it| it != tag));
}

#[test]
fn rules_see_the_time_of_the_server() {
    let agent = Agent::dev();
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let is_today = json!({ "<": [now - 3_600, { "var": "$flagd.timestamp" }, now + 3_600] });
    let variants = json!({ "true": "today", "false": "another day" });
    let flag = json!({ "state": "ENABLED", "variants": variants, "targeting": is_today });
    agent.put("/v1/kv/flags/sale", flag.to_string());
    assert_eq!(value(&agent.call("POST", &format!("{ALL}/sale"), b"")), "today");
    assert!(agent.get("/ui/dc1/flags/?context=%7B%7D").text().contains("&quot;today&quot;"));
}

#[test]
fn a_client_that_may_not_write_gets_flags_while_there_is_no_leader() {
    let mut cluster = Cluster::start(3);
    let last = cluster.follower();
    let setting = r#"http_config { allow_write_http_from = ["10.0.0.0/8"] }
        limits { per_token { mode = "enforcing", write_rate = 0.001 } }"#;
    let client = client(&cluster.servers[last], setting);
    assert_eq!(client.put("/v1/kv/flags/dark", "false").status, 403);
    let path = format!("{ALL}/dark?token=a");
    cluster.servers[last].put("/v1/kv/flags/dark", "true");
    eventually("the follower has the flag", || {
        cluster.servers[last].call("POST", &path, b"").status == 200
    });

    (0..3).filter(|it| *it != last).for_each(|it| cluster.servers[it].kill());
    eventually("the client agent uses the last server, which knows no leader", || {
        client.call("POST", &path, b"").header("x-consul-knownleader") == Some("false")
    });
    for _ in 0..20 {
        assert_eq!(value(&client.call("POST", &path, b"")), true);
    }
}
