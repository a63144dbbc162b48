//! When a snapshot is due, and which log entries are discarded (paper, section 7).
//!
//! # When a snapshot is due
//!
//! The log since the last snapshot must be at least as large as that snapshot, so the snapshots of a state
//! of constant size take at most as many bytes as the log. While the state grows quickly, the log must be
//! long enough to double it, so all snapshots of a bulk load together are at most twice as large as the
//! last one. In addition, one of these must be true:
//!
//! * the log has [`Config::snapshot_entries_min`] entries since the last snapshot, and that snapshot is older
//!   than [`Config::snapshot_interval`];
//! * the log has [`Config::snapshot_bytes_max`] bytes since the last snapshot.
//!
//! # How long a restart takes
//!
//! A restart reads the last snapshot and the log since. That log is at most as large as the snapshot (four
//! times as large after quick growth, up to [`Config::growing_log_max`]), or `snapshot_bytes_max` if that is more, plus what is written while
//! the next snapshot is being saved.
//!
//! # Which entries are discarded
//!
//! The disk keeps the log since the last snapshot, and some entries before it. Memory needs the entries only
//! for followers, so it keeps fewer of them if they are large. A follower that needs a discarded entry gets
//! a snapshot. If the log in memory starts after the last snapshot, the leader takes a new one first.

use tribune_base::bug;
use tribune_base::id::{Index, LogId};
use tribune_base::time::Instant;

use crate::config::Config;
use crate::node::{Node, RoleState};
use crate::output::{Output, SnapshotMeta};
use crate::planted;
use crate::progress::{Progress, State};

/// What the node knows about its snapshots, to compute when the next one is due.
#[derive(Debug)]
pub(crate) struct Compaction {
    /// The size of the last snapshot in bytes.
    pub(crate) snapshot_len: u64,
    /// The bytes of the log since the last snapshot that justify another one.
    pub(crate) log_len_min: u64,
    /// The end of the last snapshot in the log, as [`Log::end`](crate::log::Log::end) counts.
    pub(crate) snapshot_end: u64,
    /// When the last snapshot was saved, or when this server started.
    pub(crate) saved_at: Instant,
    /// The last entry of the snapshot that the caller is saving.
    pub(crate) taking: Option<LogId>,
    /// The caller may remove the log up to here from the disk.
    pub(crate) discarded: Index,
}

impl Node {
    /// Confirms that the snapshot of [`Output::TakeSnapshot`] is durable. It has `len` bytes. A snapshot
    /// that is older than the last one, or than the log in memory, has no effect.
    ///
    /// # Panics
    ///
    /// If the snapshot has uncommitted entries.
    pub fn snapshot_saved(&mut self, now: Instant, meta: SnapshotMeta, len: u64) {
        self.advance(now);
        assert!(meta.last.index <= self.commit, "the snapshot has uncommitted entries");
        if self.compaction.taking.is_some_and(|it| it.index <= meta.last.index) {
            self.compaction.taking = None;
        }
        // The log starts after a snapshot in progress only if a later one is being saved.
        if self.snapshot.last.index < meta.last.index && self.log.base().index <= meta.last.index {
            assert!(self.log.contains(meta.last), "the snapshot disagrees with the log");
            self.set_snapshot(meta, len);
            self.discard_log();
        }
        self.check_invariants();
    }

    /// Asks for a snapshot of the current state in place of the one that the caller is saving, if there is one. The caller
    /// may then abandon the earlier one, and memory need not keep the entries between the two.
    pub fn restart_snapshot(&mut self) {
        if let Some(earlier) = self.compaction.taking.take_if(|it| it.index < self.commit) {
            self.take_snapshot();
            self.compaction.taking.get_or_insert(earlier);
        }
    }

    /// Asks for a snapshot although none is due, also if the last one has the same entries. Has no effect while the
    /// caller saves or installs one, and before the first commit.
    pub fn request_snapshot(&mut self) {
        if self.commit != Index(0) {
            self.take_snapshot();
        }
    }

    /// Records the last durable snapshot.
    pub(crate) fn set_snapshot(&mut self, meta: SnapshotMeta, len: u64) {
        let end = self.log.end(meta.last.index);
        let growth = len.saturating_sub(self.compaction.snapshot_len);
        let logged = end.saturating_sub(self.compaction.snapshot_end);
        self.compaction.log_len_min =
            log_len_min(len, growth, logged).min(len.max(self.config.growing_log_max));
        self.compaction.snapshot_len = len;
        self.compaction.snapshot_end = end;
        self.compaction.saved_at = self.now;
        self.snapshot = meta;
    }

    /// Asks the caller for a snapshot if one is due.
    pub(crate) fn take_snapshot_if_due(&mut self) {
        if self.snapshot_due_at() <= self.now {
            self.take_snapshot();
        }
        planted::discard_unsaved(self);
    }

    /// When the next snapshot is due. [`Instant::NEVER`] if the log has to grow first.
    pub(crate) fn snapshot_due_at(&self) -> Instant {
        let Config { snapshot_entries_min, snapshot_bytes_max, .. } = self.config;
        let Compaction { snapshot_len, log_len_min, snapshot_end, saved_at, .. } = self.compaction;
        let entries = self.commit.0 - self.snapshot.last.index.0;
        let bytes = self.log.end(self.commit) - snapshot_end;
        // A follower that receives the last snapshot would have to start again with a newer one. So the
        // next one waits until the log is four times as long as usual.
        let is_long = snapshot_entries_min <= entries || snapshot_bytes_max <= bytes;
        let (entries, bytes) = match is_long {
            false => return Instant::NEVER,
            true if self.is_sending_snapshot() => (entries / 4, bytes / 4),
            true => (entries, bytes),
        };

        let is_worthwhile =
            log_len_min <= bytes || snapshot_len <= self.config.small_snapshot_len_max;
        if !is_worthwhile || !self.can_take_snapshot() {
            Instant::NEVER
        } else if snapshot_bytes_max <= bytes {
            self.now
        } else if snapshot_entries_min <= entries {
            saved_at + self.config.snapshot_interval
        } else {
            Instant::NEVER
        }
    }

    fn can_take_snapshot(&self) -> bool {
        // The term must be durable first. A disk with a snapshot of a newer term than its log looks as if
        // it had lost the log.
        let is_term_durable = self.disk.has_persisted(self.hard_state);
        self.compaction.taking.is_none() && !self.is_installing() && is_term_durable
    }

    /// Asks the caller for a snapshot of the current state, unless it is already saving one.
    pub(crate) fn take_snapshot(&mut self) {
        if !self.can_take_snapshot() {
            return;
        }
        let last = if bug!(S03) { self.commit.prev() } else { self.commit };
        let Some(term) = self.log.term(last) else { return };
        let configuration = self.log.configuration_at(last).clone();
        let last = LogId::new(term, last);
        self.compaction.taking = Some(last);
        self.outputs.push_back(Output::TakeSnapshot(SnapshotMeta { last, configuration }));
    }

    /// Discards the entries that the last snapshot has, except for those that followers are likely to need:
    /// the most recent ones, and more while a slow follower is receiving them. Sending these entries costs
    /// less than sending a snapshot.
    pub(crate) fn discard_log(&mut self) {
        let last = self.snapshot.last.index;
        let is_alone = self.configuration().members().eq([self.id]);
        let usual = if is_alone { last } else { self.trailing(last, 1) };
        let needed = self.needed_by_followers(self.trailing(last, SLOW_FOLLOWERS));
        let through = needed.map_or(usual, |it| it.min(usual));
        self.log.discard(through);
        if self.compaction.discarded < through {
            self.compaction.discarded = through;
            self.outputs.push_back(Output::ForgetLog { through });
        }
    }

    /// Discards committed entries from memory if they take too much of it. The disk keeps them until a
    /// snapshot has them.
    pub(crate) fn limit_log_memory(&mut self) {
        let Config { log_memory_max, trailing_bytes_max, .. } = self.config;
        // Followers continue after the snapshot that is being saved, so keep the entries from there on.
        let end = self.commit.min(self.disk.durable_index());
        let end = self.compaction.taking.map_or(end, |it| it.index.min(end));
        if self.log.bytes(self.log.base().index, end) <= log_memory_max {
            return;
        }
        let usual = self.trailing(end, 1);
        let slow = self.log.first_within(end, trailing_bytes_max.saturating_mul(SLOW_FOLLOWERS));
        let needed = self.needed_by_followers(slow);
        self.log.discard(needed.map_or(usual, |it| it.min(usual)));
    }

    /// The last entry to discard if the log keeps `times` as much as usual up to `end`.
    fn trailing(&self, end: Index, times: u64) -> Index {
        let entries = self.config.trailing_entries_max.saturating_mul(times);
        let bytes = self.config.trailing_bytes_max.saturating_mul(times);
        self.log.first_within(end, bytes).max(Index(end.0.saturating_sub(entries)))
    }

    /// The last entry that all followers have. Only those count that have responded recently and have the
    /// entry `least`, because the others need a snapshot anyway.
    fn needed_by_followers(&self, least: Index) -> Option<Index> {
        let RoleState::Leader(leader) = &self.role else { return None };
        let timeout = self.config.election_timeout;
        let is_recent = |it: &&Progress| it.responded_within(timeout, self.now);
        let last = |it: &Progress| match &it.state {
            State::Probe | State::Replicate => it.matched,
            State::Snapshot(outgoing) => outgoing.meta.last.index,
        };
        leader.progress.values().filter(is_recent).map(last).filter(|it| least <= *it).min()
    }

    /// Whether a follower has recently confirmed a piece of a snapshot.
    fn is_sending_snapshot(&self) -> bool {
        let RoleState::Leader(leader) = &self.role else { return false };
        leader.progress.values().any(|it| match &it.state {
            State::Snapshot(outgoing) => {
                self.now.since(outgoing.progressed_at) < self.config.election_timeout * 2
            }
            State::Probe | State::Replicate => false,
        })
    }
}

/// The bytes of log that justify a snapshot after one of `len` bytes. The last `logged` bytes of the log have
/// added `growth` bytes to the state.
fn log_len_min(len: u64, growth: u64, logged: u64) -> u64 {
    let until_doubled = (u128::from(len) * u128::from(logged)).checked_div(growth.into());
    let until_doubled = until_doubled.and_then(|it| u64::try_from(it).ok());
    until_doubled.filter(|it| it / QUICK_GROWTH <= len).map_or(len, |it| it.max(len))
}

/// A state grows quickly if at most this many bytes of the log add one byte to it.
const QUICK_GROWTH: u64 = 4;

/// How much more than usual the log keeps for slow followers.
const SLOW_FOLLOWERS: u64 = 4;
