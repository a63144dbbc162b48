//! `tribune top`, and the consumers of services and keys.

use std::io::Write as _;
use std::net::UdpSocket;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tribune_tests::agent::{Agent, WAIT_MAX, eventually};
use tribune_tests::client::Client;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::delivery::Workplace;
use tribune_tests::dns::{answer_count, question};
use tribune_tests::ports::Ports;
use tribune_xds::client::{Kind, request};

use crate::tls::text;

const READER: &str = r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }
    key_prefix "" { policy = "read" } query_prefix "" { policy = "read" }"#;
const WEB: &str = "/v1/operator/consumers/service/web";

fn get(agent: &Agent, path: &str, token: &str) -> u16 {
    let separator = if path.contains('?') { '&' } else { '?' };
    agent.get(&format!("{path}{separator}token={token}")).status
}

/// Each consumer as its token's description, its protocol and its number of watches.
fn consumers(agent: &Agent, path: &str) -> Vec<String> {
    let found = agent.get(path).json();
    let row = |it: &Value| {
        let [token, protocol] = ["Description", "Protocol"].map(|name| it[name].as_str().unwrap());
        format!("{token} {protocol} {}", it["Watches"]).trim().to_owned()
    };
    let mut rows: Vec<_> = found["Consumers"].as_array().unwrap().iter().map(row).collect();
    rows.sort();
    rows
}

#[track_caller]
fn expect_consumers(agent: &Agent, path: &str, wanted: &[&str]) {
    eventually(&format!("{path} has {wanted:?}"), || consumers(agent, path) == wanted);
}

/// Follows a name over xDS until the result is dropped.
fn follow(port: u16, name: &str, token: &str) -> Runtime {
    let (runtime, first) =
        (Runtime::new().unwrap(), request(Kind::Endpoints, &[name], token, "", None));
    runtime.spawn(async move {
        let socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let (mut sender, connection) = h2::client::handshake(socket).await.unwrap();
        let head = http::Request::post(format!("http://localhost{}", tribune_xds::PATH));
        let (_response, mut stream) = sender.send_request(head.body(()).unwrap(), false).unwrap();
        stream.send_data(first, false).unwrap();
        _ = connection.await;
    });
    runtime
}

#[test]
#[ignore = "use .ci/run processes"]
fn each_kind_of_consumer_is_listed_and_a_stopped_agent_is_missing() {
    let all = Datacenter::start(Mode::Secure);
    let (ports, mut second) = (Ports::reserve(), all.add_client("c2"));
    second.kill();
    second.add_argument(format!("-xds-port={}", ports.list()[0]));
    second.spawn();
    second.wait_until_ready();
    let client = &all.client;
    client.put("/v1/agent/service/register", r#"{"Name":"web"}"#);
    client.put("/v1/kv/shop/db/host", "a");
    client.call("POST", "/v1/query", br#"{"Name":"q","Service":{"Service":"web"}}"#);
    let [cached, blocking, template, xds, query] =
        ["cached", "blocking", "template", "xds", "query"].map(|it| client.new_token(it, READER));
    let unused = client.run(&["services", "show", "web"]);
    assert!(
        unused.contains("No consumer in the last") && unused.contains("5 of 5 agents"),
        "{unused}"
    );

    // The cache of the client agent answers these.
    for _ in 0..20 {
        assert_eq!(answer_count(&client.dns(&question("web.service.consul"))), 1);
        assert_eq!(get(client, "/v1/health/service/web?cached", &cached), 200);
    }
    assert_eq!(get(&all.servers[0], "/v1/query/q/execute", &query), 200);
    let mut watcher = Client::new(second.http, WAIT_MAX);
    watcher
        .send("GET", &format!("/v1/catalog/service/web?index=99999&token={blocking}"), b"")
        .unwrap();
    let place = Workplace::new(client.http);
    place.write("in", "{{ service `web` | len }} {{ key `shop/db/host` }}");
    let running = place.spawn("template -template=in:out", &["-consul-token", &template]);
    place.expect("out", "1 a");
    let stream = follow(ports.list()[0], "web", &xds);
    let open = [
        "DNS 0",
        "blocking HTTP 1",
        "cached HTTP 0",
        "query HTTP 0",
        "template HTTP 1",
        "xds xDS 1",
    ];
    expect_consumers(client, WEB, &open);
    expect_consumers(client, "/v1/operator/consumers/kv/shop/", &["template HTTP 1"]);
    assert!(client.run(&["kv", "consumers", "shop/db/"]).contains(r#"token "template""#));
    assert!(client.run(&["kv", "consumers", "other/"]).starts_with("No consumer"));
    let lookups = client.get(WEB).json()["Consumers"].as_array().unwrap().clone();
    let lookups = lookups.iter().find(|it| it["Protocol"] == "DNS").unwrap();
    assert!(0.25 <= lookups["RequestsPerSecond"].as_f64().unwrap(), "{lookups}");

    drop((watcher, running, stream));
    let closed = open.map(|it| it.replace('1', "0"));
    expect_consumers(client, WEB, &closed.each_ref().map(String::as_str));

    for (signal, reason) in [("STOP", "c2 (no answer)"), ("KILL", "c2 (failed)")] {
        second.signal(signal);
        eventually(reason, || {
            let output = client.run(&["kv", "consumers", "other/"]);
            assert!(!output.contains("No consumer") || output.contains("5 of 5"), "{output}");
            output.starts_with("Unknown")
                && output.contains("4 of 5")
                && (output.contains(reason) || output.contains("failed"))
        });
    }
    second.kill();
    second.spawn();
    second.wait_until_ready();
    eventually("the restart limits the answer", || {
        let coverage = &client.get(WEB).json()["Coverage"];
        coverage["Answered"] == 5 && coverage["LimitedBy"] == "c2"
    });
    second.run(&["leave"]);
    eventually("it has left", || client.run(&["services", "show", "web"]).contains("c2 (left)"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_caller_that_polls_in_a_loop_is_first_among_twenty() {
    let all = Datacenter::start(Mode::Secure);
    let (client, is_done) = (&all.client, &AtomicBool::new(false));
    let tokens: Vec<_> = (0..20).map(|it| client.new_token(&format!("app-{it}"), READER)).collect();
    // So busy an agent sends its reads there.
    let server = &all.servers[all.leader()];
    let first = |agent: &Agent, flags: &[&str]| {
        let top: Value = agent.run(&[&["top", "-format=json"], flags].concat()).parse().unwrap();
        let (caller, target) = (&top["Callers"][0], &top["Targets"][0]);
        json!([caller["Description"], caller["Node"], target["Name"]])
    };
    thread::scope(|scope| {
        for (number, token) in tokens.iter().enumerate() {
            let (folder, pause) = if number == 7 { ("hot", 0) } else { ("calm", 2_000) };
            let path = format!("/v1/kv/{folder}/a?token={token}");
            let mut connection = Client::new(client.http, WAIT_MAX);
            scope.spawn(move || {
                // The limit ends the test if an assertion fails.
                for _ in (0..60_000 / (1 + pause)).take_while(|_| !is_done.load(Relaxed)) {
                    connection.call("GET", &path, b"").unwrap();
                    thread::sleep(Duration::from_millis(pause));
                }
            });
        }
        let places: [(_, &[_]); 4] =
            [(client, &[]), (client, &["-all"]), (server, &["-node=c1"]), (server, &[])];
        for (agent, flags) in places {
            eventually("it is first", || first(agent, flags) == json!(["app-7", "c1", "hot/"]));
        }
        let table = client.run(&["top"]);
        assert!(table.lines().nth(3).unwrap().contains(r#"token "app-7""#), "{table}");
        is_done.store(true, Relaxed);
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_tenant_learns_nothing_about_another() {
    let all = Datacenter::start_with(Mode::Secure, |it| it.add_argument("-ui"));
    let client = &all.client;
    let rules = |name: &str| {
        format!(
            r#"service "{name}" {{ policy = "read" }} key_prefix "{name}/" {{ policy = "read" }} node_prefix "" {{ policy = "read" }}"#
        )
    };
    let [ours, theirs] = ["ours", "theirs"].map(|it| client.new_token(it, &rules(it)));
    let operator = client.new_token("operator", &format!(r#"{} operator = "read""#, rules("ours")));
    for (name, token) in [("ours", &ours), ("theirs", &theirs)] {
        client.put("/v1/agent/service/register", json!({ "Name": name }).to_string());
        assert_eq!(get(client, &format!("/v1/health/service/{name}"), token), 200);
    }
    let mut watcher = Client::new(client.http, WAIT_MAX);
    watcher.send("GET", &format!("/v1/kv/theirs/a?index=99999&token={theirs}"), b"").unwrap();
    let output = |token: &str, command: &str, rest: &[&str]| {
        let (words, token) = (Vec::from_iter(command.split(' ')), format!("-token={token}"));
        text(client.cli(&[&words[..], &[&token], rest].concat()))
    };
    eventually("the watch is counted", || {
        output(&operator, "top -all", &["-sort=watches"]).contains("hidden keys")
    });
    for token in [&ours, &operator] {
        for (command, rest) in [
            ("top", &["-limit=50"][..]),
            ("top -all -format=json", &["-limit=50"]),
            ("services list", &[]),
            ("services show", &["ours"]),
            ("kv consumers", &["ours/"]),
        ] {
            let output = output(token, command, rest);
            assert!(!output.contains("theirs"), "{command}: {output}");
        }
        for path in [
            "/v1/dns/service/theirs",
            "/v1/operator/consumers/service/theirs",
            "/v1/operator/consumers/kv/",
            "/ui/dc1/services/theirs?consumers",
        ] {
            assert_eq!(get(client, path, token), 403, "{path}");
        }
    }
    assert!(output(&ours, "top", &[]).contains("operator:read"));
    assert!(output(&ours, "services show", &["ours"]).contains("Its consumers are unknown"));
    assert!(output(&operator, "services show", &["ours"]).contains("Used by\nCaller"));
    assert!(!output(&ours, "services show", &["thiers"]).contains("theirs"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_caller_in_another_datacenter_is_a_consumer_where_the_service_is() {
    let one = Agent::start_server("n1", "dc1", &[]);
    let two = Agent::start_server("m1", "dc2", &[&format!("-retry-join-wan={}", one.wan)]);
    two.put("/v1/agent/service/register", r#"{"Name":"web"}"#);
    eventually("the datacenters are joined", || {
        one.get("/v1/health/service/web?dc=dc2").status == 200
    });
    assert_eq!(answer_count(&one.dns(&question("web.service.dc2.consul"))), 1);
    let query = br#"{"Name":"q","Service":{"Service":"web","Failover":{"Datacenters":["dc2"]}}}"#;
    one.call("POST", "/v1/query", query);
    assert_eq!(one.get("/v1/query/q/execute").json()["Datacenter"], "dc2");
    let there = one.run(&["services", "show", "-datacenter=dc2", "web"]);
    assert!(there.starts_with("web.service.dc2.consul: 1 of 1 instance in DNS"), "{there}");
    assert_eq!(there.matches("from another datacenter").count(), 3, "{there}");
    assert_eq!(consumers(&one, WEB), ["HTTP 0"], "only the query looks in dc1");
}

#[test]
#[ignore = "use .ci/run processes"]
fn distinct_names_and_callers_leave_the_memory_flat() {
    let agent = Agent::durable();
    let flood = |numbers: std::ops::Range<u32>| {
        for first in numbers.step_by(50) {
            let socket =
                UdpSocket::bind((std::net::Ipv4Addr::from(0x7f01_0000 + first / 50), 0)).unwrap();
            socket.set_read_timeout(Some(WAIT_MAX)).unwrap();
            for number in first..first + 50 {
                socket
                    .send_to(&question(&format!("name-{number}.service.consul")), agent.dns)
                    .unwrap();
            }
            for _ in 0..50 {
                socket.recv(&mut [0; 512]).unwrap();
            }
        }
        agent.resident()
    };
    let (full, later) = (flood(0..150_000), flood(150_000..450_000));
    assert!(later < full + (8 << 20), "{full} and then {later} bytes");
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_finding_names_the_client_whose_unfinished_uploads_fill_the_budget() {
    let agent = Agent::start(&["-dev", "-hcl=limits { requests_max_size = 4194304 }"]);
    let head = "PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nUser-Agent: uploader\r\nContent-Length: 500000\r\n\r\n";
    let upload = |_| {
        let mut stream = std::net::TcpStream::connect(agent.http).unwrap();
        stream.write_all(head.as_bytes()).unwrap();
        stream
    };
    let _open: Vec<_> = (0..30).map(upload).collect();
    eventually("a request is refused", || {
        agent.get("/v1/operator/diagnose").text().contains("memory_full")
    });
    let diagnosis = agent.get("/v1/operator/diagnose");
    assert!(diagnosis.text().contains("(127.0.0.1, HTTP, uploader)"), "{}", diagnosis.text());
}

#[test]
fn the_debug_log_has_the_client_and_the_request_without_secrets() {
    let agent = Agent::start(&["-dev", "-log-level=debug"]);
    agent.get("/v1/kv/a?token=first-secret&index=0&acquire=second-secret");
    for mistyped in ["/v1/kv/a?index=0?token=", "/v1/kv/a&token=", "/ui/dc1/acls/tokens/"] {
        agent.get(&format!("{mistyped}third-secret"));
    }
    agent.dns(&question("Web.service.consul"));
    agent.expect_log("path=/v1/kv/a status=404 parameters=index=0&acquire client=127.0.0.1");
    agent.expect_log(
        "name=web.service.consul kind=A status=\"Non-Existent Domain\" client=127.0.0.1",
    );
    assert!(!agent.log().contains("-secret"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_template_is_a_consumer_only_of_what_it_reads() {
    let all = Datacenter::start(Mode::Secure);
    let (client, place) = (&all.client, Workplace::new(all.client.http));
    for key in ["billing/u", "shop/c", "app/a/x"] {
        client.put(&format!("/v1/kv/{key}"), "1");
    }
    let keys =
        "{{ key `billing/u` }}{{ key `shop/c` }}{{ range tree `app/a` }}{{ .Value }}{{ end }}";
    place.write("in", format!("{keys} {{{{ len services }}}} {{{{ service `consul` | len }}}}"));
    let _template = place.spawn_at(client, "template -template=in:out", &[]);
    place.expect("out", "111 1 3");
    let of = |path: &str| consumers(client, &format!("/v1/operator/consumers/{path}"));
    for path in ["kv/billing/", "kv/app/a/", "service/consul"] {
        eventually(path, || of(path).iter().any(|it| it.ends_with("HTTP 1")));
    }
    for path in ["kv/legacy/", "kv/app/old/", "service/web"] {
        assert_eq!(of(path), [""; 0], "{path}");
    }
}
