//! Access control for the first step of a request.
//!
//! A server finds the caller in its view. It refuses a request only from a state that the leader has confirmed,
//! so a new token works at once. A client agent leaves the decision to a server, and asks for the rules of the
//! token only for its own endpoints. In both cases the request starts again afterwards. So does one whose
//! permissions change while it waits.

use std::cell::{Cell, LazyCell};

use tribune_acl::{Caller, Resource, Visibility};
use tribune_api::acl::internal::{self, TokenRules};
use tribune_api::acl::{self, Prepared, Target};
use tribune_api::agent::AgentCall;
use tribune_api::endpoint::{self, Route};
use tribune_api::error::Error;
use tribune_api::http::{FILTERED, Request, Response};
use tribune_api::plan::{Authority, Consistency, Plan, PoolCall, Query};
use tribune_api::snapshot::Download;
use tribune_base::bug;
use tribune_base::id::{Index, Uuid};
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::{Duration, Instant};
use tribune_state::acl::{ANONYMOUS, Kind};
use tribune_state::{Command, Snapshot, txn};

use super::global::Phase;
use super::{Arrival, Step, forward};
use crate::contract::call::Call;
use crate::contract::reply::Restart;
use crate::view::render::Answers;
use crate::wire::rpc::{self, Group, Peer, Recipient};
use crate::wire::tracking::Tracking;

/// What the attempts of one request have found out. Its [`Exchange`](super::Exchange) keeps it until the response.
#[derive(Clone, Debug, Default)]
pub struct Attempt {
    /// `None`: each step routes the request itself.
    route: Option<Route>,
    /// Whether the state includes all changes from before the request. At a client agent: whether it has asked a
    /// server to confirm its views.
    pub(super) is_confirmed: bool,
    /// Whether this client agent had no view for the request.
    pub(super) is_miss: bool,
    /// The caller, as a server has described it to this client agent.
    resolved: Option<Box<Caller>>,
    /// Whether that server has had no leader since its start.
    is_provisional: bool,
    /// Whether the request has waited for a change already.
    pub(super) has_waited: bool,
    /// When the first attempt began.
    pub(super) began: Option<Instant>,
    /// How often the leader has refused the write.
    pub(crate) refusals: u8,
    /// Identifies a write that another agent has forwarded.
    pub(super) tracking: Option<Box<Tracking>>,
    /// What the call in progress does for a write of global rows.
    pub(super) phase: Option<Box<Phase>>,
    /// How often that write has gone to a datacenter that was not the primary.
    pub(super) repetitions: u8,
    /// The public id of the caller's token, once it is known.
    pub(crate) accessor: Option<Uuid>,
    /// For a bootstrap, the shell sets this to the index in the reset file.
    pub bootstrap_reset: Index,
    /// Why the request is permitted only in the permissive mode. The shell reports this as
    /// [`Input::Tolerated`](crate::Input::Tolerated).
    pub tolerated: Option<String>,
}

impl Attempt {
    /// The first attempt of a request that another agent has forwarded with `tracking`.
    pub fn with(tracking: Option<Tracking>) -> Self {
        Self { tracking: tracking.map(Box::new), ..Self::default() }
    }

    pub(super) fn routed(route: Route, tracking: Option<Tracking>) -> Self {
        Self { route: Some(route), ..Self::with(tracking) }
    }

    pub(crate) fn route_of(&self, request: &Request<'_>) -> Route {
        self.route.unwrap_or_else(|| request.route())
    }

    /// Prepares the next attempt.
    pub fn restart(&mut self, reason: Restart) {
        match reason {
            Restart::Confirmed => self.is_confirmed = true,
            Restart::Refused => (self.refusals, self.is_confirmed) = (self.refusals + 1, false),
            Restart::Resolved(caller) => {
                (self.resolved, self.is_provisional) = (Some(caller), false);
            }
            Restart::Provisional(caller) => {
                (self.resolved, self.is_provisional) = (Some(caller), true);
            }
            Restart::Outdated => self.has_waited = true,
            Restart::Subscribed { is_new } => (self.is_confirmed, self.is_miss) = (true, is_new),
            Restart::Woken => (self.has_waited, self.is_confirmed) = (true, false),
        }
    }

    /// Completes the response. Only a caller with a token learns that rows are hidden.
    pub fn finish(&self, response: &mut Response) {
        response.accessor = response.accessor.or(self.accessor);
        if self.accessor == Some(ANONYMOUS) {
            response.headers.retain(|it| it.0 != FILTERED);
        }
    }
}

impl<A: Answers> Arrival<'_, A> {
    /// Takes the first step while access control is on.
    ///
    /// The first row that fits decides. To *confirm* is to start again with a state that the leader has confirmed, or at a
    /// client agent with the caller that a server has described. The [authority](Authority) says who decides about the plan.
    ///
    /// | Authority | Case | Step |
    /// | --- | --- | --- |
    /// | any | the leader has refused the write | confirm, then explain the refusal or go on below |
    /// | the agent, or a server in an outage | the recovery token | judge with its rules |
    /// | the agent | the caller is provisional, and the plan is not for outages | fail: no leader |
    /// | the agent | a client agent does not know the caller | confirm |
    /// | the agent | an unconfirmed server may have missed a revocation, and must deny then | confirm |
    /// | not the agent | this is a client agent | answer from a view, or forward |
    /// | none | | judge |
    /// | any | the token is unknown, and the state is not confirmed | confirm |
    /// | the recipient | only the permissive mode accepts the token, and the state is not confirmed | confirm |
    /// | the recipient | | pass on |
    /// | the agent or a server | the token is unknown | fail: unknown token |
    /// | the agent or a server | | judge |
    ///
    /// To *judge* is to compare the plan with the caller's rules. A refusal is confirmed first, unless the plan is for this
    /// agent alone and there is no leader. So is a permitted plan whose permissions no later step checks again.
    pub(super) fn authorize(
        &self,
        request: &Request<'_>,
        attempt: &mut Attempt,
        new_id: &mut dyn FnMut() -> Uuid,
    ) -> Step {
        let route = &attempt.route_of(request);
        // A client agent forwards most requests without a look at their token.
        let (view, token) = (self.view, LazyCell::new(|| self.token(request, route)));
        let (state, context) = (&view.snapshot, &*view.context);
        let is_confirmed = self.is_confirmed(attempt);
        let confirm = || Step::Submit(Call::Confirm(*token));
        let found = match view.is_server {
            true => view.caller(*token, self.now),
            false => attempt.resolved.take().map(|it| *it),
        };
        if attempt.refusals != 0 {
            if !is_confirmed {
                return confirm();
            }
            if let Some(refusal) = self.explain_refusal(request, found.clone(), attempt) {
                return Step::Done(refusal.into());
            }
        }
        let (is_known, mut plan, mut caller) = self.plan_for(request, route, found, is_confirmed);
        attempt.accessor = caller.accessor;
        let is_local =
            plan.authority() == Authority::Agent || view.is_server && plan.is_for_outages();
        match plan.authority() {
            _ if is_local && let Some(recovery) = context.acl.recovery(*token, &context.node) => {
                caller = recovery;
                plan = self.plan(request, route, &caller);
            }
            Authority::Agent if attempt.is_provisional && !plan.is_for_outages() => {
                return Step::Done(Error::NoClusterLeader.into());
            }
            Authority::Agent if !view.is_server && !is_known => return confirm(),
            Authority::Agent if self.distrusts_state() && !is_confirmed => return confirm(),
            Authority::None | Authority::Server | Authority::Recipient if !view.is_server => {
                if let Plan::Read(read) = &mut plan
                    && let Some(step) = self.read_locally(request, read, attempt)
                {
                    return step;
                }
                return self.dispatch(request, plan, caller, new_id);
            }
            Authority::None => {}
            _ if !is_known && !is_confirmed && !bug!(A05) => return confirm(),
            // The permissive mode accepts an unknown token, but it may be a new local one.
            Authority::Recipient if token.is_some() && caller.token.is_none() && !is_confirmed => {
                return confirm();
            }
            Authority::Recipient => return self.pass_on(request, attempt, plan, caller, new_id),
            _ if !is_known => return Step::Done(Error::UnknownToken.into()),
            Authority::Agent | Authority::Server => {}
        }
        if plan.grants_access() {
            caller = caller.strict().unwrap_or(caller);
        }
        if let Some(refusal) = plan.refusal(&caller, state, context) {
            // The agent's own endpoints do not wait for a leader.
            let is_final = is_confirmed || is_local && view.leader_addr.is_none();
            return if is_final { Step::Done(refusal.into()) } else { confirm() };
        }
        if !is_confirmed && needs_confirmation(&plan) {
            return confirm();
        }
        attempt.tolerated = caller.strict().and_then(|it| self.violation(request, route, &it));
        if matches!(plan, Plan::Agent(_)) && self.from.is_none() {
            caller.secret = request.token.map(|it| it.owned().into());
        }
        // The servers show their own problems only to a token that may see them.
        if matches!(plan, Plan::Agent(AgentCall::Diagnose { .. })) && caller.accessor.is_some() {
            caller.token = *token;
        }
        if attempt.has_waited {
            stop_waiting(&mut plan);
        }
        self.proceed(request, plan, caller, attempt, new_id)
    }

    /// Whether the view includes all changes of access control from before the request.
    pub(crate) fn is_confirmed(&self, attempt: &Attempt) -> bool {
        attempt.is_confirmed
            || self.view.snapshot.has_acl()
                && self.view.satisfies(self.now, Consistency::Default, None)
    }

    /// Plans a request for the caller that was `found`, or for the one in the log of a server that has restarted.
    /// Also returns whether the token is known.
    fn plan_for(
        &self,
        request: &Request<'_>,
        route: &Route,
        found: Option<Caller>,
        is_confirmed: bool,
    ) -> (bool, Plan, Caller) {
        let planned = |found: Option<Caller>| {
            let is_known = found.is_some();
            let caller =
                Caller { address: request.remote, ..found.unwrap_or_else(Caller::powerless) };
            let mut plan = self.plan(request, route, &caller);
            if let Plan::Write(write) = &mut plan {
                // The permissions depend on the rows that it means. The leader resolves them again, with a newer state.
                self.view.snapshot.resolve_ids(&mut write.entry);
            }
            (is_known, plan, caller)
        };
        let (view, (mut is_known, plan, caller)) = (self.view, planned(found));
        if view.is_server && !is_confirmed {
            if self.is_orphan() && (plan.is_for_outages() || self.is_for_other_agent(route, &plan))
            {
                return planned(self.logged_caller(self.token(request, route), &plan));
            }
            if plan.authority() == Authority::Agent && view.context.acl.mode == acl::Mode::Enforcing
            {
                // A restart must not revive a token that was deleted after the last snapshot.
                is_known &= view.logged.as_ref().is_none_or(|it| it.confirms(&caller));
            }
        }
        (is_known, plan, caller)
    }

    /// Whether a peer may see the problems of this server. `token` is that of the operator at a client agent.
    pub fn shows_problems(&self, peer: &Peer, token: Option<Digest>) -> bool {
        let caller =
            self.view.context.acl.caller(self.newest_tokens(), token, self.view.wall(self.now));
        let may_read =
            |it: Caller| it.permissions.check(|it| it.read(Resource::Operator, "")).is_ok();
        peer.is_in(&Group::<&str>::Servers)
            || !self.distrusts_state() && caller.is_some_and(may_read)
    }

    /// Whether this server has had no leader since its start.
    fn is_orphan(&self) -> bool {
        let view = self.view;
        view.leader_addr.is_none() && !view.satisfies(self.now, Consistency::Stale, None)
    }

    /// Whether another agent decides about the request in the end.
    fn is_for_other_agent(&self, route: &Route, plan: &Plan) -> bool {
        matches!(plan, Plan::OtherAgent(_))
            || route.kind == endpoint::Kind::TokenRules
                && matches!(plan, Plan::Read(_))
                && !self.distrusts_state()
    }

    fn newest_tokens(&self) -> &Snapshot {
        self.view.logged.as_ref().unwrap_or(&self.view.snapshot)
    }

    /// The caller at a server that has had no leader since its start.
    fn logged_caller(&self, token: Option<Digest>, plan: &Plan) -> Option<Caller> {
        let (state, context) = (self.newest_tokens(), &*self.view.context);
        context.acl.caller(state, token, self.view.wall(self.now)).or_else(|| {
            // All that this caller may not do waits for the first leader.
            let founder = context.acl.founder(state, token, &context.node);
            founder.filter(|it| plan.is_for_outages() && plan.refusal(it, state, context).is_none())
        })
    }

    /// Whether this server may have missed a revocation, and its down policy forbids it to go on.
    fn distrusts_state(&self) -> bool {
        let (view, settings) = (self.view, &self.view.context.acl);
        let is_strict =
            settings.down_policy == acl::DownPolicy::Deny && settings.mode == acl::Mode::Enforcing;
        is_strict && view.is_server && view.leader_addr.is_none()
    }

    /// The response to a write that the leader has refused. Clients log in again only after "ACL not found".
    /// `None`: the caller has got the permissions since, so the write is proposed once more.
    fn explain_refusal(
        &self,
        request: &Request<'_>,
        caller: Option<Caller>,
        attempt: &Attempt,
    ) -> Option<Response> {
        let Some(caller) = caller.filter(|it| it.token.is_some()) else {
            return Some(Error::UnknownToken.into());
        };
        let (caller, view) = (caller.strict().unwrap_or(caller), self.view);
        let plan = self.plan(request, &attempt.route_of(request), &caller);
        let refusal = plan.refusal(&caller, &view.snapshot, &view.context);
        refusal.or_else(|| (1 < attempt.refusals).then(|| Error::PermissionDenied.into()))
    }

    /// The token of the request. Agents send each other references where the secret is not needed.
    fn token(&self, request: &Request<'_>, route: &Route) -> Option<Digest> {
        let is_reference = match self.from {
            Some(Recipient::Agent(_)) => true,
            Some(Recipient::AnyServer) => route.kind == endpoint::Kind::TokenRules,
            Some(Recipient::Leader | Recipient::Datacenter(_)) | None => false,
        };
        request.token.map(|it| if is_reference { internal::referenced(it) } else { it.digest() })
    }

    /// Forwards a request. No local token leaves the datacenter, and no secret goes to a client agent.
    fn pass_on(
        &self,
        request: &Request<'_>,
        attempt: &mut Attempt,
        mut plan: Plan,
        caller: Caller,
        new_id: &mut dyn FnMut() -> Uuid,
    ) -> Step {
        if let Some(step) = self.route_global(request, &mut plan, &caller, attempt) {
            return step;
        }
        let reference = self.token(request, &attempt.route_of(request)).map(internal::reference);
        let token = match matches!(plan, Plan::OtherAgent(_)) {
            true => reference.as_ref().map(Secret::borrowed),
            false => without_local(&self.view.snapshot, request.token),
        };
        self.dispatch(&Request { token, ..request.clone() }, plan, caller, new_id)
    }

    /// Continues with a plan that the caller may execute.
    fn proceed(
        &self,
        request: &Request<'_>,
        mut plan: Plan,
        caller: Caller,
        attempt: &mut Attempt,
        new_id: &mut dyn FnMut() -> Uuid,
    ) -> Step {
        let view = self.view;
        let primary = view.context.acl.primary_in(&view.snapshot);
        // A reference to a token must lead to nothing but the plans that are open to agents.
        if matches!(self.from, Some(Recipient::Agent(_))) {
            return self.dispatch(request, plan, caller, new_id);
        }
        if let Some(step) = self.route_global(request, &mut plan, &caller, attempt) {
            return step;
        }
        if let Plan::Acl { change, pretty } = plan {
            let mut server = acl::Server {
                state: &view.snapshot,
                context: &view.context,
                now: view.wall(self.now),
                reset: attempt.bootstrap_reset,
                new_id,
            };
            return match server.prepare(*change, caller, pretty) {
                Ok(Prepared::Write(write)) => Step::Submit(Call::Write(*write)),
                Ok(Prepared::Verify(login)) => Step::Login(login),
                Ok(Prepared::Primary) => self.to_primary(request, primary, Duration::ZERO),
                Err(error) => Step::Done(error.into()),
            };
        }
        if let Plan::Write(write) = &mut plan {
            write.hide_secrets(&view.context);
        } else if let Plan::Read(read) = &mut plan
            && let Query::Acl(query) = &read.query
        {
            if let acl::Query::Rules(token) = *query
                && view.leader_addr.is_none()
                && !self.distrusts_state()
            {
                if self.is_orphan() {
                    let mode = view.context.acl.mode;
                    return Step::Done(
                        TokenRules::provisional(token, self.newest_tokens(), mode).into(),
                    );
                }
                read.consistency = Consistency::Stale;
            } else if self.is_secret_of_primary(request, query, &caller) {
                return self.to_primary(request, primary, plan.wait());
            }
        }
        self.dispatch(request, plan, caller, new_id)
    }

    /// Whether the answer has the secret of a global token, which only the primary datacenter can show.
    fn is_secret_of_primary(
        &self,
        request: &Request<'_>,
        query: &acl::Query,
        caller: &Caller,
    ) -> bool {
        let state = &self.view.snapshot;
        let primary = self.view.context.acl.primary_in(state);
        let acl::Query::One { target: target @ Target::Id(Kind::Token, _), .. } = query else {
            return false;
        };
        // While the primary moves, the datacenter that has the request shows what it can.
        let is_passed_on = request.query.starts_with(TO_PRIMARY);
        if state.federation().is_some()
            && (is_passed_on || primary == Some(&*self.view.context.datacenter))
        {
            return false;
        }
        let servers =
            self.view.coordinates.datacenters.iter().filter(|it| Some(&*it.name) == primary);
        servers.flat_map(|it| &it.members).any(|it| it.failed.is_none())
            && target.find(state.all()).is_none_or(|it| it.is_global())
            && caller.token.is_some_and(|it| state.has_global_token(&it))
    }

    /// Forwards a read, or a change of a datacenter that has no record of its federation.
    pub(crate) fn to_primary(
        &self,
        request: &Request<'_>,
        primary: Option<&str>,
        wait: Duration,
    ) -> Step {
        let context = &self.view.context;
        let Some(primary) = primary.map(str::to_owned) else {
            return Step::Done(Error::NoPathToDatacenter.into());
        };
        // Two datacenters may each name the other as the primary.
        if request.query.starts_with(TO_PRIMARY) {
            let text = format!(
                "{} is not the primary datacenter, but follows {primary}. Set the same primary_datacenter on all servers",
                context.datacenter
            );
            return Step::Done(Error::Refused(text).into());
        }
        let request =
            Request { token: without_local(&self.view.snapshot, request.token), ..request.clone() };
        let request =
            request.to_owned(&context.node).for_next(&format!("{TO_PRIMARY}&dc={primary}"));
        forward(rpc::Request::Http(request), Recipient::Datacenter(primary), wait)
    }

    /// What the caller would lack if the rules were enforced.
    fn violation(&self, request: &Request<'_>, route: &Route, caller: &Caller) -> Option<String> {
        let (plan, view) = (self.plan(request, route, caller), self.view);
        if let Err(denied) =
            caller.permissions.check(|it| plan.needs(&view.snapshot, &view.context, it))
        {
            return Some(caller.lacks(&denied));
        }
        let Plan::Read(read) = plan else { return None };
        let first = self.answers.evaluate(view, (&read.query, &read.visibility, read.pretty));
        // The client gets all pieces of a long list, and each may have a hidden row.
        let (hidden, mut rest) =
            (Cell::new(first.hidden), first.rest.filter(|_| !read.query.is_page()));
        let rows = view.snapshot.reader(&read.visibility).reporting(&hidden);
        while let Some(after) =
            rest.filter(|_| hidden.get().is_none() && read.visibility != Visibility::All)
        {
            rest =
                read.query.evaluate_after(&after, rows, &view.coordinates, &view.context, false).1;
        }
        Some(caller.misses_rows(hidden.get()?, request.path))
    }
}

/// The token for another datacenter.
pub(super) fn without_local<'a>(
    state: &Snapshot,
    token: Option<Secret<&'a str>>,
) -> Option<Secret<&'a str>> {
    token.filter(|it| state.token(&it.digest()).is_none_or(|(row, _)| row.is_global()))
}

/// Whether the plan depends on the newest rows of access control, and no later step looks at them again.
fn needs_confirmation(plan: &Plan) -> bool {
    let is_omitted =
        |it: &Command| matches!(it, Command::Txn(txn::Command::Read(txn::Read::Omitted)));
    matches!(plan, Plan::Acl { .. })
        || matches!(plan, Plan::Write(it) if it.entry.commands.iter().any(is_omitted))
        || matches!(plan, Plan::Download(Download::Begin(read, _)) if read.consistency != Consistency::Stale)
        || matches!(plan, Plan::Operator { call, .. } if call.changes())
}

/// Turns a blocking query into one that is answered at once.
fn stop_waiting(plan: &mut Plan) {
    if let Plan::Read(read) = plan {
        read.min_index = Index(0);
    } else if let Plan::Pool(PoolCall::Events(list)) = plan {
        list.index = Index(0);
    } else if let Plan::Agent(AgentCall::Service(read)) = plan {
        read.seen = None;
    }
}

/// The parameter of a request that a secondary datacenter has passed on.
const TO_PRIMARY: &str = "to-primary";
