//! The views of a client agent: their rows, their limits, and when they are dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tribune_base::id::Index;
use tribune_base::secret::Secret;
use tribune_base::time::{Duration, Instant};
use tribune_base::tree::Tree;
use tribune_state::excerpt::{Excerpt, Subject};

use super::shown::{LocalView, Shown};
use crate::server::AGENT_FAILED;
use crate::subscription::{Changed, Grant, VIEWS_MAX, ViewId, ViewKey, Wanted};

/// All views of an agent.
#[derive(Debug, Default)]
pub(super) struct Table {
    views: BTreeMap<ViewId, Entry>,
    /// Invariant: the keys of `views`.
    ids: BTreeMap<ViewKey, ViewId>,
    /// Invariant: the views in the order of their last use, first those of the catalog and then those of keys.
    by_use: [BTreeSet<(Instant, ViewId)>; 2],
    /// The lookups that go to the servers, and until when.
    refused: BTreeMap<ViewKey, Instant>,
    /// Invariant: the views with rows, and `refused`.
    shown: Tree<ViewKey, Shown>,
    /// Changes with `shown`.
    version: u64,
    /// The views whose state the server may not know, each with whether a poll has reported it.
    unconfirmed: BTreeMap<ViewId, bool>,
    /// The views that were dropped in this step.
    removed: Vec<ViewId>,
    last_id: u64,
    /// The size of all rows, in bytes.
    size: usize,
}

#[derive(Debug)]
struct Entry {
    key: ViewKey,
    token: Option<Secret>,
    used: Instant,
    /// The rows as the servers have them. `None` before the first update.
    rows: Option<Excerpt>,
    /// The index of the last update. Zero: the next one must be whole.
    known: Index,
    grant: Grant,
    /// The nodes whose failure the shown rows have, and those of the servers lack.
    failed: BTreeSet<String>,
    /// The least index of the shown rows. A failure raises it, because clients ignore an answer with a known index.
    raised: Index,
}

/// Says whether gossip reports that the agent of a node is gone. `None`: the leader records such failures.
pub(super) type Gone<'a> = Option<&'a dyn Fn(&str) -> bool>;

impl Table {
    /// Records the use of a view, and adds it if it is new. `None`: the servers answer this lookup. An agent that is
    /// cut off drops no view for a new one.
    pub(super) fn touch(
        &mut self,
        now: Instant,
        key: ViewKey,
        token: Option<Secret>,
        is_cut_off: bool,
    ) -> Option<ViewId> {
        let by_use = usize::from(is_of_keys(&key));
        if let Some(&id) = self.ids.get(&key) {
            let entry = self.views.get_mut(&id)?;
            self.by_use[by_use].remove(&(std::mem::replace(&mut entry.used, now), id));
            self.by_use[by_use].insert((now, id));
            if let Some(Shown::Loaded { renew_at, .. }) = self.shown.get_mut(&key)
                && *renew_at <= now
            {
                (*renew_at, self.version) = (now + RENEW, self.version + 1);
            }
            return Some(id);
        }
        // A scan of many keys must not displace the services.
        let is_full = VIEWS_MAX / 2 <= self.by_use[by_use].len();
        if self.refused.contains_key(&key) || is_full && (is_cut_off || !self.evict(now, by_use)) {
            return None;
        }
        self.last_id += 1;
        let (id, (rows, known, grant, failed, raised)) = (ViewId(self.last_id), Default::default());
        self.ids.insert(key.clone(), id);
        self.views.insert(id, Entry { key, token, used: now, rows, known, grant, failed, raised });
        self.by_use[by_use].insert((now, id));
        self.unconfirmed.insert(id, false);
        Some(id)
    }

    /// Drops the view that was used longest ago, unless it may still be in use. Returns whether it did.
    fn evict(&mut self, now: Instant, by_use: usize) -> bool {
        let oldest = self.by_use[by_use].first().filter(|it| it.0 + RENEW * 2 <= now);
        oldest.copied().and_then(|(_, id)| self.remove(id)).is_some()
    }

    fn remove(&mut self, id: ViewId) -> Option<ViewKey> {
        let Entry { key, used, rows, .. } = self.views.remove(&id)?;
        self.ids.remove(&key);
        self.by_use[usize::from(is_of_keys(&key))].remove(&(used, id));
        self.shown.remove(&key);
        self.unconfirmed.insert(id, false);
        self.removed.push(id);
        self.size -= rows.map_or(0, |it| it.state().size());
        self.version += 1;
        Some(key)
    }

    /// Drops a view, and leaves its lookups to the servers until the given time.
    pub(super) fn refuse(&mut self, id: ViewId, until: Instant) {
        if let Some(key) = self.remove(id).filter(|_| self.refused.len() < VIEWS_MAX) {
            self.shown.insert(key.clone(), Shown::Refused);
            self.refused.insert(key, until);
        }
    }

    /// The views that were dropped since the last call.
    pub(super) fn take_removed(&mut self) -> Vec<ViewId> {
        std::mem::take(&mut self.removed)
    }

    /// Drops all views.
    pub(super) fn clear(&mut self) {
        *self = Self { version: self.version + 1, last_id: self.last_id, ..Self::default() };
    }

    /// Drops the views that were not used for long. `is_used` protects one. Without servers, only views without
    /// rows are dropped.
    pub(super) fn expire(
        &mut self,
        now: Instant,
        is_cut_off: bool,
        is_used: impl Fn(ViewId) -> bool,
    ) {
        let is_idle = |it: &Entry| match it.rows {
            Some(_) => it.used + IDLE_MAX <= now && !is_cut_off,
            None => it.used + RENEW <= now,
        };
        let idle = self.views.iter().filter(|(id, it)| is_idle(it) && !is_used(**id));
        idle.map(|(id, _)| *id).collect::<Vec<_>>().into_iter().for_each(|it| _ = self.remove(it));
        for (key, _) in self.refused.extract_if(.., |_, until| *until <= now) {
            self.shown.remove(&key);
            self.version += 1;
        }
    }

    /// Applies an update. The rows of all views may take `size_max` bytes.
    pub(super) fn update(
        &mut self,
        now: Instant,
        changed: &Changed,
        size_max: usize,
        gone: Gone<'_>,
    ) {
        let &Changed { id, ref update, grant } = changed;
        let Some(entry) = self.views.get_mut(&id) else { return };
        let rows = entry.rows.get_or_insert_with(|| Excerpt::new(entry.key.1.clone()));
        self.size -= rows.state().size();
        let is_applied = (update.is_whole || entry.known != Index(0)) && rows.apply(update).is_ok();
        let size = rows.state().size();
        self.size += size;
        // The index of the empty state is zero.
        (entry.known, entry.grant) = (update.at.max(Index(1)), grant);
        if update.version() <= entry.raised {
            entry.raised = entry.raised.next();
        }
        self.unconfirmed.insert(id, false);
        while size <= size_max && size_max < self.size && (self.evict(now, 1) || self.evict(now, 0))
        {
        }
        if is_applied && self.size <= size_max {
            self.show(id, gone, true);
        } else {
            self.refuse(id, now + TOO_LARGE);
        }
    }

    /// Applies the failures that gossip reports to the views of services, or only to those with an instance on
    /// `node`. Returns the views that have changed.
    pub(super) fn amend(&mut self, node: Option<&str>, gone: Gone<'_>) -> Vec<ViewId> {
        let has_node =
            |rows: &Excerpt| node.is_none_or(|it| rows.state().all().node(it).1.is_some());
        let views = self.views.iter().filter(|(_, it)| it.rows.as_ref().is_some_and(has_node));
        let ids: Vec<_> = views.map(|(id, _)| *id).collect();
        ids.into_iter().filter(|it| self.show(*it, gone, false)).collect()
    }

    /// Publishes a view if it `is_new`, or if other nodes have failed. Returns whether it did.
    fn show(&mut self, id: ViewId, gone: Gone<'_>, is_new: bool) -> bool {
        let Some(entry) = self.views.get_mut(&id) else { return false };
        let Some(original) = &entry.rows else { return false };
        let (mut rows, mut failed) = (original.clone(), BTreeSet::new());
        if let Some(gone) = gone {
            let nodes = original.state().all().nodes().1.map(|it| &it.name);
            failed
                .extend(nodes.filter(|it| gone(it) && rows.fail_agent(it, AGENT_FAILED)).cloned());
        }
        if failed != entry.failed {
            entry.raised = entry.raised.max(entry.key.1.version(original.state())).next();
            entry.failed = failed;
        } else if !is_new {
            return false;
        }
        rows.raise_index(entry.raised);
        let view = Arc::new(LocalView::new(rows, entry.raised != Index(0), entry.grant));
        self.shown.insert(entry.key.clone(), Shown::Loaded { view, renew_at: entry.used + RENEW });
        self.version += 1;
        true
    }

    /// The views and the dropped views for the next poll. All views that have rows have the
    /// changes up to `through`.
    pub(super) fn report(&mut self, is_first: bool, through: Index) -> (Vec<Wanted>, Vec<ViewId>) {
        let wanted = |(id, it): (&ViewId, &Entry)| Wanted {
            id: *id,
            known: if it.known == Index(0) { it.known } else { it.known.max(through) },
            subject: it.key.1.clone(),
            token: it.token.clone(),
        };
        if is_first {
            self.unconfirmed.clear();
            return (self.views.iter().map(wanted).collect(), Vec::new());
        }
        self.unconfirmed.values_mut().for_each(|it| *it = true);
        let ids = self.unconfirmed.keys();
        let views = ids.clone().filter_map(|it| self.views.get_key_value(it)).map(wanted);
        (views.collect(), ids.filter(|it| !self.views.contains_key(it)).copied().collect())
    }

    /// The server has answered the last poll.
    pub(super) fn confirm(&mut self) {
        self.unconfirmed.retain(|_, is_reported| !*is_reported);
    }

    /// Makes the next update of each view a whole one. The views keep their rows until then.
    pub(super) fn forget_history(&mut self) {
        self.views.values_mut().for_each(|it| it.known = Index(0));
    }

    /// The shown version of a view.
    pub(super) fn get(&self, id: ViewId) -> Option<&LocalView> {
        match self.shown.get(&self.views.get(&id)?.key)? {
            Shown::Loaded { view, .. } => Some(view),
            Shown::Refused => None,
        }
    }

    /// Whether a view exists, but has had no update yet.
    pub(super) fn is_loading(&self, id: ViewId) -> bool {
        self.views.get(&id).is_some_and(|it| it.rows.is_none())
    }

    pub(super) const fn shown(&self) -> &Tree<ViewKey, Shown> {
        &self.shown
    }

    pub(super) const fn version(&self) -> u64 {
        self.version
    }

    /// The number of views.
    pub(super) fn len(&self) -> usize {
        self.views.len()
    }

    /// The size of all rows, in bytes.
    pub(super) const fn size(&self) -> usize {
        self.size
    }

    /// Whether [`expire`](Self::expire) may find anything.
    pub(super) fn may_expire(&self) -> bool {
        !self.views.is_empty() || !self.refused.is_empty()
    }
}

const fn is_of_keys((_, subject): &ViewKey) -> bool {
    matches!(subject, Subject::Key(_) | Subject::Prefix(_))
}

/// How often a lookup tells the agent that its view is in use.
const RENEW: Duration = Duration::from_secs(60);

/// How long a view is kept without a lookup.
const IDLE_MAX: Duration = Duration::from_secs(3_600);

/// How long the agent does without a view that has not fit.
const TOO_LARGE: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use tribune_state::excerpt::Update;
    use tribune_state::{Store, kv};

    use super::*;

    /// Adds the view of a key with a value of 1,000 bytes.
    fn load(table: &mut Table, minute: u64, key: &'static str, size_max: usize) -> ViewId {
        let (now, subject) = (at(minute), Subject::Key(key.into()));
        let id = table.touch(now, (None, subject.clone()), None, false).unwrap();
        let (mut store, value) = (Store::default(), vec![0; 1_000].into());
        store.apply(Index(1), &kv::Command::Set { key: key.into(), value, flags: 0 }.into());
        let update = Update::whole(store.view(), &subject, usize::MAX).unwrap();
        table.update(now, &Changed { id, update, grant: Grant::default() }, size_max, None);
        id
    }

    fn at(minute: u64) -> Instant {
        Instant::START + Duration::from_secs(60 * minute)
    }

    #[test]
    fn a_view_is_dropped_after_an_hour_unless_it_is_watched_or_the_servers_are_gone() {
        let mut table = Table::default();
        let ids = [(0, "idle"), (0, "watched"), (30, "used")]
            .map(|it| load(&mut table, it.0, it.1, 9_000));
        let mut kept = |minute, is_cut_off| {
            table.expire(at(minute), is_cut_off, |it| it == ids[1]);
            ids.map(|it| table.get(it).is_some())
        };
        assert_eq!([kept(59, false), kept(61, true)], [[true; 3]; 2]);
        assert_eq!(kept(61, false), [false, true, true]);
    }

    #[test]
    fn unknown_names_displace_no_view_while_the_servers_are_gone() {
        let mut table = Table::default();
        let known = load(&mut table, 0, "known", 9_000);
        for is_cut_off in [true, false] {
            let keys = (0..VIEWS_MAX).map(|it| (None, Subject::Key(it.to_string().into())));
            keys.for_each(|it| _ = table.touch(at(10), it, None, is_cut_off));
            assert_eq!(table.get(known).is_some(), is_cut_off);
        }
    }

    #[test]
    fn a_full_table_drops_an_unused_view_or_else_refuses_the_new_one() {
        let mut table = Table::default();
        let ids =
            [(0, "a"), (1, "b"), (1, "c"), (2, "d")].map(|it| load(&mut table, it.0, it.1, 3_000));
        assert_eq!(ids.map(|it| table.get(it).is_some()), [false, true, false, true]);
        assert!(table.size() <= 3_000);
    }
}
