//! What the book promises a client, with three servers and a client agent at a follower.

use std::thread;
use std::time::{Duration, Instant};

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::{dns, in_both_modes};

in_both_modes!(
    a_server_that_has_left_has_no_vote,
    a_server_that_cannot_leave_says_why_and_keeps_running,
    a_program_sees_its_own_writes,
    a_blocking_query_ends_within_its_wait_when_its_server_restarts,
);

/// The servers in the configuration that `server` knows, as the command prints them.
fn peers(server: &Agent) -> String {
    server.run(&["operator", "raft", "list-peers"])
}

fn a_server_that_has_left_has_no_vote(mode: Mode) {
    let mut all = Datacenter::start(mode);
    for choose in [Datacenter::server_of_client, |it: &Datacenter| it.leader()] {
        let leaving = choose(&all);
        assert_eq!(all.servers[leaving].run(&["leave"]), "Graceful leave complete\n");
        let peers = peers(&all.client);
        assert!(!peers.contains(&all.servers[leaving].server.to_string()), "{peers}");
        assert_eq!(all.servers[leaving].wait(), Some(0));
    }
    all.client.run(&["kv", "put", "a", "1"]);
}

fn a_server_that_cannot_leave_says_why_and_keeps_running(mode: Mode) {
    let mut all =
        Datacenter::start_with(mode, |it| it.add_argument("-hcl=leave_on_terminate = true"));
    let (leader, dead) = (all.leader(), all.follower());
    all.servers[dead].kill();
    eventually("the pool has noticed the failure", || {
        all.servers[leader].run(&["members"]).contains("failed")
    });
    let needed = all.follower();
    let refused = all.servers[needed].cli(&["leave"]);
    let reason = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && reason.contains("would have no quorum"), "{refused:?}");
    all.servers[needed].run(&["kv", "put", "a", "1"]);

    // A signal ends the process, but the server keeps its vote for the next start.
    let server = &mut all.servers[needed];
    server.signal("TERM");
    assert_eq!(server.wait(), Some(0));
    assert!(server.log().contains("The agent stops, and stays a member"), "{}", server.log());
    server.spawn();
    all.wait_until_ready();
    assert_eq!(all.voters(needed), 3);
}

fn a_program_sees_its_own_writes(mode: Mode) {
    let all = Datacenter::start(mode);
    let follower = &all.servers[all.server_of_client()];
    let (mut checked, question) = (0, dns::question("web.service.consul"));
    for (n, agent) in (0..60).zip([&all.client, follower].into_iter().cycle()) {
        let (value, count) = (n.to_string(), n + 1);
        let node = format!(
            r#"{{"Node":"x{n}","Address":"10.0.0.{count}","Service":{{"Service":"web"}}}}"#
        );
        let began = Instant::now();
        assert_eq!(agent.put("/v1/catalog/register", node).status, 200);
        let records = dns::answer_count(&agent.dns_tcp(&question));
        assert_eq!(agent.put("/v1/kv/k", &value).status, 200);
        let stale = agent.get("/v1/kv/k?stale&raw");
        // The promise ends where a follower lags for a second, or a lookup has waited for half of one.
        if began.elapsed() < Duration::from_millis(500) {
            checked += 1;
            assert_eq!(stale.text(), value);
            // Only the client agent has a token for DNS.
            assert!(records == count || n % 2 == 1 && mode == Mode::Secure, "{records} of {count}");
        }
    }
    assert!(10 < checked, "nearly all requests were slow");
}

fn a_blocking_query_ends_within_its_wait_when_its_server_restarts(mode: Mode) {
    const WAIT: Duration = Duration::from_secs(16);
    let mut all = Datacenter::start(mode);
    let server = all.server_of_client();
    all.client.put("/v1/kv/k", "1");
    let path = format!("/v1/kv/k?index={}&wait=16s", all.client.get("/v1/kv/k").index());
    let (client, began) = (all.client.caller(), Instant::now());
    let query = thread::spawn(move || (client.call("GET", &path, b"").unwrap(), began.elapsed()));
    eventually("most of the wait has passed", || WAIT * 3 / 4 < began.elapsed());
    all.servers[server].kill();
    all.servers[server].spawn();
    let (answer, took) = query.join().unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
    // A wait that began again would end after 28 seconds.
    assert!(
        WAIT - WAIT / 16 < took && took < WAIT + WAIT / 16 + Duration::from_secs(3),
        "{took:?}"
    );
}
