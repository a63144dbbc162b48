//! Random clusters under random faults.
//!
//! Messages are lost, duplicated and reordered. Disks are slow, servers crash and restart with what
//! they had persisted, the network splits, leadership moves, and members join and leave. The
//! [`oracle`](oracle::Oracle) checks the guarantees of Raft (paper, figure 3). After the faults
//! end, the cluster must make progress.
//!
//! A failure prints its seed. `RAFT_SEED=7` runs one seed, and `RAFT_SEEDS=1000` runs that many.

#![allow(clippy::unwrap_used)] // The whole file is a test.
#![allow(clippy::disallowed_methods)] // The seed comes from the environment.

#[cfg(feature = "planted-bugs")]
mod bugs;
mod oracle;
mod server;
mod timing;
mod world;

use std::env;

use bytes::Bytes;
use tribune_base::id::{Index, LogId, ServerId, Term};
use tribune_base::time::{Duration, Instant};
use tribune_raft::{
    Appended, Config, Configuration, Entry, HardState, Message, Node, Output, Payload, ProbeId,
    ProbeResult, ReadId, Restored, Role, Round, SnapshotMeta,
};
use world::{Faults, World};

/// The guarantees hold under all faults, and the cluster makes progress afterwards.
#[test]
fn clusters_keep_the_guarantees_of_raft_under_random_faults() {
    for seed in seeds(20) {
        run(seed, Faults::swarm(seed));
    }
}

/// Without configuration changes, the oracle can compare every commit with the disks.
#[test]
fn committed_entries_are_on_the_disks_of_a_quorum() {
    for seed in seeds(10) {
        run(seed, Faults { changes: false, ..Faults::swarm(seed) });
    }
}

/// The disk is slow, and completes the earlier and the later snapshots in any order.
#[test]
fn snapshots_in_progress_can_be_restarted() {
    for seed in seeds(10) {
        let disk_max = Duration::from_millis(300);
        run(seed, Faults { snapshot_restart: 300, disk_max, ..Faults::swarm(seed) });
    }
}

/// Many elections at the same time, and many transfers of leadership.
#[test]
fn a_contested_election_has_one_winner() {
    for seed in seeds(5) {
        run(seed, Faults::contested());
        run(seed, Faults::handovers());
        run(seed, Faults::pauses());
    }
}

#[test]
fn leases_hold_with_different_timings_and_falsely_failed_probes() {
    for seed in seeds(5) {
        run(seed, Faults::mixed(seed));
        run(seed, Faults::firewalls(seed));
    }
}

/// The random clusters rarely show this, because an append must arrive without a heartbeat.
#[test]
fn a_restarted_follower_keeps_its_promise_to_an_unreachable_leader() {
    forgotten_promise();
}

fn forgotten_promise() {
    let (term, last_log) = (Term(2), LogId::default());
    let restored = Restored { hard_state: HardState { term, vote: None }, ..Restored::default() };
    let config = Config::lan(2).with_fast_failover();
    let at = |ms| Instant::from_start(Duration::from_millis(ms));
    let mut node = Node::new(ServerId(1), config, restored, 1, at(0));
    let (entries, leader_commit) = (Vec::new(), Index(0));
    let append = Message::AppendEntries { term, prev_log: last_log, entries, leader_commit };
    node.step(at(10), ServerId(2), append);
    node.handle_timeout(at(110));
    assert_eq!(node.probed(at(110), ProbeId(1), ProbeResult::Refused), Some(ServerId(2)));
    for (ms, vote) in [(1_999, None), (2_000, Some(ServerId(3)))] {
        let request = Message::RequestVote { term: term.next(), last_log, transfer: None };
        node.step(at(ms), ServerId(3), request);
        assert_eq!(node.hard_state().vote, vote, "the vote {ms} ms after a restart");
    }
}

#[test]
fn a_follower_of_an_unreachable_leader_starts_an_election_soon_after_its_promise() {
    early_election();
}

fn early_election() {
    let at = |ms| Instant::from_start(Duration::from_millis(ms));
    for (lease_ms, promise) in [(100, 200), (500, 1_000), (2_750, 5_500)] {
        let config = Config::lan(5).with_fast_failover();
        let mut node = Node::new(ServerId(1), config, Restored::default(), 1, at(0));
        let voters = (1..=3).map(|it| (ServerId(it), it.to_string()));
        node.bootstrap(at(0), Configuration::of_voters(voters)).unwrap();
        let (term, round, commit) = (Term(2), Round { serial: 1, sent: at(0) }, Index(0));
        let heartbeat =
            Message::Heartbeat { term, round, commit, horizon: commit, abandoned: 0, lease_ms };
        node.step(at(0), ServerId(2), heartbeat);
        node.handle_timeout(at(100));
        node.probed(at(100), ProbeId(1), ProbeResult::Refused);
        for (ms, role) in [(promise - 1, Role::Follower), (promise + 25, Role::Candidate)] {
            node.handle_timeout(at(ms));
            assert_eq!(node.role(), role, "{ms} ms after a heartbeat with the lease {lease_ms}");
        }
    }
}

#[test]
fn a_recovered_minority_keeps_its_committed_entries() {
    for (voters, survivors) in [(3, 1), (5, 2)] {
        for seed in seeds(10) {
            let faults = Faults { changes: false, voters: Some(voters), ..Faults::swarm(seed) };
            let mut world = World::new(seed, faults);
            world.run(Duration::from_secs(15));
            world.lose_all_but(survivors);
            world.run(Duration::from_secs(20));
            world.heal();
            world.run(Duration::from_secs(15));
            world.expect_progress();
        }
    }
}

#[test]
fn without_faults_there_is_one_election() {
    for seed in seeds(5) {
        let mut world = World::new(seed, Faults::none());
        world.run(Duration::from_secs(20));
        world.expect_progress();
        assert_eq!(world.oracle.leaders(), 1, "seed {seed}");
    }
}

#[test]
fn servers_with_equal_timers_elect_a_leader() {
    for seed in seeds(5) {
        equal_timers(seed);
    }
}

#[test]
fn a_server_that_returns_from_isolation_causes_no_election() {
    for seed in seeds(5) {
        isolation(seed);
    }
}

/// The random clusters rarely show this, because the leader must return within seconds with another
/// log.
#[test]
fn a_leader_ignores_responses_to_its_earlier_term() {
    late_response();
}

fn late_response() {
    let (one, two) = (ServerId(1), ServerId(2));
    let mut node = Node::new(one, Config::lan(1), Restored::default(), 1, Instant::START);
    let group = Configuration::of_voters((1..=3).map(|it| (ServerId(it), String::new())));
    node.bootstrap(Instant::START, group).unwrap();
    let now = node.poll_timeout();
    node.handle_timeout(now);
    let mut step = |message| {
        node.step(now, two, message);
        while let Some(output) = node.poll_output() {
            if let Output::Persist(persist) = output {
                node.persisted(now, persist.seq);
            }
        }
        (node.role(), node.commit())
    };
    let (term, next) = (Term(1), Term(2));
    step(Message::RequestPreVoteResponse { term, request_term: term, granted: true });
    let elected = step(Message::RequestVoteResponse { term: next, granted: true });
    assert_eq!(elected, (Role::Leader, Index(0)));
    let result = Appended::Matched(Index(2));
    assert_eq!(step(Message::AppendEntriesResponse { term, result }).1, Index(0));
    assert_eq!(step(Message::AppendEntriesResponse { term: next, result }).1, Index(2));
}

#[test]
fn a_follower_is_current_only_with_the_committed_entries() {
    missing_entries();
}

#[test]
fn a_follower_that_catches_up_is_current_as_of_the_read_that_it_answers() {
    let (mut node, leader, term) = (follower_that_lacks_an_entry(), ServerId(2), Term(1));
    let (later, index) = (Instant::START + Duration::from_millis(100), Index(2));
    node.read_index(later, ReadId(1));
    let batch = read_index_batch(&mut node);
    node.step(later, leader, Message::ReadIndexResponse { term, batch, index: Some(index) });
    let entry = |it| Entry { id: LogId::new(term, Index(it)), payload: Payload::Empty };
    let (prev_log, entries) = (LogId::default(), vec![entry(1), entry(2)]);
    node.step(
        later,
        leader,
        Message::AppendEntries { term, prev_log, entries, leader_commit: index },
    );
    assert_eq!(node.current_as_of(), Some(later));
}

fn missing_entries() {
    let (mut node, term, now) = (follower_that_lacks_an_entry(), Term(1), Instant::START);
    assert_eq!(node.current_as_of(), None, "the follower lacks the entry");
    let entries = vec![Entry { id: LogId::new(term, Index(1)), payload: Payload::Empty }];
    let (prev_log, leader_commit) = (LogId::default(), Index(1));
    node.step(now, ServerId(2), Message::AppendEntries { term, prev_log, entries, leader_commit });
    assert_eq!(node.current_as_of(), Some(now));
}

/// A new follower has learned the leader's commit index, but does not have that entry yet.
fn follower_that_lacks_an_entry() -> Node {
    let (one, two, now) = (ServerId(1), ServerId(2), Instant::START);
    let mut node = Node::new(one, Config::lan(1), Restored::default(), 1, now);
    let (term, round, nothing) = (Term(1), Round { serial: 1, sent: now }, Index(0));
    let (commit, horizon) = (nothing, Index(1));
    node.step(
        now,
        two,
        Message::Heartbeat { term, round, commit, horizon, abandoned: 0, lease_ms: 2_750 },
    );
    let seq = std::iter::from_fn(|| node.poll_output())
        .find_map(|it| if let Output::Persist(it) = it { Some(it.seq) } else { None });
    node.persisted(now, seq.expect("the follower stores the term"));
    let batch = read_index_batch(&mut node);
    node.step(now, two, Message::ReadIndexResponse { term, batch, index: Some(horizon) });
    node
}

/// The number of the next request of a follower for its leader's index.
fn read_index_batch(node: &mut Node) -> u64 {
    while let Some(output) = node.poll_output() {
        if let Output::Send { message: Message::ReadIndex { batch, .. }, .. } = output {
            return batch;
        }
    }
    panic!("the follower does not ask its leader");
}

/// A rejected heartbeat of an earlier term does not count as an answer to the round with the same
/// number in this term. The random clusters rarely show this, because the heartbeat must be delayed
/// for one or two elections.
#[test]
fn a_rejected_heartbeat_does_not_answer_a_later_round() {
    rejected_heartbeat();
}

fn rejected_heartbeat() {
    let (one, two, now) = (ServerId(1), ServerId(2), Instant::START);
    let hard_state = HardState { term: Term(9), vote: None };
    let restored = Restored { hard_state, ..Restored::default() };
    let mut node = Node::new(one, Config::lan(1), restored, 1, now);
    let rejected = Round { serial: 5, sent: now };
    let (term, nothing) = (Term(7), Index(0));
    let heartbeat = Message::Heartbeat {
        term,
        round: rejected,
        commit: nothing,
        horizon: nothing,
        abandoned: 0,
        lease_ms: 2_750,
    };
    node.step(now, two, heartbeat);
    let answer = node.poll_output();
    let Some(Output::Send { message: Message::HeartbeatResponse { term, round, .. }, .. }) = answer
    else {
        panic!("the sender of an older term did not get a response: {answer:?}");
    };
    assert_eq!(term, Term(9));
    assert_ne!(round, rejected);
}

/// The random clusters rarely have such a log.
#[test]
fn a_snapshot_replaces_a_longer_log_that_disagrees_with_it() {
    stale_log();
}

fn stale_log() {
    let (one, two, now) = (ServerId(1), ServerId(2), Instant::START);
    let entry = |n| Entry { id: LogId::new(Term(1), Index(n)), payload: Payload::Empty };
    let hard_state = HardState { term: Term(2), vote: None };
    let entries = (1..=4).map(entry).collect();
    let restored = Restored { hard_state, entries, ..Restored::default() };
    let mut node = Node::new(one, Config::lan(1), restored, 1, now);
    let last = LogId::new(Term(2), Index(3));
    let meta = SnapshotMeta { last, ..SnapshotMeta::default() };
    let data = Bytes::from_static(b"state");
    let (term, offset, done) = (Term(2), 0, true);
    node.step(now, two, Message::InstallSnapshot { term, meta, offset, data, done });
    node.snapshot_written(now, last, 5);
    node.snapshot_installed(now, last);
    assert_eq!((node.last(), node.commit()), (last, last.index));
}

fn equal_timers(seed: u64) {
    let instantly = Duration::ZERO;
    let faults = Faults { latency_max: instantly, disk_max: instantly, ..Faults::none() };
    let mut world = World::new(seed, faults);
    world.run(Duration::from_secs(20));
    world.expect_progress();
}

fn isolation(seed: u64) {
    // Without writes, no log lags. Otherwise the other servers would refuse the returning server
    // because of its log.
    let faults = Faults { clients: false, voters: Some(3), ..Faults::none() };
    let mut world = World::new(seed, faults);
    world.run(Duration::from_secs(5));
    world.isolate();
    world.run(Duration::from_secs(10));
    world.heal();
    world.run(Duration::from_secs(5));
    assert_eq!(
        world.oracle.leaders(),
        1,
        "seed {seed}: the server that returned caused an election"
    );
    world.expect_progress();
}

#[test]
fn equal_seeds_give_equal_runs() {
    let trace = |seed| {
        let mut world = World::new(seed, Faults::swarm(seed));
        world.run(Duration::from_secs(5));
        (world.oracle.committed(), world.events())
    };
    assert_eq!(trace(3), trace(3));
    assert_ne!(trace(3), trace(4));
}

fn run(seed: u64, faults: Faults) {
    let mut world = World::new(seed, faults);
    world.run(Duration::from_secs(30));
    world.heal();
    world.run(Duration::from_secs(15));
    world.expect_progress();
}

/// The seeds of a search that has `full` of them at full depth.
fn seeds(full: u64) -> Vec<u64> {
    chosen_seeds(tribune_golden::depth::seeds(full))
}

fn chosen_seeds(default: u64) -> Vec<u64> {
    let number = |name| env::var(name).ok().and_then(|it| it.parse().ok());
    match number("RAFT_SEED") {
        Some(seed) => vec![seed],
        None => (0..number("RAFT_SEEDS").unwrap_or(default)).collect(),
    }
}
