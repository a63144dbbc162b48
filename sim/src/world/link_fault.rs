//! Faults of single messages, which the input of a fuzzer chooses.

use bytes::BytesMut;
use tribune_base::cbor;
use tribune_base::time::Duration;
use tribune_core::rpc::Frame;
use tribune_io::frame;

use super::World;
use super::host::Traffic;
use super::net::Fate;
use crate::time::SimTime;
use crate::trace::Place;

/// What happens to the next messages on one link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LinkFault {
    /// When it begins.
    pub(crate) at: SimTime,
    pub(crate) from: usize,
    pub(crate) to: usize,
    /// The number of messages that it still affects.
    pub(crate) count: u8,
    pub(crate) effect: MessageFault,
}

/// What happens to one message.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MessageFault {
    Lose,
    /// It arrives so much later.
    Delay(Duration),
    /// It arrives again after this time, if its kind can.
    Repeat(Duration),
    /// A packet ends at this position. In a frame, a bit there changes.
    Damage(u8),
}

impl World {
    /// Returns the fate of traffic after the fault that is due on its link, if any.
    pub(super) fn apply_link_fault(
        &mut self,
        from: usize,
        to: usize,
        traffic: &mut Traffic,
        fate: Fate,
    ) -> Fate {
        let Some(first) = fate.first.filter(|_| !self.is_healed()) else { return fate };
        let is_due = |it: &&mut LinkFault| {
            (it.from, it.to) == (from, to) && it.at <= self.now && it.count != 0
        };
        let Some(link_fault) = self.link_faults.iter_mut().find(is_due) else { return fate };
        link_fault.count -= 1;
        let effect = link_fault.effect;
        self.note(Place::Host(from), "link-fault", to as u64, || {
            format!("to {}: {effect:?}", Place::Host(to))
        });
        let changed = match effect {
            MessageFault::Lose => Fate::default(),
            MessageFault::Delay(delay) => Fate { first: Some(first + delay), again: None },
            MessageFault::Repeat(delay) => Fate { first: Some(first), again: Some(first + delay) },
            MessageFault::Damage(at) if damage(traffic, at.into()) => fate,
            MessageFault::Damage(_) => Fate::default(),
        };
        self.net.replace(from, to, fate, changed);
        changed
    }
}

/// Damages traffic. Returns whether it reaches the agent: a frame has a checksum, but a packet without encryption has none.
fn damage(traffic: &mut Traffic, at: usize) -> bool {
    let content = match traffic.clone() {
        Traffic::Packet(pool, packet) => {
            *traffic = Traffic::Packet(pool, packet.slice(..at % packet.len().max(1)));
            return true;
        }
        Traffic::Message(_, message) => Frame::Message(*message),
        Traffic::Call { id, call, .. } => Frame::Request { id: id.call, wait_ms: 0, call: *call },
        Traffic::Response { id, result } => Frame::Response { id: id.call, result: *result },
        Traffic::Cancel(id) => Frame::Cancel(id.call),
    };
    let mut bytes = BytesMut::new();
    frame::put(&cbor::encode(&content), &mut bytes);
    let position = at % bytes.len();
    bytes[position] ^= 1 << (at % 8);
    let taken = frame::take(&mut bytes, usize::MAX);
    assert!(!matches!(taken, Ok(Some(_))), "a damaged frame is accepted");
    false
}
