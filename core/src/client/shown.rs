//! The local views of a client agent, as other threads read them.

use std::sync::{Arc, OnceLock};

use tribune_api::acl::DownPolicy;
use tribune_api::plan::{Evaluation, Query};
use tribune_base::bug;
use tribune_base::id::Index;
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, Instant};
use tribune_base::tree::Tree;
use tribune_state::excerpt::Excerpt;

use crate::subscription::{Grant, NAME_LEN_MAX, ViewKey};
use crate::view::View;

/// All local views of a client agent at one moment, and how fresh they are.
#[derive(Clone, Debug)]
pub struct LocalViews {
    pub(super) views: Tree<ViewKey, Shown>,
    pub(super) contact: Contact,
}

/// What an agent knows from its last contact with a server.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Contact {
    /// All views have all changes up to this index.
    pub(super) through: Index,
    /// A time before the server has said so.
    pub(super) confirmed_at: Instant,
    /// For how long that server may have missed commits.
    pub(super) lag: Duration,
    /// Until when that confirmation counts as recent. `None`: a client may know a newer state, or the server has failed.
    pub(super) lease_until: Option<Instant>,
    pub(super) has_leader: bool,
    /// Whether no server answers.
    pub(super) is_cut_off: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Shown {
    /// A lookup after `renew_at` tells the agent that the view is still in use.
    Loaded { view: Arc<LocalView>, renew_at: Instant },
    /// The servers answer such lookups for now.
    Refused,
}

/// One version of a view.
#[derive(Debug)]
pub struct LocalView {
    /// The rows.
    pub rows: Excerpt,
    /// Whether the agent has ever applied the failure of a node to these rows, which has raised their index.
    pub is_amended: bool,
    pub(crate) grant: Grant,
    /// The answers to the first queries, each with whether it is indented.
    answers: [OnceLock<Box<(Query, bool, Evaluation)>>; ANSWERS_MAX],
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
    View(&'a LocalView),
    /// A view, after the agent has subscribed to it or confirmed it.
    Later,
    Server,
}

impl LocalViews {
    /// Decides who answers a lookup at the agent with this view.
    pub(crate) fn find(
        &self,
        (agent, now): (&View, Instant),
        key: &ViewKey,
        terms: Terms,
    ) -> Found<'_> {
        let Terms { has_asked, max_stale, shows_age } = terms;
        let (view, renew_at) = match self.views.get(key) {
            Some(Shown::Loaded { view, renew_at }) => (view, *renew_at),
            None if !has_asked && key.1.name().len() <= NAME_LEN_MAX => return Found::Later,
            Some(Shown::Refused) | None => return Found::Server,
        };
        let Contact { is_cut_off, lease_until, .. } = self.contact;
        let settings = &agent.context.acl;
        let is_guarded = settings.is_on() || view.grant.accessor.is_some();
        let needs_lease = (is_guarded || shows_age || max_stale.is_some()) && !bug!(V08);
        let is_confirmed = is_cut_off || lease_until.is_some_and(|it| now < it || !needs_lease);
        if !has_asked && (!is_confirmed || renew_at <= now) {
            return Found::Later;
        }
        let is_denied = is_cut_off && is_guarded && settings.down_policy == DownPolicy::Deny;
        let is_expired = view.grant.expires.is_some_and(|it| it <= agent.wall(now));
        let is_too_old = max_stale.is_some_and(|it| it < self.age(now));
        if is_denied || is_expired || is_too_old { Found::Server } else { Found::View(view) }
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
    pub(super) const fn is_loaded(&self) -> bool {
        matches!(self, Self::Loaded { .. })
    }
}

impl Contact {
    pub(super) fn age(&self, now: Instant) -> Duration {
        now.since(self.confirmed_at).saturating_add(self.lag)
    }
}

impl LocalView {
    pub(super) fn new(rows: Excerpt, is_amended: bool, grant: Grant) -> Self {
        Self { rows, is_amended, grant, answers: Default::default() }
    }

    /// Evaluates a query about the subject of this view, as a server does.
    pub(crate) fn evaluate(&self, agent: &View, query: &Query, pretty: bool) -> Evaluation {
        let rows = self.rows.state().all();
        let evaluate = || query.evaluate(rows, &agent.coordinates, &agent.context, pretty);
        let slots = self.answers.iter().filter(|_| query.is_cacheable());
        slots
            .map(|it| it.get_or_init(|| Box::new((query.clone(), pretty, evaluate()))))
            .find(|it| it.0 == *query && it.1 == pretty)
            .map_or_else(evaluate, |it| it.2.clone())
    }
}

/// How many different answers a version of a view keeps.
const ANSWERS_MAX: usize = 4;
