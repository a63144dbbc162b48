//! Sends running agents well-formed messages that no agent would send. No agent may panic.
//!
//! A forgery begins as the copy of a real message, so that its ids and indexes are plausible. The first byte of an input
//! is the seed of the cluster. Each further eight are an event: a pause, a write, a restart, or a forgery.

use bytes::Bytes;
use tribune_base::cbor;
use tribune_base::time::Duration;
use tribune_core::Input;
use tribune_core::rpc::{Call, CallId, IncomingId};

use super::operator::Datacenter;
use super::{Outcome, judge};

/// Runs an input. `keep` says whether to keep the lines.
pub fn run(input: &[u8], keep: bool) -> Outcome {
    let (seed, events) = input.split_first().unwrap_or((&0, &[]));
    judge(Datacenter::new(u64::from(*seed), keep), |datacenter| {
        execute(datacenter, events);
        Ok(())
    })
}

fn execute(datacenter: &mut Datacenter, events: &[u8]) {
    let network = &mut datacenter.network;
    let count = network.machines.len();
    network.lookup.clone_from(&datacenter.servers);
    for n in 0..count {
        network.start(n);
    }
    network.run_until(network.now + Duration::from_secs(3));
    for (key, event) in (0..).zip(events.as_chunks::<8>().0.iter().take(EVENTS_MAX)) {
        let [kind, agent, details @ ..] = *event;
        let n = usize::from(agent) % count;
        match kind % 16 {
            0..3 => network.run_until(network.now + Duration::from_millis(10) * details[0].into()),
            3..6 => network.write(n, key),
            6 => network.crash(n),
            7 => network.start(n),
            class => network.forgeries.push(Forgery {
                class: [Class::Message, Class::Call, Class::Response, Class::Packet]
                    [usize::from(class % 4)],
                to: (12 <= class).then_some(n),
                skipped: kind / 16,
                edits: details,
            }),
        }
    }
    network.run_until(network.now + Duration::from_secs(3));
}

/// A message that follows from a later real one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Forgery {
    class: Class,
    /// Its receiver. `None`: that of the real message, which arrives afterwards.
    pub(super) to: Option<usize>,
    /// How many messages of its class pass before.
    skipped: u8,
    /// Two [edits](edit).
    edits: [u8; 6],
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Class {
    Message,
    Call,
    Response,
    Packet,
}

impl Forgery {
    /// Counts a real input. Returns whether this forgery follows from it.
    pub(super) fn is_due(&mut self, input: &Input) -> bool {
        let is_of_class = match self.class {
            Class::Message => matches!(input, Input::Message { .. }),
            Class::Call => matches!(input, Input::Call { .. }),
            Class::Response => matches!(input, Input::Response { .. }),
            Class::Packet => matches!(input, Input::Packet { .. }),
        };
        if is_of_class && self.skipped != 0 {
            self.skipped -= 1;
            return false;
        }
        is_of_class
    }

    /// The edited copy of an input. `None`: it is not well-formed. A call arrives on the connection with this number.
    pub(super) fn of(&self, input: &Input, connection: u64) -> Option<Input> {
        if let Input::Message { from, peer, message } = input {
            let message = cbor::decode(&self.edit(cbor::encode(message))).ok()?;
            Some(Input::Message { from: *from, peer: peer.clone(), message })
        } else if let Input::Call { peer, call, .. } = input {
            let call = cbor::decode(&self.edit(cbor::encode(call))).ok();
            let id = IncomingId { connection, call: CallId(1) };
            let call = call.filter(|it| !matches!(it, Call::Forward(_)))?;
            Some(Input::Call { id, peer: peer.clone(), call })
        } else if let Input::Response { id, result } = input {
            let result = cbor::decode(&self.edit(cbor::encode(result))).ok()?;
            Some(Input::Response { id: *id, result })
        } else if let Input::Packet { pool, from, packet } = input {
            Some(Input::Packet { pool: *pool, from: *from, packet: self.edit(packet.clone()) })
        } else {
            None
        }
    }

    fn edit(&self, encoded: impl Into<Vec<u8>>) -> Bytes {
        let mut bytes = encoded.into();
        for [item, operation, operand] in self.edits.as_chunks::<3>().0 {
            edit(&mut bytes, usize::from(*item), *operation, *operand);
        }
        bytes.into()
    }
}

/// Whether an input is a message of Raft. No server gets a forged one: Raft relies on its peers, and a server that finds a
/// second leader or an unreadable committed entry stops on purpose.
pub(super) const fn is_raft(input: &Input) -> bool {
    matches!(input, Input::Message { message, .. } if message.raft().is_some())
}

/// Changes one item of CBOR: a number, which may be the tag of a variant, a truth value, or a byte of a string.
fn edit(bytes: &mut Vec<u8>, item: usize, operation: u8, operand: u8) {
    let heads = heads(bytes);
    let Some(&Head { start, end, major, argument }) = heads.get(item % heads.len().max(1)) else {
        return;
    };
    match major {
        UNSIGNED => {
            let number = match operation % 8 {
                0 => argument,
                1 | 2 => argument.wrapping_add(u64::from(operand % 4) + 1),
                3 | 4 => argument.saturating_sub(u64::from(operand % 4) + 1),
                5 | 6 => u64::from(operand % 40),
                _ => u64::MAX >> (operand % 64),
            };
            bytes.splice(start..end, cbor::encode(&number).iter().copied());
        }
        BYTES | TEXT if argument != 0 => {
            bytes[end + usize::from(operation) % argument as usize] = operand;
        }
        SIMPLE => bytes[start] = [FALSE, TRUE, NULL][usize::from(operand % 3)],
        _ => {}
    }
}

/// The head of an item, with its place.
#[derive(Clone, Copy)]
struct Head {
    start: usize,
    end: usize,
    major: u8,
    argument: u64,
}

/// The heads of all whole items that are no arrays or maps.
fn heads(bytes: &[u8]) -> Vec<Head> {
    let (mut heads, mut start) = (Vec::new(), 0);
    while let Some(first) = bytes.get(start) {
        let (major, short) = (first >> 5, first & 31);
        let end = start + 1 + if (24..28).contains(&short) { 1 << (short - 24) } else { 0 };
        let Some(long) = bytes.get(start + 1..end) else { break };
        let argument = match long {
            [] => u64::from(short),
            _ => long.iter().fold(0, |sum, it| sum << 8 | u64::from(*it)),
        };
        let content = if matches!(major, BYTES | TEXT) { argument as usize } else { 0 };
        if bytes.len() - end < content {
            break;
        }
        if matches!(major, UNSIGNED | BYTES | TEXT | SIMPLE) {
            heads.push(Head { start, end, major, argument });
        }
        start = end + content;
    }
    heads
}

// The major types of CBOR, and its simple values.
const UNSIGNED: u8 = 0;
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const SIMPLE: u8 = 7;
const FALSE: u8 = 0xf4;
const TRUE: u8 = 0xf5;
const NULL: u8 = 0xf6;

const EVENTS_MAX: usize = 100;
