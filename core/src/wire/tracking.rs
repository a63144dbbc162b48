//! Exactly-once writes: the agent that has taken a write finds out what became of it.
//!
//! ```text
//!   write ──> no response ──> inquiry ─┬─> the result of the write
//!     ^                                └─> not executed ──> the write again, with a new number
//! ```
//!
//! [`tribune_state::receipt`] explains why an inquiry tells the truth. Only the first agent asks and repeats. Servers
//! pass its [`Tracking`] on, also to another datacenter. One that cannot keep a receipt refuses the write, which is
//! then sent without tracking.
//!
//! Waits for locks and the agent's own rows need no inquiry, because they may be sent twice. They have marks all the
//! same, so that a server which wakes up cannot undo what came after them.
//!
//! # The order of writes
//!
//! A write goes on if its client gives up, and that client may write again, through any agent. So the mark says when
//! the write has arrived, and the leader refuses it as [superseded](Error::Superseded) if a later write has changed its
//! object meanwhile. If the client still waits, the two writes were concurrent, and the first agent sends this one again
//! with [`WriteOrder::Any`]. An agent applies the same rule to its own services and checks.
//!
//! A write also waits in its socket while the agent is frozen or overloaded. Its [`Reception`] says for how long. Without
//! one, the agent estimates that from the stalls that it has noticed.

use minicbor::{Decode, Encode};
use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_base::id::Uuid;
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_state::receipt::Mark;

use crate::wire::rpc::{Recipient, Reply, RpcError};

/// The place of a write among the other writes of its object.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum WriteOrder {
    /// The agent has just read it. It must not take effect after a write that arrives later.
    New(Option<Reception>),
    /// The same for a write that was read at this time, and has had to wait, for example for its token.
    Since(Instant, Option<Reception>),
    /// It may take effect after any other.
    Any,
}

/// The operating system has received a write between these times, and its client had not given up before them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // The names say it.
pub struct Reception {
    pub earliest: Instant,
    pub latest: Instant,
}

/// Goes with one attempt of a write, and with the inquiries about it.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Tracking {
    #[n(0)]
    pub(crate) mark: Mark,
    /// The ids and secrets of new rows follow from this, so any server can repeat the response although the log has
    /// no secret. Writes of keys need none.
    #[n(1)]
    pub(crate) seed: Option<Secret<Uuid>>,
}

impl Tracking {
    /// Whether the request only asks what became of the write.
    pub const fn is_inquiry(self) -> bool {
        self.mark.is_inquiry
    }

    /// Returns the ids for the new rows of the write, in the same order at each server. Without a seed, `draw` does.
    pub fn ids(self, mut draw: impl FnMut() -> Uuid) -> impl FnMut() -> Uuid {
        let mut state = self.seed.map(|it| it.0);
        move || state.as_mut().map_or_else(&mut draw, |it| Uuid::from_entropy(ratchet(it).0))
    }

    /// A wait for a lock goes to the next server, whose entries must outrank those of the last one. A server of this
    /// datacenter may itself try several of another one.
    pub(crate) fn move_on(&mut self, to: &Recipient) {
        let step = if *to == Recipient::AnyServer { 16 } else { 1 };
        let last = self.mark.number | (NUMBERS_OF_WAIT - 1);
        self.mark.number = self.mark.number.saturating_add(step).min(last);
    }

    /// Like [`Reply::to_forward`]. An error that leaves the outcome open is for the first agent, not for its client.
    ///
    /// # Errors
    ///
    /// The first agent has to ask, or to send the write again.
    pub fn to_forward(self, result: Result<Response, Error>) -> Result<Reply, RpcError> {
        match result {
            Err(Error::NeedsUpgrade) => Err(RpcError::Unsupported),
            Err(Error::NotExecuted) => Err(RpcError::NotExecuted),
            Err(Error::Superseded) => Err(RpcError::Superseded),
            Err(Error::LeadershipLost) => Err(RpcError::LeadershipLost),
            Err(Error::ServerLost | Error::Timeout) => Err(RpcError::DeadlineExceeded),
            Err(_) if self.is_inquiry() => {
                Reply::to_forward(result).and(Err(RpcError::DeadlineExceeded))
            }
            result => Reply::to_forward(result),
        }
    }
}

/// A wait for a lock has a block of so many numbers, for the servers that it goes to.
pub(crate) const NUMBERS_OF_WAIT: u64 = 1 << 16;

/// The number of a mark begins with the time of its agent.
pub(crate) fn first_number_at(wall: WallTime) -> u64 {
    wall.0.min(1 << 43) << 20
}

pub(crate) const fn time_of(number: u64) -> WallTime {
    WallTime(number >> 20)
}

/// The lanes of one run of an agent begin with the same bits.
pub(crate) const fn agent_of(lane: Uuid) -> u32 {
    (lane.0 >> 96) as u32
}

pub(crate) fn lane_of(agent: u32, entropy: Uuid) -> Uuid {
    Uuid(u128::from(agent) << 96 | entropy.0 >> 32)
}

/// A write that reaches the leader within this time, and that no agent has held back, is compared with no other.
pub(crate) const TRANSIT_MAX: Duration = Duration::from_millis(100);

/// Two values that reveal neither each other nor `secret`.
pub(crate) fn derive(secret: Uuid, purpose: &str) -> [Uuid; 2] {
    let digest = Digest::of(&[b"tribune write\0", &secret.0.to_be_bytes(), purpose.as_bytes()]);
    let (halves, _) = digest.0.as_chunks();
    [halves[0], halves[1]].map(|it| Uuid(u128::from_be_bytes(it)))
}

/// Returns the next unpredictable value. The new `state` does not reveal it.
pub(crate) fn ratchet(state: &mut Uuid) -> Uuid {
    let [next, value] = derive(*state, "");
    *state = next;
    value
}
