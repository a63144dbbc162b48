//! A member of a gossip pool. The input selects valid and malformed packets and stream messages, responses,
//! commands and the time that passes. The member never panics, and its packets are never too long.
#![cfg_attr(fuzzing, no_main)]

use std::net::SocketAddr;

use bytes::Bytes;
use tribune_base::cbor;
use tribune_base::id::{NodeId, Uuid};
use tribune_base::time::{Duration, Instant};
use tribune_fuzz::fuzz_target;
use tribune_gossip::codec::VERSION;
use tribune_gossip::{Config, ExchangeId, Identity, MemberTable, Output, Pool, Tags};

fuzz_target!(|bytes: &[u8]| {
    let identity = |number: u8| {
        let addr = SocketAddr::from(([10, 0, 0, number], 8301));
        let name = char::from(b'a' + number).to_string();
        Identity::new(name, NodeId(Uuid(u128::from(number))), addr, Tags::default())
    };
    let members: MemberTable = (0..4).map(identity).collect();
    let mut now = Instant::START;
    let mut pool = Pool::with_members(Config::lan("dc1"), identity(0), 1, now, members);
    let mut exchanges: Vec<ExchangeId> = Vec::new();
    let mut rest = bytes;
    while let [kind, len, tail @ ..] = rest {
        let (input, tail) = tail.split_at(usize::from(*len).min(tail.len()));
        rest = tail;
        let from = identity(kind >> 4 & 3).addr;
        match kind & 15 {
            0 => pool.handle_packet(now, from, Bytes::copy_from_slice(input)),
            1..=3 => pool.handle_packet(now, from, with_header(input)),
            4 => drop(pool.handle_exchange(now, from, Bytes::copy_from_slice(input), |_| false)),
            5 => drop(pool.handle_exchange(now, from, with_header(input), |_| false)),
            6 | 7 => {
                if let Some(id) = exchanges.pop() {
                    let answer = (kind & 1 == 0).then(|| with_header(input));
                    pool.exchanged(now, id, answer);
                }
            }
            8 => pool.join(now, [from]),
            9 => pool.leave(now),
            10 => drop(pool.force_leave(now, "b", kind & 16 != 0)),
            11 => drop(pool.fire(now, "event", Bytes::copy_from_slice(input), false)),
            12 => drop(pool.query(now, "query", Bytes::new(), Default::default())),
            13 => now = now + Duration::from_millis(u64::from(*len) * 50),
            _ => {
                now = now.max(pool.poll_timeout().unwrap_or(now));
                pool.handle_timeout(now);
            }
        }
        while let Some(output) = pool.poll_output() {
            match output {
                Output::Packet { bytes, .. } => assert!(bytes.len() <= 1_352, "too long"),
                Output::Exchange { id, .. } => exchanges.push(id),
                Output::Query(query) => drop(pool.answer(now, &query, Bytes::new())),
                _ => {}
            }
        }
    }
});

/// Adds the header of a packet or message of this pool to `bytes`.
fn with_header(bytes: &[u8]) -> Bytes {
    let header = [cbor::encode(&VERSION), cbor::encode(&"dc1")].concat();
    [&header[..], bytes].concat().into()
}
