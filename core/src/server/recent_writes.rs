//! The leader's part in the [order of writes](crate::wire::tracking#the-order-of-writes): it refuses a delayed write if its log has
//! a later one for the same object.
//!
//! Two writes of one agent are compared by their numbers. But an agent reads its sockets in any order after a stall, so the
//! writes that it has read just before then count as later.
//!
//! For a write of another agent, the leader knows the latest time at which it can have arrived, by the leader's own clock.
//! The delayed write counts from its earliest time, which is the earlier one of two estimates: the clock of its agent, and the
//! time for which agents have held it back. So a wrong clock can let a write through only if a network or a frozen agent has
//! delayed it.
//!
//! Writes that are not delayed cost nothing. The first delayed one makes the leader read the end of its log.
//!
//! For a transaction or a deleted prefix, one common key is enough to overtake an abandoned write. The later write
//! counts also if its condition fails, but no attempt of another session stops the release of a lock. An abandoned
//! write is dropped too if the leader cannot tell whether a later one exists, or if the writes without a client take a
//! quarter of their agent's memory budget.

mod objects;

use std::collections::BTreeMap;
use std::ops::Bound;

use tribune_base::bug;
use tribune_base::id::Index;
use tribune_base::time::{Duration, WallTime};
use tribune_raft::{self as raft, Payload};
use tribune_state::Entry;
use tribune_state::entry::Envelope;
use tribune_state::receipt::{Arrival, Mark};

use self::objects::{Object, Role};
use crate::wire::tracking::{TRANSIT_MAX, agent_of, time_of};

/// The last write of each object in the entries after `base`, up to `last`.
#[derive(Debug, Default)]
pub(super) struct RecentWrites {
    base: Index,
    last: Index,
    /// All entries up to `base` were proposed before this time. `None`: that is not known.
    complete_since: Option<WallTime>,
    by_name: Records,
    by_prefix: Records,
    /// Invariant: an estimate of the memory of both maps.
    len: usize,
}

/// By the names of the objects, each with its [content](Object::content).
type Records = BTreeMap<Vec<u8>, (LastWrite, Option<u64>)>;

#[derive(Clone, Copy, Debug)]
struct LastWrite {
    /// Its first agent, and its place among the writes of that agent.
    origin: Option<(u32, u64)>,
    /// It has not arrived there after this time.
    latest: WallTime,
}

impl RecentWrites {
    /// Whether the next entry of this leader is a delayed write that may have arrived before another write of its objects.
    pub(super) fn supersede(
        &mut self,
        raft: &raft::Node,
        now: WallTime,
        entry: &Entry,
        mark: Option<Mark>,
    ) -> bool {
        let Some(Mark { lane, arrival: Some(arrival), .. }) = mark else { return false };
        let latest = latest(arrival, now);
        let earliest = arrival.earliest.map_or(latest, |it| it.min(latest));
        let has_waited = arrival.waited_ms != 0 || arrival.overtaken_from.is_some();
        if !has_waited && now <= earliest + TRANSIT_MAX || bug!(X07) {
            return false;
        }
        let objects = objects::of(entry, Role::Delayed);
        if objects.is_empty() {
            return false;
        }
        let first_later =
            arrival.overtaken_from.unwrap_or_else(|| arrival.number.saturating_add(1));
        let is_later = |other: &LastWrite| match other.origin {
            Some((agent, number)) if agent == agent_of(lane) => first_later <= number,
            Some(_) | None => earliest <= other.latest,
        };
        !self.cover(raft, earliest) || objects.iter().any(|it| self.overlapping(it).any(is_later))
    }

    /// This leader has appended an entry. Only this mark says how long it has waited: the log has a later time.
    pub(super) fn on_proposed(&mut self, index: Index, entry: &Entry, mark: Option<Mark>) {
        if self.last.next() == index
            && let Some(Mark { lane, arrival: Some(arrival), .. }) = mark
        {
            let origin = Some((agent_of(lane), arrival.number));
            self.last = index;
            self.record(entry, LastWrite { origin, latest: latest(arrival, entry.stamp) }, true);
        }
        if LEN_MAX < self.len || self.last.0 + ENTRIES_MAX < index.0 {
            *self = Self::default();
        }
    }

    /// Reads the entries that were proposed since `earliest`. Returns whether it has them all.
    fn cover(&mut self, raft: &raft::Node, earliest: WallTime) -> bool {
        let end = raft.last().index;
        if self.last == Index(0) || self.last < raft.base().index {
            *self = Self { base: end, last: end, ..Self::default() };
        }
        while self.last < end {
            self.last = self.last.next();
            if let Some((entry, write)) = raft.entry(self.last).and_then(decode) {
                self.record(&entry, write, true);
            }
        }
        while self.base != Index(0) && self.complete_since.is_none_or(|it| earliest <= it) {
            let has_room = self.len < LEN_MAX / 2 && end.0 < self.base.0 + ENTRIES_MAX;
            let Some(logged) = raft.entry(self.base).filter(|_| has_room) else { return false };
            self.base = Index(self.base.0 - 1);
            if let Some((entry, write)) = decode(logged) {
                self.complete_since = Some(entry.stamp);
                self.record(&entry, write, false);
            }
        }
        true
    }

    /// Records a write that comes after all others in the log, or before all others.
    fn record(&mut self, entry: &Entry, write: LastWrite, is_last: bool) {
        for Object { name, is_prefix, content } in objects::of(entry, Role::Logged) {
            let map = if is_prefix { &mut self.by_prefix } else { &mut self.by_name };
            if !map.contains_key(&name) {
                self.len += RECORD_LEN + name.len();
            } else if !is_last {
                continue;
            }
            map.insert(name, (write, content));
        }
    }

    /// The last writes of the objects that have a part in common with this one, and another content.
    fn overlapping<'a>(&'a self, object: &'a Object) -> impl Iterator<Item = &'a LastWrite> {
        let name = &object.name[..];
        let within = move |map: &'a Records| {
            let from_name = map.range::<[u8], _>((Bound::Included(name), Bound::Unbounded));
            from_name
                .take_while(move |it| it.0 == name || object.is_prefix && it.0.starts_with(name))
        };
        let around = (0..name.len()).filter_map(|len| self.by_prefix.get(&name[..len]));
        let all = within(&self.by_name).chain(within(&self.by_prefix)).map(|it| it.1).chain(around);
        all.filter(|it| it.1.is_none() || it.1 != object.content).map(|it| &it.0)
    }
}

/// The latest time at which a write can have arrived that reaches the leader `now`.
fn latest(arrival: Arrival, now: WallTime) -> WallTime {
    now - Duration::from_millis(arrival.waited_ms.into())
}

fn decode(logged: &raft::Entry) -> Option<(Entry, LastWrite)> {
    let Payload::Command(bytes) = &logged.payload else { return None };
    let (Envelope { mark, .. }, entry) = Envelope::decode(bytes).ok()?;
    // The clock of an earlier leader may be behind.
    let latest = mark.map_or(entry.stamp, |it| entry.stamp.max(time_of(it.number)));
    let write = LastWrite { origin: mark.map(|it| (agent_of(it.lane), it.number)), latest };
    Some((entry, write))
}

/// The limits of the memory, and of the entries that one write makes the leader read.
const LEN_MAX: usize = 8 << 20;
const ENTRIES_MAX: u64 = 65_536;

/// The memory of a record without its name.
const RECORD_LEN: usize = 96;

#[cfg(test)]
mod tests;
