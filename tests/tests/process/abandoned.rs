//! Clients that give up a request, and those that only have no more to send.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::thread;
use std::time::Duration;

use serde_json::json;
use tribune_tests::agent::{Agent, WAIT_MAX, eventually};
use tribune_tests::client::Client;
use tribune_tests::datacenter::{Datacenter, Mode};

fn request(agent: &Agent, method: &str, path: &str, body: &str) -> String {
    let (token, len) = (agent.token.as_deref().unwrap_or_default(), body.len());
    format!(
        "{method} {path} HTTP/1.1\r\nX-Consul-Token: {token}\r\nContent-Length: {len}\r\n\r\n{body}"
    )
}

/// Sends a request on a new connection.
fn send(agent: &Agent, method: &str, path: &str, body: &str) -> TcpStream {
    let mut stream = TcpStream::connect(agent.http).unwrap();
    stream.write_all(request(agent, method, path, body).as_bytes()).unwrap();
    stream
}

/// Writes 1, 2 and so on, each with a short timeout. Returns the first value that is acknowledged.
fn write_until_acknowledged(agent: &Agent, path: &str) -> u32 {
    let mut client = Client::of(&agent.caller(), Duration::from_millis(300));
    let mut value = 0;
    eventually("a write is acknowledged", || {
        value += 1;
        client.call("PUT", path, value.to_string().as_bytes()).is_ok_and(|it| it.status == 200)
    });
    value
}

/// Sends a write, and closes the connection after a moment.
fn abandon(agent: &Agent, path: &str, body: &str) {
    let _stream = send(agent, "PUT", path, body);
    thread::sleep(Duration::from_millis(150));
}

fn value(agent: &Agent, path: &str) -> String {
    agent.get(&format!("{path}?raw")).text().to_owned()
}

/// Time for the writes that should not come.
const LATE_MAX: Duration = Duration::from_secs(2);

#[test]
#[ignore = "use .ci/run processes"]
fn when_the_leader_freezes_an_abandoned_write_is_stored_but_overwrites_no_later_one() {
    let mut all = Datacenter::start(Mode::Secure);
    for round in 0..3 {
        let leader = all.leader();
        let (frozen, other) = (&all.servers[leader], &all.servers[(leader + 1) % 3]);
        let keys = ["last", "half", "same", "moved", "direct"];
        let [last, half, same, moved, direct] = keys.map(|it| format!("/v1/kv/{round}/{it}"));
        assert_eq!(other.put(&last, "old").status, 200);
        frozen.signal("STOP");
        drop(send(&all.client, "PUT", &last, "first"));
        let half_closed = send(other, "PUT", &half, "1");
        half_closed.shutdown(Shutdown::Write).unwrap();
        abandon(&all.client, &moved, "abandoned");
        abandon(&all.client, &last, "second");
        abandon(frozen, &direct, "abandoned");
        let acknowledged = [(other, &moved), (other, &direct), (&all.client, &same)]
            .map(|(agent, path)| (path, write_until_acknowledged(agent, path)));
        frozen.signal("CONT");
        assert!(read_to_end(half_closed).ends_with("true"));
        all.wait_until_ready();
        eventually("the last write is stored", || value(&all.client, &last) == "second");
        thread::sleep(LATE_MAX);
        assert_eq!(value(&all.client, &last), "second");
        for (path, acknowledged) in acknowledged {
            assert_eq!(value(&all.client, path), acknowledged.to_string(), "{path}");
        }
    }
}

/// A key, and a check of the agent itself. Both take the same body.
const OBJECTS: [&str; 2] = ["/v1/kv/a", "/v1/agent/check/update/c"];

fn report(text: &str) -> String {
    json!({ "Status": "passing", "Output": text }).to_string()
}

/// Freezes an agent, and abandons writes of both objects there, with the texts "0" to "10". The agent has no timer in most
/// of these freezes, so it does not notice them.
fn freeze_and_abandon(agent: &Agent) {
    let mut used = Client::of(&agent.caller(), WAIT_MAX);
    assert_eq!(used.call("PUT", "/v1/kv/other", b"").unwrap().status, 200);
    agent.freeze();
    used.send("PUT", OBJECTS[0], report("0").as_bytes()).unwrap();
    drop(used);
    for n in 1..=10 {
        for path in OBJECTS {
            send(agent, "PUT", path, &report(&n.to_string()));
        }
        thread::sleep(Duration::from_millis(50));
    }
    thread::sleep(Duration::from_millis(100));
}

fn assert_stored(agent: &Agent, text: &str) {
    thread::sleep(LATE_MAX);
    for path in ["/v1/kv/a?raw", "/v1/agent/checks"] {
        let stored = agent.get(path);
        assert!(stored.text().contains(&format!(r#""{text}""#)), "{text}: {}", stored.text());
    }
}

fn assert_order_after_freezes(agent: &Agent) {
    let check = json!({ "Name": "c", "TTL": "10m" }).to_string();
    assert_eq!(agent.put("/v1/agent/check/register", &check).status, 200);
    for _ in 0..3 {
        freeze_and_abandon(agent);
        let last = OBJECTS.map(|it| send(agent, "PUT", it, &report("last")));
        agent.signal("CONT");
        for mut stream in last {
            let mut start = [0; 1_024];
            let len = stream.read(&mut start).unwrap();
            let response = String::from_utf8_lossy(&start[..len]);
            assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
        }
        assert_stored(agent, "last");
    }
    // Without a later write, the last abandoned one stays.
    freeze_and_abandon(agent);
    agent.signal("CONT");
    assert_stored(agent, "10");
}

#[test]
#[ignore = "use .ci/run processes"]
fn writes_that_wait_at_a_frozen_agent_keep_their_order() {
    let all = Datacenter::start(Mode::Secure);
    assert_order_after_freezes(&all.client);
    assert_order_after_freezes(&all.servers[all.leader()]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn writes_that_wait_at_a_frozen_single_server_keep_their_order() {
    assert_order_after_freezes(&Agent::dev());
    assert_order_after_freezes(&Agent::durable());
}

#[test]
#[ignore = "use .ci/run processes"]
fn pipelined_writes_of_a_half_closed_client_do_not_supersede_each_other() {
    let mut agent = Agent::durable();
    agent.delay_flushes(Duration::from_millis(200));
    let padding = "x".repeat(5_000);
    let write = |n| request(&agent, "PUT", "/v1/kv/a", &format!("{n}{padding}"));
    let mut stream = TcpStream::connect(agent.http).unwrap();
    stream.write_all((1..=5).map(write).collect::<String>().as_bytes()).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let responses = read_to_end(stream);
    assert_eq!(responses.matches("HTTP/1.1 200 ").count(), 5, "{responses}");
    assert!(value(&agent, "/v1/kv/a").starts_with('5'));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_write_that_is_abandoned_in_an_outage_is_stored_unless_its_token_is_gone() {
    let mut all = Datacenter::start(Mode::Secure);
    assert_eq!(all.client.put("/v1/kv/closed", "old").status, 200);
    all.servers.iter_mut().for_each(Agent::kill);
    abandon(&all.client, "/v1/kv/closed", "new");
    abandon(&all.client, "/v1/kv/refused?token=11111111-2222-3333-4444-555555555555", "1");
    let whole = request(&all.client, "PUT", "/v1/kv/cut", "12345");
    let mut cut = TcpStream::connect(all.client.http).unwrap();
    cut.write_all(&whole.as_bytes()[..whole.len() - 1]).unwrap();
    drop(cut);
    thread::sleep(Duration::from_millis(500));
    all.servers.iter_mut().for_each(Agent::spawn);
    all.wait_until_ready();
    eventually("the write is stored", || value(&all.servers[0], "/v1/kv/closed") == "new");
    thread::sleep(LATE_MAX);
    for path in ["/v1/kv/refused", "/v1/kv/cut"] {
        assert_eq!(all.servers[0].get(path).status, 404, "{path}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn abandoned_writes_to_the_agent_apply_in_an_outage_and_in_their_order() {
    let all = Datacenter::start(Mode::Secure);
    let agent = &all.client;
    for name in ["quiet", "eager", "old"] {
        let service = json!({ "Name": name, "Check": { "TTL": "10m" } });
        assert_eq!(agent.put("/v1/agent/service/register", service.to_string()).status, 200);
    }
    let rules = r#"service_prefix "" { policy = "write" }"#;
    let [known, deleted] = ["known", "deleted"].map(|it| agent.new_token(it, rules));
    let own = agent.get(&format!("/v1/acl/token/self?token={deleted}")).json();
    assert_eq!(agent.get(&format!("/v1/agent/services?token={deleted}")).status, 200);
    let path = format!("/v1/acl/token/{}", own["AccessorID"].as_str().unwrap());
    assert_eq!(agent.call("DELETE", &path, b"").status, 200);
    // The agent then asks the servers about each token again.
    thread::sleep(Duration::from_millis(1_200));

    // This token needs no server for another 0.9 seconds, so its write overtakes the abandoned one.
    assert_eq!(agent.get(&format!("/v1/agent/services?token={known}")).status, 200);
    for server in &all.servers {
        server.signal("STOP");
    }
    abandon(agent, "/v1/agent/check/fail/service:eager", "");
    let passed = agent.put(&format!("/v1/agent/check/pass/service:eager?token={known}"), "");
    assert_eq!(passed.status, 200);
    abandon(agent, "/v1/agent/check/pass/service:quiet", "");
    abandon(agent, "/v1/agent/service/deregister/old", "");
    abandon(agent, &format!("/v1/agent/service/deregister/quiet?token={deleted}"), "");
    thread::sleep(LATE_MAX + Duration::from_secs(1));

    let checks = agent.get("/v1/agent/checks").json();
    let statuses = checks.as_object().unwrap().iter().map(|(id, it)| (&**id, &it["Status"]));
    let passing = json!("passing");
    assert_eq!(
        Vec::from_iter(statuses),
        [("service:eager", &passing), ("service:quiet", &passing)]
    );
}

fn read_to_end(mut stream: TcpStream) -> String {
    stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
#[ignore = "use .ci/run processes"]
fn closed_connections_leave_room_for_cached_lookups() {
    let mut all = Datacenter::start(Mode::Secure);
    let lookup = "/v1/health/service/consul?stale";
    assert_eq!(all.client.get(lookup).status, 200);
    let server = all.server_of_client();
    for other in (0..3).filter(|it| *it != server) {
        all.servers[other].kill();
    }
    for _ in 0..10 {
        let impatient: Vec<_> = (0..50).map(|_| send(&all.client, "GET", "/v1/kv/a", "")).collect();
        thread::sleep(Duration::from_millis(500));
        drop(impatient);
        let answer = all.client.get(lookup);
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_half_closed_client_gets_its_response_from_a_slow_cluster() {
    let mut all = Datacenter::start(Mode::Secure);
    for server in &mut all.servers {
        server.delay_flushes(Duration::from_millis(700));
    }
    let stream = send(&all.client, "PUT", "/v1/kv/slow", "1");
    stream.shutdown(Shutdown::Write).unwrap();
    let response = read_to_end(stream);
    assert!(
        response.starts_with("HTTP/1.1 200 OK\r\n") && response.ends_with("true"),
        "{response}"
    );
}
