//! The local views of a client agent, as other threads read them.
//!
//! While the agent is cut off, DNS and `?passing` omit machines that gossip reports as failed. An agent that hears no
//! other member ignores such failures, because it may have lost the network itself. A machine that the servers have
//! recorded as failed stays failed, even if it returns.
//!
//! The limit on the number of entries is lower if `limits.views_max_size` is below 32 MiB. A name may have 512 bytes.
//! When the memory or the number is used up, the agent drops entries that were not used for two minutes.
//! The entry for `?keys&separator=/` holds only the listed names, so it also suits a folder with millions of keys below it.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tribune_api::acl::DownPolicy;
use tribune_api::kv;
use tribune_api::memory::SHORT_LEN_MAX;
use tribune_api::plan::{Evaluation, Query};
use tribune_base::bug;
use tribune_base::id::Index;
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, Instant};
use tribune_base::tree::Tree;
use tribune_state::excerpt::{Excerpt, Subject};

use crate::view::View;
use crate::wire::subscription::{Grant, NAME_LEN_MAX, ViewKey};

/// All local views of a client agent at one moment, and how fresh they are.
#[derive(Clone, Debug)]
pub struct LocalViews {
    pub(crate) views: Tree<ViewKey, Shown>,
    pub(crate) contact: Contact,
}

/// What an agent knows from its last contact with a server.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Contact {
    /// All views have all changes up to this index.
    pub(crate) through: Index,
    /// A time before the server has said so.
    pub(crate) confirmed_at: Instant,
    /// For how long that server may have missed commits.
    pub(crate) lag: Duration,
    /// Until when that confirmation counts as recent. `None`: a client may know a newer state, or the server has failed.
    pub(crate) lease_until: Option<Instant>,
    pub(crate) has_leader: bool,
    /// Whether no server answers.
    pub(crate) is_cut_off: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum Shown {
    /// A lookup after `renew_at` tells the agent that the view is still in use.
    Loaded { view: Arc<LocalView>, grant: Grant, renew_at: Instant },
    /// The servers answer such lookups for now.
    Refused,
}

/// One version of the views of a subject.
#[derive(Debug)]
pub struct LocalView {
    /// The rows.
    pub rows: Excerpt,
    /// Whether the agent has ever applied the failure of a node or its own services to these rows, which has raised
    /// their index.
    pub is_amended: bool,
    /// The rows without the failures that gossip reports, if there are any. They give the answers that would be empty.
    pub(crate) before_failures: Option<Box<Excerpt>>,
    /// The answers to the first queries.
    answers: [OnceLock<Box<Kept>>; ANSWERS_MAX],
    rendered: Arc<Rendered>,
}

/// A rendered answer.
#[derive(Debug)]
struct Kept {
    query: Query,
    pretty: bool,
    evaluation: Evaluation,
    /// Its part of [`Rendered`], in bytes.
    len: usize,
}

/// The memory of the answers that the views of an agent keep, in bytes.
#[derive(Debug, Default)]
pub(crate) struct Rendered {
    len: AtomicUsize,
    len_max: AtomicUsize,
    /// Whether an answer has found no room.
    is_full: AtomicBool,
}

/// How fresh a view must be for a lookup.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    /// Whether the lookup has waited for a confirmation.
    pub(crate) has_asked: bool,
    pub(crate) max_stale: Option<Duration>,
    /// Whether the client learns the age of the answer. Some take an old one for a failure.
    pub(crate) shows_age: bool,
}

/// Who answers a lookup.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Found<'a> {
    View(&'a LocalView, Grant),
    /// A view, after the agent has subscribed to it or confirmed it.
    Later,
    Server,
}

impl LocalViews {
    /// The key of the view that answers a query. The list of a folder needs no values, unless the agent has them anyway.
    pub(crate) fn key_of(&self, token: Option<Digest>, query: &Query) -> Option<ViewKey> {
        let key = (token, query.subject()?);
        if let Query::Kv(kv::Query::Names { prefix, separator }) = query
            && separator == "/"
            && !self.views.get(&key).is_some_and(Shown::is_loaded)
        {
            return Some((token, Subject::Folder(prefix.clone())));
        }
        Some(key)
    }

    /// Decides who answers a lookup at the agent with this view.
    pub(crate) fn find(
        &self,
        (agent, now): (&View, Instant),
        key: &ViewKey,
        terms: Terms,
    ) -> Found<'_> {
        let Terms { has_asked, max_stale, shows_age } = terms;
        let (view, grant, renew_at) = match self.views.get(key) {
            Some(Shown::Loaded { view, grant, renew_at }) => (view, *grant, *renew_at),
            None if !has_asked && key.1.name().len() <= NAME_LEN_MAX => return Found::Later,
            Some(Shown::Refused) | None => return Found::Server,
        };
        let Contact { is_cut_off, lease_until, .. } = self.contact;
        let settings = &agent.context.acl;
        let is_guarded = settings.is_on() || grant.accessor.is_some();
        let needs_lease = (is_guarded || shows_age || max_stale.is_some()) && !bug!(V08);
        let is_confirmed = is_cut_off || lease_until.is_some_and(|it| now < it || !needs_lease);
        if !has_asked && (!is_confirmed || renew_at <= now) {
            return Found::Later;
        }
        let is_denied = is_cut_off && is_guarded && settings.down_policy == DownPolicy::Deny;
        let is_expired = grant.expires.is_some_and(|it| it <= agent.wall(now));
        let is_too_old = max_stale.is_some_and(|it| it < self.age(now));
        if is_denied || is_expired || is_too_old { Found::Server } else { Found::View(view, grant) }
    }

    /// Whether there is a view with this key, and it has no rows.
    pub(crate) fn is_empty(&self, key: &ViewKey) -> bool {
        matches!(self.views.get(key), Some(Shown::Loaded { view, .. }) if view.rows.is_empty())
    }

    /// For how long the views may have missed commits.
    pub fn age(&self, now: Instant) -> Duration {
        self.contact.age(now)
    }

    /// Whether the agent reaches no server.
    pub const fn is_cut_off(&self) -> bool {
        self.contact.is_cut_off
    }

    /// Whether the agent reaches a server that knows a leader.
    pub const fn has_leader(&self) -> bool {
        self.contact.has_leader
    }

    /// The index up to which all views have all changes.
    pub const fn through(&self) -> Index {
        self.contact.through
    }

    /// All views that have rows, each with its token.
    pub fn iter(&self) -> impl Iterator<Item = (Option<Digest>, &LocalView)> {
        self.views.iter().filter_map(|(key, it)| match it {
            Shown::Loaded { view, .. } => Some((key.0, &**view)),
            Shown::Refused => None,
        })
    }
}

impl Shown {
    pub(crate) const fn is_loaded(&self) -> bool {
        matches!(self, Self::Loaded { .. })
    }
}

impl Contact {
    pub(crate) fn age(&self, now: Instant) -> Duration {
        now.since(self.confirmed_at).saturating_add(self.lag)
    }
}

impl LocalView {
    pub(crate) fn new(
        (rows, before_failures): (Excerpt, Option<Box<Excerpt>>),
        is_amended: bool,
        rendered: &Arc<Rendered>,
    ) -> Self {
        let (answers, rendered) = (Default::default(), Arc::clone(rendered));
        Self { rows, is_amended, before_failures, answers, rendered }
    }

    pub(crate) fn without_answers(&self, rendered: &Arc<Rendered>) -> Self {
        let rows = (self.rows.clone(), self.before_failures.clone());
        Self::new(rows, self.is_amended, rendered)
    }

    /// Evaluates a query about the subject of this view, as [`Query::evaluate_within`] does at a server.
    pub(crate) fn evaluate(
        &self,
        agent: &View,
        (query, pretty): (&Query, bool),
        len_max: usize,
    ) -> Option<Evaluation> {
        let mut kept = self.answers.iter().map_while(OnceLock::get);
        if let Some(it) = kept.find(|it| it.query == *query && it.pretty == pretty) {
            return Some(it.evaluation.clone());
        }
        let View { coordinates, context, .. } = agent;
        let evaluate = |rows: &Excerpt| {
            query.evaluate_within(rows.state().all(), coordinates, context, pretty, len_max)
        };
        let mut evaluation = evaluate(&self.rows)?;
        if let Some(before) = &self.before_failures
            && evaluation.body.starts_with(b"[]")
        {
            evaluation =
                Some(evaluate(before)?).filter(|it| it.rest.is_none()).unwrap_or(evaluation);
        }
        if query.is_cacheable()
            && let Some(slot) = self.answers.iter().find(|it| it.get().is_none())
        {
            self.keep(slot, query, pretty, &mut evaluation);
        }
        Some(evaluation)
    }

    fn keep(
        &self,
        slot: &OnceLock<Box<Kept>>,
        query: &Query,
        pretty: bool,
        evaluation: &mut Evaluation,
    ) {
        let len = evaluation.body.len() + query.memory_len();
        if self.rendered.take(len) {
            // The buffer in which a short answer was rendered may be twice as long.
            if evaluation.body.len() <= SHORT_LEN_MAX {
                evaluation.body = Bytes::copy_from_slice(&evaluation.body);
            }
            let evaluation = evaluation.clone();
            if slot.set(Box::new(Kept { query: query.clone(), pretty, evaluation, len })).is_err() {
                self.rendered.len.fetch_sub(len, Relaxed);
            }
        }
    }
}

impl Drop for LocalView {
    fn drop(&mut self) {
        let len = self.answers.iter().filter_map(OnceLock::get).map(|it| it.len).sum();
        self.rendered.len.fetch_sub(len, Relaxed);
    }
}

impl Rendered {
    /// Sets the maximum. Returns whether the answers are within it.
    pub(crate) fn limit(&self, len_max: usize) -> bool {
        self.len_max.store(len_max, Relaxed);
        self.len() <= len_max
    }

    /// The same maximum, without answers.
    pub(crate) fn emptied(&self) -> Self {
        Self { len_max: self.len_max.load(Relaxed).into(), ..Self::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.len.load(Relaxed)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Relaxed) && self.len() != 0
    }

    fn take(&self, len: usize) -> bool {
        let fits = |it: usize| Some(it + len).filter(|it| *it <= self.len_max.load(Relaxed));
        let is_taken = self.len.try_update(Relaxed, Relaxed, fits).is_ok();
        self.is_full.fetch_or(!is_taken, Relaxed);
        is_taken
    }
}

/// How many different answers a version of a view keeps.
const ANSWERS_MAX: usize = 4;
