//! Agents leave a server whose process is frozen, and stay with one that is only busy.

#![allow(clippy::print_stdout)] // The times are shown, and not checked.

use std::fs;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use tribune_tests::agent::{Agent, eventually, signal};
use tribune_tests::child::clean_command;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::in_both_modes;

in_both_modes!(
    #[ignore = "use .ci/run processes"]
    a_frozen_leader_is_found_unreachable_and_replaced,
    #[ignore = "use .ci/run processes"]
    a_blocking_query_leaves_a_frozen_server,
    #[ignore = "use .ci/run processes"]
    a_view_leaves_a_frozen_server,
    #[ignore = "needs strace, and the right to attach it: use .ci/run processes"]
    a_leader_whose_main_thread_is_busy_keeps_its_followers_and_its_calls,
);

fn a_frozen_leader_is_found_unreachable_and_replaced(mode: Mode) {
    let all = Datacenter::start_with(mode, patient);
    let (leader, before) = (&all.servers[all.leader()], complaints(&all));
    leader.signal("STOP");
    let start = Instant::now();
    eventually("a write succeeds", || all.client.put("/v1/kv/a", "new").status == 200);
    println!("writes resumed after {:?}", start.elapsed());
    eventually("both followers report their probes", || before + 2 <= complaints(&all));
    leader.signal("CONT");
    assert_eq!(leader.get("/v1/kv/a?raw").text(), "new");
}

fn a_blocking_query_leaves_a_frozen_server(mode: Mode) {
    watch_while_the_server_freezes(mode, "/v1/kv/a?raw");
}

fn a_view_leaves_a_frozen_server(mode: Mode) {
    watch_while_the_server_freezes(mode, "/v1/kv/a?raw&stale");
}

fn watch_while_the_server_freezes(mode: Mode, path: &str) {
    let all = Datacenter::start_with(mode, patient);
    let (leader, server) = (all.leader(), all.server_of_client());
    assert_eq!(all.client.put("/v1/kv/a", "old").text(), "true");
    let path = format!("{path}&index={}", all.client.get(path).index());
    thread::scope(|scope| {
        let query = scope.spawn(|| all.client.get(&path));
        sleep(Duration::from_millis(550));
        all.servers[server].signal("STOP");
        let start = Instant::now();
        assert_eq!(all.servers[leader].put("/v1/kv/a", "new").text(), "true");
        assert_eq!(query.join().unwrap().text(), "new");
        println!("the query returned after {:?}", start.elapsed());
    });
}

fn a_leader_whose_main_thread_is_busy_keeps_its_followers_and_its_calls(mode: Mode) {
    let all = Datacenter::start_with(mode, patient);
    let (leader, before) = (&all.servers[all.leader()], complaints(&all));
    let mut threads = fs::read_dir(format!("/proc/{}/task", leader.pid())).unwrap().flatten();
    let main = threads.find(|it| fs::read(it.path().join("comm")).is_ok_and(|it| it == b"node\n"));
    let delay = format!("--inject=/^epoll_p?wait$:delay_exit={}:when=1", STALL.as_micros());
    let mut strace = clean_command("strace");
    strace.args(["-q", "-o/dev/null", &delay, "-p"]).arg(main.unwrap().file_name());
    let mut strace = strace.spawn().unwrap();
    eventually("a write has waited for the leader", || {
        let start = Instant::now();
        assert_eq!(all.client.put("/v1/kv/a", "").text(), "true");
        STALL / 2 < start.elapsed()
    });
    signal(&strace, "TERM");
    strace.wait().unwrap();
    assert_eq!(complaints(&all), before);
}

#[test]
#[ignore = "use .ci/run processes"]
fn servers_that_pause_together_keep_their_leader() {
    let all = Datacenter::start_with(Mode::Secure, patient);
    let (leader, before) = (all.leader(), complaints(&all));
    let [leader, one, other] = [0, 1, 2].map(|it| all.servers[(leader + it) % 3].pid());
    // The followers pause during a probe, and continue first.
    let script = format!(
        "kill -STOP {leader}; sleep 0.15; kill -STOP {one} {other}; sleep 2; kill -CONT {one} {other} {leader}"
    );
    assert!(clean_command("sh").args(["-c", &script]).status().unwrap().success());
    assert_eq!(all.client.put("/v1/kv/a", "").text(), "true");
    assert_eq!(complaints(&all), before);
}

#[test]
#[ignore = "use .ci/run processes"]
fn without_fast_failover_a_frozen_leader_has_the_whole_election_timeout() {
    let all = Datacenter::start_with(Mode::Open, |it| {
        patient(it);
        it.add_argument("-hcl=performance { fast_failover = false }");
    });
    let leader = all.leader();
    all.servers[leader].signal("STOP");
    sleep(STALL);
    all.servers[leader].signal("CONT");
    assert_eq!((all.leader(), complaints(&all)), (leader, 0));
}

/// Sets the default election timeout, and keeps gossip from noticing a failure.
fn patient(agent: &mut Agent) {
    agent.add_argument("-hcl=performance { raft_multiplier = 5 }");
    agent.add_argument("-hcl=gossip_lan { suspicion_mult = 100 }");
}

/// How often a follower has given its leader up because of probes.
fn complaints(all: &Datacenter) -> usize {
    all.servers.iter().map(|it| it.log().matches("the leader is unreachable").count()).sum()
}

/// Longer than any agent waits for a frozen server, and shorter than the election timeout.
const STALL: Duration = Duration::from_secs(3);
