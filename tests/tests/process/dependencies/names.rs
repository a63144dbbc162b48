//! Names without an answer in UDP checks and in `retry_join`.

use std::fs;
use std::net::UdpSocket;
use std::thread::sleep;
use std::time::Duration;

use serde_json::json;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::secure::{Founder, prepare};

use super::machine::Machine;

#[test]
#[ignore = "needs namespaces: use .ci/run processes"]
fn a_udp_check_needs_an_address_and_tries_both_families() {
    let (machine, mut agent) = (Machine::create(), Agent::prepare(&["-dev"]));
    machine.spawn(&mut agent);
    agent.wait_until_ready();
    // These services never respond.
    let sockets = ["127.0.0.1:7001", "[::1]:7002"].map(|it| UdpSocket::bind(it).unwrap());
    let cases = [
        ("silent.example:7001", "critical", "lookup: i/o timeout"),
        ("localhost:7001", "passing", "Success"),
        ("localhost:7002", "passing", "Success"),
        (":7002", "passing", "Success"),
        ("localhost:7003", "critical", "UDP 127.0.0.1:7003: connection refused"),
    ];
    for (address, ..) in cases {
        let check = json!({ "Name": address, "UDP": address, "Interval": "1s", "Timeout": "1s" });
        assert_eq!(agent.put("/v1/agent/check/register", check.to_string()).status, 200);
    }
    for (address, status, output) in cases {
        eventually(address, || {
            let check = &agent.get("/v1/agent/checks").json()[address];
            check["Status"] == status && check["Output"].as_str().unwrap().contains(output)
        });
    }
    drop(sockets);
}

#[test]
#[ignore = "needs namespaces: use .ci/run processes"]
fn an_agent_gets_its_certificate_and_joins_while_other_names_have_no_answer() {
    let (machine, founder) = (Machine::create(), Founder::start());
    let good = founder.join[1].replace("127.0.0.1", "good.example");
    let silent = ["-retry-join=silent.example", "-retry-join=exec=echo silent2.example"];
    let mut client = prepare("c1", &[&founder.join[0], silent[0], &good, silent[1]]);
    machine.spawn(&mut client);
    founder.wait_for(&client);
    client.expect_log("joined the pool");
    assert!(machine.was_asked("silent2"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn new_servers_meet_at_once_but_wait_for_a_slow_entry_that_leads_to_their_cluster() {
    let old = Agent::durable();
    let file = old.dir().join("address");
    let slow = format!("-retry-join=exec=until cat {}; do sleep 0.1; done", file.display());
    let flags = ["-server", "-bootstrap-expect=2", "-bind=127.0.0.1", &slow];
    let mut new = ["n2", "n3"].map(|it| Agent::prepare_as(it, &flags));
    let addresses = new.each_ref().map(|it| format!("-retry-join={}", it.lan));
    for server in &mut new {
        server.arguments.extend(addresses.clone());
        server.spawn();
    }
    eventually("the new servers know each other", || {
        let members = new[0].try_call("GET", "/v1/agent/members", b"");
        members.is_ok_and(|it| it.text().contains("\"n3\""))
    });
    // Without the slow entry, they would begin a cluster in this time.
    sleep(Duration::from_secs(3));
    let unfinished = file.with_extension("tmp");
    fs::write(&unfinished, old.lan.to_string()).unwrap();
    fs::rename(unfinished, file).unwrap();
    assert_eq!(old.put("/v1/kv/owner", "old").status, 200);
    for server in &new {
        eventually("the server has the old data", || {
            server.get("/v1/kv/owner?raw&stale").text() == "old"
        });
        assert!(!server.log().contains("still running"), "{}", server.log());
    }
}
