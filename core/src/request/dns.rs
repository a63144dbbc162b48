//! The steps of a DNS question: who answers it, and which token it takes to another agent.
//!
//! ```text
//!   question ──> [ step ] ─┬─> the answer from the view
//!       ^                  └─> [ Exchange ] ─┬─> a server, another datacenter or a recursor
//!       └────────────── a confirmation <─────┘
//! ```

mod exchange;

use std::cell::Cell;

use tribune_acl::{Caller, Resource};
use tribune_api::acl::Credential;
use tribune_api::dns::{
    self, Answer, Config, Elsewhere, ForwardedQuestion, OwnRecords, Question, Rcode, RecordData,
    Source,
};
use tribune_api::operator;
use tribune_api::plan::{Consistency, Read};
use tribune_base::bug;
use tribune_base::rng::Rng;
use tribune_base::secret::Secret;
use tribune_base::time::{Duration, Instant};
use tribune_state::acl::ANONYMOUS_SECRET;
use tribune_state::excerpt::Excerpt;

pub use self::exchange::{Action, Exchange, Resolution};
use crate::contract::call::Call;
use crate::view::View;
use crate::view::shown::{Found, LocalView, Terms};
use crate::wire::rpc::{Forward, Recipient, Request};
use crate::wire::subscription::{LEASE, Lookup};

/// What an agent knows about a question besides its packet.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// The token that replaces the agent's own one.
    token: Option<Credential>,
    /// Whether another datacenter has forwarded the question.
    is_remote: bool,
    /// How often the state of this server or a view of this client agent was confirmed since the question arrived.
    confirmations: u8,
}

/// The result of an [attempt](Attempt::step).
#[derive(Debug)]
pub struct Step {
    /// The answer. If it says that the question goes on [elsewhere](Answer::elsewhere), it is for the case that this fails.
    pub answer: Answer,
    /// What the answer would lack if the rules were enforced. The shell reports this as
    /// [`Input::Tolerated`](crate::Input::Tolerated).
    pub tolerated: Option<String>,
}

impl Attempt {
    /// Answers a question from the view of an agent: at a server from its state, at a client agent from its local views.
    pub fn step(
        &self,
        (view, now): (&View, Instant),
        question: &Question<'_>,
        config: &Config,
        rng: &mut Rng,
    ) -> Step {
        let answer = if !view.is_server {
            self.answer_locally((view, now), question, config, rng)
        } else if let Some(caller) = self.caller(view, now, config.allow_stale, || config.max_stale)
        {
            return answer_for(&caller, (view, view.wall(now).0 / 1_000), question, config, rng);
        } else {
            unavailable(question, config, Some(view))
        };
        Step { answer, tolerated: None }
    }

    /// The first attempt for a client of this agent.
    pub const FIRST: Self = Self { token: None, is_remote: false, confirmations: 0 };

    /// The first attempt for a question that another agent has forwarded to `recipient`.
    pub fn forwarded(question: &ForwardedQuestion, recipient: &Recipient) -> Self {
        let token = question.token.as_ref().map_or(ANONYMOUS_SECRET, Secret::borrowed);
        let is_remote = matches!(recipient, Recipient::Datacenter(_));
        Self { token: Some(token.0.into()), is_remote, confirmations: 0 }
    }

    /// The attempt after a successful [confirmation](Self::confirmation_for).
    #[must_use]
    pub fn confirmed(&self, view: &View) -> Self {
        Self {
            token: self.token(view).cloned(),
            confirmations: self.confirmations.saturating_add(1),
            ..*self
        }
    }

    /// The settings for the answer to a forwarded question. `own` are those of this server.
    pub fn config(&self, question: &ForwardedQuestion, own: &Config) -> Config {
        question.config(own, self.is_remote)
    }

    /// The token with which the question is answered. `None`: the anonymous one.
    #[inline]
    pub fn token<'a>(&'a self, view: &'a View) -> Option<&'a Credential> {
        self.token.as_ref().or_else(|| view.context.acl.dns_token())
    }

    /// The holder of the token. `None`: the view is not fresh enough, or lacks the token. `max_stale` returns that
    /// setting, which a leader does not need.
    #[inline]
    pub fn caller(
        &self,
        view: &View,
        now: Instant,
        allow_stale: bool,
        max_stale: impl FnOnce() -> Option<Duration>,
    ) -> Option<Caller> {
        let is_fresh = self.confirmations != 0
            || view.satisfies(now, Consistency::Default, None)
            || allow_stale && view.satisfies(now, Consistency::Stale, max_stale());
        if !view.is_server || !is_fresh && !bug!(D07) {
            return None;
        }
        view.caller(self.token(view).map(|it| it.digest), now)
    }

    /// The answer of a client agent. It is a failure if it says that the question goes on
    /// [elsewhere](Answer::elsewhere), unless a view has a part of it.
    pub fn answer_locally(
        &self,
        (view, now): (&View, Instant),
        question: &Question<'_>,
        config: &Config,
        rng: &mut Rng,
    ) -> Answer {
        let go_on = |it| Answer { elsewhere: Some(it), ..dns::unavailable(question, config) };
        let now_unix = view.wall(now).0 / 1_000;
        let views = view.local_views.as_deref().filter(|_| config.allow_stale);
        let (views, subject) = match (dns::source(question, config), views) {
            (Source::Name, _) => {
                return dns::answer(
                    question,
                    view.snapshot.all(),
                    &view.coordinates,
                    config,
                    now_unix,
                    rng,
                );
            }
            (Source::Excerpt(subject), Some(views)) => (views, subject),
            (Source::Excerpt(_) | Source::State, _) => return go_on(Elsewhere::Server),
        };
        let find = |subject, has_asked| {
            let key = (self.token(view).map(|it| it.digest), subject);
            let terms = Terms { has_asked, max_stale: config.max_stale, shows_age: false };
            match views.find((view, now), &key, terms) {
                Found::View(it, grant) => Ok((it, grant)),
                Found::Later => Err(Elsewhere::View(key.1)),
                Found::Server => Err(Elsewhere::Server),
            }
        };
        let (local, grant) = match find(subject, self.confirmations != 0) {
            // The name may exist by now.
            Ok((it, _)) if it.rows.is_empty() && !it.is_amended && views.is_cut_off() => {
                return go_on(Elsewhere::Server);
            }
            Ok(it) => it,
            Err(elsewhere) => return go_on(elsewhere),
        };
        let lacking = Cell::new(None);
        let mut answer = |rows_of: fn(&LocalView) -> &Excerpt| {
            let of_alias = |subject| {
                let found = find(subject, CONFIRMATIONS_MAX <= self.confirmations);
                found
                    .map(|it| rows_of(it.0).state().clone())
                    .map_err(|it| lacking.set(Some(it)))
                    .ok()
            };
            let rows = (rows_of(local).state().all(), &*view.coordinates);
            dns::answer_in(question, rows, config, now_unix, rng, Some(&of_alias))
        };
        let mut found = answer(|it| &it.rows);
        // Gossip alone empties no answer.
        if !views.has_leader()
            && found.answers.iter().all(|it| matches!(it.data, RecordData::Cname(_)))
        {
            found = answer(|it| it.before_failures.as_deref().unwrap_or(&it.rows));
        }
        found.elsewhere = lacking.take().or(found.elsewhere);
        dns::unless_forbidden(found, question, config, |_| grant.reads_none == Some(true))
    }

    /// The records of the client agent that has forwarded a question, after this server has answered it.
    pub fn own_records(
        &self,
        (view, now): (&View, Instant),
        question: &Question<'_>,
        config: &Config,
    ) -> Option<OwnRecords> {
        if self.is_remote || !config.allow_stale {
            return None;
        }
        let caller = view.caller(self.token(view).map(|it| it.digest), now)?;
        let visibility = caller.visibility_of(&[Resource::Node, Resource::Service]);
        let rows = (view.snapshot.reader(&visibility), &*view.coordinates);
        let is_current =
            view.leader_addr.is_some() && view.satisfies(now, Consistency::Stale, Some(LEASE));
        OwnRecords::find(question, rows, config).map(|it| it.outdated_if(!is_current))
    }

    /// The call after which the question starts again, [confirmed](Self::confirmed). `None`: `elsewhere` is not
    /// this agent.
    pub fn confirmation_for(&self, elsewhere: &Elsewhere, view: &View) -> Option<Call> {
        let Elsewhere::View(subject) = elsewhere else {
            return (*elsewhere == Elsewhere::Leader).then(confirmation);
        };
        let (subject, token) = (subject.clone(), self.token_to_send(view));
        Some(Call::LookUp(Box::new(Lookup { subject, token, read: None })))
    }

    /// Whether the question goes on to where a better answer may be. A server confirms it at most once, and it crosses
    /// the border of a datacenter at most once.
    pub const fn follows(&self, elsewhere: &Elsewhere) -> bool {
        match elsewhere {
            Elsewhere::Leader => self.confirmations == 0,
            Elsewhere::View(_) => self.confirmations < CONFIRMATIONS_MAX,
            Elsewhere::Datacenter(_) => !self.is_remote,
            Elsewhere::Recursor | Elsewhere::Server | Elsewhere::Query(_) => true,
        }
    }

    /// The token for another agent. A server forwards to other datacenters, which get no local token.
    pub fn token_to_send(&self, view: &View) -> Option<Secret> {
        let may_leave = |it: &&Credential| view.snapshot.has_global_token(&it.digest) || bug!(D08);
        self.token(view).filter(|it| !view.is_server || may_leave(it)).map(|it| it.secret.clone())
    }

    /// The call that forwards a question, with the token for it.
    pub fn forward(&self, question: ForwardedQuestion, recipient: Recipient, view: &View) -> Call {
        let question = ForwardedQuestion { token: self.token_to_send(view), ..question };
        let forward = Forward { request: Request::Dns(Box::new(question)), recipient };
        Call::Forward { forward, wait: Duration::ZERO }
    }
}

/// Answers a question from the state of a server. `now_unix` is the time in seconds since 1970.
pub fn answer_for(
    caller: &Caller,
    (view, now_unix): (&View, u64),
    question: &Question<'_>,
    config: &Config,
    rng: &mut Rng,
) -> Step {
    let hidden = Cell::new(None);
    let mut answer = |caller: &Caller| {
        let visibility = caller.visibility_of(&[Resource::Node, Resource::Service]);
        let rows = view.snapshot.reader(&visibility).reporting(&hidden);
        dns::answer(question, rows, &view.coordinates, config, now_unix, rng)
    };
    let tolerated = caller.strict().and_then(|strict| {
        answer(&strict);
        Some(strict.misses_rows(hidden.get()?, question.name))
    });
    let reads_no = |it| caller.permissions.reads_no(it);
    Step { answer: dns::unless_forbidden(answer(caller), question, config, reads_no), tolerated }
}

/// The answer if there is no [caller](Attempt::caller). With a leader, a [`confirmation`] may help.
pub fn unavailable(question: &Question<'_>, config: &Config, view: Option<&View>) -> Answer {
    let mut answer = dns::unavailable(question, config);
    if answer.rcode == Rcode::ServFail && view.is_some_and(|it| it.leader_addr.is_some()) {
        answer.elsewhere = Some(Elsewhere::Leader);
    }
    answer
}

/// The call that waits until this server has all that the leader has committed. Any read has this effect.
pub fn confirmation() -> Call {
    let read = Read { consistency: Consistency::Default, ..Read::new(operator::Query::Autopilot) };
    Call::Read { read, seen: None }
}

/// A client agent waits for the view of a name, and for those of the aliases that it leads to.
const CONFIRMATIONS_MAX: u8 = 4;
