//! One member: its responses, and the messages that it ignores.

#![allow(clippy::unwrap_used)] // The whole file is a test.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use tribune_base::cbor;
use tribune_base::id::{NodeId, Uuid};
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_gossip::codec::{VERSION, open};
use tribune_gossip::message::{Alive, Event, Message, SuspectMessage, Text};
use tribune_gossip::{
    Change, Config, EventError, Identity, LTime, MemberTable, Output, Pool, QueryOptions, Sighting,
    Status, Tags,
};

/// The members `a`, `b`, `c` and `d` of a complete pool.
fn identity(name: &str) -> Identity {
    let number = name.bytes().next().unwrap() - b'a' + 1;
    let addr = SocketAddr::from(([10, 0, 0, number], 8301));
    Identity::new(name, NodeId(Uuid(u128::from(number))), addr, Tags::default())
}

fn pool() -> Pool {
    let members: MemberTable = ["a", "b", "c", "d"].map(identity).into_iter().collect();
    Pool::with_members(Config::lan("dc1"), identity("a"), 1, Instant::START, members)
}

/// A packet of pool `dc1`.
fn packet(messages: &[Message]) -> Bytes {
    let mut packet = [cbor::encode(&VERSION), cbor::encode(&"dc1")].concat();
    messages.iter().for_each(|it| cbor::encode_to(&mut packet, it));
    packet.into()
}

fn suspect_message(incarnation: u64, name: &str, from: &str) -> SuspectMessage {
    SuspectMessage { incarnation, name: Text::from(name), from: Text::from(from) }
}

fn suspect(incarnation: u64, name: &str, from: &str) -> Bytes {
    packet(&[Message::Suspect(suspect_message(incarnation, name, from))])
}

fn dead(incarnation: u64, name: &str, from: &str) -> Bytes {
    packet(&[Message::Dead(suspect_message(incarnation, name, from))])
}

fn ping(target: &str) -> Bytes {
    packet(&[Message::Ping { seq: 9, target: Text::from(target) }])
}

/// The outputs of the member, and the messages in its packets with their receivers.
fn drain(pool: &mut Pool) -> (Vec<Output>, Vec<(SocketAddr, Message)>) {
    let (mut outputs, mut messages) = (Vec::new(), Vec::new());
    while let Some(output) = pool.poll_output() {
        match output {
            Output::Packet { to, bytes } => {
                let received = open(bytes, Some("dc1")).unwrap();
                messages.extend(received.map(|it| (to, it.unwrap().message)));
            }
            other @ (Output::Joined { .. }
            | Output::Left
            | Output::Member(_)
            | Output::Event(_)
            | Output::Conflict { .. }
            | Output::Query(_)
            | Output::Answer { .. }
            | Output::QueryEnded { .. }
            | Output::Exchange { .. }) => outputs.push(other),
        }
    }
    (outputs, messages)
}

/// Executes the next timeout, and returns its time.
fn step(pool: &mut Pool) -> Instant {
    let now = pool.poll_timeout().unwrap();
    pool.handle_timeout(now);
    now
}

/// The time, the receiver and the number of the next ping.
fn probe(pool: &mut Pool) -> (Instant, SocketAddr, u64) {
    loop {
        let now = step(pool);
        for (to, message) in drain(pool).1 {
            if let Message::Ping { seq, .. } = message {
                return (now, to, seq);
            }
        }
    }
}

fn ack(seq: u64) -> Bytes {
    packet(&[Message::Ack { seq, coordinate: None }])
}

#[test]
fn a_member_responds_only_to_pings_with_its_name() {
    let mut pool = pool();
    let b = identity("b").addr;
    pool.handle_packet(Instant::START, b, ping("a"));
    let (_, messages) = drain(&mut pool);
    assert!(matches!(&messages[..], [(to, Message::Ack { seq: 9, .. })] if *to == b));
    pool.handle_packet(Instant::START, b, ping("z"));
    assert_eq!(drain(&mut pool).1, []);
}

#[test]
fn a_ping_for_another_member_begins_a_comparison_only_within_the_pool() {
    for (from, target, wanted) in [("b", "c", true), ("b", "z", false), ("z", "c", false)] {
        let (mut pool, from) = (pool(), identity(from).addr);
        pool.handle_packet(Instant::START, from, ping(target));
        let compares =
            matches!(drain(&mut pool).0[..], [Output::Exchange { to, .. }] if to == from);
        assert_eq!(compares, wanted, "from {from} for {target}");
    }
}

#[test]
fn an_ack_of_an_earlier_probe_does_not_end_the_current_one() {
    let mut pool = pool();
    let (_, first, seq) = probe(&mut pool);
    pool.handle_packet(pool.poll_timeout().unwrap(), first, ack(seq));
    let (at, second, later) = probe(&mut pool);
    assert_eq!(later, seq + 1);
    // The first ack arrives again, and the second ping gets none.
    pool.handle_packet(at, second, ack(seq));
    assert_eq!(pool.counters().probes_indirect, 0);
    while pool.counters().probes < 3 {
        step(&mut pool);
        for output in drain(&mut pool).0 {
            if let Output::Exchange { id, .. } = output {
                pool.exchanged(pool.poll_timeout().unwrap(), id, None);
            }
        }
    }
    assert_eq!(pool.counters().probes_failed, 1, "the second probe got no ack");
}

#[test]
fn each_push_pull_has_another_partner_than_the_one_before() {
    let (mut pool, mut partners) = (pool(), Vec::new());
    while partners.len() < 20 {
        let now = step(&mut pool);
        let (outputs, messages) = drain(&mut pool);
        for (to, message) in messages {
            if let Message::Ping { seq, .. } = message {
                pool.handle_packet(now, to, ack(seq));
            }
        }
        for output in outputs {
            if let Output::Exchange { to, .. } = output {
                partners.push(to);
            }
        }
    }
    assert!(partners.windows(2).all(|it| it[0] != it[1]), "{partners:?}");
}

#[test]
fn a_query_is_repeated_to_the_members_that_have_not_answered() {
    let mut pool = pool();
    let now = Instant::START;
    let timeout = Duration::from_secs(2);
    let options = QueryOptions { timeout, ..QueryOptions::default() };
    let query = pool.query(now, "keys", Bytes::new(), options).unwrap();
    drain(&mut pool);
    for from in ["b", "d"] {
        let answer = Message::Answer {
            ltime: query.ltime,
            id: query.id,
            from: Text::from(from),
            payload: Bytes::new(),
        };
        pool.handle_packet(now, identity(from).addr, packet(&[answer]));
    }
    // Gossip ends long before half of the time is over.
    let repeated = loop {
        let at = step(&mut pool);
        let messages = drain(&mut pool).1;
        if timeout / 2 <= at.since(now) {
            break messages;
        }
    };
    let queries = repeated.into_iter().filter(|(_, it)| matches!(it, Message::Query(_)));
    let receivers: Vec<_> = queries.map(|(to, _)| to).collect();
    assert_eq!(receivers, [identity("c").addr]);
}

#[test]
fn a_ping_request_without_a_response_gets_a_nack() {
    let mut pool = pool();
    let (b, c) = (identity("b").addr, identity("c").addr);
    let request = Message::PingReq { seq: 77, target: Text::from("c"), addr: c, nack: true };
    pool.handle_packet(Instant::START, b, packet(&[request]));
    let (_, messages) = drain(&mut pool);
    let [(to, Message::Ping { seq, .. })] = &messages[..] else { panic!("{messages:?}") };
    assert_eq!(*to, c);
    let mut now = Instant::START;
    let nack = loop {
        now = step(&mut pool).max(now);
        let (_, messages) = drain(&mut pool);
        if let Some(it) = messages.iter().find(|(_, it)| matches!(it, Message::Nack { .. })) {
            break it.clone();
        }
    };
    assert_eq!(nack, (b, Message::Nack { seq: 77 }));
    assert_eq!(now.since_start(), Duration::from_millis(400), "four fifths of the timeout");
    // A late response is still passed on.
    pool.handle_packet(now, c, ack(*seq));
    let (_, messages) = drain(&mut pool);
    assert!(matches!(&messages[..], [(to, Message::Ack { seq: 77, .. })] if *to == b));
}

#[test]
fn a_suspected_member_refutes_with_a_greater_incarnation() {
    let mut pool = pool();
    let b = identity("b").addr;
    pool.handle_packet(Instant::START, b, suspect(1, "a", "b"));
    assert_eq!(pool.local().incarnation, 2);
    assert_eq!(pool.health_score(), 1);
    // The same suspicion is refuted already. The refutation is only repeated.
    pool.handle_packet(Instant::START, b, suspect(1, "a", "c"));
    assert_eq!(pool.local().incarnation, 2);
    assert_eq!(pool.broadcasts_len(), 1);
}

#[test]
fn a_ping_from_a_dead_member_is_answered_with_its_state() {
    let mut pool = pool();
    let (b, c) = (identity("b").addr, identity("c").addr);
    pool.handle_packet(Instant::START, b, dead(3, "c", "b"));
    drain(&mut pool);
    pool.handle_packet(Instant::START, c, ping("a"));
    let (_, messages) = drain(&mut pool);
    let [(_, Message::Ack { .. }), (to, Message::Dead(content)), ..] = &messages[..] else {
        panic!("{messages:?}")
    };
    assert_eq!((*to, content.incarnation, &*content.name, &*content.from), (c, 3, "c", "a"));
    // A live member gets no such message.
    pool.handle_packet(Instant::START, identity("d").addr, ping("a"));
    let (_, messages) = drain(&mut pool);
    let dead =
        |(_, it): &(SocketAddr, Message)| matches!(it, Message::Dead(it) if &*it.from == "a");
    assert!(!messages.iter().any(dead), "{messages:?}");
}

/// A member that joined during the departure may have missed it.
#[test]
fn a_member_that_has_left_repeats_its_leave_message_when_it_is_suspected() {
    let leave_message =
        |(_, it): &(SocketAddr, Message)| matches!(it, Message::Dead(it) if &*it.from == "a");
    let mut pool = pool();
    pool.leave(Instant::START);
    let now = loop {
        let now = step(&mut pool);
        if drain(&mut pool).1.iter().any(leave_message) {
            break now;
        }
    };
    let b = identity("b").addr;
    pool.handle_packet(now, b, suspect(1, "a", "b"));
    let (_, messages) = drain(&mut pool);
    assert!(messages.iter().any(|it| it.0 == b && leave_message(it)), "{messages:?}");
    assert_eq!(pool.local().status, Status::Left);
}

/// The packets in which a member `c` with this id announces that it leaves, and then that it has left.
fn leave_of(id: u128) -> Vec<Bytes> {
    let me = Identity { id: NodeId(Uuid(id)), ..identity("c") };
    let members: MemberTable = [identity("a"), me.clone()].into_iter().collect();
    let mut pool = Pool::with_members(Config::lan("dc1"), me, 1, Instant::START, members);
    pool.leave(Instant::START);
    let mut packets = Vec::new();
    while pool.local().status != Status::Left {
        step(&mut pool);
        while let Some(output) = pool.poll_output() {
            if let Output::Packet { bytes, .. } = output {
                packets.push(bytes);
            }
        }
    }
    packets
}

fn receive(pool: &mut Pool, packets: &[Bytes]) -> Option<Status> {
    for packet in packets {
        pool.handle_packet(Instant::START, identity("b").addr, packet.clone());
    }
    pool.member("c").map(|it| it.status)
}

/// News of a member `c` with this id, at the address of `c`.
fn alive_c(incarnation: u64, id: u128) -> Bytes {
    let (id, addr, tags) = (NodeId(Uuid(id)), identity("c").addr, cbor::encode(&Tags::default()));
    packet(&[Message::Alive(Alive { incarnation, name: Text::from("c"), id, addr, tags })])
}

#[test]
fn a_leave_concerns_only_the_id_that_sends_it() {
    for (id, live, failed) in [(3, Status::Left, Status::Left), (9, Status::Alive, Status::Failed)]
    {
        let leave = leave_of(id);
        assert_eq!(receive(&mut pool(), &leave), Some(live));

        let mut pool = pool();
        receive(&mut pool, &[dead(1, "c", "b")]);
        assert_eq!(receive(&mut pool, &leave), Some(failed));

        // The leave arrives before the first news of the member.
        let mut pool = Pool::new(Config::lan("dc1"), identity("a"), 1, Instant::START);
        receive(&mut pool, &leave);
        assert_eq!(receive(&mut pool, &[alive_c(1, 3)]), Some(live));
    }
}

#[test]
fn a_leave_without_an_id_concerns_the_holder_of_the_name() {
    let intent = packet(&[Message::Leave { ltime: LTime(1), name: "c".into(), prune: false }]);
    assert_eq!(receive(&mut pool(), &[intent]), Some(Status::Leaving));
    assert_eq!(receive(&mut pool(), &[dead(1, "c", "c")]), Some(Status::Left));
}

#[test]
fn a_successor_does_not_inherit_the_intent_to_leave() {
    let mut pool = pool();
    assert_eq!(receive(&mut pool, &leave_of(3)[..1]), Some(Status::Leaving));
    assert_eq!(receive(&mut pool, &[alive_c(2, 9)]), Some(Status::Alive));
}

/// `b` has missed the successor of `c`, and has seen its predecessor leave.
#[test]
fn a_comparison_lets_a_successor_refute_the_leave_of_its_predecessor() {
    for (id, status) in [(3, Status::Left), (9, Status::Alive)] {
        let mut b = Pool::new(Config::lan("dc1"), identity("b"), 1, Instant::START);
        receive(&mut b, &[alive_c(1, id)]);
        assert_eq!(receive(&mut b, &leave_of(id)), Some(Status::Left));
        let mut a = pool();
        a.join(Instant::START, [identity("b").addr]);
        for output in drain(&mut a).0 {
            if let Output::Exchange { id, request, .. } = output {
                let response =
                    b.handle_exchange(Instant::START, identity("a").addr, request, |_| false);
                a.exchanged(Instant::START, id, response);
            }
        }
        assert_eq!((a.member("c").unwrap().status, a.is_suspect("c")), (status, id == 9));
    }
}

/// A member intends to stay, and another one removes it at the same Lamport time.
#[test]
fn the_intent_to_stay_holds_against_a_removal_of_the_same_time() {
    let (stay, leave, alive) = (Update::Join(4), Update::Leave(4), Update::Alive(1));
    for order in [[&alive, &stay, &leave], [&alive, &leave, &stay], [&leave, &stay, &alive]] {
        let updates = order.map(Clone::clone);
        assert_eq!(member_after(&updates), Some((Status::Alive, 1, 4)), "{updates:?}");
    }
}

/// A packet has the newest message first. In this order, a member that crashes while it leaves would
/// have failed instead of left.
#[test]
fn intents_are_processed_before_states_of_the_same_packet() {
    let together = |updates: &[Update]| {
        let mut pool = pool();
        pool.handle_packet(Instant::START, identity("b").addr, Update::Alive(1).packet("x"));
        for round in updates.chunks(2) {
            let messages: Vec<_> = round.iter().map(|it| it.message("x")).collect();
            pool.handle_packet(Instant::START, identity("b").addr, packet(&messages));
        }
        let (outputs, _) = drain(&mut pool);
        let change = |it: Output| if let Output::Member(it) = it { Some(it.change) } else { None };
        outputs.into_iter().filter_map(change).collect::<Vec<_>>()
    };
    let left = [Update::Dead(1), Update::Leave(4)];
    assert_eq!(together(&left), [Change::Join, Change::Leave]);
    let back = left.into_iter().chain([Update::Join(5), Update::Alive(2)]).collect::<Vec<_>>();
    assert_eq!(together(&back), [Change::Join, Change::Leave, Change::Join]);
}

#[test]
fn a_suspicion_of_an_older_incarnation_is_ignored() {
    let mut pool = pool();
    let b = identity("b").addr;
    pool.handle_packet(Instant::START, b, Update::Alive(1).packet("x"));
    pool.handle_packet(Instant::START, b, Update::Alive(2).packet("x"));
    pool.handle_packet(Instant::START, b, suspect(1, "x", "b"));
    assert!(!pool.is_suspect("x"));
    pool.handle_packet(Instant::START, b, suspect(2, "x", "b"));
    assert!(pool.is_suspect("x"));
}

#[test]
fn a_member_does_not_suspect_others_after_its_own_stall() {
    let mut pool = pool();
    let (at, ..) = probe(&mut pool);
    // The caller is ten seconds late.
    pool.handle_timeout(at + Duration::from_secs(10));
    assert_eq!(pool.counters().probes_failed, 0);
    assert_eq!(pool.counters().stalls, 1);
    assert_eq!(pool.health_score(), 1);
    let (_, messages) = drain(&mut pool);
    let ping = |(_, it): &(SocketAddr, Message)| matches!(it, Message::Ping { .. });
    assert!(messages.iter().any(ping), "the ping is repeated: {messages:?}");
}

#[test]
fn the_health_of_a_lone_member_recovers_after_stalls() {
    let mut pool = Pool::new(Config::lan("dc1"), identity("a"), 1, Instant::START);
    for stall in 1..=5 {
        pool.handle_timeout(Instant::START + Duration::from_secs(stall * 10));
    }
    assert_eq!(pool.counters().stalls, 5);
    while let Some(at) = pool.poll_timeout().filter(|it| it.since_start().as_secs() < 60) {
        pool.handle_timeout(at);
    }
    assert_eq!(pool.health_score(), 0);
}

#[test]
fn a_too_long_event_is_refused() {
    let mut pool = pool();
    let result = pool.fire(Instant::START, "event", vec![0; 508].into(), false);
    assert_eq!(result, Err(EventError::TooLarge { len: 513, max: 512 }));
    assert!(pool.fire(Instant::START, "event", vec![0; 507].into(), false).is_ok());
}

#[test]
fn packets_of_other_pools_and_newer_versions_are_counted_and_dropped() {
    let mut pool = pool();
    let b = identity("b").addr;
    let header = |version: u64, name: &str| {
        Bytes::from([cbor::encode(&version), cbor::encode(&name)].concat())
    };
    for packet in [header(1, "wan"), header(2, "dc1"), Bytes::from_static(b"\xff")] {
        pool.handle_packet(Instant::START, b, packet);
    }
    let it = pool.counters();
    assert_eq!((it.other_pools, it.versions, it.malformed), (1, 1, 1));
}

/// A message about a member.
#[derive(Clone, Debug)]
enum Update {
    Alive(u64),
    Dead(u64),
    Left(u64),
    Join(u64),
    Leave(u64),
}

impl Update {
    fn packet(&self, name: &str) -> Bytes {
        packet(&[self.message(name)])
    }

    fn message(&self, name: &str) -> Message {
        let text = Text::from(name);
        match *self {
            Self::Alive(incarnation) => Message::Alive(Alive {
                incarnation,
                name: text,
                id: NodeId(Uuid(99)),
                addr: ([10, 0, 0, 99], 8301).into(),
                tags: cbor::encode(&Tags::default()),
            }),
            Self::Dead(incarnation) => Message::Dead(suspect_message(incarnation, name, "b")),
            Self::Left(incarnation) => Message::Dead(suspect_message(incarnation, name, name)),
            Self::Join(ltime) => Message::Join { ltime: LTime(ltime), name: text },
            Self::Leave(ltime) => Message::Leave { ltime: LTime(ltime), name: text, prune: false },
        }
    }
}

fn update() -> impl Strategy<Value = Update> {
    prop_oneof![
        (1..4_u64).prop_map(Update::Alive),
        (1..4_u64).prop_map(Update::Dead),
        (1..4_u64).prop_map(Update::Left),
    ]
}

fn intent() -> impl Strategy<Value = Update> {
    let ltime = 1..4_u64;
    prop_oneof![ltime.clone().prop_map(Update::Leave), ltime.prop_map(Update::Join)]
}

/// Status, incarnation and Lamport time of the member `x` after these messages.
fn member_after(updates: &[Update]) -> Option<(Status, u64, u64)> {
    let mut pool = pool();
    for it in updates {
        pool.handle_packet(Instant::START, identity("b").addr, it.packet("x"));
    }
    drain(&mut pool);
    pool.member("x").map(|it| (it.status, it.incarnation, it.status_ltime.0))
}

proptest! {
    /// Invariant GO-5 of the simulator.
    #[test]
    fn the_order_and_number_of_messages_do_not_matter(
        updates in prop::collection::vec(update(), 1..6), again in 0..6_usize, seed: u64,
    ) {
        // Without an `Alive` message, the member stays unknown.
        let mut updates = updates;
        updates.push(Update::Alive(1));
        let expected = member_after(&updates);
        let mut shuffled = updates.clone();
        tribune_base::rng::Rng::new(seed).shuffle(&mut shuffled);
        shuffled.push(updates[again % updates.len()].clone());
        prop_assert_eq!(member_after(&shuffled), expected, "{:?}", shuffled);
    }

    /// The same for the intents of a live member.
    #[test]
    fn the_order_of_intents_does_not_matter(
        intents in prop::collection::vec(intent(), 1..6), at in 0..6_usize, seed: u64,
    ) {
        let mut intents = intents;
        let with_alive = |intents: &[Update]| {
            let mut all = intents.to_vec();
            all.insert(at.min(all.len()), Update::Alive(1));
            member_after(&all)
        };
        let expected = with_alive(&intents);
        tribune_base::rng::Rng::new(seed).shuffle(&mut intents);
        prop_assert_eq!(with_alive(&intents), expected);
    }

    /// The debug assertions of the pool check its invariants after each input.
    #[test]
    fn arbitrary_inputs_do_not_panic(
        inputs in prop::collection::vec((0..4_u8, prop::collection::vec(any::<u8>(), 0..80)), 0..40),
    ) {
        let mut pool = pool();
        let mut now = Instant::START;
        let b = identity("b").addr;
        for (kind, bytes) in inputs {
            match kind {
                0 => pool.handle_packet(now, b, bytes.into()),
                1 => drop(pool.handle_exchange(now, b, bytes.into(), |_| false)),
                // Only the header is valid.
                2 => pool.handle_packet(now, b, [&packet(&[])[..], &bytes].concat().into()),
                _ => {
                    now = now.max(pool.poll_timeout().unwrap());
                    pool.handle_timeout(now);
                }
            }
            for output in drain(&mut pool).0 {
                if let Output::Exchange { id, .. } = output {
                    pool.exchanged(now, id, Some(Bytes::new()));
                }
            }
        }
    }
}

#[test]
fn a_dead_member_is_reported_once() {
    let mut pool = pool();
    let b = identity("b").addr;
    for _ in 0..3 {
        pool.handle_packet(Instant::START, b, dead(1, "c", "b"));
    }
    let (outputs, _) = drain(&mut pool);
    let changes: Vec<_> = outputs
        .iter()
        .filter_map(|it| {
            let Output::Member(it) = it else { return None };
            Some((it.change, Arc::clone(&it.member.name)))
        })
        .collect();
    assert_eq!(changes, [(Change::Failed, Arc::from("c"))]);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bug_is_caught() {
    use tribune_base::bug::{self, Bug};
    let test = an_ack_of_an_earlier_probe_does_not_end_the_current_one;
    let caught = bug::with(Bug::G05, || std::panic::catch_unwind(test).is_err());
    assert!(caught, "an ack of an earlier probe ended the current one");
}

/// Declares `c` dead and fires an event, with this number as the incarnation and as the Lamport time.
fn forge(pool: &mut Pool, now: Instant, counter: u64) {
    let event =
        Event { ltime: LTime(counter), name: "x".into(), payload: Bytes::new(), coalesce: false };
    let messages = [Message::Dead(suspect_message(counter, "c", "d")), Message::Event(event)];
    pool.handle_packet(now, identity("d").addr, packet(&messages));
}

/// The incarnation of `c`, and the Lamport time of events.
fn forged_counters(pool: &Pool) -> [u64; 2] {
    [pool.member("c").unwrap().incarnation, pool.ltimes()[1].0]
}

#[test]
fn the_greatest_accepted_counter_can_be_superseded_a_millisecond_later() {
    let (mut pool, limit) = (pool(), 1 << 40);
    for counter in [(1 << 53) - 1, limit + 1, limit] {
        forge(&mut pool, Instant::START, counter);
    }
    assert_eq!(forged_counters(&pool), [limit; 2]);
    forge(&mut pool, Instant::START + Duration::from_millis(1), limit + 1);
    assert_eq!(forged_counters(&pool), [limit + 1; 2]);
}

#[test]
fn a_push_pull_does_not_spread_counters_beyond_the_limit() {
    for is_caller in [false, true] {
        let (mut honest, now) = (pool(), Instant::START);
        let config = Config { started: WallTime(1 << 52), ..Config::lan("dc1") };
        let members = ["a", "b", "c"].map(identity).into_iter().collect();
        let mut forger = Pool::with_members(config, identity("b"), 1, now, members);
        forge(&mut forger, now, 1 << 52);
        assert_eq!(forged_counters(&forger), [1 << 52; 2]);
        let (from, to) =
            if is_caller { (&mut honest, &mut forger) } else { (&mut forger, &mut honest) };
        from.join(now, [to.local().addr]);
        while let Some(output) = from.poll_output() {
            if let Output::Exchange { id, request, .. } = output {
                let response = to.handle_exchange(now, from.local().addr, request, |_| false);
                from.exchanged(now, id, response);
            }
        }
        assert_eq!(forged_counters(&honest), [1, 0]);
    }
}

#[test]
fn a_member_refutes_and_reports_its_id_at_another_address() {
    let mut pool = pool();
    let receive = |incarnation| {
        let Identity { id, tags, .. } = identity("a");
        let (name, addr, tags) = (Text::from("a"), identity("e").addr, cbor::encode(&tags));
        let alive = Message::Alive(Alive { incarnation, name, id, addr, tags });
        pool.handle_packet(Instant::START, identity("b").addr, packet(&[alive]));
        assert_eq!(pool.poll_sighting(), Some(Sighting::Copy(identity("a"), addr)));
        pool.local().incarnation
    };
    assert_eq!([5, 5, 7].map(receive), [6, 6, 8]);
}

/// Tells `a` that `c` has another address, with an incarnation that is not newer. Returns how many questions `a` asks,
/// and what it finds.
fn hear_outdated_claim(
    role: &str,
    incarnation: u64,
    holder_answers: bool,
) -> (usize, Option<Sighting>) {
    let tags = Tags::from_iter([("role".into(), role.into())]);
    let own = Identity { tags, ..identity("a") };
    let members: MemberTable = [own.clone(), identity("c")].into_iter().collect();
    let now = Instant::START;
    let mut holder = Pool::with_members(Config::lan("dc1"), identity("c"), 1, now, members.clone());
    let mut pool = Pool::with_members(Config::lan("dc1"), own, 1, now, members);
    let known = pool.member("c").unwrap().clone();
    assert_eq!(known.incarnation, 1);

    let (name, addr, tags) = (Text::from("c"), identity("e").addr, cbor::encode(&known.tags));
    let claim = Message::Alive(Alive { incarnation, name, id: known.id, addr, tags });
    pool.handle_packet(now, addr, packet(&[claim]));
    let mut questions = 0;
    while let Some(output) = pool.poll_output() {
        let Output::Exchange { id, to, request, .. } = output else { panic!("{output:?}") };
        assert_eq!(to, known.addr);
        questions += 1;
        let answer = holder.handle_exchange(now, pool.local().addr, request, |_| false);
        pool.exchanged(now, id, answer.filter(|_| holder_answers));
    }
    assert_eq!(pool.member("c"), Some(&known));
    (questions, pool.poll_sighting())
}

#[test]
fn a_server_finds_a_copy_whose_incarnation_is_not_newer() {
    for incarnation in [0, 1] {
        let copy = Sighting::Copy(identity("c"), identity("e").addr);
        assert_eq!(hear_outdated_claim("consul", incarnation, true), (1, Some(copy)));
    }
}

#[test]
fn outdated_news_moves_no_silent_member_and_costs_a_client_no_question() {
    for incarnation in [0, 1] {
        assert_eq!(hear_outdated_claim("consul", incarnation, false), (1, None));
        assert_eq!(hear_outdated_claim("node", incarnation, true), (0, None));
    }
}

#[test]
fn a_flood_of_outdated_claims_costs_limited_questions_and_changes_no_member() {
    let server = |number: u8| {
        let tags = [("role".into(), "consul".into()), ("dc".into(), "dc1".into())];
        let (id, addr) = (NodeId(Uuid(number.into())), ([10, 0, 0, number], 8301).into());
        Identity::new(format!("n{number}.dc1"), id, addr, Tags::from_iter(tags))
    };
    for config in [Config::lan("dc1"), Config::wan()] {
        let (now, members) = (Instant::START, (1..=100).map(server).collect());
        let mut pool = Pool::with_members(config.clone(), server(1), 1, now, members);
        let before: Vec<_> = pool.members().cloned().collect();

        for Identity { name, id, tags, .. } in (2..=100).map(server) {
            let (name, addr, tags) = (Text::from(&*name), server(200).addr, cbor::encode(&tags));
            let claim = Message::Alive(Alive { incarnation: 0, name, id, addr, tags });
            let mut twice = [cbor::encode(&VERSION), cbor::encode(&&*config.pool)].concat();
            twice.extend(cbor::encode(&claim).repeat(2));
            pool.handle_packet(now, addr, twice.into());
        }
        let mut asked = Vec::new();
        while let Some(output) = pool.poll_output() {
            let Output::Exchange { id, to, .. } = output else { panic!("{output:?}") };
            asked.push(to);
            pool.exchanged(now, id, None);
        }

        let first_holders = (2..).map(|it| server(it).addr).take(config.exchanges_max);
        assert_eq!(asked, first_holders.collect::<Vec<_>>(), "{}", config.pool);
        assert_eq!(pool.members().cloned().collect::<Vec<_>>(), before, "{}", config.pool);
    }
}
