//! Feature flags through a client agent: tokens in headers, revalidation, the clock, and the loss of the leader.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::SystemTime;

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, Response, eventually, parse};
use tribune_tests::cluster::Cluster;
use tribune_tests::delivery::Workplace;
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
#[ignore = "use .ci/run processes"]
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
#[ignore = "use .ci/run processes"]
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
#[ignore = "use .ci/run processes"]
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
#[ignore = "use .ci/run processes"]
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

const FILE: &str = "
metadata: { team: shop, tier: 1 }
$evaluators:
  staff: { var: staff }
  half: { if: [$ref: staff, on, fractional: [var: company, [on, 50], [off, 50]]] }
flags:
  - &first
    key: dark
    state: ENABLED
    variants: { on: 1, off: 0 }
    targeting: { $ref: half }
    metadata: { tier: 2 }
  - { <<: *first, key: secret }
";

#[test]
#[ignore = "use .ci/run processes"]
fn a_file_of_flagd_is_imported_whole_or_not_at_all() {
    let founder = Founder::start();
    let client = founder.join_client("c1");
    let place = Workplace::new(client.http);
    let run = |command: &str, token: &str, more: &[&str]| {
        place.run(&format!("flags {command} -token={token}"), more)
    };
    let limited = founder.new_token(r#"key "flags/dark" { policy = "write" }"#);
    let many = (0..127).map(|n| format!("  - {{ <<: *first, key: f{n} }}\n"));
    for (text, token, want) in [
        (FILE.to_owned(), &limited, "Permission denied"),
        (FILE.replace("key: secret", "key: dark"), &founder.token, "Two flags"),
        (FILE.replace("key: secret", "key: a/b"), &founder.token, "without a slash"),
        (FILE.replace("$ref: staff", "$ref: half"), &founder.token, "refers to itself"),
        (FILE.replace("$ref: staff", "$ref: none"), &founder.token, "no rule \"none\""),
        (FILE.replace("off: 0", "off: no"), &founder.token, "different types"),
        (FILE.replace("off: 0", "on: 0"), &founder.token, "line 10: the key \"on\" is repeated"),
        (FILE.to_owned() + &String::from_iter(many), &founder.token, "-in-parts"),
    ] {
        place.write("in", text);
        let (code, log) = run("import", token, &["in"]);
        assert!(code == Some(1) && log.contains(want), "{want}: {log}");
    }
    assert!(run("export", &founder.token, &[]).1.contains("has no flags"));
    assert_eq!(run("import -in-parts", &founder.token, &["in"]).1.matches("Imported").count(), 129);
}

#[test]
fn users_keep_their_variants_through_import_and_export() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    let ask = |set: &str, user: u8| {
        let body = json!({ "context": { "targetingKey": format!("user-{user}") } }).to_string();
        agent.call("POST", &format!("/v1/flags/{set}{ALL}/dark"), body.as_bytes())
    };
    place.write("in", format!("\u{feff}{}", FILE.replace('\n', "\r\n")));
    for set in ["a", "b"] {
        assert_eq!(place.run("flags import -set", &[set, "in"]).0, Some(0));
        // These are the highest bits of `MurmurHash3` for `darkuser-0` and so on, inverted.
        assert_eq!(
            String::from_iter((0..24).map(|it| value(&ask(set, it)).to_string())),
            "010001100110011011011101"
        );
        assert_eq!(
            ask(set, 0).text().parse::<Value>().unwrap()["metadata"],
            json!({ "team": "shop", "tier": 2 })
        );
        place.write("in", place.run("flags export -set", &[set]).1);
    }
    place.run("flags import -hash=cbor in", &[]);
    assert!(place.run("flags export", &[]).1.contains("flagd will divide its users anew"));
    agent.put(
        "/v1/kv/flags/mixed",
        r#"{"state":"ENABLED","variants":{"a":1,"b":""},"defaultVariant":"a"}"#,
    );
    let (code, log) = place.run("flags export", &[]);
    assert!(
        code == Some(0) && log.contains("\"mixed\": The variants have different types"),
        "{log}"
    );
}
