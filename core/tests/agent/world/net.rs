//! The simulated network, within and between datacenters.

use std::collections::{BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use tribune_base::id::ServerId;
use tribune_base::time::{Duration, Instant};
use tribune_core::rpc::{Call, IncomingId, Reply, RpcError};
use tribune_core::{PoolKind, ServerMessage};
use tribune_raft::Message;

/// A message on a connection between two agents.
pub enum Sent {
    Message(ServerMessage),
    Call { id: IncomingId, wait: Duration, call: Call },
    Cancel(IncomingId),
    Response { id: IncomingId, result: Result<Reply, RpcError> },
}

/// Selects the traffic that the network drops.
#[derive(Default)]
pub struct Losses {
    /// Datacenters that are cut off from all others.
    pub isolated: BTreeSet<u8>,
    /// Whether all packets are lost.
    pub packets: bool,
    /// Returns whether to drop a message, given its sequence number.
    pub messages: Option<fn(u64, &Sent) -> bool>,
    /// The address of a server that gets heartbeats, but no log entries.
    pub entries_for: Option<String>,
    /// The address that gets packets, but no messages.
    pub deaf: Option<String>,
    /// An agent, and an address that gets no message of it.
    pub calls_to: Option<(ServerId, String)>,
    sent: u64,
}

/// The network as seen by a sender in `datacenter`.
pub struct Net<'a> {
    pub losses: &'a mut Losses,
    pub datacenter: u8,
    pub messages: &'a mut VecDeque<(Instant, String, ServerId, Sent)>,
    pub packets: &'a mut VecDeque<(Instant, SocketAddr, SocketAddr, Bytes)>,
}

impl Net<'_> {
    pub fn send(&mut self, now: Instant, from: ServerId, to: &str, message: Sent) {
        self.losses.sent += 1;
        let is_lost = self.losses.messages.is_some_and(|it| it(self.losses.sent, &message));
        let has_entries = matches!(&message, Sent::Message(it) if matches!(it.raft(), Some(Message::AppendEntries { .. })));
        let is_lost = is_lost || has_entries && self.losses.entries_for.as_deref() == Some(to);
        let is_lost = is_lost || self.losses.deaf.as_deref() == Some(to);
        let is_lost =
            is_lost || self.losses.calls_to.as_ref().is_some_and(|it| it.0 == from && it.1 == to);
        if is_lost || overflows_queue(self.messages, to, &message) {
            return;
        }
        let Some(delay) = delay(&self.losses.isolated, self.datacenter, to) else { return };
        let at = now + delay;
        let position = self.messages.partition_point(|it| it.0 <= at);
        self.messages.insert(position, (at, to.to_owned(), from, message));
    }

    pub fn send_packet(
        &mut self,
        now: Instant,
        (pool, ip): (PoolKind, IpAddr),
        to: SocketAddr,
        bytes: Bytes,
    ) {
        let delay = delay(&self.losses.isolated, self.datacenter, &to.to_string());
        let Some(delay) = delay.filter(|_| !self.losses.packets) else { return };
        let (at, port) = (now + delay, if pool == PoolKind::Wan { 8_302 } else { 8_301 });
        let position = self.packets.partition_point(|it| it.0 <= at);
        self.packets.insert(position, (at, to, SocketAddr::new(ip, port), bytes));
    }
}

/// The latency from a datacenter to an address, or `None` across a partition. Datacenters lie on a line,
/// ten milliseconds apart.
fn delay(isolated: &BTreeSet<u8>, from: u8, to: &str) -> Option<Duration> {
    let destination: u8 = to.split('.').nth(2).and_then(|it| it.parse().ok()).unwrap_or(0) + 1;
    if from == destination {
        return Some(Duration::from_millis(1));
    }
    let cut = isolated.contains(&from) || isolated.contains(&destination);
    (!cut).then(|| Duration::from_millis(u64::from(from.abs_diff(destination)) * 10))
}

/// Whether `message` is a proposal that would overflow the send queue of a real connection.
fn overflows_queue(
    messages: &VecDeque<(Instant, String, ServerId, Sent)>,
    to: &str,
    message: &Sent,
) -> bool {
    let len = |it: &Sent| {
        let Sent::Call { call: Call::Propose(commands), .. } = it else { return 0 };
        commands.iter().map(|it| it.entry.len()).sum::<usize>()
    };
    let waiting: usize = messages.iter().filter(|it| it.1 == to).map(|it| len(&it.3)).sum();
    waiting != 0 && len(message) != 0 && 32 << 20 < waiting + len(message)
}
