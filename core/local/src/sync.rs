//! Anti-entropy: which rows to send to the catalog, and when.
//!
//! The agent sends its own changes at once (*partial* synchronization). At intervals, it compares all rows
//! with the catalog (*full* synchronization), because API clients may have changed the catalog, an update
//! may have been lost, or a snapshot restored. In case of a difference, the agent's row replaces the one in
//! the catalog, except for the tags of services with `EnableTagOverride`.

mod compare;

use std::collections::BTreeMap;

use tribune_base::bug;
use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant};

use crate::config::Config;
use crate::output::{ChangeSeq, SyncId};

pub(crate) use compare::{Differences, LocalRows, compare};

/// The key of a row in the catalog. If the agent no longer has the row, the catalog must remove it.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Key {
    /// The node itself.
    Node,
    /// A service, by id.
    Service(String),
    /// A check, by id.
    Check(String),
    /// The status and output of a check whose registration was refused. The catalog may have an earlier one.
    Health(String),
}

/// The rows to send to the catalog, and the exchange in progress.
#[derive(Debug)]
pub(crate) struct Sync {
    rng: Rng,
    /// The rows to send, each with its first change that the catalog does not have.
    dirty: BTreeMap<Key, ChangeSeq>,
    /// The rows that the servers have refused and that still differ, each with the reason.
    refused: BTreeMap<Key, String>,
    exchange: Exchange,
    issued: SyncId,
    /// When the next full comparison is due.
    full_due: Instant,
    /// When the comparison after a removal of this node is due. An earlier one does not replace it.
    removal_due: Instant,
    /// Whether the last exchange has failed. The next one is a full comparison at `full_due`.
    backing_off: bool,
    /// Whether a leader was reported while the exchange was in progress.
    leader_seen: bool,
    /// Whether the node with this name in the catalog is this one. Invariant: if not, only `Key::Node` is
    /// sent.
    owns_name: bool,
    member_count: usize,
}

/// The exchange in progress.
#[derive(Debug)]
enum Exchange {
    Idle,
    Reading(SyncId),
    /// The rows in each command.
    Writing(SyncId, Vec<BTreeMap<Key, ChangeSeq>>),
}

/// The next exchange to start.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Step {
    Read(SyncId),
    Write(SyncId),
}

impl Sync {
    /// Starts with a full comparison, because the contents of the catalog are unknown.
    pub(crate) fn new(seed: u64, now: Instant) -> Self {
        Self {
            rng: Rng::stream(seed, "agent.sync"),
            dirty: BTreeMap::new(),
            refused: BTreeMap::new(),
            exchange: Exchange::Idle,
            issued: SyncId::default(),
            full_due: now,
            removal_due: Instant::NEVER,
            backing_off: false,
            leader_seen: false,
            owns_name: true,
            member_count: 1,
        }
    }

    /// Records that change `seq` has changed the row of `key`.
    pub(crate) fn mark(&mut self, key: Key, seq: ChangeSeq) {
        let since = self.dirty.entry(key).or_insert(seq);
        *since = seq.min(*since);
    }

    /// The rows to send, each with its first change that the catalog does not have.
    pub(crate) fn dirty(&self) -> &BTreeMap<Key, ChangeSeq> {
        &self.dirty
    }

    /// Whether the node with this name in the catalog is this one.
    pub(crate) fn owns_name(&self) -> bool {
        self.owns_name
    }

    /// Sets the number of agents in the cluster. With more agents, each compares less often.
    pub(crate) fn set_member_count(&mut self, count: usize) {
        self.member_count = count;
    }

    /// Moves the next comparison forward after a failure, because there is a leader again.
    pub(crate) fn leader_seen(&mut self, now: Instant) {
        self.leader_seen = !matches!(self.exchange, Exchange::Idle);
        if self.backing_off {
            let stagger = LEADER_STAGGER * (scale(self.member_count) - 1);
            self.full_due = self.full_due.min(now + self.rng.up_to(stagger));
        }
    }

    /// Moves the next comparison forward, because a new server may have a catalog without this node. In
    /// larger clusters, the agents spread their comparisons over a longer time.
    pub(crate) fn server_seen(&mut self, now: Instant) {
        let stagger = SERVER_STAGGER * scale(self.member_count);
        self.full_due = self.full_due.min(now + self.rng.up_to(stagger));
    }

    /// Adds a comparison, because the leader may have removed this node. It waits until the servers have applied that.
    pub(crate) fn removal_seen(&mut self, now: Instant) {
        let pause = self.rng.jitter(LEADER_SETTLE * scale(self.member_count));
        self.removal_due = self.removal_due.min(now + pause);
    }

    /// When the next full comparison is due. `None` during an exchange.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        matches!(self.exchange, Exchange::Idle).then_some(self.full_due.min(self.removal_due))
    }

    /// Returns the exchange to start now, if any. The caller must start it.
    pub(crate) fn next(&mut self, now: Instant) -> Option<Step> {
        if !matches!(self.exchange, Exchange::Idle) {
            return None;
        }
        if self.removal_due <= now {
            (self.full_due, self.removal_due) = (now, Instant::NEVER);
        }
        let read = self.full_due <= now;
        let sendable =
            !self.dirty.is_empty() && (self.owns_name || self.dirty.contains_key(&Key::Node));
        if !read && (self.backing_off || !sendable) {
            return None;
        }
        self.issued = SyncId(self.issued.0 + 1);
        if read {
            self.exchange = Exchange::Reading(self.issued);
            return Some(Step::Read(self.issued));
        }
        self.exchange = Exchange::Writing(self.issued, Vec::new());
        Some(Step::Write(self.issued))
    }

    /// Records which rows each command of the exchange contains.
    pub(crate) fn sending(&mut self, keys: Vec<Vec<Key>>) {
        let Exchange::Writing(_, sent) = &mut self.exchange else {
            panic!("no write is in progress");
        };
        let mut take = |key: Key| self.dirty.remove(&key).map(|since| (key, since));
        *sent = keys.into_iter().map(|it| it.into_iter().filter_map(&mut take).collect()).collect();
    }

    /// Ends a comparison. `owns_name`: the node with this name in the catalog is this one.
    pub(crate) fn read(&mut self, now: Instant, id: SyncId, config: &Config, owns_name: bool) {
        let Exchange::Reading(asked) = self.exchange else {
            panic!("no read is in progress: {id:?}")
        };
        assert!(asked == id, "completed {id:?} instead of {asked:?}");
        self.exchange = Exchange::Idle;
        self.backing_off = false;
        self.leader_seen = false;
        let period = config.sync_interval * scale(self.member_count);
        self.full_due = now + self.rng.jitter(period);
        if owns_name {
            self.owns_name = true;
        } else {
            self.set_name_taken(now);
        }
    }

    /// Ends a write. Returns the rows of each command, in order.
    pub(crate) fn written(&mut self, id: SyncId) -> Vec<Vec<Key>> {
        let Exchange::Writing(asked, sent) = std::mem::replace(&mut self.exchange, Exchange::Idle)
        else {
            panic!("no write is in progress: {id:?}");
        };
        assert!(asked == id, "completed {id:?} instead of {asked:?}");
        sent.into_iter().map(|it| it.into_keys().collect()).collect()
    }

    /// Records that the servers have refused these rows, and tries them again soon. Returns whether that is news.
    pub(crate) fn refuse(
        &mut self,
        now: Instant,
        keys: &[Key],
        reason: &str,
        config: &Config,
    ) -> bool {
        let pause = self.rng.jitter(config.sync_retry * scale(self.member_count));
        self.full_due = self.full_due.min(now + pause);
        let is_new = keys.iter().any(|it| self.refused.get(it).is_none_or(|it| it != reason));
        self.refused.extend(keys.iter().map(|it| (it.clone(), reason.to_owned())));
        is_new
    }

    /// Forgets the refusals of the rows that the catalog now has as the agent does.
    pub(crate) fn forget_refusals(&mut self, is_equal: impl Fn(&Key) -> bool) {
        self.refused.retain(|it, _| !is_equal(it) || bug!(A22));
    }

    pub(crate) const fn refused(&self) -> &BTreeMap<Key, String> {
        &self.refused
    }

    /// Records that the node with this name in the catalog is another one. Until that changes, only the row
    /// of the node is sent.
    pub(crate) fn set_name_taken(&mut self, now: Instant) {
        if std::mem::replace(&mut self.owns_name, false) {
            // The other node may be this one with the id that it had before its data was lost. The catalog
            // may soon accept the new id.
            self.compare_soon(now);
        }
    }

    /// Moves the next full comparison forward.
    pub(crate) fn compare_soon(&mut self, now: Instant) {
        self.full_due = now + self.rng.jitter(LEADER_SETTLE);
    }

    /// Ends an exchange that has failed. Returns the time until the next one.
    pub(crate) fn failed(&mut self, now: Instant, id: SyncId, config: &Config) -> Duration {
        let asked = match std::mem::replace(&mut self.exchange, Exchange::Idle) {
            Exchange::Idle => panic!("no exchange is in progress: {id:?}"),
            Exchange::Reading(asked) => asked,
            Exchange::Writing(asked, sent) => {
                for (key, since) in sent.into_iter().flatten() {
                    self.mark(key, since);
                }
                asked
            }
        };
        assert!(asked == id, "completed {id:?} instead of {asked:?}");
        self.backing_off = true;
        let wait = match std::mem::take(&mut self.leader_seen) {
            true => self.rng.jitter(LEADER_SETTLE),
            false => self.rng.jitter(config.sync_retry),
        };
        self.full_due = now + wait;
        wait
    }

    /// Whether the catalog has received all changes up to `seq`.
    pub(crate) fn has_synced(&self, seq: ChangeSeq) -> bool {
        let sent = match &self.exchange {
            Exchange::Idle | Exchange::Reading(_) => &[][..],
            Exchange::Writing(_, sent) => sent,
        };
        let mut waiting = sent.iter().flatten().chain(&self.dirty);
        waiting.all(|(_, since)| seq < *since)
    }
}

/// The factor for the time between two comparisons in a cluster of `member_count` agents. It limits the
/// load on the servers.
fn scale(member_count: usize) -> u32 {
    // ceil(log2 n - log2 128) + 1, in integers.
    let doublings = member_count.next_power_of_two().ilog2().saturating_sub(7);
    if member_count <= 128 { 1 } else { doublings + 1 }
}

/// The time over which agents spread their comparisons after an election, times [`scale`] minus one.
const LEADER_STAGGER: Duration = Duration::from_secs(3);
/// The time over which agents spread their comparisons with a new server, times [`scale`].
const SERVER_STAGGER: Duration = Duration::from_secs(3);
/// The minimum wait after a failure if a leader was reported meanwhile. Another election may follow.
const LEADER_SETTLE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
