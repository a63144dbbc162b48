use proptest::prelude::*;
use tribune_base::id::{ClusterId, ServerId};
use tribune_base::time::Duration;

use super::*;
use crate::configuration::Configuration;
use crate::entry::Payload;

fn number() -> impl Strategy<Value = u64> {
    prop_oneof![Just(0), 1..300_u64, 0..1_u64 << 62]
}

fn log() -> impl Strategy<Value = LogId> {
    (number(), number()).prop_map(|(term, index)| LogId::new(Term(term), Index(index)))
}

fn group() -> impl Strategy<Value = std::collections::BTreeMap<ServerId, String>> {
    prop::collection::btree_map(any::<u128>().prop_map(ServerId), "[a-z:0-9]{0,12}", 0..4)
}

fn configuration() -> impl Strategy<Value = Configuration> {
    (group(), group(), group()).prop_map(|(voters, non_voters, outgoing)| Configuration {
        clusters: outgoing.keys().map(|it| ClusterId(it.0 as u64)).collect(),
        voters,
        non_voters,
        outgoing,
    })
}

fn data() -> impl Strategy<Value = Bytes> {
    prop::collection::vec(any::<u8>(), 0..40).prop_map(Bytes::from)
}

fn entry() -> impl Strategy<Value = Entry> {
    let payload = prop_oneof![
        Just(Payload::Empty),
        data().prop_map(Payload::Command),
        configuration().prop_map(|it| Payload::Configuration(Box::new(it))),
    ];
    (number(), number(), payload).prop_map(|(term, index, payload)| Entry {
        id: LogId::new(Term(term), Index(index)),
        payload,
    })
}

fn message() -> impl Strategy<Value = Message> {
    let numbers = (number(), number(), number(), number(), any::<bool>(), log());
    let bodies = (prop::collection::vec(entry(), 0..4), configuration(), data(), any::<u64>());
    (0..14_usize, numbers, bodies).prop_map(|(kind, (term, a, b, c, flag, log), bodies)| {
        let (entries, configuration, data, sent) = bodies;
        let (term, index) = (Term(term), Index(a));
        let sent = Instant::from_start(Duration::from_nanos(sent));
        let round = Round { serial: b, sent };
        let conflict = Appended::Conflict { prev: index, hint: log };
        match kind {
            0 => Message::RequestPreVote { term, last_log: log },
            1 => Message::RequestPreVoteResponse { term, request_term: Term(a), granted: flag },
            2 => Message::RequestVote { term, last_log: log, transfer: flag.then_some(b) },
            3 => Message::RequestVoteResponse { term, granted: flag },
            4 => Message::AppendEntries { term, prev_log: log, entries, leader_commit: index },
            5 => Message::AppendEntriesResponse { term, result: Appended::Matched(index) },
            6 => Message::AppendEntriesResponse { term, result: conflict },
            7 => Message::Heartbeat {
                term,
                round,
                commit: index,
                horizon: index,
                abandoned: c,
                lease_ms: b as u32,
            },
            8 => Message::HeartbeatResponse { term, round, matched: index, agreed: Index(c) },
            9 => Message::TimeoutNow { term, abandoned: c },
            10 => Message::ReadIndex { term, batch: b, leased: flag },
            11 => Message::ReadIndexResponse { term, batch: b, index: flag.then_some(index) },
            12 => {
                let meta = SnapshotMeta { last: log, configuration };
                Message::InstallSnapshot { term, meta, offset: c, data, done: flag }
            }
            _ => Message::InstallSnapshotResponse { term, last: log, offset: c },
        }
    })
}

proptest! {
    #[test]
    fn a_decoded_message_equals_the_encoded_one(message in message()) {
        prop_assert_eq!(cbor::decode(&cbor::encode(&message)), Ok(message));
    }

    #[test]
    fn decoding_arbitrary_bytes_does_not_panic(bytes: Vec<u8>) {
        _ = cbor::decode::<Message>(&bytes);
    }

    #[test]
    fn decoding_a_damaged_message_does_not_panic(
        message in message(),
        at in any::<prop::sample::Index>(),
        byte: u8,
        cut: bool,
    ) {
        let mut bytes = cbor::encode(&message).to_vec();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        if cut {
            bytes.truncate(at);
        }
        _ = cbor::decode::<Message>(&bytes);
    }
}

/// Later releases must read these bytes. New fields and variants have new numbers.
#[test]
fn messages_keep_their_bytes() {
    let (term, last) = (Term(3), LogId::new(Term(2), Index(300)));
    let round = Round { serial: 5, sent: Instant::from_start(Duration::from_nanos(1_000)) };
    let matched = Appended::Matched(Index(300));
    let conflict = Appended::Conflict { prev: Index(301), hint: last };
    let meta = SnapshotMeta { last, configuration: joint() };
    let payloads =
        [Payload::Empty, Payload::Command("a".into()), Payload::Configuration(Box::new(joint()))];
    let entries = payloads.map(|payload| Entry { id: last, payload }).to_vec();
    let index = Index(300);
    let data = Bytes::from_static(b"a");
    let horizon = Index(301);
    let heartbeat = |lease_ms| Message::Heartbeat {
        term,
        round,
        commit: index,
        horizon,
        abandoned: 1,
        lease_ms,
    };
    let cases = [
        (Message::RequestPreVote { term, last_log: last }, "83 01 03 82 02 19012c"),
        (
            Message::RequestPreVoteResponse { term, request_term: Term(2), granted: true },
            "84 02 03 02 f5",
        ),
        (Message::RequestVote { term, last_log: last, transfer: None }, "83 03 03 82 02 19012c"),
        (
            Message::RequestVote { term, last_log: last, transfer: Some(0) },
            "84 03 03 82 02 19012c 00",
        ),
        (Message::RequestVoteResponse { term, granted: false }, "83 04 03 f4"),
        (
            Message::AppendEntries { term, prev_log: last, entries, leader_commit: index },
            "85 05 03 82 02 19012c 83 82 82 02 19012c 81 01 82 82 02 19012c 82 02 4161 82 82 02 19012c 82 03 {joint} 19012c",
        ),
        (Message::AppendEntriesResponse { term, result: matched }, "83 06 03 82 01 19012c"),
        (
            Message::AppendEntriesResponse { term, result: conflict },
            "83 06 03 83 02 19012d 82 02 19012c",
        ),
        (heartbeat(100), "87 07 03 82 05 1903e8 19012c 19012d 01 1864"),
        (
            Message::HeartbeatResponse { term, round, matched: index, agreed: Index(301) },
            "85 08 03 82 05 1903e8 19012c 19012d",
        ),
        (Message::TimeoutNow { term, abandoned: 1 }, "83 09 03 01"),
        (Message::ReadIndex { term, batch: 9, leased: true }, "84 0a 03 09 f5"),
        (Message::ReadIndexResponse { term, batch: 9, index: Some(index) }, "84 0b 03 09 19012c"),
        (Message::ReadIndexResponse { term, batch: 9, index: None }, "83 0b 03 09"),
        (
            Message::InstallSnapshot { term, meta, offset: 7, data, done: true },
            "86 0c 03 82 82 02 19012c {joint} 07 4161 f5",
        ),
        (Message::InstallSnapshotResponse { term, last, offset: 8 }, "84 0d 03 82 02 19012c 08"),
    ];
    for (message, want) in cases {
        let bytes = cbor::encode(&message);
        let hex: String = bytes.iter().map(|it| format!("{it:02x}")).collect();
        assert_eq!(hex, want.replace("{joint}", JOINT).replace(' ', ""), "{message:?}");
        assert_eq!(cbor::decode(&bytes), Ok(message));
    }
}

/// A configuration with one member in each group.
fn joint() -> Configuration {
    let group = |id| [(ServerId(id), "x:1".to_owned())].into();
    Configuration {
        voters: group(1),
        non_voters: group(2),
        outgoing: group(3),
        clusters: vec![ClusterId(7)],
    }
}

const JOINT: &str = "84 a1 50 00000000000000000000000000000001 63783a31 \
                        a1 50 00000000000000000000000000000002 63783a31 \
                        a1 50 00000000000000000000000000000003 63783a31 81 07";

#[test]
fn a_field_from_a_later_release_is_skipped() {
    let message = Message::TimeoutNow { term: Term(3), abandoned: 1 };
    let later = [0x84, 9, 3, 1, 0x82, 1, 2];
    assert_eq!(cbor::decode(&later), Ok(message));
}
