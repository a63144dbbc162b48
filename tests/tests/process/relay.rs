//! Connections whose requests a client agent only relays, and which therefore run on its own thread.

use std::fs;
use std::thread;
use std::time::Duration;

use tribune_tests::agent::{Agent, WAIT_MAX, eventually};
use tribune_tests::client::Client;
use tribune_tests::datacenter::{Datacenter, Mode};

/// Returns a connection that has moved to the thread of its agent.
fn moved(agent: &Agent) -> Client {
    let mut client = Client::of(&agent.caller(), WAIT_MAX);
    for _ in 0..3 {
        assert_eq!(client.call("PUT", "/v1/kv/a", b"1").unwrap().status, 200);
    }
    client
}

/// How often the threads of the edge have waited.
fn sleeps_of_edge(agent: &Agent) -> u64 {
    let mut sum = 0;
    for thread in fs::read_dir(format!("/proc/{}/task", agent.pid())).unwrap() {
        let status = fs::read_to_string(thread.unwrap().path().join("status")).unwrap_or_default();
        if status.starts_with("Name:\tedge\n") {
            let (_, rest) = status.split_once("\nvoluntary_ctxt_switches:").unwrap();
            sum += rest.split_whitespace().next().unwrap().parse::<u64>().unwrap();
        }
    }
    sum
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_lone_reader_wakes_no_thread_of_the_edge_and_can_still_ask_anything() {
    let all = Datacenter::start(Mode::Secure);
    let (mut client, before) = (moved(&all.client), sleeps_of_edge(&all.client));
    for _ in 0..2_000 {
        assert_eq!(client.call("GET", "/v1/kv/a?raw", b"").unwrap().text(), "1");
    }
    let sleeps = sleeps_of_edge(&all.client) - before;
    assert!(sleeps < 1_000, "the edge has slept {sleeps} times");

    for (round, len) in [1, 20_000, 400_000].into_iter().cycle().take(30).enumerate() {
        let value = vec![b'a' + round as u8; len];
        assert_eq!(client.call("PUT", "/v1/kv/a", &value).unwrap().text(), "true");
        for query in ["raw", "raw", "raw", "raw&stale", "raw", "raw", "raw"] {
            let response = client.call("GET", &format!("/v1/kv/a?{query}"), b"").unwrap();
            assert!(response.body == value, "round {round}, ?{query}");
        }
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_agent_that_stops_answers_the_write_of_a_moved_connection() {
    let mut all = Datacenter::start(Mode::Secure);
    let (mut idle, mut writer) = (moved(&all.client), moved(&all.client));
    all.servers.iter().for_each(|it| it.signal("STOP"));
    writer.send("PUT", "/v1/kv/a", b"2").unwrap();
    thread::sleep(Duration::from_millis(200));
    all.client.signal("TERM");
    let response = writer.receive().unwrap();
    assert_eq!(response.status, 500);
    let want = "the agent has stopped; the write may still take effect";
    assert!(response.text().starts_with(want), "{}", response.text());
    assert_eq!(all.client.wait(), Some(0));
    assert!(idle.receive().is_err());
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_write_that_a_moved_connection_abandons_goes_on() {
    let mut all = Datacenter::start(Mode::Secure);
    let mut writer = moved(&all.client);
    all.servers.iter_mut().for_each(Agent::kill);
    writer.send("PUT", "/v1/kv/gone", b"1").unwrap();
    thread::sleep(Duration::from_millis(500));
    drop(writer);
    thread::sleep(Duration::from_millis(500));
    all.servers.iter_mut().for_each(Agent::spawn);
    all.wait_until_ready();
    all.client.wait_until_ready();
    eventually("the write is stored", || all.client.get("/v1/kv/gone").status == 200);
}
