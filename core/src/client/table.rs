//! The views of a client agent: their rows, their limits, and when they are dropped.

mod saved;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tribune_base::bug;
use tribune_base::id::Index;
use tribune_base::secret::Secret;
use tribune_base::time::{Duration, Instant};
use tribune_base::tree::Tree;
use tribune_state::excerpt::{Excerpt, Subject};

use super::amendment::Knowledge;
use super::shared_rows::SharedRows;
use crate::contract::saved_cache::CacheChange;
use crate::view::shown::{LocalView, Rendered, Shown};
use crate::wire::subscription::{Changed, Grant, VIEWS_MAX, ViewId, ViewKey, Wanted};

/// All views of an agent.
#[derive(Debug, Default)]
pub(super) struct Table {
    views: BTreeMap<ViewId, Entry>,
    /// Invariant: the keys of `views`.
    ids: BTreeMap<ViewKey, ViewId>,
    /// Invariant: the subjects of the views that have had an update.
    rows: BTreeMap<Subject, Box<SharedRows>>,
    /// When a view with rows has last found no room.
    full_at: Option<Instant>,
    /// Invariant: each view is in one of these, by its [`Class`], with the time of its last use.
    by_use: [[BTreeSet<(Instant, ViewId)>; 2]; 2],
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
    /// The memory for the answers that are rendered from the views.
    rendered: Arc<Rendered>,
    /// The views from an earlier run that no server has updated yet.
    restored: BTreeSet<ViewId>,
    /// How the views of the catalog and those of keys differ from what was last saved.
    unsaved: [Option<CacheChange>; 2],
}

/// How many views an agent may have.
#[derive(Clone, Copy, Debug)]
struct Places(usize);

impl Places {
    /// Even a view without rows takes memory, which its size does not count.
    fn within(size_max: usize) -> Self {
        Self((size_max / PLACE_LEN).clamp(PLACES_MIN, VIEWS_MAX))
    }

    /// For views with rows of the catalog, and as many for views with keys.
    const fn with_rows(self) -> usize {
        self.0 / 2
    }
}

/// Views of one class take only each other's places, except that those without rows give way to all.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Class {
    /// A scan of many keys must not displace the services.
    is_of_keys: bool,
    has_rows: bool,
}

#[derive(Debug)]
struct Entry {
    key: ViewKey,
    /// `None`: the anonymous one, or a restored view lacks its secret.
    token: Option<Secret>,
    class: Class,
    used: Instant,
    /// The index of the last update. Zero: the next one must be whole.
    known: Index,
    /// `None` before the first update.
    grant: Option<Grant>,
}

impl Table {
    /// Records the use of a view, and adds it if it is new. `None`: the servers answer this lookup. `is_watched` says
    /// whether a blocking query waits for a view.
    pub(super) fn touch(
        &mut self,
        now: Instant,
        (key, token): (ViewKey, Option<Secret>),
        size_max: usize,
        is_watched: impl Fn(ViewId) -> bool,
    ) -> Option<ViewId> {
        if let Some(&id) = self.ids.get(&key) {
            self.file(id, |it| it.used = now);
            self.set_secret(id, token);
            if let Some(Shown::Loaded { renew_at, .. }) = self.shown.get_mut(&key)
                && *renew_at <= now
            {
                (*renew_at, self.version) = (now + RENEW, self.version + 1);
            }
            return Some(id);
        }
        // The name may not exist, so the view takes no place of one with rows.
        let class = Class { is_of_keys: is_of_keys(&key.1), has_rows: bug!(V11) };
        if self.refused.contains_key(&key)
            || !self.make_room(now, class, Places::within(size_max), is_watched)
        {
            return None;
        }
        self.last_id += 1;
        let id = ViewId(self.last_id);
        self.ids.insert(key.clone(), id);
        self.views.insert(id, Entry { key, token, class, used: now, known: Index(0), grant: None });
        self.of_class(class).insert((now, id));
        self.unconfirmed.insert(id, false);
        Some(id)
    }

    fn of_class(&mut self, class: Class) -> &mut BTreeSet<(Instant, ViewId)> {
        &mut self.by_use[usize::from(class.is_of_keys)][usize::from(class.has_rows)]
    }

    /// Changes the class of a view, or the time of its use.
    fn file(&mut self, id: ViewId, change: impl FnOnce(&mut Entry)) {
        let Some(entry) = self.views.get_mut(&id) else { return };
        let before = (entry.class, entry.used);
        change(entry);
        let after = (entry.class, entry.used);
        self.of_class(before.0).remove(&(before.1, id));
        self.of_class(after.0).insert((after.1, id));
    }

    /// Returns whether there is a place for a new view, after dropping one without rows if necessary.
    fn make_room(
        &mut self,
        now: Instant,
        class: Class,
        places: Places,
        is_watched: impl Fn(ViewId) -> bool,
    ) -> bool {
        let count: usize =
            self.by_use[usize::from(class.is_of_keys)].iter().map(BTreeSet::len).sum();
        if bug!(V11) {
            return count < places.with_rows() || self.evict(now, class.is_of_keys);
        }
        let has_share = count < places.with_rows() + TRIALS_MAX;
        let other = Class { is_of_keys: !class.is_of_keys, ..class };
        has_share && (self.views.len() < places.0 || self.evict_empty(now, other, &is_watched))
            || self.evict_empty(now, class, &is_watched)
    }

    /// Drops the view without rows that was used longest ago, unless a lookup waits for it. Returns whether it did.
    fn evict_empty(
        &mut self,
        now: Instant,
        class: Class,
        is_watched: impl Fn(ViewId) -> bool,
    ) -> bool {
        let oldest: Vec<_> = self.of_class(class).iter().take(8).map(|it| it.1).collect();
        for id in oldest {
            // Without servers, the agent's own services can give it rows.
            if is_watched(id) || self.get(id).is_some_and(|it| !it.rows.is_empty()) {
                self.file(id, |it| it.used = now);
            } else if !self.is_loading(id) {
                return self.remove(id).is_some();
            }
        }
        false
    }

    /// Drops the view with rows that was used longest ago, unless it may still be in use. Returns whether it did.
    fn evict(&mut self, now: Instant, is_of_keys: bool) -> bool {
        let oldest = self.of_class(Class { is_of_keys, has_rows: true }).first().copied();
        oldest.filter(|it| it.0 + RENEW * 2 <= now).and_then(|(_, id)| self.remove(id)).is_some()
    }

    fn remove(&mut self, id: ViewId) -> Option<ViewKey> {
        let Entry { key, class, used, .. } = self.views.remove(&id)?;
        self.ids.remove(&key);
        self.restored.remove(&id);
        self.on_change(class, CacheChange::Names);
        self.of_class(class).remove(&(used, id));
        self.shown.remove(&key);
        self.unconfirmed.insert(id, false);
        self.removed.push(id);
        if self.rows.get_mut(&key.1).is_some_and(|it| it.views.remove(&id) && it.views.is_empty()) {
            self.size -= self.rows.remove(&key.1).map_or(0, |it| it.size());
        }
        self.version += 1;
        Some(key)
    }

    /// Drops a view, and leaves its lookups to the servers until the given time.
    pub(super) fn refuse(&mut self, id: ViewId, until: Instant) {
        let (class, before) = (self.views.get(&id).map(|it| it.class), self.unsaved);
        if let Some(key) = self.remove(id).filter(|_| self.refused.len() < VIEWS_MAX) {
            self.shown.insert(key.clone(), Shown::Refused);
            self.refused.insert(key, until);
        }
        if bug!(V17) {
            self.unsaved = before;
        } else if let Some(class) = class {
            self.on_change(class, CacheChange::Revocation);
        }
    }

    /// The views that were dropped since the last call.
    pub(super) fn take_removed(&mut self) -> Vec<ViewId> {
        std::mem::take(&mut self.removed)
    }

    /// Drops all views.
    pub(super) fn clear(&mut self) {
        let unsaved =
            if self.views.is_empty() { self.unsaved } else { [Some(CacheChange::Revocation); 2] };
        *self =
            Self { version: self.version + 1, last_id: self.last_id, unsaved, ..Self::default() };
    }

    /// Drops the views that were not used for long. `is_used` protects one. Without servers, only views without
    /// rows are dropped.
    pub(super) fn expire(
        &mut self,
        now: Instant,
        is_cut_off: bool,
        is_used: impl Fn(ViewId) -> bool,
    ) {
        let is_idle = |it: &Entry| match it.grant {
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

    /// Applies an update. All views may take `size_max` bytes.
    pub(super) fn update(
        &mut self,
        now: Instant,
        changed: &Changed,
        size_max: usize,
        knowledge: &Knowledge<'_>,
    ) {
        let &Changed { id, ref update, grant } = changed;
        let Some(entry) = self.views.get_mut(&id) else { return };
        let subject = entry.key.1.clone();
        let rows = self
            .rows
            .entry(subject.clone())
            .or_insert_with_key(|it| SharedRows::new(it.clone()).into());
        self.size -= rows.size();
        let is_intact = rows.update(id, update);
        let (size, has_rows) = (rows.size(), !rows.original.is_empty() || bug!(V11));
        self.size += size;
        // The index of the empty state is zero.
        (entry.known, entry.grant) = (update.at.max(Index(1)), Some(grant));
        let class = Class { has_rows, ..entry.class };
        let is_added = class != entry.class && has_rows;
        let before = entry.class;
        self.on_update(id, before, class);
        self.unconfirmed.insert(id, false);
        let has_place = !is_added
            || self.of_class(class).len() < Places::within(size_max).with_rows()
            || self.evict(now, class.is_of_keys);
        self.file(id, |it| it.class = class);
        while size <= size_max
            && size_max < self.size
            && (self.evict(now, true) || self.evict(now, false))
        {}
        if !has_place || size_max < self.size {
            self.full_at = Some(now);
        }
        if !is_intact || size_max < self.size {
            self.views_of(&subject).into_iter().for_each(|it| self.refuse(it, now + TOO_LARGE));
        } else if !has_place {
            self.refuse(id, now + TOO_LARGE);
        }
        if self.amend_subject(&subject, knowledge).is_empty() {
            self.show(id);
        }
        if !self.rendered.limit(size_max.saturating_sub(self.size)) {
            self.drop_rendered();
        }
    }

    /// Drops the rendered answers, if they leave no room for others. Those in use are soon rendered again.
    pub(super) fn renew_rendered(&mut self) {
        if self.rendered.is_full() {
            self.drop_rendered();
        }
    }

    fn drop_rendered(&mut self) {
        self.rendered = Arc::new(self.rendered.emptied());
        for view in self.rows.values_mut().filter_map(|it| it.shown.as_mut()) {
            *view = Arc::new(view.without_answers(&self.rendered));
        }
        Vec::from_iter(self.views.keys().copied()).into_iter().for_each(|it| self.show(it));
    }

    /// Applies what the agent knows to the views of services, or only to those with an instance on `node`. Returns the
    /// views that have changed.
    pub(super) fn amend(&mut self, node: Option<&str>, knowledge: &Knowledge<'_>) -> Vec<ViewId> {
        let has_node =
            |rows: &Excerpt| node.is_none_or(|it| rows.state().all().node(it).1.is_some());
        let concerned =
            self.rows.iter().filter(|(subject, it)| !is_of_keys(subject) && has_node(&it.original));
        let subjects: Vec<_> = concerned.map(|it| it.0.clone()).collect();
        subjects.iter().flat_map(|it| self.amend_subject(it, knowledge)).collect()
    }

    /// Publishes the views of a subject if its rows or their amendment have changed. Returns these views.
    fn amend_subject(&mut self, subject: &Subject, knowledge: &Knowledge<'_>) -> Vec<ViewId> {
        let is_new =
            self.rows.get_mut(subject).is_some_and(|it| it.amend(knowledge, &self.rendered));
        let ids = if is_new { self.views_of(subject) } else { Vec::new() };
        ids.iter().for_each(|it| self.show(*it));
        ids
    }

    fn views_of(&self, subject: &Subject) -> Vec<ViewId> {
        self.rows.get(subject).into_iter().flat_map(|it| &it.views).copied().collect()
    }

    /// Publishes a view, if a server has granted it.
    fn show(&mut self, id: ViewId) {
        if let Some(&Entry { ref key, used, grant: Some(grant), .. }) = self.views.get(&id)
            && let Some(view) = self.rows.get(&key.1).and_then(|it| it.shown.clone())
        {
            self.shown.insert(key.clone(), Shown::Loaded { view, grant, renew_at: used + RENEW });
            self.version += 1;
        }
    }

    /// Whether a view was lately refused for lack of room.
    pub(super) fn is_full(&self, now: Instant) -> bool {
        self.full_at.is_some_and(|it| now < it + TOO_LARGE * 5)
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
        let has_secret = |(_, it): &(&ViewId, &Entry)| !it.lacks_secret();
        if is_first {
            self.unconfirmed.clear();
            return (self.views.iter().filter(has_secret).map(wanted).collect(), Vec::new());
        }
        self.unconfirmed.values_mut().for_each(|it| *it = true);
        let ids = self.unconfirmed.keys();
        let views = ids.clone().filter_map(|it| self.views.get_key_value(it));
        let views = views.filter(has_secret).map(wanted);
        (views.collect(), ids.filter(|it| !self.views.contains_key(it)).copied().collect())
    }

    /// The server has answered the last poll.
    pub(super) fn confirm(&mut self) {
        self.unconfirmed.retain(|_, is_reported| !*is_reported);
    }

    /// Makes the next update of each view a whole one. The views keep their rows until then.
    pub(super) fn forget_history(&mut self) {
        self.views.values_mut().for_each(|it| it.known = Index(0));
        self.rows.values_mut().for_each(|it| it.has_history = false);
    }

    /// The shown version of a view.
    pub(super) fn get(&self, id: ViewId) -> Option<&LocalView> {
        match self.shown.get(&self.views.get(&id)?.key)? {
            Shown::Loaded { view, .. } => Some(view),
            Shown::Refused => None,
        }
    }

    /// Whether the servers have said that a subject has no rows.
    pub(super) fn is_empty(&self, subject: &Subject) -> bool {
        self.rows.get(subject).is_some_and(|it| it.original.is_empty())
    }

    /// Whether a view exists, but has had no update yet.
    pub(super) fn is_loading(&self, id: ViewId) -> bool {
        self.views.get(&id).is_some_and(|it| it.grant.is_none())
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

    /// The size of all rows and rendered answers, in bytes.
    pub(super) fn size(&self) -> usize {
        self.size + self.rendered.len()
    }

    /// Whether [`expire`](Self::expire) may find anything.
    pub(super) fn may_expire(&self) -> bool {
        !self.views.is_empty() || !self.refused.is_empty()
    }
}

const fn is_of_keys(subject: &Subject) -> bool {
    !matches!(subject, Subject::Service(_) | Subject::Node(_))
}

/// The memory of a view besides its rows.
const PLACE_LEN: usize = 8 << 10;

const PLACES_MIN: usize = 512;

/// Beyond the views with rows, this many views may find out whether their names exist.
const TRIALS_MAX: usize = 128;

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
        look_up(table, minute, (key.to_owned(), true), size_max).unwrap()
    }

    fn look_up(
        table: &mut Table,
        minute: u64,
        (key, exists): (String, bool),
        size_max: usize,
    ) -> Option<ViewId> {
        let (now, subject) = (at(minute), Subject::Key(key.clone().into()));
        let id = table.touch(now, ((None, subject.clone()), None), size_max, |_| false)?;
        let (mut store, value) = (Store::default(), vec![0; 1_000].into());
        if exists {
            store.apply(Index(1), &kv::Command::Set { key: key.into(), value, flags: 0 }.into());
        }
        let update = Update::whole(store.view(), &subject, usize::MAX).unwrap();
        let knowledge = Knowledge { is_gone: None, own: None };
        table.update(now, &Changed { id, update, grant: Grant::default() }, size_max, &knowledge);
        Some(id)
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

    /// Whether an idle view outlasts many unknown names, and whether a known name gets a view after them.
    fn views_around_unknown_names() -> [bool; 2] {
        let mut table = Table::default();
        let before = load(&mut table, 0, "before", 9_000);
        (0..VIEWS_MAX).for_each(|it| _ = look_up(&mut table, 10, (it.to_string(), false), 9_000));
        let after = look_up(&mut table, 10, ("after".to_owned(), true), 9_000);
        [Some(before), after].map(|it| it.is_some_and(|it| table.get(it).is_some()))
    }

    #[test]
    fn unknown_names_displace_no_known_one_and_give_way_to_each() {
        assert_eq!(views_around_unknown_names(), [true, true]);
    }

    #[cfg(feature = "planted-bugs")]
    #[test]
    fn with_a_planted_bug_unknown_names_fill_the_table() {
        assert_eq!(bug::with(bug::Bug::V11, views_around_unknown_names), [false, false]);
    }

    #[test]
    fn a_known_name_takes_the_place_of_another_one_only_if_that_is_idle() {
        for (size_max, count) in [(usize::MAX, 2_048), (16 << 20, 1_024)] {
            let mut table = Table::default();
            let mut add = |minute, key: usize| {
                let id = look_up(&mut table, minute, (key.to_string(), true), size_max).unwrap();
                (table.get(id).is_some(), table.len())
            };
            assert!((0..count).all(|it| add(0, it).0));
            assert_eq!([add(1, count), add(2, count + 1)], [(false, count), (true, count)]);
        }
    }

    #[test]
    fn an_empty_view_that_a_query_waits_for_keeps_its_place() {
        let mut table = Table::default();
        let count = PLACES_MIN / 2 + TRIALS_MAX;
        let ids: Vec<_> = (0..count)
            .filter_map(|it| look_up(&mut table, 0, (it.to_string(), false), 0))
            .collect();
        table
            .touch(at(1), ((None, Subject::Key("new".into())), None), 0, |it| it == ids[0])
            .unwrap();
        assert_eq!([0, 1].map(|it| table.get(ids[it]).is_some()), [true, false]);
    }

    #[test]
    fn a_full_table_drops_an_unused_view_or_else_refuses_the_new_one() {
        let mut table = Table::default();
        let ids =
            [(0, "a"), (1, "b"), (1, "c"), (2, "d")].map(|it| load(&mut table, it.0, it.1, 3_000));
        assert_eq!(ids.map(|it| table.get(it).is_some()), [false, true, false, true]);
        assert!(table.size() <= 3_000);
        assert_eq!([2, 6].map(|it| table.is_full(at(it))), [true, false]);
    }
}
