//! A recorder of the messages between agents on the simulated network, for drawing them.
//!
//! A received packet is matched with the sent one by its content, and data on a stream by the number of
//! bytes before it.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};

use tribune_base::hash::fnv1a;
use tribune_base::time::Duration;

use super::host::{GOSSIP_PORT, RPC_PORT, WAN_PORT};
use super::now;

/// Records messages, or nothing if it is closed. Clones share the record.
#[derive(Clone, Debug, Default)]
pub struct Tap(Option<Arc<Mutex<State>>>);

#[derive(Debug, Default)]
struct State {
    packets: BTreeMap<(IpAddr, SocketAddr, u64), VecDeque<Duration>>,
    /// Written data that was not read yet: when it was written, and the total number of bytes after it.
    streams: BTreeMap<(SocketAddr, SocketAddr), VecDeque<(Duration, u64)>>,
    arrived: Vec<Message>,
}

/// A message between two agents.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Message {
    /// The address of the sender.
    pub from: IpAddr,
    /// The address and port of the receiver.
    pub to: SocketAddr,
    /// When it was sent.
    pub sent: Duration,
    /// When it arrived. `None` if it was lost.
    pub arrived: Option<Duration>,
}

impl Tap {
    /// Creates a recorder that records all messages.
    pub fn open() -> Self {
        Self(Some(Arc::default()))
    }

    /// Returns all messages in the order in which they were sent. Data on a stream that was never read
    /// counts as lost, because its connection may have broken.
    pub fn messages(&self) -> Vec<Message> {
        let Some(state) = self.lock() else { return Vec::new() };
        let lost = |from, to, sent| Message { from, to, sent, arrived: None };
        let packets = state.packets.iter();
        let packets =
            packets.flat_map(|((from, to, _), all)| all.iter().map(|sent| lost(*from, *to, *sent)));
        let streams = state.streams.iter();
        let streams = streams
            .flat_map(|((from, to), all)| all.iter().map(|(sent, _)| lost(from.ip(), *to, *sent)));
        let mut all: Vec<_> = state.arrived.iter().copied().chain(packets).chain(streams).collect();
        all.sort_by_key(|it| (it.sent, it.arrived, it.from, it.to));
        all
    }

    /// Records a sent packet.
    pub(super) fn sent(&self, from: Option<IpAddr>, to: SocketAddr, packet: &[u8]) {
        let (Some(mut state), Some(from)) = (self.lock(), from) else { return };
        if AGENT_PORTS.contains(&to.port()) {
            state.packets.entry((from, to, fnv1a(packet))).or_default().push_back(now());
        }
    }

    /// Records a received packet.
    pub(super) fn received(&self, from: IpAddr, to: SocketAddr, packet: &[u8]) {
        let Some(mut state) = self.lock() else { return };
        let key = (from, to, fnv1a(packet));
        let Some(waiting) = state.packets.get_mut(&key) else { return };
        let sent = waiting.pop_front();
        if waiting.is_empty() {
            state.packets.remove(&key);
        }
        if let Some(sent) = sent {
            state.arrived.push(Message { from, to, sent, arrived: Some(now()) });
        }
    }

    /// Records a new connection. Unread data of an earlier one with the same ports counts as lost.
    pub(super) fn connected(&self, from: SocketAddr, to: SocketAddr) {
        let Some(mut state) = self.lock() else { return };
        for (sent, _) in state.streams.remove(&(from, to)).unwrap_or_default() {
            state.arrived.push(Message { from: from.ip(), to, sent, arrived: None });
        }
    }

    /// Records a write. `through` is the total number of bytes written to the stream.
    pub(super) fn wrote(&self, from: SocketAddr, to: SocketAddr, through: u64) {
        let Some(mut state) = self.lock() else { return };
        if AGENT_PORTS.contains(&to.port()) {
            state.streams.entry((from, to)).or_default().push_back((now(), through));
        }
    }

    /// Records a read. `through` is the total number of bytes read from the stream.
    pub(super) fn read(&self, from: SocketAddr, to: SocketAddr, through: u64) {
        let Some(mut state) = self.lock() else { return };
        let State { streams, arrived, .. } = &mut *state;
        let Some(waiting) = streams.get_mut(&(from, to)) else { return };
        while let Some((sent, _)) = waiting.pop_front_if(|it| it.1 <= through) {
            arrived.push(Message { from: from.ip(), to, sent, arrived: Some(now()) });
        }
    }

    fn lock(&self) -> Option<MutexGuard<'_, State>> {
        self.0.as_ref().map(|it| it.lock().expect("a simulation has one thread"))
    }
}

/// The ports for messages between agents.
const AGENT_PORTS: [u16; 3] = [RPC_PORT, GOSSIP_PORT, WAN_PORT];

#[test]
fn received_and_lost_messages_are_distinguished() {
    let (tap, one) = (Tap::open(), IpAddr::from([10, 0, 0, 1]));
    let to = SocketAddr::from(([10, 0, 0, 2], GOSSIP_PORT));
    tap.sent(Some(one), to, b"a");
    tap.sent(Some(one), to, b"b");
    tap.received(one, to, b"a");
    let (from, rpc) = (SocketAddr::new(one, 50_000), SocketAddr::new(to.ip(), RPC_PORT));
    tap.wrote(from, rpc, 10);
    tap.wrote(from, rpc, 30);
    tap.read(from, rpc, 29);
    let arrived = |to| {
        let of = |it: &Message| it.to == to && it.arrived.is_some();
        let all = tap.messages().into_iter();
        (all.clone().filter(of).count(), all.filter(|it| it.to == to).count())
    };
    assert_eq!((arrived(to), arrived(rpc)), ((1, 2), (1, 2)));
    let closed = Tap::default();
    closed.sent(Some(one), to, b"a");
    assert!(closed.messages().is_empty());
}
