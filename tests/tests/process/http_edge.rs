//! Tests of the HTTP server with requests that no client library would send.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::dns::{answer_count, question};
use tribune_tests::network::Network;

/// Sends `bytes`, and reads until the agent closes the connection or sends nothing for a while.
fn send(agent: &Agent, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(agent.http).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    // The agent may respond and close the connection before it has read everything.
    let _ = stream.write_all(bytes);
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    String::from_utf8_lossy(&answer).into_owned()
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_invalid_request_gets_an_error_status() {
    let agent = Agent::dev();
    let huge = format!("GET /v1/kv/a HTTP/1.1\r\nHost: x\r\nX: {}\r\n\r\n", "x".repeat(2 << 20));
    let cases: &[(&str, &str, u16)] = &[
        ("no version", "GET /v1/kv/a\r\n\r\n", 400),
        ("no request", "hello\r\n\r\n", 400),
        ("a negative length", "PUT /v1/kv/a HTTP/1.1\r\nContent-Length: -1\r\n\r\n", 400),
        ("a huge header", &huge, 431),
        ("a broken escape", "GET /v1/kv/p%zz HTTP/1.1\r\nConnection: close\r\n\r\n", 400),
    ];
    for (what, bytes, status) in cases {
        let answer = send(&agent, bytes.as_bytes());
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{what}: {answer:?}");
    }
    // The agent still serves other requests.
    assert_eq!(agent.put("/v1/kv/a", "1").text().trim(), "true");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_server_at_its_connection_limit_refuses_watchers_and_serves_short_requests() {
    let mut agent = Agent::prepare(&["-server", "-bootstrap-expect=1", "-bind=127.0.0.1"]);
    agent.limit_open_files(256);
    agent.spawn();
    agent.wait_until_ready();

    let mut writer = TcpStream::connect(agent.http).unwrap();
    let mut write = || {
        writer
            .write_all(b"PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n1")
            .unwrap();
        let mut answer = vec![0; 4_096];
        let len = writer.read(&mut answer).unwrap();
        assert!(answer[..len].starts_with(b"HTTP/1.1 200"), "{}", agent.log());
    };
    write();
    let idle: Vec<_> = (0..300).map(|_| TcpStream::connect(agent.http).unwrap()).collect();
    let ask = |path| send(&agent, format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes());
    eventually("an operator is served once", || {
        let answer = ask("/v1/operator/raft/configuration");
        answer.starts_with("HTTP/1.1 200") && answer.contains("Connection: close")
    });
    eventually("a watcher is refused", || {
        let answer = ask("/v1/kv/a?index=1");
        answer.starts_with("HTTP/1.1 503") && answer.contains("limit of open files")
    });
    assert_eq!(answer_count(&agent.dns_tcp(&question("consul.service.consul"))), 1);
    for _ in 0..100 {
        write();
    }
    drop(idle);
    eventually("clients are served again", || agent.is_ready());
}

/// The holder of a lock in Go watches it with such a read, and gives it up after any status but 500.
#[test]
#[ignore = "use .ci/run processes"]
fn a_stopping_agent_ends_a_waiting_read_with_a_status_that_clients_repeat() {
    let agent = Agent::dev();
    agent.put("/v1/kv/lock", "");
    let path = format!("/v1/kv/lock?consistent&index={}", agent.get("/v1/kv/lock").index());
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| agent.get(&path));
        eventually("the read waits", || {
            let metrics = agent.get("/v1/agent/metrics?format=prometheus");
            metrics.text().contains("consul_rpc_queries_blocking 1")
        });
        agent.signal("TERM");
        let ended = waiting.join().unwrap();
        assert_eq!(
            (ended.status, ended.text()),
            (500, "the agent is shutting down; ask another one")
        );
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn pipelined_requests_are_answered_in_order() {
    let agent = Agent::dev();
    let answer = send(
        &agent,
        b"PUT /v1/kv/p HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\none\
          GET /v1/kv/p?raw HTTP/1.1\r\nHost: x\r\n\r\n\
          GET /v1/kv/none HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
    );
    let at = |text: &str| answer.find(text).unwrap_or_else(|| panic!("{text}: {answer}"));
    assert!(at("true") < at("\r\n\r\none") && at("\r\n\r\none") < at("404 Not Found"), "{answer}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_value_that_is_too_large_is_refused_before_its_transfer() {
    let agent = Agent::dev();
    let refused = send(
        &agent,
        b"PUT /v1/kv/big HTTP/1.1\r\nHost: x\r\nContent-Length: 600000\r\nConnection: close\r\n\r\n",
    );
    assert!(refused.starts_with("HTTP/1.1 413"), "{refused}");
    assert!(refused.contains("limits.kv_max_value_size"), "{refused}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_client_that_sends_a_large_body_before_it_reads_gets_the_refusal() {
    let agent = Agent::dev();
    for path in ["/v1/txn", "/v1/kv/a"] {
        assert_eq!(agent.put(path, vec![b' '; 11 << 20]).status, 413, "{path}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn programs_read_the_release_of_consul_beside_that_of_tribune() {
    let agent = Agent::dev();
    let own = agent.get("/v1/agent/self").json();
    assert_eq!(
        own["Member"]["Tags"]["build"],
        agent.get("/v1/agent/members").json()[0]["Tags"]["build"]
    );
    assert!(agent.run(&["members"]).contains(env!("CARGO_PKG_VERSION")));
    assert_eq!([&own["Config"]["Version"], &own["Member"]["Tags"]["build"]], ["1.22.0", "1.22.0:"]);
    assert_eq!(own["Config"]["TribuneVersion"], env!("CARGO_PKG_VERSION"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn blocked_endpoints_and_restricted_writes_are_refused() {
    let rules = "http_config { block_endpoints = [\"/v1/agent/self\"], \
                 allow_write_http_from = [\"192.0.2.0/24\"] }";
    let mut agent = Agent::prepare(&["-dev", "-hcl", rules]);
    agent.spawn();
    eventually("the agent answers requests for keys", || {
        agent.try_call("GET", "/v1/kv/a", b"").is_ok_and(|it| it.status == 404)
    });
    for (path, blocked) in
        [("/v1/agent/self", true), ("/v1/agent/%73elf", true), ("/v1/kv/a", false)]
    {
        let answer = agent.get(path);
        assert_eq!(answer.status, if blocked { 403 } else { 404 }, "{path}");
        if blocked {
            assert_eq!(answer.text(), "Endpoint is blocked by agent configuration", "{path}");
        }
    }
    let refused = agent.put("/v1/kv/a", "1");
    assert_eq!((refused.status, refused.text().trim()), (403, "Access is restricted"));
    assert_eq!(agent.get("/v1/kv/a").status, 404, "nothing was written");
}

#[test]
#[ignore = "use .ci/run processes"]
fn health_is_a_single_word_for_clients_that_accept_text() {
    let agent = Agent::dev();
    assert_eq!(agent.put("/v1/agent/service/register", r#"{"Name":"web"}"#).status, 200);
    let head = "GET /v1/agent/health/service/name/web HTTP/1.1\r\nHost: x\r\nConnection: close\r\n";
    let json = send(&agent, format!("{head}\r\n").as_bytes());
    let text = send(&agent, format!("{head}Accept: text/plain\r\n\r\n").as_bytes());
    assert!(json.contains("AggregatedStatus"), "{json}");
    assert!(text.starts_with("HTTP/1.1 200") && text.ends_with("\r\n\r\npassing"), "{text}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn pages_of_other_sites_can_neither_write_nor_rebind_their_name() {
    let agent =
        Agent::start(&["-dev", "-hcl", r#"http_config { allowed_hosts = ["UI.example.com"] }"#]);
    for (line, headers, status) in [
        ("PUT /v1/kv/a", "Host: localhost\r\nSec-Fetch-Site: cross-site", 403),
        ("PUT /v1/kv/a", "Host: localhost\r\nOrigin: http://evil", 403),
        ("GET /v1/kv/a?token=x", "Host: evil.example\r\nAccept-Language: ä", 403),
        ("GET /ui/dc1/services", "Host: evil.example\r\nUser-Agent: Mozilla/5.0 Gecko", 403),
        ("GET /v1/kv/a", "Host: ui.example.com:8500\r\nAccept-Language: en", 404),
    ] {
        let request = format!("{line} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n");
        let answer = send(&agent, request.as_bytes());
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{request}{answer}");
    }
}

/// The status of a browser's request for the leader under the name `host`, from an address other than loopback.
fn status_for_browser(agent: &Agent, host: &str, more: &str) -> String {
    let browser = "Accept-Language: en\r\nConnection: close";
    let request =
        format!("GET /v1/status/leader HTTP/1.1\r\nHost: {host}:8500\r\n{more}{browser}\r\n\r\n");
    send(agent, request.as_bytes())[9..12].to_owned()
}

#[test]
#[ignore = "needs root and ip: use .ci/run processes"]
fn a_browser_on_another_machine_needs_an_own_name_of_an_open_agent() {
    let network = Network::create(1);
    let bind = format!("-bind={}", network.places[0].ip);
    let mut agent =
        Agent::prepare_at(network.places[0].clone(), "n1.example.org", &["-dev", &bind]);
    agent.spawn();
    agent.wait_until_ready();
    assert_eq!(status_for_browser(&agent, "other.example", ""), "403");
    assert_eq!(status_for_browser(&agent, "other.example", "X-Consul-Token: x\r\n"), "403");
    for host in ["10.1.2.3", "consul", "ui.internal", "consul.service.consul", "n1.example.org"] {
        assert_eq!(status_for_browser(&agent, host, ""), "200", "{host}");
    }
    let through_https = "Sec-Fetch-Site: same-origin\r\n";
    assert_eq!(status_for_browser(&agent, "other.example", through_https), "200");
    let program =
        b"GET /v1/status/leader HTTP/1.1\r\nHost: other.example\r\nConnection: close\r\n\r\n";
    assert!(send(&agent, program).starts_with("HTTP/1.1 200"));
}

#[test]
#[ignore = "needs root and ip: use .ci/run processes"]
fn a_browser_may_use_any_name_while_it_gets_nothing_without_a_token() {
    let network = Network::create(4);
    let all = Datacenter::start_at(Mode::Secure, &network.places, |_| {});
    let signed_in = format!("X-Consul-Token: {}\r\n", all.client.token.as_ref().unwrap());
    for agent in all.agents() {
        assert_eq!(status_for_browser(agent, "other.example", ""), "200");
    }
    all.client.run(&["acl", "token", "update", "-id=anonymous", "-service-identity=web"]);
    for agent in all.agents() {
        for token in ["", "X-Consul-Token: anonymous\r\n"] {
            eventually("the name is refused", || {
                status_for_browser(agent, "other.example", token) == "403"
            });
        }
        assert_eq!(status_for_browser(agent, "other.example", &signed_in), "200");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_request_for_another_agent_obeys_the_restrictions_of_that_agent() {
    let local_only = r#"http_config { allow_write_http_from = ["127.0.0.0/8"] }"#;
    let server = Agent::start(&["-dev", "-hcl", local_only]);
    let blocked = r#"http_config { block_endpoints = ["/v1/agent/service"] }"#;
    let join = format!("-retry-join={}", server.lan);
    let client = Agent::start_as("n2", &["-bind=127.0.0.1", &join, "-hcl", blocked]);
    let maintenance = "/v1/agent/maintenance?enable=true";
    assert_eq!(client.put(&format!("{maintenance}&agent=n1"), "").text(), "Access is restricted");
    assert_eq!(server.put(&format!("{maintenance}&agent=n2"), "").status, 200);
    assert_eq!(server.put("/v1/agent/service/deregister/a?agent=n2", "").status, 403);
}

#[test]
#[ignore = "use .ci/run processes"]
fn what_a_body_can_create_a_path_can_remove_and_durations_may_be_floating_numbers() {
    let agent = Agent::dev();
    assert_eq!(agent.put("/v1/agent/service/register", r#"{"Name":"a","ID":"a\tb"}"#).status, 200);
    assert_eq!(agent.put("/v1/txn", r#"[{"KV":{"Verb":"set","Key":"a\nb"}}]"#).status, 200);
    assert_eq!(agent.put("/v1/agent/service/deregister/a%09b", "").status, 200);
    assert_eq!(agent.call("DELETE", "/v1/kv/a%0Ab", b"").status, 200);
    assert_eq!(agent.get("/v1/agent/services").json(), serde_json::json!({}));
    assert_eq!(
        (agent.get("/v1/kv/a?keys").status, agent.put("/v1/kv/a%0Ab", "").status),
        (404, 400)
    );

    assert_eq!(agent.put("/v1/session/create", r#"{"LockDelay":2000000000.0}"#).status, 200);
    assert_eq!(agent.get("/v1/session/list").json()[0]["LockDelay"], 2_000_000_000_u64);
    assert_eq!(agent.put("/v1/session/create", r#"{"LockDelay":-1.0}"#).status, 400);
}
