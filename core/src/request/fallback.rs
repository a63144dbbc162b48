//! When an agent repeats an earlier answer of the servers, because they fail or are slow.
//!
//! ```text
//!   lookup ──> [ plan ] ─┬─> an earlier answer
//!                        └─> ask the servers ─┬─> in time: [ record ], [ replacement ]
//!                                             └─> too late: [ repeat ], and later [ record ]
//! ```
//!
//! One policy serves DNS and `?cached`. Each protocol has its [`Key`], chooses the [`Terms`] of a lookup, and says what a
//! response means, as a [`Verdict`].

pub(crate) mod dns;
mod http;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::{RangeBounds, RangeInclusive};

use bytes::Bytes;
use tribune_api::http::Response;
use tribune_api::memory::SHORT_LEN_MAX;
use tribune_api::repeated::outlasts;
use tribune_base::bug;
use tribune_base::time::{Duration, Instant, WallTime};

pub use self::http::CachedRead;
use crate::contract::saved_cache::{self, CacheChange};
use crate::view::View;

/// The last answers for one protocol. The shell keeps them for all its threads.
#[derive(Debug)]
pub struct Store<K> {
    entries: BTreeMap<K, Entry>,
    /// The memory of all entries, and that of the empty ones, in bytes.
    len: usize,
    empty_len: usize,
    /// How the entries differ from those that were last saved, and how much of that the agent has been told.
    unsaved: Option<CacheChange>,
    reported: Option<CacheChange>,
}

/// Identifies an answer.
pub trait Key: Clone + Ord {
    /// The maximum size of a store in bytes.
    const STORE_LEN_MAX: usize;

    /// The memory of an entry without its response.
    fn entry_len(&self) -> usize;

    /// The keys whose answers can stand in for this one's.
    fn formats(&self) -> RangeInclusive<Self> {
        self.clone()..=self.clone()
    }

    /// A range with all keys that this one [covers](Self::covers).
    fn relatives(&self) -> RangeInclusive<Self> {
        self.formats()
    }

    /// Whether the answer of a relative is gone if this one's is.
    fn covers(&self, _relative: &Self) -> bool {
        true
    }

    /// Whether the agent has learnt by other means that the answer is wrong.
    fn is_outdated(&self, _view: &View) -> bool {
        false
    }
}

/// One request that a stored answer may stand in for.
#[derive(Debug)]
pub struct StoreLookup<K> {
    /// Identifies its answer.
    pub key: K,
    terms: Terms,
    /// Its timeouts count from this moment.
    began: Instant,
}

/// The result of a [`StoreLookup`].
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // A result exists only for a moment.
pub enum Served {
    /// The response of the servers.
    New(Response),
    /// A stored answer, and the response that it replaces.
    Earlier(Earlier, Option<Response>),
}

/// What a response means.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Verdict {
    /// It has all rows.
    Found,
    /// It has the rows that fit into its format.
    Truncated,
    /// It lists nothing, like the answer for an unknown name.
    Empty,
    /// It is not kept, and earlier answers are obsolete: the name or the permission is gone, for example.
    Gone,
    /// The servers work, but have declined to answer now.
    Declined,
    /// No server has answered.
    Failed,
}

/// Which earlier answers a lookup accepts. An answer's age counts from its request to the servers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Terms {
    /// A younger answer is used without asking.
    fresh: Duration,
    /// A younger answer is used in an outage.
    stale: Duration,
    /// How long the servers may take, usually and after a failure.
    timeout: Duration,
    outage_timeout: Duration,
    /// Whether the servers are asked even if they have just failed.
    always_asks: bool,
    /// Whether [`Verdict::Declined`] counts as an outage.
    repeats_if_declined: bool,
}

/// How a lookup begins.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // A plan exists only for a moment.
pub enum Plan {
    /// The servers are not asked.
    Use(Earlier),
    /// Wait for the refresh in progress for at most this time, and plan again.
    Join(Duration),
    /// Ask the servers. After this time, [repeat](Store::repeat) the last answer. `None`: there is none.
    Ask(Option<Duration>),
}

/// An answer from the store.
#[derive(Debug)]
pub struct Earlier {
    /// The response of the servers.
    pub response: Response,
    age: Duration,
    /// Whether it stands in for servers that have failed.
    is_stale: bool,
}

#[derive(Debug)]
pub(crate) struct Entry {
    response: Response,
    pub(crate) asked: Instant,
    /// The age at that time. It is not zero if an earlier run of the agent has asked.
    initial_age: Duration,
    /// The date of such an answer, and the age at which it becomes too old for any lookup.
    restored: Option<(WallTime, Duration)>,
    is_empty: bool,
    len: usize,
    /// When the servers have last failed to answer, or were last asked since then.
    failed: Option<Instant>,
}

impl<K: Key> StoreLookup<K> {
    /// Begins a lookup.
    pub const fn new(key: K, terms: Terms, now: Instant) -> Self {
        Self { key, terms, began: now }
    }

    /// Like [`Store::plan`], with the time that is left.
    pub fn plan(
        &self,
        store: &mut Store<K>,
        view: &View,
        now: Instant,
        is_refreshing: bool,
    ) -> Plan {
        if let Some(entry) = store.best(&self.key) {
            entry.follow_clock(view, now);
        }
        let left = |timeout| (self.began + timeout).since(now);
        match store.plan(now, &self.key, &self.terms(view), is_refreshing) {
            Plan::Join(timeout) | Plan::Ask(Some(timeout)) if left(timeout).is_zero() => {
                self.on_timeout(store, view, now).map_or(Plan::Ask(None), Plan::Use)
            }
            Plan::Join(timeout) => Plan::Join(left(timeout)),
            Plan::Ask(timeout) => Plan::Ask(timeout.map(left)),
            Plan::Use(earlier) => Plan::Use(earlier),
        }
    }

    /// The servers have not answered in the time of [`Plan::Ask`]. `None`: the lookup goes on waiting for them.
    pub fn on_timeout(&self, store: &mut Store<K>, view: &View, now: Instant) -> Option<Earlier> {
        store.repeat(now, &self.key, &self.terms(view))
    }

    /// They have answered, and their response is [recorded](Store::record).
    pub fn on_response(
        &self,
        store: &mut Store<K>,
        view: &View,
        now: Instant,
        verdict: Verdict,
        response: Response,
    ) -> Served {
        match store.replacement(now, &self.key, &self.terms(view), verdict, &response) {
            Some(earlier) => Served::Earlier(earlier, Some(response)),
            None => Served::New(response),
        }
    }

    fn terms(&self, view: &View) -> Terms {
        let stale = if self.key.is_outdated(view) { Duration::ZERO } else { self.terms.stale };
        Terms { stale, ..self.terms }
    }
}

impl<K> Default for Store<K> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), len: 0, empty_len: 0, unsaved: None, reported: None }
    }
}

impl<K: Key> Store<K> {
    /// The memory of all answers in bytes.
    pub const fn memory_len(&self) -> usize {
        self.len
    }

    /// Whether there is an answer of any age.
    pub fn contains(&self, key: &K) -> bool {
        self.entries.contains_key(key)
    }

    /// Begins a lookup. `is_refreshing`: another one with this key is waiting for the servers.
    pub fn plan(&mut self, now: Instant, key: &K, terms: &Terms, is_refreshing: bool) -> Plan {
        let Some(entry) = self.best(key) else { return Plan::Ask(None) };
        let age = entry.age(now);
        if age < terms.fresh {
            return Plan::Use(entry.earlier(now, false));
        }
        // An old failure says nothing about the servers now.
        entry.failed.take_if(|it| *it + RETRY * 10 <= now);
        let has_just_failed = entry.failed.is_some_and(|it| now < it + RETRY);
        if age < terms.stale && has_just_failed && !terms.always_asks {
            return Plan::Use(entry.earlier(now, true));
        }
        entry.failed = entry.failed.and(Some(now));
        let timeout = if entry.failed.is_some() { terms.outage_timeout } else { terms.timeout };
        if is_refreshing && !terms.fresh.is_zero() {
            return Plan::Join(timeout);
        }
        Plan::Ask((age < terms.stale).then_some(timeout))
    }

    /// The answer to a lookup that the servers have failed, if it accepts one.
    pub fn repeat(&mut self, now: Instant, key: &K, terms: &Terms) -> Option<Earlier> {
        let entry = self.best(key).filter(|it| it.age(now) < terms.stale)?;
        entry.failed.get_or_insert(now);
        Some(entry.earlier(now, true))
    }

    /// The answer that a client gets instead of a [recorded](Self::record) response, if that shows an outage.
    pub fn replacement(
        &mut self,
        now: Instant,
        key: &K,
        terms: &Terms,
        verdict: Verdict,
        response: &Response,
    ) -> Option<Earlier> {
        let is_outage = verdict == Verdict::Failed
            || verdict == Verdict::Declined && terms.repeats_if_declined
            || outlasts(&self.best(key)?.response, response);
        is_outage.then(|| self.repeat(now, key, terms))?
    }

    /// The response to a request that was sent at `asked` has arrived. The store may have `len_max` bytes.
    pub fn record(
        &mut self,
        key: &K,
        asked: Instant,
        verdict: Verdict,
        response: &Response,
        len_max: usize,
    ) {
        let is_obsolete = |it: &Entry| it.asked <= asked && !outlasts(&it.response, response);
        if self.entries.get(key).is_some_and(|it| !is_obsolete(it)) {
            return;
        }
        let (count, is_new) = (self.entries.len(), !self.entries.contains_key(key));
        match verdict {
            Verdict::Failed => return,
            Verdict::Declined => return self.best(key).into_iter().for_each(|it| it.failed = None),
            Verdict::Gone => {
                self.remove(key.relatives(), |other, it| {
                    key.covers(other) && is_obsolete(it) && !bug!(V16)
                });
                return self.on_change((self.entries.len() != count).then_some(CacheChange::Names));
            }
            Verdict::Truncated => self.remove(key..=key, |_, _| true),
            Verdict::Found | Verdict::Empty => self.remove(key.formats(), |_, it| is_obsolete(it)),
        }
        let (len_max, is_empty) = (len_max.min(K::STORE_LEN_MAX), verdict == Verdict::Empty);
        let headers: usize = response.headers.iter().map(|it| it.1.len()).sum();
        let len = key.entry_len() + headers + response.body.len();
        // Answers for unknown names never displace others.
        if len_max < len + if is_empty { self.len - self.empty_len } else { 0 } {
            return;
        }
        self.shrink(len_max - len);
        // The body may be a part of a larger buffer.
        let response =
            Response { body: Bytes::copy_from_slice(&response.body), ..response.clone() };
        self.len += len;
        self.empty_len += if is_empty { len } else { 0 };
        let entry = Entry {
            response,
            asked,
            initial_age: Duration::ZERO,
            restored: None,
            is_empty,
            len,
            failed: None,
        };
        self.entries.insert(key.clone(), entry);
        // Clients that alternate between formats replace each other's entries.
        let is_new_name = is_new && self.entries.len() != count;
        self.on_change(Some(if is_new_name { CacheChange::Names } else { CacheChange::Rows }));
    }

    /// A change that is greater than those which this method has returned since the entries were last saved.
    pub fn take_change(&mut self) -> Option<CacheChange> {
        let before = std::mem::replace(&mut self.reported, self.unsaved);
        self.unsaved.filter(|_| before < self.unsaved)
    }

    fn on_change(&mut self, change: Option<CacheChange>) {
        self.unsaved = self.unsaved.max(change);
    }

    /// Evicts answers if they have more than `len_max` bytes: the empty ones, then the long ones, then the others, and
    /// of each kind the oldest first.
    pub fn shrink(&mut self, len_max: usize) {
        if self.len <= len_max {
            return;
        }
        // Sorting takes long, so this frees some more.
        let with_rows = self.len - self.empty_len;
        let goal = (len_max / 4 * 3).max(if with_rows <= len_max { with_rows } else { 0 });
        let mut all = Vec::from_iter(&self.entries);
        all.sort_by_key(|(_, it)| (!it.is_empty, it.len <= SHORT_LEN_MAX, it.asked));
        let mut left = self.len;
        let evicted = all.into_iter().take_while(|(_, it)| {
            left -= it.len;
            goal < left + it.len
        });
        for key in Vec::from_iter(evicted.map(|it| it.0.clone())) {
            self.remove(&key..=&key, |_, _| true);
        }
    }

    /// The entry of a key, or else the newest one in another format.
    fn best(&mut self, key: &K) -> Option<&mut Entry> {
        let formats = self.entries.range_mut(key.formats());
        Some(formats.max_by_key(|(other, it)| (*other == key, it.asked))?.1)
    }

    pub(crate) fn remove(&mut self, keys: impl RangeBounds<K>, goes: impl Fn(&K, &Entry) -> bool) {
        for (_, entry) in self.entries.extract_if(keys, |key, it| goes(key, it)) {
            self.len -= entry.len;
            self.empty_len -= if entry.is_empty { entry.len } else { 0 };
        }
    }
}

impl Entry {
    fn earlier(&self, now: Instant, is_stale: bool) -> Earlier {
        Earlier { response: self.response.clone(), age: self.age(now), is_stale }
    }

    fn age(&self, now: Instant) -> Duration {
        let age = now.since(self.asked).saturating_add(self.initial_age);
        if self.restored.is_some_and(|(_, age_max)| age_max <= age) { Duration::MAX } else { age }
    }

    /// The wall clock may show that a restored answer is older than it seemed.
    fn follow_clock(&mut self, view: &View, now: Instant) {
        if let Some((date, _)) = self.restored {
            let age = saved_cache::age(date, view.wall(now));
            self.initial_age = self.initial_age.max(age.saturating_sub(now.since(self.asked)));
        }
    }
}

/// While the servers fail, they get each lookup once in this time.
const RETRY: Duration = Duration::from_secs(1);
