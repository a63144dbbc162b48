//! The request path: what an agent does with the request of a client.
//!
//! Each request has an [`Exchange`], which the task of its connection drives. It answers most reads
//! from the view that the agent publishes after each step. Everything else is a [`Call`] to the
//! agent's thread: a write is proposed, made durable together with all others that wait, applied, and
//! replied to; a blocking query becomes an entry in a map with a deadline. The exchange makes the response of
//! the agent's [`Reply`](crate::Reply).
//!
//! A follower sends writes to the leader, all queued ones in one message, and answers reads
//! itself: it asks the leader for the commit index, once for all waiting reads, and answers when it has
//! applied that entry. A client agent answers DNS and stale reads from its [local views](crate::subscription). It
//! forwards other requests to one server, and to another one if that fails. A request for another datacenter goes to the nearest server there. The
//! receiver answers a forwarded request by the same steps. A write of global rows goes to the primary datacenter: see `global.rs`.
//!
//! Clients, the requests that other agents forward, and the simulators all drive an exchange. A DNS question has a smaller
//! [one](dns::Exchange).
//!
//! Each evaluation of a request is one pure [step](Arrival::step):
//!
//! ```text
//!   request ──> [ authorize ] ──> [ plan ] ──> [ dispatch ] ─┬─> Done: the answer, made from the view
//!                                                            └─> Submit: a Call for the Agent
//! ```

mod access;
pub mod admission;
pub mod dns;
mod exchange;
pub mod fallback;
pub mod forwarded;
mod global;
pub(crate) mod inquiry;
mod local_read;
pub mod rebinding;
pub mod relay;

use tribune_acl::Caller;
use tribune_api::acl::AgentToken;
use tribune_api::endpoint::Route;
use tribune_api::error::Error;
use tribune_api::event::FireEvent;
use tribune_api::federation::PageRequest;
use tribune_api::http::Request;
use tribune_api::kv;
use tribune_api::login::Login;
use tribune_api::plan::{Consistency, Context, Plan, PoolCall, Read};
use tribune_api::query::RemoteQuery;
use tribune_api::replication::SourceCluster;
use tribune_api::snapshot::Download;
use tribune_base::bug;
use tribune_base::id::{Index, Uuid};
use tribune_base::secret::Secret;
use tribune_base::time::{Duration, Instant};
use tribune_state::kv_history::Now;

pub use self::access::Attempt;
pub use self::exchange::{Action, AgentSnapshot, Exchange, IncomingRequest, Requester, Task};
use crate::contract::call::Call;
use crate::view::View;
use crate::view::render::{self, Answer, Answers};
use crate::wire::pool_kind::PoolKind;
use crate::wire::rpc::{self, Forward, Recipient};

/// The result of evaluating a request once.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // A step exists only for a moment.
pub enum Step {
    /// Send this answer to the client.
    Done(Answer),
    /// Submit the call to the agent, and send its reply to the client.
    Submit(Call),
    /// Begin or continue the download of a backup. The edge writes the archive.
    Download(Download),
    /// Verify the credential of a login, and submit the write of its token.
    Login(Box<Login>),
    /// Resolve a host name, and submit [`Call::Join`] with its addresses.
    Join {
        /// The host, with or without a port.
        address: String,
        /// The pool.
        pool: PoolKind,
    },
}

/// The circumstances in which a request arrives.
#[derive(Debug)]
pub struct Arrival<'a, A> {
    /// Another agent has forwarded the request, and these agents may answer it.
    pub from: Option<&'a Recipient>,
    /// The newest view.
    pub view: &'a View,
    /// The time.
    pub now: Instant,
    /// Evaluates queries.
    pub answers: &'a A,
}

impl<A: Answers> Arrival<'_, A> {
    /// Takes the first step of a request. `new_id` returns unpredictable ids for new rows. After
    /// [`Reply::Restart`](crate::Reply::Restart), take it again with the same `attempt`.
    pub fn step(
        &self,
        request: &Request<'_>,
        attempt: &mut Attempt,
        new_id: &mut dyn FnMut() -> Uuid,
    ) -> Step {
        let Some(tracking) = attempt.tracking.as_deref().copied() else {
            return self.resume(request, attempt, new_id);
        };
        let step = self.resume(request, attempt, &mut tracking.ids(new_id));
        if let Step::Submit(call) = step { Step::Submit(tracking.attach(call)) } else { step }
    }

    /// Takes the first step for the time that earlier attempts have left.
    fn resume(
        &self,
        request: &Request<'_>,
        attempt: &mut Attempt,
        new_id: &mut dyn FnMut() -> Uuid,
    ) -> Step {
        let spent = self.now.since(*attempt.began.get_or_insert(self.now));
        if spent < WAIT_PRECISION || bug!(K17) {
            return self.begin(request, attempt, new_id);
        }
        let mut step = self.begin(request, attempt, new_id);
        if let Step::Submit(call) = &mut step {
            // Equal queries that have waited for the same confirmation stay equal, and can share a call.
            call.shorten_wait(WAIT_PRECISION * spent.div_duration_f32(WAIT_PRECISION) as u32);
        }
        step
    }

    /// Takes the first step as if the request had just arrived.
    fn begin(
        &self,
        request: &Request<'_>,
        attempt: &mut Attempt,
        new_id: &mut dyn FnMut() -> Uuid,
    ) -> Step {
        if let Some(query) = &kv::lock_parameters(request) {
            return self.begin(&Request { query, ..request.clone() }, attempt, new_id);
        }
        if self.view.is_server
            && let Some(refusal) = SourceCluster::refusal(request.query, &self.view.snapshot)
            && !matches!(
                self.plan(request, &attempt.route_of(request), &Caller::UNRESTRICTED),
                Plan::Remote(_)
            )
        {
            // A server that has just started knows its cluster once it has caught up.
            let waits = self.view.snapshot.founded().is_none() && !self.is_confirmed(attempt);
            return if waits {
                Step::Submit(Call::Confirm(None))
            } else {
                Step::Done(refusal.into())
            };
        }
        if let Some(step) = self.receive(request, attempt) {
            return step;
        }
        let settings = &self.view.context.acl;
        if !settings.is_on() {
            let caller = Caller { address: request.remote, ..Caller::UNRESTRICTED };
            let mut plan = self.plan(request, &attempt.route_of(request), &caller);
            if !self.view.is_server
                && let Plan::Read(read) = &mut plan
                && let Some(step) = self.read_locally(request, read, attempt)
            {
                return step;
            }
            let global = self.route_global(request, &mut plan, &caller, attempt);
            return global.unwrap_or_else(|| self.dispatch(request, plan, caller, new_id));
        }
        if request.token.is_none()
            && self.from.is_none()
            && let Some(default) = settings.token(&[AgentToken::Default])
        {
            let request = Request { token: Some(default.secret.borrowed()), ..request.clone() };
            return self.authorize(&request, attempt, new_id);
        }
        self.authorize(request, attempt, new_id)
    }

    /// Takes the first step of a prepared query that has found nothing in another datacenter.
    /// It may start again, as after [`step`](Self::step).
    pub fn remote_query(&self, query: &RemoteQuery, attempt: &Attempt) -> Step {
        let token = query.token.as_ref().map(Secret::digest);
        let is_confirmed = !self.view.context.acl.is_on() || self.is_confirmed(attempt);
        match self.view.caller(token, self.now).map(|it| query.clone().read(it.visibility())) {
            Some(it) if is_confirmed || it.consistency == Consistency::Stale => {
                read(it, self.view, self.now, self.answers)
            }
            None if is_confirmed => Step::Done(Error::UnknownToken.into()),
            Some(_) | None => Step::Submit(Call::Confirm(token)),
        }
    }

    /// Takes the first step of another datacenter's request for the changes of global rows.
    /// It may start again, as after [`step`](Self::step).
    fn page(&self, request: &PageRequest, attempt: &Attempt) -> Step {
        let Self { view, now, answers, .. } = *self;
        if view.context.acl.is_on() && !self.is_confirmed(attempt) {
            return Step::Submit(Call::Confirm(None));
        }
        if let Err(error) = request.check(&view.snapshot, &view.context, view.wall(now)) {
            return Step::Done(error.into());
        }
        if let Some(write) = request.registration(&view.snapshot) {
            return Step::Submit(Call::Write(write));
        }
        let mut read = request.clone().read();
        if attempt.has_waited {
            read.min_index = Index(0);
        }
        self::read(read, view, now, answers)
    }

    /// Decides which agent and which of its threads executes a plan.
    fn dispatch(
        &self,
        request: &Request<'_>,
        plan: Plan,
        caller: Caller,
        new_id: &mut dyn FnMut() -> Uuid,
    ) -> Step {
        let Self { from, view, now, answers } = *self;
        let across = matches!(from, Some(Recipient::Datacenter(_)));
        let owned = || request.to_owned(&view.context.node);
        let (is_open, is_survey) = (plan.is_open_to_agents(), plan.is_survey());
        match plan {
            Plan::Answer(response) => Step::Done(response.into()),
            _ if !is_open && matches!(from, Some(Recipient::Agent(_))) => {
                Step::Done(Error::UnknownPath.into())
            }
            plan if is_survey && !view.is_server => to_server(request, &plan, view),
            Plan::Pool(PoolCall::FireEvent(fire)) if from.is_none() || across => {
                Step::Submit(Call::FireEvent(FireEvent { id: new_id(), ..fire }))
            }
            // Each agent answers such requests for its own clients.
            Plan::Agent(_) | Plan::Pool(_) if from.is_some() && !is_open && !is_survey => {
                Step::Done(Error::UnknownPath.into())
            }
            Plan::Agent(call) => Step::Submit(Call::Agent(call, caller)),
            Plan::Pool(call) => in_pool(call),
            // A request crosses the border of a datacenter only once.
            Plan::Remote(_) if across && !bug!(D02) => Step::Done(Error::NoPathToDatacenter.into()),
            Plan::Remote(there) => {
                let request =
                    if from.is_none() { there.addressed(request, &view.context) } else { owned() };
                let datacenter = Recipient::Datacenter(there.datacenter);
                let recipient = if view.is_server { datacenter } else { Recipient::AnyServer };
                forward(rpc::Request::Http(request), recipient, there.wait)
            }
            plan if !view.is_server => to_server(request, &plan, view),
            Plan::OtherAgent(name) => {
                forward(rpc::Request::Http(owned()), Recipient::Agent(name), Duration::ZERO)
            }
            Plan::Status(call) => {
                let datacenters = view.coordinates.datacenter_names(&view.context);
                let leader = view.leader_addr.as_deref();
                Step::Done(call.response(leader, &view.peers, &datacenters).into())
            }
            Plan::Operator { call, pretty } => {
                let request = (from != Some(&Recipient::Leader)).then(owned);
                Step::Submit(Call::Operator { call, pretty, request })
            }
            Plan::Write(mut write) => {
                write.identify(new_id);
                if let Err(exceeded) = view.snapshot.admit(&write.entry, &view.context.limits) {
                    return Step::Done(Error::from(exceeded).into());
                }
                if let Err(error) = write.check_reach(request, &view.snapshot) {
                    return Step::Done(error.into());
                }
                write.set_author(request, &view.context, &view.snapshot);
                Step::Submit(Call::Write(write))
            }
            Plan::Lock(lock) => Step::Submit(Call::Lock(lock)),
            Plan::Download(download) => Step::Download(download),
            Plan::Acl { .. } => Step::Done(Error::NoAcl.into()),
            Plan::Read(mut read) => {
                read.set_now(|| Now { wall: view.wall(now), clock: view.snapshot.clock() });
                read.withhold_changes(&view.snapshot, &caller, view.expired_changes);
                let mut step = self::read(read, view, now, answers);
                if let Step::Submit(Call::Read { read, .. }) = &mut step
                    && caller.token.is_some()
                {
                    read.caller = Some(caller.into());
                }
                step
            }
        }
    }

    fn plan(&self, request: &Request<'_>, route: &Route, caller: &Caller) -> Plan {
        let (from, context) = (self.from, &*self.view.context);
        let plan = route.plan(request, caller, context);
        if bug!(D01)
            && let (Plan::Remote(there), Some(Recipient::AnyServer)) = (&plan, from)
        {
            let datacenter = there.datacenter.clone();
            return route.plan(request, caller, &Context { datacenter, ..context.clone() });
        }
        plan
    }
}

/// Answers a read from the view, if the view is fresh enough and has what the client waits for.
pub fn read(mut read: Read, view: &View, now: Instant, answers: &impl Answers) -> Step {
    // Instances at equal distance have a random order, which spreads the load.
    read.shuffle(now.since_start().as_nanos() as u64);
    read.set_time(view.wall(now));
    let is_fresh = view.satisfies(now, read.consistency, read.max_stale);
    if !is_fresh || read.query.fails_over(view.snapshot.reader(&read.visibility), &view.coordinates)
    {
        return Step::Submit(Call::Read { read, seen: None });
    }
    let question = (&read.query, &read.visibility, read.pretty);
    // The agent paces the responses to signals.
    if !read.waits(&view.snapshot) && read.signal(&view.snapshot).is_none() {
        let evaluation = answers.evaluate(view, question);
        return Step::Done(render::answer(view, now, evaluation, question, read.consistency));
    }
    // The client has this server's answer only if both have the same index. Otherwise the client may have
    // asked a server that was ahead, and the answer of this server may be a change for the client.
    let is_known = || read.query.index(&view.snapshot).max(Index(1)) == read.min_index;
    let seen = (read.may_hide_changes() && is_known()).then(|| answers.digest(view, question));
    Step::Submit(Call::Read { read, seen })
}

/// Forwards a request from a client agent.
fn to_server(request: &Request<'_>, plan: &Plan, view: &View) -> Step {
    let request = plan.forwarded(request, &view.context);
    forward(rpc::Request::Http(request), Recipient::AnyServer, plan.wait())
}

fn in_pool(call: PoolCall) -> Step {
    let pool = |wan| if wan { PoolKind::Wan } else { PoolKind::Lan };
    match call {
        PoolCall::Join { address, wan } => Step::Join { address, pool: pool(wan) },
        PoolCall::ForceLeave { node, prune, wan } => {
            Step::Submit(Call::ForceLeave { pool: pool(wan), node, prune })
        }
        PoolCall::FireEvent(fire) => Step::Submit(Call::FireEvent(fire)),
        PoolCall::Events(list) => Step::Submit(Call::Events(list)),
        PoolCall::Keyring(call) => Step::Submit(Call::Keyring(call)),
    }
}

pub(crate) const fn forward(request: rpc::Request, recipient: Recipient, wait: Duration) -> Step {
    Step::Submit(Call::Forward { forward: Forward { request, recipient }, wait })
}

/// The time that earlier attempts have taken counts against the wait of a request, in multiples of this.
const WAIT_PRECISION: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests;
