use bytes::Bytes;
use tribune_base::id::{LogId, ServerId, SessionId, Term, Uuid};
use tribune_base::time::Instant;
use tribune_state::{Command, Deregistration, Registration, Service, kv, mesh, session};

use super::*;

const NOW: WallTime = WallTime(100_000);

fn set(key: &'static str) -> Command {
    kv::Command::Set { key: key.into(), value: Bytes::new(), flags: 0 }.into()
}

fn delete_tree(prefix: &'static str) -> Command {
    kv::Command::DeleteTree { prefix: prefix.into() }.into()
}

fn register(node: &str, id: &str) -> Command {
    let services = vec![Service { id: id.into(), ..Service::default() }];
    Registration { node: node.into(), services, skip_node_update: true, ..Default::default() }
        .into()
}

fn register_at(address: &str, id: &str) -> Command {
    let services = vec![Service { id: id.into(), ..Service::default() }];
    Registration { node: "n".into(), address: address.into(), services, ..Default::default() }
        .into()
}

fn acquire(key: &'static str, session: u128) -> Command {
    let session = SessionId(Uuid(session));
    kv::Command::Acquire { key: key.into(), value: Bytes::new(), flags: 0, session }.into()
}

fn release(key: &'static str, session: u128) -> Command {
    let session = SessionId(Uuid(session));
    kv::Command::Release { key: key.into(), value: Bytes::new(), flags: 0, session }.into()
}

fn unset_intention(source: &str) -> Command {
    Command::Mesh(mesh::Command::UnsetIntention { source: source.into(), destination: "db".into() })
}

fn deregister(node: &str, id: &str) -> Command {
    Deregistration { node: node.into(), service_id: id.into(), ..Default::default() }.into()
}

/// The mark of a write that has arrived at an agent at this time, and has waited there until now.
fn delayed(agent: u128, arrived: u64) -> Mark {
    let (number, waited_ms) = (arrived << 20, (NOW.0 - arrived) as u32);
    let arrival = Some(Arrival {
        number,
        earliest: Some(WallTime(arrived)),
        waited_ms,
        overtaken_from: None,
    });
    Mark { lane: Uuid(agent << 96), number, is_inquiry: false, arrival }
}

/// A log after the entry `base`. The first agent has sent each command at its time.
fn log(base: u64, commands: &[(u64, Command)]) -> raft::Node {
    let id = |index| LogId { term: Term(1), index: Index(index) };
    let mut restored = raft::Restored::default();
    restored.hard_state.term = Term(1);
    if base != 0 {
        restored.snapshot = Some(raft::SnapshotMeta { last: id(base), ..Default::default() });
    }
    for (index, (time, command)) in (base + 1..).zip(commands) {
        let mark = Some(Mark { arrival: None, ..delayed(1, *time) });
        let entry = Entry { stamp: WallTime(*time), ..command.clone().into() };
        let payload = Payload::Command(Envelope { mark, ..Envelope::default() }.encode(&entry));
        restored.entries.push(raft::Entry { id: id(index), payload });
    }
    raft::Node::new(ServerId(1), raft::Config::dev(), restored, 0, Instant::START)
}

fn is_superseded(log: &raft::Node, command: &Command, mark: Mark) -> bool {
    RecentWrites::default().supersede(log, NOW, &command.clone().into(), Some(mark))
}

#[test]
fn only_a_later_write_with_a_common_object_supersedes_a_delayed_one() {
    let cases = [
        (set("a/b"), set("a/b"), true),
        (set("a/b"), set("a/bc"), false),
        (set("a/b"), delete_tree("a/"), true),
        (set("a/b"), delete_tree("a/b"), true),
        (set("a/b"), delete_tree("b/"), false),
        (delete_tree("a/b/"), delete_tree(""), true),
        (delete_tree(""), register("n", "web"), false),
        (register("n", "web"), deregister("N", "web"), true),
        (register("n", "web"), deregister("n", ""), true),
        (register("n", "web"), register("n", "db"), false),
        (register("n1", "web"), deregister("n", ""), false),
        (register_at("a", "web"), register_at("a", "db"), false),
        (register_at("a", "web"), register_at("b", "db"), true),
        (register_at("a", "web"), register_at("a", "web"), true),
        (release("a", 1), acquire("a", 1), true),
        (unset_intention("a"), unset_intention("a"), true),
        (unset_intention("a"), unset_intention("b"), false),
        (release("a", 1), set("a"), true),
        (release("a", 1), delete_tree("a"), true),
        (acquire("a", 1), acquire("a", 2), true),
        (acquire("a", 1), acquire("b", 1), false),
        (acquire("a", 1), set("a"), true),
    ];
    for (one, other, overlap) in cases {
        for (logged, write) in [(&one, &other), (&other, &one)] {
            let log = log(0, &[(5_000, logged.clone())]);
            for agent in [1, 2] {
                let results =
                    [4_999, 5_001].map(|it| is_superseded(&log, write, delayed(agent, it)));
                assert_eq!(results, [overlap, false], "{write:?} after {logged:?}");
            }
        }
    }
}

#[test]
fn a_contender_does_not_keep_a_lock_held_and_a_session_in_use_does_not_end() {
    let destroy = Command::Session(session::Command::Destroy(SessionId(Uuid(1))));
    for (write, logged, want) in [
        (release("a", 1), acquire("a", 2), false),
        (acquire("a", 2), release("a", 1), true),
        (destroy.clone(), acquire("a", 1), true),
        (destroy, acquire("a", 2), false),
    ] {
        let log = log(0, &[(5_000, logged.clone())]);
        assert_eq!(is_superseded(&log, &write, delayed(2, 4_000)), want, "{write:?}, {logged:?}");
    }
}

#[test]
fn a_write_that_is_not_delayed_follows_any_other() {
    let (log, write) = (log(0, &[(NOW.0, set("a"))]), set("a"));
    for (transit, want) in [(50, false), (150, true)] {
        let mut mark = delayed(2, NOW.0 - transit);
        mark.arrival.as_mut().unwrap().waited_ms = 0;
        assert_eq!(is_superseded(&log, &write, mark), want);
    }
}

#[test]
fn a_clock_that_is_ahead_hides_no_later_write() {
    let mut mark = delayed(2, 4_000);
    mark.arrival.as_mut().unwrap().earliest = Some(WallTime(9_000_000));
    assert!(is_superseded(&log(0, &[(5_000, set("a"))]), &set("a"), mark));
}

#[test]
fn a_write_from_before_the_log_in_memory_counts_as_superseded() {
    let log = log(7, &[(5_000, set("other")), (6_000, set("other"))]);
    assert_eq!(
        [4_000, 5_500].map(|it| is_superseded(&log, &set("a"), delayed(2, it))),
        [true, false]
    );
}

#[test]
fn delayed_writes_of_several_agents_keep_the_order_of_their_arrival() {
    let (mut recent, write) = (RecentWrites::default(), Entry { stamp: NOW, ..set("a").into() });
    let mut commands = vec![(1_000, set("a"))];
    for (agent, arrived, want) in [(2, 3_000, false), (3, 5_000, false), (2, 4_000, true)] {
        let mark = Some(delayed(agent, arrived));
        assert_eq!(recent.supersede(&log(0, &commands), NOW, &write, mark), want, "{arrived}");
        if !want {
            commands.push((NOW.0, set("a")));
            recent.on_proposed(Index(commands.len() as u64), &write, mark);
        }
    }
}
