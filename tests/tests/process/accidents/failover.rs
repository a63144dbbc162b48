//! Requests that have to wait for the next leader.

use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::network::Network;

use super::{fill, start_secondary};

/// With this election timeout, a second wait for it would be longer than a request is held.
#[test]
#[ignore = "use .ci/run processes"]
fn no_request_fails_after_a_network_gap() {
    let network = Network::create(4);
    let all = Datacenter::start_at(Mode::Secure, &network.places, |it| {
        it.add_argument("-hcl=performance { raft_multiplier = 8 }");
    });
    fill(&all);
    let leader = &all.servers[all.leader()];
    (0..3).for_each(|it| network.isolate(it));
    eventually("the leader has stepped down", || leader.get("/v1/status/leader").text() == r#""""#);
    network.heal();
    for agent in all.agents() {
        assert_eq!(agent.get("/v1/kv/config/colour?raw").text(), "blue");
    }
}

/// The election takes longer than the query's wait and its way.
#[test]
#[ignore = "use .ci/run processes"]
fn a_short_blocking_query_of_another_datacenter_waits_for_its_next_leader() {
    let all = Datacenter::start_with(Mode::Secure, |it| {
        it.add_argument("-hcl=performance { raft_multiplier = 3, fast_failover = false }");
    });
    fill(&all);
    let secondary = start_secondary(&all);
    let path = format!(
        "/v1/kv/config/colour?raw&dc=dc1&wait=200ms&index={}",
        all.client.get("/v1/kv/config/colour").index()
    );
    eventually("dc2 knows all servers", || {
        secondary.run(&["members", "-wan"]).matches("alive").count() == 4
    });
    // The query goes to one of them.
    for server in &all.servers {
        assert_eq!(secondary.get(&path).text(), "blue");
        server.signal("STOP");
        let answer = secondary.get(&path);
        server.signal("CONT");
        assert_eq!(answer.text(), "blue");
        all.leader();
    }
}

/// Gives a server a small disk for its log, which only its process sees.
pub(crate) fn use_small_disk(agent: &mut Agent) {
    if agent.arguments.iter().any(|it| it == "-server") {
        let dir = agent.data().join("raft").display().to_string();
        let script = format!(
            r#"mkdir -p {dir} && mount -t tmpfs -o size=256m none {dir} && exec "$0" "$@""#
        );
        let (wrapper, binary) = (agent.dir().join("small-disk"), agent.binary.display());
        let text = format!(
            "#!/bin/sh\n[ \"$1\" = agent ] || exec {binary} \"$@\"\nexec unshare -m sh -c '{script}' {binary} \"$@\"\n"
        );
        std::fs::write(&wrapper, text).unwrap();
        std::fs::set_permissions(&wrapper, std::os::unix::fs::PermissionsExt::from_mode(0o700))
            .unwrap();
        agent.binary = wrapper;
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn writes_wait_while_a_leader_with_a_full_disk_hands_over() {
    let all = Datacenter::start_with(Mode::Secure, use_small_disk);
    let leader = &all.servers[all.leader()];
    let path = format!("/proc/{}/root{}/raft/ballast", leader.pid(), leader.data().display());
    std::fs::File::create(path).unwrap().write_all(&vec![1; 256 << 20]).unwrap_err();
    let is_done = AtomicBool::new(false);
    scope(|scope| {
        for caller in all.agents().map(Agent::caller).flat_map(|it| [it.clone(), it]) {
            let is_done = &is_done;
            scope.spawn(move || {
                for _ in (0..2_000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                    let response = caller.call("PUT", "/v1/kv/large", &vec![2; 64 << 10]).unwrap();
                    assert_eq!(response.text(), "true");
                    sleep(Duration::from_millis(2));
                }
            });
        }
        eventually("another server leads", || {
            leader.log().contains("space") && all.servers[all.leader()].http != leader.http
        });
        is_done.store(true, Ordering::Relaxed);
    });
}
