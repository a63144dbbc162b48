use std::net::IpAddr;
use std::sync::Arc;

use proptest::prelude::*;
use tribune_base::coordinate::Coordinate;
use tribune_base::id::{NodeId, Uuid};

use super::*;
use crate::lamport::LTime;
use crate::member::Tags;
use crate::message::{Alive, Event, QueryMessage, SuspectMessage};

fn text() -> impl Strategy<Value = Text> {
    "[a-z0-9ä.-]{1,30}".prop_map(|it| Text::from(&*it))
}

fn bytes() -> impl Strategy<Value = Bytes> {
    prop::collection::vec(any::<u8>(), 0..64).prop_map(Bytes::from)
}

fn addr() -> impl Strategy<Value = SocketAddr> {
    any::<(IpAddr, u16)>().prop_map(|(ip, port)| SocketAddr::new(ip, port))
}

fn ltime() -> impl Strategy<Value = LTime> {
    (0..COUNTER_MAX).prop_map(LTime)
}

fn position() -> impl Strategy<Value = Coordinate> {
    let number = || (-100.0..100.0_f32).prop_map(f64::from);
    (prop::array::uniform8(number()), number(), number(), number())
        .prop_map(|(vec, error, adjustment, height)| Coordinate { vec, error, adjustment, height })
}

fn suspect_message() -> impl Strategy<Value = SuspectMessage> {
    (0..COUNTER_MAX, text(), text()).prop_map(|(incarnation, name, from)| SuspectMessage {
        incarnation,
        name,
        from,
    })
}

fn alive() -> impl Strategy<Value = Alive> {
    (0..COUNTER_MAX, text(), any::<u128>(), addr(), bytes()).prop_map(
        |(incarnation, name, id, addr, tags)| {
            let id = NodeId(Uuid(id));
            Alive { incarnation, name, id, addr, tags }
        },
    )
}

fn query() -> impl Strategy<Value = QueryMessage> {
    let members = (addr(), text(), text(), prop::collection::vec(text(), 0..4));
    (ltime(), any::<u64>(), members, bytes(), 0..COUNTER_MAX, any::<u64>()).prop_map(
        |(ltime, id, (addr, from, name, to), payload, timeout_ms, relays)| QueryMessage {
            ltime,
            id,
            addr,
            from,
            name,
            payload,
            timeout_ms,
            relays,
            to,
        },
    )
}

fn message() -> impl Strategy<Value = Message> {
    let seq = any::<u64>;
    prop_oneof![
        (seq(), text()).prop_map(|(seq, target)| Message::Ping { seq, target }),
        (seq(), text(), addr(), any::<bool>())
            .prop_map(|(seq, target, addr, nack)| Message::PingReq { seq, target, addr, nack }),
        (seq(), prop::option::of(position()))
            .prop_map(|(seq, coordinate)| Message::Ack { seq, coordinate }),
        seq().prop_map(|seq| Message::Nack { seq }),
        alive().prop_map(Message::Alive),
        suspect_message().prop_map(Message::Suspect),
        suspect_message().prop_map(Message::Dead),
        (ltime(), text()).prop_map(|(ltime, name)| Message::Join { ltime, name }),
        (ltime(), text(), any::<bool>()).prop_map(|(ltime, name, prune)| Message::Leave {
            ltime,
            name,
            prune
        }),
        (ltime(), text(), bytes(), any::<bool>()).prop_map(|(ltime, name, payload, coalesce)| {
            Message::Event(Event { ltime, name, payload, coalesce })
        }),
        query().prop_map(|it| Message::Query(Box::new(it))),
        (ltime(), seq(), text(), bytes()).prop_map(|(ltime, id, from, payload)| Message::Answer {
            ltime,
            id,
            from,
            payload
        }),
        (addr(), bytes()).prop_map(|(to, packet)| Message::Relay { to, packet }),
    ]
}

fn packet(messages: &[Message]) -> Bytes {
    let mut packet = Vec::new();
    begin(&mut packet, "dc1");
    messages.iter().for_each(|it| cbor::encode_to(&mut packet, it));
    packet.into()
}

/// A valid header and these bytes.
fn packet_of(rest: &[u8]) -> Bytes {
    [&packet(&[])[..], rest].concat().into()
}

#[test]
fn a_packet_of_another_pool_is_refused() {
    let packet = packet(&[Message::Nack { seq: 1 }]);
    assert!(open(packet.clone(), Some("dc1")).is_ok());
    assert_eq!(open(packet, Some("wan")).err(), Some(PacketError::OtherPool));
}

#[test]
fn messages_and_fields_of_a_later_release_are_skipped() {
    // A message of the unknown kind 99, and a `Nack` with an additional field.
    let packet = packet_of(&[0x82, 0x18, 99, 5, 0x83, 4, 7, 0x61, b'x']);
    let messages: Vec<_> = open(packet, Some("dc1")).unwrap().collect();
    let [Ok(Received { message, bytes })] = &messages[..] else { panic!("{messages:?}") };
    assert_eq!(*message, Message::Nack { seq: 7 });
    assert_eq!(bytes[..], [0x83, 4, 7, 0x61, b'x'], "the additional field is passed on");
}

#[test]
fn the_id_of_a_leave_is_a_further_field() {
    let name = || Text::from("x");
    let left = Message::Dead(SuspectMessage { incarnation: 1, name: name(), from: name() });
    for message in [Message::Leave { ltime: LTime(1), name: name(), prune: false }, left] {
        for id in [None, Some(NodeId(Uuid(7)))] {
            let mut bytes = Vec::new();
            put_message(&mut bytes, &message, id);
            put_message(&mut bytes, &Message::Nack { seq: 1 }, None);
            let all: Result<Vec<_>, _> = open(packet_of(&bytes), None).unwrap().collect();
            let [leave, _] = &all.unwrap()[..] else { panic!("{bytes:?}") };
            assert_eq!((&leave.message, leave.leaver()), (&message, id.map(|it| ("x", it))));
        }
    }
}

#[test]
fn a_packet_of_a_newer_version_is_refused() {
    let packet = [cbor::encode(&(VERSION + 1)), cbor::encode(&"dc1")].concat();
    let error = open(packet.into(), Some("dc1")).err();
    assert_eq!(error, Some(PacketError::Version(VERSION + 1)));
}

#[test]
fn messages_after_a_malformed_one_are_valid() {
    // An `Alive` without fields, then a `Nack`.
    let packet = packet_of(&[0x82, 5, 0x80, 0x82, 4, 7]);
    let messages: Vec<_> = open(packet, Some("dc1")).unwrap().collect();
    assert!(matches!(&messages[..], [Err(_), Ok(_)]), "{messages:?}");
}

#[test]
fn a_counter_near_its_maximum_is_refused() {
    let message = Message::Join { ltime: LTime(COUNTER_MAX), name: Text::from("x") };
    assert!(open(packet(&[message]), None).unwrap().next().unwrap().is_err());
}

/// Each member sends these messages all the time.
#[test]
fn frequent_messages_are_small() {
    let len = |message| packet(&[message]).len();
    assert_eq!(len(Message::Ping { seq: 1 << 20, target: Text::from("node-0001") }), 22);
    let coordinate = Some(Coordinate::default());
    assert_eq!(len(Message::Ack { seq: 1 << 20, coordinate }), 58);
    let tags = [("role", "node"), ("dc", "dc1"), ("build", "1.0.0"), ("vsn", "2")];
    let tags: Tags = tags.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
    let alive = Alive {
        incarnation: 3,
        name: Text::from("node-0001"),
        id: NodeId(Uuid(7)),
        addr: ([10, 0, 0, 1], 8301).into(),
        tags: cbor::encode(&tags),
    };
    assert_eq!(len(Message::Alive(alive)), 81);
}

proptest! {
    #[test]
    fn decoded_messages_equal_the_encoded_ones(
        messages in prop::collection::vec(message(), 0..6),
    ) {
        let read: Result<Vec<_>, _> = open(packet(&messages), Some("dc1")).unwrap().collect();
        let read: Vec<_> = read.unwrap().into_iter().map(|it| it.message).collect();
        prop_assert_eq!(read, messages);
    }

    #[test]
    fn opening_arbitrary_bytes_does_not_panic(bytes: Vec<u8>) {
        open(packet_of(&bytes), None).unwrap().for_each(drop);
        if let Ok(messages) = open(bytes.into(), None) {
            messages.for_each(drop);
        }
    }

    #[test]
    fn opening_a_damaged_packet_does_not_panic(
        messages in prop::collection::vec(message(), 1..4), at: prop::sample::Index, with: u8,
    ) {
        let mut bytes = packet(&messages).to_vec();
        let at = at.index(bytes.len());
        bytes[at] = with;
        if let Ok(messages) = open(bytes.into(), None) {
            messages.for_each(drop);
        }
    }

    #[test]
    fn decoded_tags_equal_the_encoded_ones(
        tags in prop::collection::btree_map("[a-z]{0,4}", "[a-zä]{0,4}", 0..5),
    ) {
        let tags: Tags =
            tags.iter().map(|(key, value)| (Arc::from(&**key), Arc::from(&**value))).collect();
        prop_assert_eq!(cbor::decode(&cbor::encode(&tags)), Ok(tags));
    }
}
