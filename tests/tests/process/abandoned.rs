//! Clients that give up a request, and those that only have no more to send.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::thread;
use std::time::Duration;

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

#[test]
#[ignore = "use .ci/run processes"]
fn an_abandoned_write_does_not_overwrite_the_next_one_when_the_leader_freezes() {
    let mut all = Datacenter::start(Mode::Secure);
    for round in 0..3 {
        let (path, leader) = (format!("/v1/kv/counter/{round}"), all.leader());
        all.servers[leader].signal("STOP");
        let acknowledged = write_until_acknowledged(&all.client, &path);
        all.servers[leader].signal("CONT");
        all.wait_until_ready();
        // Time for the writes that should not come.
        thread::sleep(Duration::from_secs(2));
        assert_eq!(all.client.get(&format!("{path}?raw")).text(), acknowledged.to_string());
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_write_that_is_abandoned_in_an_outage_does_not_wait_for_its_end() {
    let mut all = Datacenter::start(Mode::Secure);
    all.servers.iter_mut().for_each(Agent::kill);
    let closed = send(&all.client, "PUT", "/v1/kv/gone/closed", "1");
    let half_closed = send(&all.client, "PUT", "/v1/kv/gone/half-closed", "1");
    half_closed.shutdown(Shutdown::Write).unwrap();
    let mut pipelined = send(&all.client, "PUT", "/v1/kv/gone/first", "1");
    let second = request(&all.client, "PUT", "/v1/kv/gone/second", &"2".repeat(100_000));
    pipelined.write_all(second.as_bytes()).unwrap();
    thread::sleep(Duration::from_secs(1));
    drop((closed, half_closed, pipelined));
    thread::sleep(Duration::from_secs(1));
    all.servers.iter_mut().for_each(Agent::spawn);
    all.wait_until_ready();
    all.client.wait_until_ready();
    thread::sleep(Duration::from_secs(2));
    assert_eq!(all.client.get("/v1/kv/gone/?keys").status, 404);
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
    let mut stream = send(&all.client, "PUT", "/v1/kv/slow", "1");
    stream.shutdown(Shutdown::Write).unwrap();
    stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(
        response.starts_with("HTTP/1.1 200 OK\r\n") && response.ends_with("true"),
        "{response}"
    );
}
