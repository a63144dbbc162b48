//! The machine that carries one request from its arrival to its response.
//!
//! ```text
//!   Reserve ──> Evaluate ─┬─────────────┬─> Hold ──> Respond
//!      ^           ^      └─> Execute ──┤     │
//!      │           └───── restart ──────┘     │
//!      └─────────── no memory for the answer ─┘
//! ```

mod cached;

use std::collections::VecDeque;
use std::sync::Arc;

use tribune_api::cached::{Key, Retraction};
use tribune_api::endpoint::{Kind, Route};
use tribune_api::error::{Error, Outcome};
use tribune_api::federation::PageRequest;
use tribune_api::held::{self, Fetch};
use tribune_api::http::{Content, OwnedRequest, Request, Response};
use tribune_api::memory::{CONNECTION_LEN, Rank};
use tribune_api::plan::Context;
use tribune_api::query::RemoteQuery;
use tribune_base::id::{Index, Uuid};
use tribune_base::time::{Duration, Instant};
use tribune_base::{bug, cbor};
use tribune_state::catalog::Name;

use self::cached::Cached;
use super::global::{Forwarding, Next};
use super::{Arrival, Attempt, Step};
use crate::contract::call::Call;
use crate::contract::reply::Reply;
use crate::request::admission::{Allowance, Claim, CostKey, QUEUE_TIMEOUT};
use crate::request::fallback::Verdict;
use crate::view::View;
use crate::view::render::{Answer, Answers};
use crate::wire::rpc::{self, Forward, Recipient};
use crate::wire::tracking::{Reception, Tracking, WriteOrder};

/// One request in progress. Execute its [actions](Self::poll) in their order, until [`Action::Respond`]. To cancel the
/// request, drop it together with its reservations and its task.
#[derive(Debug)]
pub struct Exchange<'a> {
    incoming: IncomingRequest<'a>,
    route: Route,
    requester: Requester,
    /// What earlier evaluations have found out.
    attempt: Attempt,
    /// How long the answer may be.
    allowance: Allowance,
    /// `None`: the request cannot be costly.
    cost: Option<CostKey>,
    /// Where the answer is to come from.
    source: Source,
    /// The state of a request with `?cached`.
    cached: Option<Box<Cached>>,
    /// For the next task.
    order: WriteOrder,
    /// Whether the client may have gone.
    may_be_abandoned: bool,
    actions: VecDeque<Action>,
}

/// A request as it has arrived.
#[derive(Debug)]
#[allow(missing_docs)] // The types say it.
pub enum IncomingRequest<'a> {
    Http(Request<'a>),
    OwnedHttp(OwnedRequest),
    /// A prepared query that has found nothing in another datacenter.
    Query(Box<RemoteQuery>),
    /// The request of another datacenter for the changes of global rows.
    Page(Box<PageRequest>),
}

/// Who waits for the response.
#[derive(Clone, Debug)]
pub enum Requester {
    /// A client of this agent. It takes a long list in pieces.
    Client,
    /// This agent, which needs the answer for a page, a restore or the next piece of a list.
    Internal,
    /// Another agent, which has forwarded the request.
    Agent {
        /// The agents that may answer it.
        recipient: Recipient,
        /// How long that agent waits.
        wait: Duration,
        /// Identifies a write, or asks what became of one.
        tracking: Option<Tracking>,
    },
}

/// The agent at the moment of an input.
#[allow(missing_debug_implementations, reason = "it only borrows")]
pub struct AgentSnapshot<'a> {
    /// The newest view.
    pub view: &'a View,
    /// The time.
    pub now: Instant,
    /// Evaluates queries.
    pub answers: &'a dyn Answers,
    /// The size of the memory budget in bytes.
    pub budget_max: usize,
    /// Whether the [store](crate::fallback::Store) for `?cached` has any answer.
    pub has_stored_answers: bool,
}

/// What the shell does next for an [`Exchange`].
#[derive(Debug)]
#[allow(missing_docs)] // Each variant describes its fields.
pub enum Action {
    /// Reserve memory, if necessary after waiting for `timeout`. Report a failure with [`Exchange::on_refused`].
    Reserve { claim: Claim, timeout: Option<Duration> },
    /// Return all reservations, except those for [bodies](tribune_api::memory::Purpose::Bodies).
    ReleaseMemory,
    /// Call [`Exchange::evaluate`]. With a `cost`, do so in its [turn](crate::request::admission::FairQueue::enqueue). It `is_new` unless
    /// it has waited for memory.
    Evaluate { cost: Option<CostKey>, is_new: bool },
    /// Execute the task, and call [`Exchange::on_reply`].
    Execute(Box<Task>),
    /// [Count](crate::request::admission::Budget::hold) the first piece of the answer, and call [`Exchange::on_held`].
    Hold { answer: Answer, rank: Option<Rank> },
    /// Only the permissive mode permits the request. Report this text as [`Input::Tolerated`](crate::Input::Tolerated).
    Tolerate(String),
    /// Send this request in the background. It frees a list that a server holds.
    ReleaseList(OwnedRequest),
    /// Drop the stored answers that the response proves wrong.
    Retract(Retraction),
    /// [Store](crate::fallback::Store::record) a response for an outage.
    Record { key: Box<Key>, asked: Instant, verdict: Verdict, response: Box<Response> },
    /// Send the result to the requester. This is the last action.
    Respond(Result<Answer, Error>),
}

/// Work that the view cannot do.
#[derive(Debug)]
pub struct Task {
    /// The work. Invariant: it is not [`Step::Done`].
    pub step: Step,
    /// The memory that it needs while it waits. It fails unless that is granted at once.
    pub claim: Option<Claim>,
    /// Whether it fails as soon as other requests need that memory.
    pub is_sheddable: bool,
    /// How long the agent waits that has forwarded the request.
    pub wait_max: Option<Duration>,
    /// Which other writes it may follow.
    pub order: WriteOrder,
    /// Goes with the write of a login.
    pub tracking: Option<Tracking>,
}

/// Where an answer comes from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Source {
    View,
    Task,
    /// A task that lists the services, the checks or the members of this agent.
    AgentList,
    /// The store for `?cached`, or the request that has refreshed it.
    Store,
}

impl<'a> Exchange<'a> {
    /// Begins a request that has this route.
    pub fn new(
        incoming: IncomingRequest<'a>,
        route: Route,
        requester: Requester,
        snapshot: &AgentSnapshot<'_>,
    ) -> Self {
        let mut this = Self {
            attempt: Attempt::routed(route, requester.tracking()),
            allowance: Allowance::new(snapshot.budget_max),
            cost: None,
            source: Source::View,
            cached: None,
            order: WriteOrder::New(None),
            may_be_abandoned: false,
            actions: VecDeque::with_capacity(1),
            incoming,
            route,
            requester,
        };
        if let IncomingRequest::Query(query) = &this.incoming {
            this.cost = Some(CostKey::of(&cbor::encode(query), "of other datacenters"));
        } else if let Some(request) = this.incoming.http() {
            if route.may_be_costly(&request) {
                this.cost = Some(CostKey::of_request(&route, request.path, snapshot.view));
            }
            // The server of a client has reserved its body while it read it. A restore has its memory too.
            if matches!(this.requester, Requester::Agent { .. })
                && route.kind != Kind::Backup
                && let Some(mut claim) = Claim::for_body(route.body, request.body.len())
            {
                claim.rank = Rank::Urgent;
                this.actions.push_back(Action::Reserve { claim, timeout: None });
            }
            if let Some(claim) = Claim::for_parsing(route.body, &request) {
                this.actions.push_back(Action::Reserve { claim, timeout: Some(QUEUE_TIMEOUT) });
            }
        }
        this.begin_attempt(snapshot);
        this
    }

    /// The next action.
    ///
    /// # Panics
    ///
    /// If the last action has not been reported, or was the response.
    pub fn poll(&mut self) -> Action {
        let action = self.actions.pop_front().expect("each input leads to an action");
        debug_assert_eq!(
            action.ends_step(),
            self.actions.is_empty(),
            "each input leads to one action that needs another input, and that is the last"
        );
        action
    }

    /// The request, if it is one of HTTP.
    pub fn request(&self) -> Option<Request<'_>> {
        self.incoming.http()
    }

    /// Who waits for its response.
    pub const fn requester(&self) -> &Requester {
        &self.requester
    }

    /// Whether the last evaluation has answered the request.
    pub fn is_from_view(&self) -> bool {
        self.source == Source::View
    }

    /// The service that the request has looked up, if the answer has no instance.
    pub fn missed_service(
        &self,
        answer: &Answer,
        context: impl FnOnce() -> Arc<Context>,
    ) -> Option<Name> {
        if !answer.response.body.starts_with(b"[]") {
            return None;
        }
        self.request()?.looked_up_service(&context())
    }

    /// For a [bootstrap](Kind::Bootstrap): the shell has read this index from the reset file.
    pub const fn on_reset_file(&mut self, index: Index) {
        self.attempt.bootstrap_reset = index;
    }

    /// Says when the request has reached the machine. Call this before the first evaluation.
    pub const fn on_received(&mut self, reception: Option<Reception>) {
        self.order = WriteOrder::New(reception);
    }

    /// Authorizes and plans the request, and answers it if the view can. `new_id` returns unpredictable ids.
    pub fn evaluate(&mut self, snapshot: &AgentSnapshot<'_>, new_id: &mut dyn FnMut() -> Uuid) {
        debug_assert!(self.actions.is_empty(), "an evaluation comes before its action");
        self.attempt.phase = None;
        let step = self.step(snapshot, new_id);
        self.actions.extend(self.attempt.tolerated.take().map(Action::Tolerate));
        match step {
            _ if self.allowance.must_wait() => self.begin_attempt(snapshot),
            Err(error) => self.respond(Err(error), snapshot),
            Ok(Step::Done(answer)) => {
                self.source = Source::View;
                self.hold(answer, snapshot);
            }
            Ok(step) => self.execute(step, snapshot),
        }
    }

    /// The client has ended its input, so it may have given up and written again.
    pub const fn on_input_ended(&mut self) {
        self.may_be_abandoned = true;
    }

    /// The task has ended.
    pub fn on_reply(&mut self, mut result: Result<Reply, Error>, snapshot: &AgentSnapshot<'_>) {
        debug_assert!(self.actions.is_empty(), "a reply comes before its task");
        debug_assert_ne!(self.source, Source::View, "a reply has no task");
        if Forwarding::is_needed(&self.attempt, &result)
            && let Some(request) = self.incoming.http()
        {
            let (view, now, attempt) = (snapshot.view, snapshot.now, &mut self.attempt);
            let next = Forwarding { request, view, now, attempt }.on_reply(result);
            match next {
                Next::Execute(call) => return self.submit(Task::new(Step::Submit(call))),
                Next::Reply(reply) => result = reply,
            }
        }
        let answer = match result {
            result if self.source == Source::Store => return self.on_own_health(result, snapshot),
            Ok(Reply::Restart(reason)) => {
                self.attempt.restart(reason);
                if let (WriteOrder::New(reception), Some(began)) = (self.order, self.attempt.began)
                {
                    self.order = WriteOrder::Since(began, reception);
                }
                return self.begin_attempt(snapshot);
            }
            Err(Error::Superseded) if self.is_client_waiting() => {
                self.order = WriteOrder::Any;
                return self.begin_attempt(snapshot);
            }
            Ok(reply) => Answer::from(reply),
            // Only a response can carry the accessor to the audit log.
            Err(error) if self.attempt.accessor.is_some() && self.requester.is_final(&error) => {
                error.into()
            }
            Err(error) => return self.respond(Err(error), snapshot),
        };
        if self.source == Source::AgentList && answer.response.is_limited() {
            self.allowance.on_list_refused();
        }
        self.hold(answer, snapshot);
    }

    /// The budget has counted the answer of [`Action::Hold`], or has no room for it.
    pub fn on_held(&mut self, mut answer: Answer, fits: bool, snapshot: &AgentSnapshot<'_>) {
        if !fits {
            let len = answer.first_piece_mut().len();
            self.allowance.on_no_room(self.route.priority.rank(len), len);
        }
        if !self.allowance.must_wait() {
            self.attempt.finish(&mut answer.response);
            return self.respond(Ok(answer), snapshot);
        }
        if let Some(next) = answer.response.next.filter(|it| held::continues(it))
            && let Some(request) = self.incoming.http().filter(|it| Fetch::of(it).is_none())
        {
            let release = held::release(&request.to_owned(&snapshot.view.context.node), &next);
            self.actions.push_back(Action::ReleaseList(release));
        }
        self.begin_attempt(snapshot);
    }

    /// The memory of [`Action::Reserve`] was refused.
    pub fn on_refused(&mut self, error: Error) {
        self.actions = [Action::Respond(Err(error))].into();
    }

    /// Whether the client is known to wait. Only the first agent of a tracked write can tell.
    fn is_client_waiting(&self) -> bool {
        (!self.may_be_abandoned || bug!(X05)) && self.requester.tracking().is_none()
    }

    fn begin_attempt(&mut self, snapshot: &AgentSnapshot<'_>) {
        if self.reserve_for_answer(snapshot) {
            let (cost, is_new) = (self.cost, !self.allowance.has_waited());
            self.actions.push_back(Action::Evaluate { cost, is_new });
        }
    }

    /// Waits for the memory that the allowance lacks, if it lacks any. Returns false if the request is refused instead.
    fn reserve_for_answer(&mut self, snapshot: &AgentSnapshot<'_>) -> bool {
        if !self.allowance.must_wait() {
            return true;
        }
        let Some((claim, deadline)) = self.allowance.next_claim(snapshot.now, snapshot.view) else {
            self.on_refused(tribune_api::memory::Purpose::Answers.refusal());
            return false;
        };
        let timeout = Some(deadline.since(snapshot.now));
        self.actions.extend([Action::ReleaseMemory, Action::Reserve { claim, timeout }]);
        true
    }

    fn step(
        &mut self,
        snapshot: &AgentSnapshot<'_>,
        new_id: &mut dyn FnMut() -> Uuid,
    ) -> Result<Step, Error> {
        let answers = &self.allowance.limit(snapshot.answers);
        let from = match &self.requester {
            Requester::Agent { recipient, .. } => Some(recipient),
            Requester::Client | Requester::Internal => None,
        };
        let arrival = Arrival { from, view: snapshot.view, now: snapshot.now, answers };
        let mut request = match &self.incoming {
            IncomingRequest::Http(request) => request.clone(),
            IncomingRequest::OwnedHttp(request) => request.as_request(),
            IncomingRequest::Query(query) => return Ok(arrival.remote_query(query, &self.attempt)),
            IncomingRequest::Page(request) => return Ok(arrival.page(request, &self.attempt)),
        };
        if let Some(tracking) = self.requester.tracking().filter(|it| it.is_inquiry()) {
            return arrival.inquiry(&request, tracking, &mut self.attempt).map(Step::Submit);
        }
        if let Some(cached) = &self.cached {
            request.query = &cached.query;
        }
        let step = arrival.step(&request, &mut self.attempt, new_id);
        // The shell has found no such list here, so only another server can have it.
        if from.is_some()
            && self.route.kind == Kind::Backup
            && Fetch::of(&request).is_some()
            && !matches!(step, Step::Done(_) | Step::Submit(Call::Forward { .. }))
        {
            return Err(Error::not_found("The server no longer holds this list"));
        }
        Ok(step)
    }

    fn execute(&mut self, mut step: Step, snapshot: &AgentSnapshot<'_>) {
        if self.allowance.on_step(&step, &self.route, snapshot.view) {
            self.actions.push_back(Action::ReleaseMemory);
        }
        if !self.reserve_for_answer(snapshot) {
            return;
        }
        if let Requester::Client = self.requester
            && self.attempt.phase.is_none()
            && let Step::Submit(Call::Forward { forward, .. }) = &mut step
            && let Forward { request: rpc::Request::Http(request), .. } = forward
        {
            held::offer_for(&self.route, request);
        }
        let is_list = matches!(&step, Step::Submit(Call::Agent(it, _)) if it.is_list());
        self.source = if is_list { Source::AgentList } else { Source::Task };
        let mut task = Task::new(step);
        task.order = self.order;
        if let (Step::Submit(call), Some(request)) = (&task.step, self.incoming.http()) {
            task.claim = Claim::of_call(call, &request);
            task.is_sheddable = task.claim.is_some()
                && !self.route.changes(request.method)
                && self.route.may_block(request.query);
        }
        self.submit(task);
    }

    fn submit(&mut self, mut task: Box<Task>) {
        if let Requester::Agent { wait, tracking, .. } = self.requester {
            (task.wait_max, task.tracking) = (Some(wait), tracking);
        }
        self.actions.push_back(Action::Execute(task));
    }

    /// Counts an answer until it is sent, unless its connection covers it.
    fn hold(&mut self, mut answer: Answer, snapshot: &AgentSnapshot<'_>) {
        let len = answer.first_piece_mut().len();
        if len <= CONNECTION_LEN {
            return self.on_held(answer, true, snapshot);
        }
        let changes = self.incoming.http().is_some_and(|it| self.route.changes(it.method));
        // A transaction that only reads has metadata. The number of backups has a limit of its own.
        let may_repeat = (!changes || answer.response.meta.is_some() || bug!(O04))
            && answer.response.content != Content::Archive
            && self.source != Source::Store
            && !self.allowance.has_waited();
        let rank = may_repeat.then(|| self.route.priority.rank(len));
        self.actions.push_back(Action::Hold { answer, rank });
    }

    fn respond(&mut self, mut result: Result<Answer, Error>, snapshot: &AgentSnapshot<'_>) {
        if let Requester::Client = self.requester
            && self.source != Source::Store
        {
            match &mut result {
                Ok(answer) => {
                    self.retract(&answer.response, snapshot);
                    self.record(answer, snapshot);
                }
                Err(Error::UnknownToken) => self.retract(&Error::UnknownToken.into(), snapshot),
                Err(_) => {}
            }
        }
        self.actions.push_back(Action::Respond(result));
    }
}

impl IncomingRequest<'_> {
    fn http(&self) -> Option<Request<'_>> {
        match self {
            Self::Http(request) => Some(request.clone()),
            Self::OwnedHttp(request) => Some(request.as_request()),
            Self::Query(_) | Self::Page(_) => None,
        }
    }
}

impl Requester {
    const fn tracking(&self) -> Option<Tracking> {
        if let Self::Agent { tracking, .. } = self { *tracking } else { None }
    }

    /// Whether the client gets this error. Another agent may take any but a denial to the next server.
    fn is_final(&self, error: &Error) -> bool {
        let Self::Agent { tracking, .. } = self else { return true };
        error.outcome() == Outcome::Denied && !tracking.is_some_and(Tracking::is_inquiry)
    }
}

impl Action {
    /// Whether the exchange has no further action until the shell reports the result of this one.
    const fn ends_step(&self) -> bool {
        matches!(
            self,
            Self::Evaluate { .. } | Self::Execute(_) | Self::Hold { .. } | Self::Respond(_)
        )
    }
}

impl Task {
    fn new(step: Step) -> Box<Self> {
        debug_assert!(!matches!(step, Step::Done(_)), "an answer is no task");
        Box::new(Self {
            step,
            claim: None,
            is_sheddable: false,
            wait_max: None,
            order: WriteOrder::Any,
            tracking: None,
        })
    }
}
