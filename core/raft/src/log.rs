//! The log in memory: the entries since some point before the commit index.

use std::collections::VecDeque;

use tribune_base::bug;
use tribune_base::id::{Index, LogId, ServerId, Term};

use crate::configuration::Configuration;
use crate::entry::{Entry, Payload};
use crate::output::SnapshotMeta;

/// The entries after `base`, without gaps, and the configurations in them.
#[derive(Debug)]
pub(crate) struct Log {
    /// The entry before the first one in memory. It is committed, or it is entry zero.
    base: LogId,
    /// The end of `base`, as [`Slot::end`] counts.
    base_end: u64,
    slots: VecDeque<Slot>,
    /// The configurations with the indexes from which they are in force. Invariant: ascending, and never
    /// empty.
    configurations: Vec<(Index, Configuration)>,
    /// The configuration that an operator has put in force, and the index up to which others are older.
    forced: Option<(Index, Configuration)>,
    /// Of the newest terms before `base`, the first entry that this log has had. Invariant: ascending.
    compacted_terms: Vec<LogId>,
}

#[derive(Debug)]
struct Slot {
    entry: Entry,
    /// The bytes of all entries up to and including this one, since the log was created.
    end: u64,
}

impl Log {
    /// An empty log after a snapshot.
    pub(crate) fn after(snapshot: &SnapshotMeta) -> Self {
        let configuration =
            if bug!(M05) { Configuration::default() } else { snapshot.configuration.clone() };
        Self {
            base: snapshot.last,
            base_end: 0,
            slots: VecDeque::new(),
            configurations: vec![(snapshot.last.index, configuration)],
            forced: None,
            compacted_terms: Vec::new(),
        }
    }

    /// Discards all entries for a snapshot. It may be from before a recovery, so a forced configuration stays.
    pub(crate) fn replace(&mut self, snapshot: &SnapshotMeta) {
        *self = Self { forced: self.forced.take(), ..Self::after(snapshot) };
        self.on_committed(snapshot.last.index);
    }

    /// A log of `entries`. Only followers need those that the snapshot contains.
    pub(crate) fn overlapping(snapshot: &SnapshotMeta, entries: Vec<Entry>) -> Self {
        let mut entries = entries.into_iter().peekable();
        let mut this = Self::after(snapshot);
        this.slots.reserve(entries.len());
        // An append names the term of the entry before it, so the first entry becomes the base.
        if let Some(first) = entries.next_if(|it| it.id.index <= snapshot.last.index) {
            this.base = first.id;
        }
        while let Some(entry) = entries.next_if(|it| it.id.index <= snapshot.last.index) {
            this.append(entry);
        }
        this.configurations = Self::after(snapshot).configurations;
        entries.for_each(|it| this.append(it));
        if bug!(M10) {
            let first = snapshot.last.index;
            this.configurations.retain(|(at, it)| *at == first || !it.is_joint());
        }
        this
    }

    /// Appends the entry after the last one.
    pub(crate) fn append(&mut self, entry: Entry) {
        let last = self.last();
        assert_eq!(entry.id.index, last.index.next(), "the log has a gap");
        assert!(last.term <= entry.id.term, "{} has an older term than {last}", entry.id);
        if let Payload::Configuration(configuration) = &entry.payload {
            // A leader changes the members only after the configuration before is committed. With them in the log, the
            // next start would take a repeated recovery for a new one.
            let (at, before) = self.latest();
            if before.clusters == configuration.clusters
                && before.members().ne(configuration.members())
            {
                self.on_committed(*at);
            }
            self.configurations.push((entry.id.index, Configuration::clone(configuration)));
        }
        let end = self.end(last.index) + entry.cost() as u64;
        self.slots.push_back(Slot { entry, end });
    }

    /// Removes the entries from `from` on, with their configurations.
    pub(crate) fn truncate(&mut self, from: Index) {
        assert!(self.base.index < from, "truncated before the first entry in memory");
        self.slots.truncate((from.0 - self.base.index.0 - 1) as usize);
        self.configurations.retain(|(at, _)| *at < from || bug!(M04));
        assert!(!self.configurations.is_empty(), "truncated the first configuration");
    }

    /// Removes the entries up to and including `through` from memory.
    pub(crate) fn discard(&mut self, through: Index) {
        if through <= self.base.index {
            return;
        }
        let (Some(term), end) = (self.term(through), self.end(through)) else { return };
        for Slot { entry, .. } in self.slots.drain(..(through.0 - self.base.index.0) as usize) {
            if self.compacted_terms.last().is_none_or(|it| it.term < entry.id.term) {
                self.compacted_terms.push(entry.id);
            }
        }
        self.compacted_terms.drain(..self.compacted_terms.len().saturating_sub(TERMS_KEPT));
        // The log is much longer after a restart than later.
        if self.slots.len().max(SLOTS_KEPT) < self.slots.capacity() / 4 {
            self.slots.shrink_to(SLOTS_KEPT);
        }
        self.base = LogId::new(term, through);
        self.base_end = end;
        let later = self.configurations.partition_point(|(at, _)| *at <= through);
        self.configurations.drain(..later.saturating_sub(1));
    }

    pub(crate) fn compacted_terms(&self) -> &[LogId] {
        &self.compacted_terms
    }

    pub(crate) fn set_compacted_terms(&mut self, terms: Vec<LogId>) {
        self.compacted_terms = terms;
    }

    /// Whether `id` is the only voter in every configuration since the last snapshot.
    pub(crate) fn has_only_voter(&self, id: ServerId) -> bool {
        // A log without a snapshot has an empty configuration before its first entry.
        let mut known = self.configurations.iter().filter(|(at, _)| Index(0) < *at).peekable();
        known.peek().is_some() && known.all(|(_, it)| it.is_lone_voter(id))
    }

    /// Puts `configuration` in force until a leader has committed it, or a later one.
    pub(crate) fn force(&mut self, configuration: Configuration) {
        // Every configuration with a new id of the cluster is a later one, also if it replaces entries of this log.
        let is_new = configuration.clusters != self.latest().1.clusters;
        self.forced = Some((if is_new { Index(0) } else { self.last().index }, configuration));
    }

    /// Undoes [`Self::force`].
    pub(crate) fn end_force(&mut self) {
        self.forced = None;
    }

    /// All entries up to `commit` are committed. The forced configuration ends as soon as it is among them, although
    /// further changes may be in progress: it must not be forced again after those.
    pub(crate) fn on_committed(&mut self, commit: Index) {
        let Self { configurations, forced, .. } = self;
        forced.take_if(|(end, forced)| {
            let committed = configurations.iter().rfind(|(at, _)| *at <= commit);
            committed.is_some_and(|(at, it)| {
                it == forced || *end < *at && it.clusters == forced.clusters
            })
        });
    }

    /// The last entry.
    pub(crate) fn last(&self) -> LogId {
        self.slots.back().map_or(self.base, |it| it.entry.id)
    }

    /// The entry before the first one in memory.
    pub(crate) const fn base(&self) -> LogId {
        self.base
    }

    /// The term of the entry at `index`, if it is in memory or the base.
    pub(crate) fn term(&self, index: Index) -> Option<Term> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        self.slot(index).map(|it| it.entry.id.term)
    }

    /// The entry at `index`, if it is in memory.
    pub(crate) fn get(&self, index: Index) -> Option<&Entry> {
        self.slot(index).map(|it| &it.entry)
    }

    /// Whether the entry `id` is in memory or the base.
    pub(crate) fn contains(&self, id: LogId) -> bool {
        self.term(id.index) == Some(id.term)
    }

    /// The entries `first..=last`. They must be in memory.
    pub(crate) fn range(&self, first: Index, last: Index) -> Vec<Entry> {
        assert!(self.base.index < first, "entry {first} is not in memory");
        let from = (first.0 - self.base.index.0 - 1) as usize;
        let count = (last.0 + 1).saturating_sub(first.0) as usize;
        self.slots.range(from..from + count).map(|it| it.entry.clone()).collect()
    }

    /// The entries from `first` on, within the limits, but at least one if the log has it.
    pub(crate) fn batch(&self, first: Index, count_max: usize, bytes_max: usize) -> Vec<Entry> {
        let end_max = self.end(first.prev()).saturating_add(bytes_max as u64);
        let from = (first.0 - self.base.index.0 - 1) as usize;
        let fits = |(n, slot): &(usize, &Slot)| *n == 0 || *n < count_max && slot.end <= end_max;
        let slots = self.slots.range(from.min(self.slots.len())..);
        slots.enumerate().take_while(fits).map(|(_, it)| it.entry.clone()).collect()
    }

    /// The bytes of the entries `after..=through` in memory.
    pub(crate) fn bytes(&self, after: Index, through: Index) -> u64 {
        self.end(through).saturating_sub(self.end(after))
    }

    /// The last entry up to `index` whose term is at most `term`. If two logs disagree at `index`, they may
    /// agree there. Because this skips whole terms, the leader needs at most one append per term to find
    /// the last common entry.
    pub(crate) fn last_at_most(&self, index: Index, term: Term) -> LogId {
        let count = self.slots.partition_point(|it| it.entry.id.term <= term);
        let last = self.base.index.0 + count as u64;
        let index = Index(index.0.min(last));
        match self.term(index) {
            Some(found) if found <= term => LogId::new(found, index),
            _ => LogId::default(),
        }
    }

    /// The configuration in force: the last one in the log, even if it is uncommitted (dissertation, section
    /// 4.1), or the one that an operator has forced.
    pub(crate) fn configuration(&self) -> &Configuration {
        self.forced().unwrap_or_else(|| &self.latest().1)
    }

    /// The configuration of [`Self::force`], until a leader has committed a later one.
    pub(crate) fn forced(&self) -> Option<&Configuration> {
        self.forced.as_ref().map(|(_, it)| it)
    }

    /// The index of the last configuration in the log.
    pub(crate) fn configuration_index(&self) -> Index {
        self.latest().0
    }

    /// The last configuration in the log up to `index`.
    pub(crate) fn configuration_at(&self, index: Index) -> &Configuration {
        let later = self.configurations.partition_point(|(at, _)| *at <= index);
        &self.configurations[later.saturating_sub(1)].1
    }

    /// The last index up to `commit` at which the group has removed `peer`, or was recovered. Zero, if there is none.
    ///
    /// If `peer` has an empty log, it must begin with a snapshot from there on. The configurations before could give it
    /// a vote that it has lost with its disk, or make it a server of the former cluster.
    pub(crate) fn start_for(&self, peer: ServerId, commit: Index) -> Index {
        let ends = |before: &Configuration, after: &Configuration| {
            before.is_member(peer) && !after.is_member(peer)
                || before.clusters.len().max(1) < after.clusters.len()
        };
        let mut changes = self.configurations.windows(2).filter(|it| it[1].0 <= commit);
        changes.rfind(|it| ends(&it[0].1, &it[1].1)).map_or(Index(0), |it| it[1].0)
    }

    /// Whether `peer`, which needs the entry `next`, gets a snapshot instead.
    pub(crate) fn needs_snapshot(&self, peer: ServerId, next: Index, commit: Index) -> bool {
        next <= self.base.index || next == Index(1) && self.start_for(peer, commit) != Index(0)
    }

    fn latest(&self) -> &(Index, Configuration) {
        self.configurations.last().expect("a log always has a first configuration")
    }

    /// The smallest index after which the entries up to `end` have at most `bytes`.
    pub(crate) fn first_within(&self, end: Index, bytes: u64) -> Index {
        let from = self.end(end).saturating_sub(bytes);
        if from <= self.base_end {
            return self.base.index;
        }
        let before = self.slots.partition_point(|it| it.end < from);
        Index(self.base.index.0 + before as u64 + 1)
    }

    /// The bytes of all entries up to and including `index`, since the log was created. An index before the
    /// base counts as the base.
    pub(crate) fn end(&self, index: Index) -> u64 {
        if index <= self.base.index {
            return self.base_end;
        }
        self.slot(index).or_else(|| self.slots.back()).map_or(self.base_end, |it| it.end)
    }

    fn slot(&self, index: Index) -> Option<&Slot> {
        let at = index.0.checked_sub(self.base.index.0 + 1)?;
        self.slots.get(usize::try_from(at).ok()?)
    }
}

/// How many discarded terms a log remembers.
const TERMS_KEPT: usize = 16;

/// The capacity that the log keeps when it releases memory.
const SLOTS_KEPT: usize = 1 << 15;

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn log(terms: &[u64]) -> Log {
        let mut log = Log::after(&SnapshotMeta::default());
        for (n, term) in terms.iter().enumerate() {
            let id = LogId::new(Term(*term), Index(n as u64 + 1));
            log.append(Entry { id, payload: Payload::Command(Bytes::from_static(b"x")) });
        }
        log
    }

    #[test]
    fn a_recovery_ends_when_its_leader_adds_a_member_even_if_the_commit_is_unknown() {
        let of = |ids: &[u128]| {
            Configuration::of_voters(ids.iter().map(|it| (ServerId(*it), String::new())))
        };
        let old = of(&[1, 2, 3]);
        let recovered =
            Configuration { clusters: old.clusters_after_recovery(&of(&[1, 2])), ..of(&[1, 2]) };
        let grown = Configuration { non_voters: of(&[4]).voters, ..recovered.clone() };
        let mut log = log(&[1]);
        log.force(recovered.clone());
        let is_forced = [old, recovered.clone(), recovered, grown].map(|it| {
            let id = LogId::new(Term(2), log.last().index.next());
            log.append(Entry { id, payload: Payload::Configuration(it.into()) });
            log.forced().is_some()
        });
        assert_eq!(is_forced, [true, true, true, false]);
    }

    #[test]
    fn the_search_for_the_last_common_entry_skips_whole_terms() {
        let log = log(&[1, 1, 2, 2, 5, 5]);
        let cases = [
            ("the terms agree", 4, 2, (2, 4)),
            ("the index is after the end", 9, 5, (5, 6)),
            ("one term is too new", 6, 4, (2, 4)),
            ("two terms are too new", 6, 1, (1, 2)),
            ("all terms are too new", 6, 0, (0, 0)),
        ];
        for (name, index, term, (want_term, want_index)) in cases {
            let want = LogId::new(Term(want_term), Index(want_index));
            assert_eq!(log.last_at_most(Index(index), Term(term)), want, "{name}");
        }
    }

    #[test]
    fn a_log_keeps_the_term_of_the_last_discarded_entry() {
        let mut log = log(&[1, 1, 2, 2]);
        let all = log.bytes(Index(0), Index(4));
        log.discard(Index(3));
        assert_eq!(log.base(), LogId::new(Term(2), Index(3)));
        assert_eq!(log.term(Index(3)), Some(Term(2)));
        assert_eq!(log.term(Index(2)), None);
        assert_eq!(log.bytes(Index(3), Index(4)) * 4, all);
        assert_eq!(log.range(Index(4), Index(4)).len(), 1);
        assert_eq!(log.batch(Index(5), 1, 1), []);
    }

    #[test]
    fn a_batch_has_at_least_one_entry_and_otherwise_keeps_its_limits() {
        let log = log(&[1; 10]);
        let cost = log.range(Index(1), Index(1))[0].cost();
        assert_eq!(log.batch(Index(1), 4, usize::MAX).len(), 4);
        assert_eq!(log.batch(Index(1), 100, cost * 3).len(), 3);
        assert_eq!(log.batch(Index(1), 100, 1).len(), 1);
        assert_eq!(log.batch(Index(8), 100, usize::MAX).len(), 3);
    }

    #[test]
    fn the_entries_after_the_returned_index_fit_into_the_limit() {
        let mut log = log(&[1; 10]);
        let cost = log.range(Index(1), Index(1))[0].cost() as u64;
        assert_eq!(log.first_within(Index(10), cost * 3), Index(7));
        assert_eq!(log.first_within(Index(10), cost * 3 + 1), Index(7));
        assert_eq!(log.first_within(Index(9), cost * 3), Index(6));
        assert_eq!(log.first_within(Index(10), 0), Index(10));
        log.discard(Index(8));
        assert_eq!(log.first_within(Index(10), cost * 3), Index(8));
    }

    #[test]
    fn a_configuration_is_in_force_while_its_entry_is_in_the_log() {
        let mut log = log(&[1, 1]);
        let three = Configuration::of_voters([(ServerId(3), String::new())]);
        let id = LogId::new(Term(1), Index(3));
        log.append(Entry { id, payload: Payload::Configuration(Box::new(three.clone())) });
        assert_eq!(log.configuration(), &three);
        assert_eq!(log.configuration_at(Index(2)), &Configuration::default());
        log.truncate(Index(3));
        assert_eq!(log.configuration(), &Configuration::default());
        log.append(Entry { id, payload: Payload::Configuration(Box::new(three.clone())) });
        log.discard(Index(3));
        assert_eq!(log.configuration(), &three);
    }
}
