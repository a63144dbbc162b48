//! The subjects that agents subscribe to. A feed encodes each change once for all its subscribers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tribune_base::id::Index;
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, Instant};
use tribune_state::excerpt::{Subject, Update};
use tribune_state::{ChangedTopic, Snapshot, WatchId, Watches};

use crate::cx::rechecks::Rechecks;
use crate::wire::subscription::ViewId;

/// A view of a subscriber: the connection of the agent, and the view's number there.
pub(super) type Reader = (u64, ViewId);

/// All feeds of a server.
#[derive(Debug, Default)]
pub(super) struct Feeds {
    feeds: BTreeMap<WatchId, Feed>,
    /// Invariant: the subjects of `feeds`.
    ids: BTreeMap<Subject, WatchId>,
    /// Invariant: each feed is either in `watches` or in `woken`.
    watches: Watches,
    /// The feeds that have changed, each with the index before its change. Zero: the state was replaced.
    woken: Vec<(WatchId, Index)>,
    last_id: u64,
    /// The length of the updates that were kept since the last sweep, in bytes.
    kept_len: usize,
    /// The work for updates since its owner has reset it, as the number of bytes that take as long to encode.
    pub(super) work: usize,
    /// The tokens of the readers, each with its connection. `None` is the anonymous one.
    pub(super) rechecks: Rechecks<(u64, Option<Digest>)>,
}

#[derive(Debug)]
struct Feed {
    subject: Subject,
    readers: BTreeSet<Reader>,
    /// `changes` has all changes after this index.
    start: Index,
    /// The newest changes, oldest first. Each lies after the first index, and not after the second.
    changes: VecDeque<(Index, Index)>,
    /// The current updates, by the index after which they begin. Zero stands for the whole one.
    updates: BTreeMap<Index, Update>,
    /// Until when the subject counts as too large.
    too_large_until: Instant,
}

/// What a view lacks.
#[derive(Debug)]
pub(super) enum Lack {
    Nothing,
    Update(Update),
    /// More than an update may have.
    TooMuch,
}

impl Feeds {
    /// Adds a reader to the feed of a subject. `None`: there are too many feeds.
    pub(super) fn join(
        &mut self,
        state: &Snapshot,
        subject: Subject,
        reader: Reader,
        state_max: usize,
    ) -> Option<WatchId> {
        if let Some(id) = self.ids.get(&subject) {
            self.feeds.get_mut(id)?.readers.insert(reader);
            return Some(*id);
        }
        if (state_max >> 12).clamp(FEEDS_MAX / 16, FEEDS_MAX) <= self.feeds.len() {
            return None;
        }
        self.last_id += 1;
        let (id, (changes, updates, too_large_until)) = (WatchId(self.last_id), Default::default());
        self.watches.park(id, subject.topic(), Instant::NEVER);
        self.ids.insert(subject.clone(), id);
        let (readers, start) = ([reader].into(), state.index());
        self.feeds.insert(id, Feed { subject, readers, start, changes, updates, too_large_until });
        Some(id)
    }

    pub(super) fn leave(&mut self, id: WatchId, reader: Reader) {
        self.feeds.get_mut(&id).map(|it| it.readers.remove(&reader));
    }

    pub(super) fn subject(&self, id: WatchId) -> &Subject {
        &self.feeds[&id].subject
    }

    /// The last applied entry, which has the index of `state`, has changed a topic.
    pub(super) fn on_change(&mut self, state: &Snapshot, changed: &ChangedTopic) {
        let before = Index(state.index().0 - 1);
        self.woken.extend(self.watches.touch(changed).into_iter().map(|it| (it, before)));
    }

    /// A snapshot of the leader or a backup has replaced the state.
    pub(super) fn on_replaced(&mut self) {
        self.watches = Watches::default();
        self.woken = self.feeds.keys().map(|id| (*id, Index(0))).collect();
    }

    pub(super) const fn has_changes(&self) -> bool {
        !self.woken.is_empty()
    }

    /// Records the changes since the last call, and passes their readers to `notify`. Call this before
    /// [`lack`](Self::lack).
    pub(super) fn record_changes(&mut self, state: &Snapshot, mut notify: impl FnMut(Reader)) {
        for (id, before) in self.woken.drain(..) {
            let Some(feed) = self.feeds.get_mut(&id) else { continue };
            self.watches.park(id, feed.subject.topic(), Instant::NEVER);
            feed.updates.clear();
            feed.changes.push_back((before, state.index()));
            let kept = if before == Index(0) { 0 } else { CHANGES_MAX };
            while kept < feed.changes.len() {
                feed.start = feed.changes.pop_front().map_or(feed.start, |it| it.1);
            }
            feed.readers.iter().copied().for_each(&mut notify);
        }
    }

    /// What a view lacks that has all changes up to `known`. Zero: it has no rows.
    pub(super) fn lack(
        &mut self,
        (now, state_max): (Instant, usize),
        state: &Snapshot,
        id: WatchId,
        known: Index,
    ) -> Lack {
        let feed = self.feeds.get_mut(&id).expect("a feed outlives its readers");
        let after = if known == Index(0) {
            Some(known)
        } else if known < feed.start {
            Some(known).filter(|it| *it < feed.subject.version(state))
        } else {
            feed.changes.iter().find(|it| known < it.1).map(|it| it.0)
        };
        let Some(after) = after else { return Lack::Nothing };
        // A whole update suits all readers.
        let whole = || feed.updates.get(&Index(0)).filter(|_| UPDATES_MAX <= feed.updates.len());
        if let Some(update) = feed.updates.get(&after).or_else(whole) {
            return Lack::Update(update.clone());
        }
        let after = if feed.updates.len() < UPDATES_MAX { after } else { Index(0) };
        let update = match after {
            _ if now < feed.too_large_until => return Lack::TooMuch,
            Index(0) => Update::whole(state, &feed.subject, UPDATE_LEN_MAX),
            _ => Update::since(state, &feed.subject, after, UPDATE_LEN_MAX),
        };
        let is_whole = update.as_ref().is_none_or(|it| it.is_whole);
        let entries = if is_whole { 0 } else { state.index().0 - after.0 };
        self.work += update.as_ref().map_or(UPDATE_LEN_MAX, Update::rows_len);
        self.work += entries as usize * WORK_PER_ENTRY;
        let Some(update) = update else {
            feed.too_large_until = now + TOO_LARGE;
            return Lack::TooMuch;
        };
        self.kept_len += update.rows_len();
        feed.updates.insert(after, update.clone());
        if (state_max / 8).clamp(UPDATE_LEN_MAX, KEPT_LEN_MAX) < self.kept_len {
            self.sweep(now);
        }
        Lack::Update(update)
    }

    /// Frees the updates, and the feeds without readers.
    pub(super) fn sweep(&mut self, now: Instant) {
        self.kept_len = 0;
        let is_unused = |_: &WatchId, it: &mut Feed| {
            it.updates.clear();
            it.readers.is_empty() && it.too_large_until <= now
        };
        for (id, feed) in self.feeds.extract_if(.., is_unused) {
            self.ids.remove(&feed.subject);
            self.watches.cancel(id);
        }
        debug_assert_eq!(self.ids.len(), self.feeds.len(), "a subject has not one feed");
    }

    pub(super) fn is_empty(&self) -> bool {
        self.feeds.is_empty()
    }
}

/// The maximum number of subjects of one server. With a small quota, it has one for each 4 KiB of that.
const FEEDS_MAX: usize = 1 << 18;

/// How many changes a feed remembers, and how many different updates it keeps for them.
const CHANGES_MAX: usize = 8;
const UPDATES_MAX: usize = 2 * CHANGES_MAX;

/// The maximum length of the rows in an update, in bytes. Encoding them takes about 20 ms.
const UPDATE_LEN_MAX: usize = 8 << 20;

/// The maximum length of all updates that are kept, in bytes. With a small quota, they get an eighth of that.
const KEPT_LEN_MAX: usize = 64 << 20;

/// How long a subject that has exceeded [`UPDATE_LEN_MAX`] is not encoded again.
const TOO_LARGE: Duration = Duration::from_secs(60);

/// The work to look for the changes of a subject in one log entry.
const WORK_PER_ENTRY: usize = 64;
