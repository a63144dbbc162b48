//! Receipts: what became of the last writes of each agent.
//!
//! An agent sends one write at a time in each of its *lanes*, with a growing number. The state has the last number of
//! each lane, and the result of that write. An agent that gets no response commits an *inquiry* with the same id.
//!
//! | The entry | has a new number | has the last number | has an older one |
//! | --- | --- | --- | --- |
//! | a write | is executed | is skipped | is skipped |
//! | an inquiry | uses the number up: "not executed" | returns what became of the write | "unknown" |
//!
//! The log orders a write and its inquiry. If the write comes first, the inquiry finds its result: the agent does not
//! use the lane until it has that. If the inquiry comes first, the write is skipped, however late a frozen server
//! passes it on. So both answers are final, and after "not executed" the agent can send the write again with a new
//! number. This needs neither terms nor clocks, and holds after a restart of all servers.
//!
//! Only forgetting needs care. A lane is forgotten after [`LANES_KEPT`] others were used. If that was so soon that its
//! agent may still ask, no inquiry is answered with "not executed". Lanes in which a write may still arrive after
//! that answer are counted apart, so that ordinary writes never displace them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use tribune_base::id::{Index, Uuid};
use tribune_base::time::{Duration, LeaderTime, WallTime};
use tribune_base::{bug, cbor};

use crate::outcome::{Outcome, Reason, Refusal, has_failed};

/// Ties a log entry to one attempt of a client's write.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Mark {
    /// Unpredictable, because it gives access to the result.
    #[n(0)]
    pub lane: Uuid,
    /// Greater than those of all earlier writes in the lane.
    #[n(1)]
    pub number: u64,
    /// Whether the entry only asks what became of the write.
    #[n(2)]
    pub is_inquiry: bool,
    /// For the leader, which leaves it out of the log. `None`: the write may follow any other.
    #[n(3)]
    pub arrival: Option<Arrival>,
}

/// When a write has arrived at its first agent.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Arrival {
    /// Its place among the [numbers](Mark::number) of that agent. All attempts have the same one.
    #[n(0)]
    pub number: u64,
    /// Its client has not sent it before this time. `None`: that agent's clock seems to be behind.
    #[n(1)]
    pub earliest: Option<WallTime>,
    /// For how many milliseconds agents have held it back since. The time in sockets and networks is not counted.
    #[n(2)]
    pub waited_ms: u32,
    /// After a stall of that agent, its writes from this number on may have overtaken it in the sockets.
    #[n(3)]
    pub overtaken_from: Option<u64>,
}

impl Mark {
    /// An agent has held the write back for `time`.
    pub fn add_wait(&mut self, time: Duration) {
        if let Some(arrival) = &mut self.arrival {
            let millis = u32::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX);
            arrival.waited_ms = arrival.waited_ms.saturating_add(millis);
        }
    }
}

/// What became of a write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fate {
    /// It was executed at this index.
    Executed(Index),
    /// It was not executed, and never will be.
    NotExecuted,
    /// This entry has it, and was skipped.
    Late,
    /// The state does not know that any more.
    Unknown,
}

/// The receipts of all lanes. They are replicated, but neither readers nor backups have them.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Receipts {
    lanes: BTreeMap<Uuid, Receipt>,
    /// Invariant: the sum of [`Receipt::long_len`].
    long_len: usize,
    /// Until then, an agent may ask for a receipt that was forgotten.
    incomplete_until: LeaderTime,
}

/// The last write of a lane.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub(crate) struct Receipt {
    #[n(0)]
    number: u64,
    /// The index of the write, or of the inquiry that came before it.
    #[n(1)]
    index: Index,
    #[n(2)]
    time: LeaderTime,
    /// Whether all commands have succeeded. `None`: the write was not executed.
    #[n(3)]
    has_succeeded: Option<bool>,
    /// Whether an inquiry has ever come before its write in this lane.
    #[n(4)]
    expects_late_write: bool,
    /// The encoded outcomes. Empty: they were too long to keep.
    #[cbor(n(5), with = "minicbor::bytes")]
    outcomes: Vec<u8>,
}

/// A part of the receipts in a snapshot.
#[derive(Clone, Decode, Encode)]
#[cbor(flat)]
pub(crate) enum Record {
    #[n(1)]
    Lane(#[n(0)] Uuid, #[n(1)] Receipt),
    #[n(2)]
    IncompleteUntil(#[n(0)] LeaderTime),
}

impl Receipts {
    /// Whether the number of a write is used up.
    pub(crate) fn is_late(&self, mark: Mark) -> bool {
        self.lanes.get(&mark.lane).is_some_and(|it| mark.number <= it.number) && !bug!(X01)
    }

    /// Stores the outcomes of a write. `is_whole`: they have all their rows at every server.
    pub(crate) fn record(
        &mut self,
        mark: Mark,
        (index, time): (Index, LeaderTime),
        outcomes: &[Outcome],
        is_whole: bool,
    ) {
        let receipt = self.replace(mark, index, time);
        receipt.has_succeeded = Some(!outcomes.iter().any(has_failed));
        if is_whole {
            cbor::encode_to(&mut receipt.outcomes, &outcomes);
        }
        self.long_len += receipt.long_len();
        self.trim();
    }

    /// Answers an inquiry. Only a write that was executed has outcomes.
    pub(crate) fn inquire(
        &mut self,
        mark: Mark,
        (index, time): (Index, LeaderTime),
    ) -> (Fate, Vec<Outcome>) {
        let fate = match self.lanes.get(&mark.lane).filter(|it| mark.number <= it.number) {
            Some(it) if mark.number < it.number => Fate::Unknown,
            Some(it) if it.has_succeeded.is_some() => {
                return (Fate::Executed(it.index), it.outcomes());
            }
            Some(_) => Fate::NotExecuted,
            None if time < self.incomplete_until => Fate::Unknown,
            None => {
                self.replace(mark, index, time).expects_late_write = true;
                self.trim();
                Fate::NotExecuted
            }
        };
        (fate, Vec::new())
    }

    /// Begins the next receipt of a lane.
    fn replace(&mut self, mark: Mark, index: Index, time: LeaderTime) -> &mut Receipt {
        let receipt = self.lanes.entry(mark.lane).or_default();
        debug_assert!(receipt.number <= mark.number || bug!(X01), "the number of a lane falls");
        self.long_len -= receipt.drop_long_outcomes();
        receipt.outcomes.clear();
        (receipt.number, receipt.index, receipt.time) = (mark.number, index, time);
        receipt.has_succeeded = None;
        receipt
    }

    /// Forgets the oldest lanes or outcomes, if there are too many. Their length decides about no lane, because texts
    /// may differ between releases.
    fn trim(&mut self) {
        if LANES_MAX < self.lanes.len() {
            let mut room = [LANES_KEPT, LATE_LANES_KEPT];
            for (lane, receipt) in newest_first(std::mem::take(&mut self.lanes), |it| it.1.index) {
                let room = &mut room[usize::from(receipt.expects_late_write)];
                if let Some(rest) = room.checked_sub(1) {
                    *room = rest;
                    self.lanes.insert(lane, receipt);
                } else {
                    self.long_len -= receipt.long_len();
                    self.incomplete_until = self.incomplete_until.max(receipt.time + INQUIRY_MAX);
                }
            }
        }
        if LONG_LEN_MAX < self.long_len {
            let long = self.lanes.values_mut().filter(|it| it.long_len() != 0);
            let mut long = newest_first(long, |it| it.index);
            while LONG_LEN_MAX / 2 < self.long_len
                && let Some(oldest) = long.pop()
            {
                self.long_len -= oldest.drop_long_outcomes();
            }
        }
        debug_assert!(self.lanes.len() <= LANES_MAX && self.long_len <= LONG_LEN_MAX);
    }

    /// The records for a snapshot.
    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        debug_assert_eq!(self.long_len, self.lanes.values().map(Receipt::long_len).sum::<usize>());
        let until = Some(self.incomplete_until).filter(|it| *it != LeaderTime(0));
        let lanes = self.lanes.iter().map(|(lane, it)| Record::Lane(*lane, it.clone()));
        lanes.chain(until.map(Record::IncompleteUntil))
    }

    /// Adds a record of a snapshot.
    pub(crate) fn restore(&mut self, record: Record) -> Result<(), &'static str> {
        match record {
            Record::IncompleteUntil(time) => self.incomplete_until = time,
            Record::Lane(lane, receipt) => {
                self.long_len += receipt.long_len();
                if self.lanes.insert(lane, receipt).is_some() {
                    return Err("a lane has two receipts");
                }
            }
        }
        Ok(())
    }
}

impl Receipt {
    /// The outcomes of a write that was executed.
    fn outcomes(&self) -> Vec<Outcome> {
        if bug!(X02) {
            return vec![Ok(crate::Reply::Done)];
        }
        cbor::decode(&self.outcomes).unwrap_or_else(|_| {
            let (reason, text) = match self.has_succeeded {
                Some(true) => (Reason::Forgotten, "has taken effect"),
                _ => (Reason::Conflict, "was refused"),
            };
            let text = format!("The request {text}, but its long answer was lost with a server");
            vec![Err(Refusal { reason, text })]
        })
    }

    /// The length of the outcomes, unless they are short enough to be kept as long as the lane.
    const fn long_len(&self) -> usize {
        if SHORT_LEN_MAX < self.outcomes.len() { self.outcomes.len() } else { 0 }
    }

    /// Returns their length.
    fn drop_long_outcomes(&mut self) -> usize {
        if self.long_len() == 0 { 0 } else { std::mem::take(&mut self.outcomes).len() }
    }
}

fn newest_first<T>(all: impl IntoIterator<Item = T>, index: impl Fn(&T) -> Index) -> Vec<T> {
    let mut all = Vec::from_iter(all);
    all.sort_unstable_by_key(|it| Reverse(index(it)));
    all
}

/// How long after a write its agent may rely on the answer to an inquiry. It keeps a margin for slow clocks.
pub const INQUIRY_MAX: Duration = Duration::from_secs(120);

/// How many lanes are kept at least.
pub const LANES_KEPT: usize = 32_768;

/// The same for lanes that expect a late write.
const LATE_LANES_KEPT: usize = 8_192;

/// With more lanes, the oldest are forgotten. All servers must agree on these numbers, so others need a new format.
const LANES_MAX: usize = 49_152;

/// The longest answer of a transaction that a receipt has.
pub(crate) const ANSWER_LEN_MAX: usize = 1 << 20;

/// Outcomes of at most this length are short.
const SHORT_LEN_MAX: usize = 32;

/// The length of all other outcomes together.
const LONG_LEN_MAX: usize = 8 << 20;

#[cfg(test)]
mod tests;
