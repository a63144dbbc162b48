//! What carries messages and packets, within a datacenter and between two.

use std::collections::{BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use tribune_base::id::ServerId;
use tribune_base::time::{Duration, Instant};
use tribune_core::rpc::{Call, IncomingId, Reply, RpcError};
use tribune_core::{PoolKind, Wire};

/// What one agent sends to another.
pub enum Sent {
    Message(Wire),
    Call { id: IncomingId, wait: Duration, call: Call },
    Cancel(IncomingId),
    Response { id: IncomingId, result: Result<Reply, RpcError> },
}

/// What does not arrive.
#[derive(Default)]
pub struct Losses {
    /// Datacenters that nothing reaches from outside, and that reach nothing.
    pub dark: BTreeSet<u8>,
    /// Whether all packets are lost.
    pub packets: bool,
    /// Decides what else is lost, by its number.
    pub messages: Option<fn(u64, &Sent) -> bool>,
    sent: u64,
}

/// What a server's messages and packets are carried by.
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
        if is_lost || is_crowded(self.messages, to, &message) {
            return;
        }
        let Some(delay) = delay(&self.losses.dark, self.datacenter, to) else { return };
        let at = now + delay;
        let place = self.messages.partition_point(|it| it.0 <= at);
        self.messages.insert(place, (at, to.to_owned(), from, message));
    }

    pub fn send_packet(
        &mut self,
        now: Instant,
        (pool, ip): (PoolKind, IpAddr),
        to: SocketAddr,
        bytes: Bytes,
    ) {
        let delay = delay(&self.losses.dark, self.datacenter, &to.to_string());
        let Some(delay) = delay.filter(|_| !self.losses.packets) else { return };
        let (at, port) = (now + delay, if pool == PoolKind::Wan { 8_302 } else { 8_301 });
        let place = self.packets.partition_point(|it| it.0 <= at);
        self.packets.insert(place, (at, to, SocketAddr::new(ip, port), bytes));
    }
}

/// How long it takes from a datacenter to an address, if it is not cut off: ten milliseconds from each
/// datacenter to the next.
fn delay(dark: &BTreeSet<u8>, from: u8, to: &str) -> Option<Duration> {
    let there: u8 = to.split('.').nth(2).and_then(|it| it.parse().ok()).unwrap_or(0) + 1;
    if from == there {
        return Some(Duration::from_millis(1));
    }
    let cut = dark.contains(&from) || dark.contains(&there);
    (!cut).then(|| Duration::from_millis(u64::from(from.abs_diff(there)) * 10))
}

/// Whether so many proposals are under way to a server that a connection would lose another one.
fn is_crowded(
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
