//! All writes and reads of a run, and the invariants about them.
//!
//! The history has only what clients know. Where that allows several explanations, one that keeps the invariants is enough.
//! So a write without a known outcome may take effect at any later time, and one whose predecessor is unknown may have
//! replaced each earlier value.

use std::collections::{BTreeMap, BTreeSet};

use tribune_api::federation::Status;
use tribune_base::time::Duration;
use tribune_state::Snapshot;

use super::row::{Row, Rows, Value};
use crate::time::SimTime;

/// What has happened so far.
#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) writes: BTreeMap<Row, Vec<Write>>,
    pub(super) reads: Vec<Read>,
    /// The backups that the operator has tried to restore, and when.
    pub(super) restores: Vec<(Snapshot, Span)>,
    /// The revoked tokens that all datacenters have had in one epoch. No promotion can lose their creation.
    pub(super) revoked: Vec<u64>,
    /// When the operator first sent a forced step.
    forced_at: Option<SimTime>,
    /// The datacenter and the epoch of each such step.
    forced: BTreeSet<(String, u64)>,
    /// Whether one of these datacenters was in the middle of a copy.
    has_forced_incomplete: bool,
}

/// The time of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) start: SimTime,
    /// `NEVER`: it may still take effect.
    pub(super) end: SimTime,
}

#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) value: Value,
    pub(super) span: Span,
    pub(super) result: WriteResult,
    pub(super) before: Option<Before>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum WriteResult {
    Acknowledged,
    Failed,
    Unknown,
}

/// A read before a write, in a datacenter that was the primary of one epoch from before the read until after the write.
#[derive(Clone, Copy, Debug)]
pub(super) struct Before {
    pub(super) value: Value,
    pub(super) start: SimTime,
    /// The number of that epoch, and the datacenter.
    pub(super) epoch: (u64, usize),
}

/// An observation that a row had a value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Read {
    pub(super) row: Row,
    pub(super) value: Value,
    pub(super) span: Span,
    pub(super) kind: ReadKind,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum ReadKind {
    /// A copy may have any earlier value.
    Copy,
    /// A read in a datacenter that was the primary before and after it.
    Primary,
    /// A read of the client whose acknowledged write began at this time.
    Own(SimTime),
    /// A write with `cas` has succeeded, with the index of this value.
    Cas,
}

/// The id of an invariant, and how it is broken.
pub(super) type Broken = (&'static str, String);

impl History {
    pub(super) const fn is_forced(&self) -> bool {
        self.forced_at.is_some()
    }

    /// The operator tells the datacenter with this status to take an epoch by force.
    pub(super) fn on_force(&mut self, now: SimTime, status: &Status, epoch: u64) {
        self.forced_at.get_or_insert(now);
        self.forced.insert((status.datacenter.clone(), epoch));
        self.has_forced_incomplete |= !status.is_complete;
    }

    /// Whether a write of this row may still take effect.
    pub(super) fn is_open(&self, row: Row) -> bool {
        self.effective(row).iter().any(|it| it.span.end == SimTime::NEVER)
    }

    /// Checks the history against the rows on which all datacenters agree, and the changes that they list as lost.
    pub(super) fn judge(&self, rows: &Rows, listed: &[(Row, Value)]) -> Result<(), Broken> {
        let kept = rows.iter().map(|(row, value)| (*row, Some(*value)));
        let read = self.reads.iter().map(|it| (it.row, it.value));
        for (row, value) in kept.chain(read) {
            if value.is_some() && self.effective(row).iter().all(|it| it.value != value) {
                let writes = self.writes.get(&row);
                return Err(("FD-12", format!("{row:?} had {value:?}, after {writes:?}")));
            }
        }
        for row in self.writes.keys() {
            let lost: Vec<_> = listed.iter().filter(|it| it.0 == *row).map(|it| it.1).collect();
            let (writes, last) = (self.effective(*row), rows.get(row).copied());
            self.check_writes(*row, &writes, last, &lost)?;
            self.check_listed(*row, &writes, last, &lost)?;
        }
        self.reads.iter().try_for_each(|it| self.check_read(it))
    }

    /// The writes of a row that have or may have taken effect, with those of restores. Each keeps its predecessor only if no
    /// other one can have come in between.
    fn effective(&self, row: Row) -> Vec<Write> {
        let own = self.writes.get(&row).into_iter().flatten();
        let mut writes: Vec<_> =
            own.filter(|it| it.result != WriteResult::Failed).cloned().collect();
        for (backup, span) in &self.restores {
            let value = row.value_in(backup);
            // Deleted tokens stay deleted.
            if matches!(row, Row::Key(_)) || value.is_none() {
                writes.push(Write {
                    value,
                    span: *span,
                    result: WriteResult::Unknown,
                    before: None,
                });
            }
        }
        let spans: Vec<_> = writes.iter().map(|it| it.span).collect();
        for write in &mut writes {
            let end = write.span.end;
            let overlapping =
                |start| spans.iter().filter(|it| it.start <= end && start <= it.end).count();
            write.before.take_if(|it| 1 < overlapping(it.start));
        }
        writes
    }

    /// Each acknowledged write leads to the last value or to a listed one.
    fn check_writes(
        &self,
        row: Row,
        writes: &[Write],
        last: Value,
        lost: &[Value],
    ) -> Result<(), Broken> {
        for (first, write) in writes.iter().enumerate() {
            // The deletion of a row that its primary lacks is no change, so no datacenter can list it.
            let is_change = write.value.or_else(|| write.before?.value).is_some();
            if write.result != WriteResult::Acknowledged || self.is_forced() && !is_change {
                continue;
            }
            let (mut reached, mut due) = (BTreeSet::from([first]), vec![write]);
            while let Some(earlier) = due.pop() {
                for (at, later) in writes.iter().enumerate() {
                    if self.may_end_after(row, write, later)
                        && self.may_replace(row, earlier, later)
                        && reached.insert(at)
                    {
                        due.push(later);
                    }
                }
            }
            let mut values = reached.into_iter().map(|it| writes[it].value);
            if !values.any(|it| it == last || lost.contains(&it)) {
                let id = if self.is_forced() { "FD-3" } else { "FD-2" };
                let text =
                    format!("{row:?} ends as {last:?} and is listed as {lost:?}, after {write:?}");
                return Err((id, text));
            }
        }
        Ok(())
    }

    fn may_replace(&self, row: Row, earlier: &Write, later: &Write) -> bool {
        self.may_end_after(row, earlier, later)
            && later.before.is_none_or(|it| it.value == earlier.value)
    }

    /// Whether `later` may come after `earlier`. A token is created first. If two primaries have deleted a key, one does not
    /// list that while the page with the other's next value is on its way.
    fn may_end_after(&self, row: Row, earlier: &Write, later: &Write) -> bool {
        if matches!(row, Row::Token(_)) && later.value.is_some() {
            return false;
        }
        let epochs = earlier.before.zip(later.before).map(|(a, b)| [a.epoch, b.epoch]);
        let may_be_apart = self.forced_at.is_some_and(|it| it <= earlier.span.end)
            && epochs.is_none_or(|[a, b]| a != b);
        let delay = if earlier.value.is_none() && may_be_apart { PAGE_MAX } else { Duration::ZERO };
        earlier.span.start <= later.span.end + delay
    }

    /// No listed value is the last one, or has led to it.
    fn check_listed(
        &self,
        row: Row,
        writes: &[Write],
        last: Value,
        lost: &[Value],
    ) -> Result<(), Broken> {
        let mut had = vec![last];
        // An incomplete copy has no fork, so all differences from it are listed. A second forced promotion can meet such a
        // copy unseen, and so can a first one before the record.
        let has_fork = self.forced.len() <= 1 && !self.has_forced_incomplete;
        while has_fork && let Some(value @ Some(_)) = had.last().copied() {
            let mut sources = writes.iter().filter(|it| it.value == value);
            let (Some(source), None) = (sources.next(), sources.next()) else { break };
            let Some(before @ Some(_)) = source.before.map(|it| it.value) else { break };
            // A restore can bring a listed value back.
            if had.contains(&before) || writes.iter().filter(|it| it.value == before).count() != 1 {
                break;
            }
            had.push(before);
        }
        match lost.iter().find(|it| had.contains(it)) {
            Some(value) => {
                Err(("FD-4", format!("{row:?} is listed as {value:?}, and had {had:?}")))
            }
            None => Ok(()),
        }
    }

    /// Until the first forced promotion, a read shows no value that one of the writes which it must see has replaced.
    fn check_read(&self, read: &Read) -> Result<(), Broken> {
        let (id, own) = match read.kind {
            ReadKind::Copy => return Ok(()),
            ReadKind::Primary => ("FD-1", None),
            ReadKind::Own(start) => ("FD-10", Some(start)),
            ReadKind::Cas => ("FD-11", None),
        };
        if self.forced_at.is_some_and(|it| it <= read.span.end) {
            return Ok(());
        }
        let writes = self.effective(read.row);
        let mut newest = None;
        for write in writes.iter().filter(|it| it.result == WriteResult::Acknowledged) {
            if write.span.end < read.span.start {
                newest = newest.max(Some(write.span.start));
            }
        }
        let Some(since) = own.or(newest) else { return Ok(()) };
        let explains = |it: &Write| {
            it.value == read.value && since <= it.span.end && it.span.start <= read.span.end
        };
        if writes.iter().any(explains) {
            return Ok(());
        }
        Err((id, format!("{read:?} misses the write that began at {since}")))
    }
}

/// A leader gives up its request for a page after this time.
const PAGE_MAX: Duration = Duration::from_secs(15);
