//! Calls to other agents that have no result yet.
//!
//! One rule decides about retries: a call that failed goes to the next server if it may be executed
//! twice, or if the first server has certainly not executed it.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use tribune_base::bug;
use tribune_base::id::{Index, ServerId, Term};
use tribune_base::id_map::IdMap;
use tribune_base::rng::Rng;
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, Instant};
use tribune_gossip::ExchangeId;
use tribune_local::SyncId;

use super::directory::{LAG_MAX, ServerDirectory};
use super::leader_route::{LeaderRoute, Need};
use crate::contract::output::Output;
use crate::cx::deadlines::Deadlines;
use crate::cx::pending::Proposer;
use crate::view::render::RequestId;
use crate::wire::identity::Meeting;
use crate::wire::pool_kind::PoolKind;
use crate::wire::rpc::{Call, CallId, Forward, Reply, Request, RpcError};

/// Calls to other agents. Each ends with exactly one [`CallResult`], unless it is cancelled.
#[derive(Debug)]
pub(crate) struct Calls {
    pending: IdMap<CallId, Box<PendingCall>>,
    /// Invariant: for each pending call, when it is retried or fails.
    deadlines: Deadlines<CallId>,
    /// Invariant: the pending calls whose result goes to a client.
    of_clients: IdMap<RequestId, CallId>,
    route: LeaderRoute,
    last_id: u64,
    rng: Rng,
    outputs: VecDeque<Output>,
    results: VecDeque<CallResult>,
}

/// A call that is sent, or that waits for a server.
#[derive(Debug)]
struct PendingCall {
    call: Call,
    target: Target,
    origin: Origin,
    /// The server that has the call now, and its address.
    sent_to: Option<(ServerId, Arc<str>)>,
    need: Need,
    /// Whether that server has it as the leader, instead of the agent's usual server.
    is_direct: bool,
    /// That server first has a [`Call::AwaitApplied`] for this index.
    barrier: Option<Index>,
    /// Servers that failed since all of them were available.
    tried: BTreeSet<ServerId>,
    /// Whether a server was already retried after its connection broke.
    repeated: bool,
    /// Whether the server that has the call responds also after it has stopped leading.
    outlives_leader: bool,
    /// Why the last server failed.
    error: RpcError,
    deadline: Instant,
    /// The wait that the forwarded request asks for, and its end. `None`: the request does not block.
    wait: Option<(Duration, Instant)>,
    /// When the first and the last attempt have begun.
    started_at: Instant,
    sent_at: Instant,
    /// When to look for a server, if none has the call.
    retry_at: Instant,
}

/// The agents that can execute a call.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Target {
    /// The leader. Without one, the call fails at once.
    Leader,
    /// Any server of this datacenter. Without one, the call waits.
    AnyServer,
    /// Any server of another datacenter. The call fails once all of them have failed.
    Datacenter(Arc<str>),
    /// One server of this datacenter.
    Server(ServerId),
    /// The agent at an address.
    Address(SocketAddr),
}

/// The component or client that gets the result.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Origin {
    /// A client whose request another agent answers.
    Client(RequestId),
    /// A client whose prepared query found nothing in this datacenter.
    Failover(RequestId),
    /// This client agent, for which a server looks up a token.
    Token(Question),
    /// This client agent, with the number of its watch of tokens.
    TokenWatch(u64),
    /// This client agent, which asks a follower for the leader.
    LeaderWatch,
    /// This client agent, which asks a server whether it leads.
    LeaderCheck(ServerId),
    /// This server, which asks the client agent with this name for its problems.
    Findings(Arc<str>),
    /// The leader's copy of the primary datacenter's tokens and policies.
    AclReplication(Term),
    /// The leader's request with this number for the record of the federation.
    Federation { number: u64, term: Term },
    /// The leader's copy of another datacenter's keys.
    KvReplication { stream: usize, term: Term },
    /// This server's clients and components, each with a command.
    Proposals { proposers: Vec<Proposer>, len: usize },
    /// The agent's own services and checks: changes of the catalog.
    Sync(SyncId),
    /// The agent's own services and checks: a comparison with the catalog.
    ReadCatalog(SyncId),
    /// The local views, with the number of their poll.
    Poll(u64),
    /// A gossip pool.
    Exchange(PoolKind, ExchangeId),
    /// A keyring query that its server has to confirm, by its number in this agent.
    Keyring(PoolKind, u64),
    /// The claim that the member with this name is a server.
    Claim(Arc<str>),
    /// The leader, which asks a server before it changes the Raft configuration with this index.
    Checkup(Index, Checkup),
    /// The search for a second agent with one id.
    Meeting(Errand),
    /// This server, which asks the others before its recovery begins.
    Recovery,
    /// This client agent, which asks the server at this address whether it has a leader.
    RecoveryFollower(SocketAddr),
    /// The leader, which asks an agent that claims the name of a server who it is.
    Namesake,
    /// This server, which asks a member at another address for its disk.
    Move(ServerId, Arc<str>),
    /// The leader, which asks a server for the hash of its state at this index.
    Comparison(ServerId, Index),
    /// The leader, which tells a server to halt or to stop. It repeats that while it is needed.
    Notice,
    /// This server, which may have missed a change of a pool's keys.
    GossipKeys(PoolKind),
    /// The shell, which lacks a cluster key.
    ClusterKeys(RequestId),
    /// This server, which asks to be removed from the cluster.
    Removal,
}

/// What the leader wants to know of a server.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Checkup {
    /// Whether it has lost its log, or has taken the address of a member.
    Replacement,
    /// Whether the server with this id may get a vote.
    Promotion(ServerId),
}

/// The end of a call.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct CallResult {
    pub(crate) origin: Origin,
    /// [`Target::Leader`] also for a call for any server if the leader has shown an index on its [route](LeaderRoute).
    pub(crate) target: Target,
    pub(crate) result: Result<Reply, RpcError>,
    /// Whether the call is a read that has failed only because its server or its connection was too slow.
    pub(crate) was_slow: bool,
}

impl Calls {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            pending: IdMap::default(),
            deadlines: Deadlines::default(),
            of_clients: IdMap::default(),
            route: LeaderRoute::default(),
            last_id: 0,
            rng: Rng::stream(seed, "calls"),
            outputs: VecDeque::new(),
            results: VecDeque::new(),
        }
    }

    /// Sends a call. Its result follows by `deadline`. A forwarded request may block for `wait`, at all its servers
    /// together.
    pub(crate) fn start(
        &mut self,
        now: Instant,
        servers: &ServerDirectory,
        call: Call,
        target: Target,
        origin: Origin,
        (wait, deadline): (Duration, Instant),
    ) {
        let need = match (&target, &origin) {
            (Target::AnyServer, Origin::Client(_) | Origin::Sync(_) | Origin::ReadCatalog(_)) => {
                Need::of(&call, !wait.is_zero(), &servers.datacenter)
            }
            _ => Need::Nothing,
        };
        self.route.demand += u64::from(need == Need::Leader);
        let pending = PendingCall {
            call,
            target,
            origin,
            sent_to: None,
            need,
            is_direct: false,
            barrier: self.route.barrier(now, need),
            tried: BTreeSet::new(),
            repeated: false,
            outlives_leader: false,
            error: RpcError::Unsent,
            deadline,
            wait: (!wait.is_zero() && !bug!(K17)).then(|| (wait, now + wait)),
            started_at: now,
            sent_at: now,
            retry_at: now,
        };
        self.send(now, servers, Box::new(pending));
    }

    /// The other agent has answered, or the shell knows that it will not.
    pub(crate) fn on_response(
        &mut self,
        now: Instant,
        servers: &mut ServerDirectory,
        id: CallId,
        result: Result<Reply, RpcError>,
    ) {
        // A response can arrive after the deadline, or after the call went to another server.
        let Some(mut pending) = self.remove(id) else { return };
        let server = pending.sent_to.as_ref().map(|(server, _)| *server);
        // Each server has its own rate limits, and those of the leader must not hold for more agents than before.
        let is_limited =
            pending.is_direct && matches!(&result, Ok(Reply::Response(it)) if it.status == 429);
        match if is_limited { Err(RpcError::Overloaded) } else { result } {
            Ok(Reply::Applied(index)) if pending.barrier.is_some() => {
                pending.barrier = None;
                self.route.on_applied(index);
                self.send(now, servers, pending);
            }
            Ok(reply) => {
                if pending.is_direct && self.route.on_answer(now, &pending.call, &reply) {
                    pending.target = Target::Leader;
                }
                match server {
                    // The next query of a watcher would miss changes there, too.
                    Some(it) if pending.wait.is_some() && lags(&reply) => {
                        servers.set_silent(it, false);
                        servers.mark_unreachable(now, it);
                    }
                    Some(it) => servers.mark_reachable(it),
                    None => {}
                }
                self.finish(*pending, Ok(reply));
            }
            Err(error) => {
                let is_silent = matches!(error, RpcError::Unsent | RpcError::ConnectionLost);
                if let Some(server) = server.filter(|_| !pending.is_about_write(error)) {
                    servers.mark_unreachable(now, server);
                    servers.set_silent(server, is_silent);
                }
                self.retry(now, servers, pending, error);
            }
        }
    }

    /// Gossip reports that a server has failed. Calls that may be executed twice move to another one;
    /// others wait for their connection.
    pub(crate) fn on_server_failed(
        &mut self,
        now: Instant,
        servers: &ServerDirectory,
        server: ServerId,
    ) {
        let has_it = |it: &PendingCall| {
            it.call.is_repeatable() && it.sent_to.as_ref().is_some_and(|(to, _)| *to == server)
        };
        self.interrupt(now, servers, RpcError::ConnectionLost, has_it);
    }

    /// The leader hands its leadership over. It is alive, so it will report whether it has executed its calls.
    pub(crate) fn on_leader_transfer(&mut self) {
        self.pending.update_all(|it| it.outlives_leader = !it.call.is_repeatable());
    }

    /// Whether a client waits for a call that must not be executed twice.
    pub(crate) fn has_client_write(&self) -> bool {
        self.pending.any(|it| it.origin.client().is_some() && !it.call.is_repeatable())
    }

    /// Who gets the result of an attempt, unless that has ended.
    pub(crate) fn origin(&self, id: CallId) -> Option<&Origin> {
        self.pending.get(id).map(|it| &it.origin)
    }

    /// The leader has changed. The previous one can no longer commit its pending proposals.
    pub(crate) fn on_leader_changed(
        &mut self,
        now: Instant,
        servers: &ServerDirectory,
        leader: Option<ServerId>,
    ) {
        let is_obsolete = |it: &PendingCall| {
            let seeks_leader =
                it.target == Target::AnyServer && matches!(it.call, Call::Propose(_));
            // A leader that was asked to transfer its leadership has done so, and will respond.
            seeks_leader && leader.is_some()
                || it.target == Target::Leader
                    && !it.transfers_leadership()
                    && !it.outlives_leader
                    && it.sent_to.as_ref().is_some_and(|(to, _)| Some(*to) != leader)
        };
        self.interrupt(now, servers, RpcError::LeadershipLost, is_obsolete);
    }

    pub(crate) const fn route(&self) -> &LeaderRoute {
        &self.route
    }

    /// Sends the calls that need the leader to this one. Those at the previous one go to another server, because nothing
    /// would report that it hangs.
    pub(crate) fn set_route(
        &mut self,
        now: Instant,
        servers: &ServerDirectory,
        leader: Option<ServerId>,
    ) {
        if std::mem::replace(&mut self.route.leader, leader).is_some_and(|it| Some(it) != leader) {
            self.interrupt(now, servers, RpcError::ConnectionLost, |it| it.is_direct);
        }
    }

    /// Ends the present attempt of some calls.
    fn interrupt(
        &mut self,
        now: Instant,
        servers: &ServerDirectory,
        error: RpcError,
        which: impl Fn(&PendingCall) -> bool,
    ) {
        for id in self.pending.keys_where(|it| which(it)) {
            if let Some(pending) = self.remove(id) {
                self.cancel_attempt(id, &pending);
                self.retry(now, servers, pending, error);
            }
        }
    }

    /// A server has joined: calls that wait for one go there.
    pub(crate) fn on_server_joined(&mut self, now: Instant, servers: &ServerDirectory) {
        for id in self.pending.keys_where(|it| it.sent_to.is_none()) {
            if let Some(pending) = self.remove(id) {
                self.send(now, servers, pending);
            }
        }
    }

    /// The client no longer needs its result.
    pub(crate) fn cancel(&mut self, client: RequestId) {
        let Some(id) = self.of_clients.get(client).copied() else { return };
        if let Some(pending) = self.remove(id) {
            self.cancel_attempt(id, &pending);
        }
    }

    /// Retries the calls whose pause has ended, and fails those whose deadline has passed.
    pub(crate) fn handle_timeout(&mut self, now: Instant, servers: &mut ServerDirectory) {
        while let Some(id) = self.deadlines.first_due(now) {
            let pending = self.remove(id).expect("a deadline belongs to a pending call");
            if now < pending.deadline {
                self.send(now, servers, pending);
                continue;
            }
            self.cancel_attempt(id, &pending);
            let error = match &pending.sent_to {
                Some((server, _)) => {
                    servers.mark_unreachable(now, *server);
                    servers.set_silent(*server, true);
                    RpcError::DeadlineExceeded
                }
                None => pending.error,
            };
            self.finish(*pending, Err(error));
        }
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.deadlines.first()
    }

    pub(crate) fn has_result(&self) -> bool {
        !self.results.is_empty()
    }

    /// The next call that has ended.
    pub(crate) fn poll_result(&mut self) -> Option<CallResult> {
        self.results.pop_front()
    }

    /// What the shell has to do.
    pub(crate) fn take_outputs(&mut self) -> impl Iterator<Item = Output> + '_ {
        std::iter::from_fn(|| self.outputs.pop_front())
    }

    /// The only place that decides whether a call is sent again.
    fn retry(
        &mut self,
        now: Instant,
        servers: &ServerDirectory,
        mut pending: Box<PendingCall>,
        error: RpcError,
    ) {
        let repeatable = pending.call.is_repeatable() || !error.maybe_executed();
        // If two servers in a row know no leader, there is none.
        let leaderless = (pending.error, error) == (RpcError::NoLeader, RpcError::NoLeader);
        if !repeatable || leaderless || error.is_final() {
            return self.finish(*pending, Err(error));
        }
        pending.error = error;
        if let Call::Forward(Forward { request: Request::Tracked(it), recipient }) =
            &mut pending.call
            && !it.0.changes()
        {
            it.1.move_on(recipient);
        }
        if let Some((server, _)) = pending.sent_to.take() {
            // The server may be healthy although the connection broke.
            let second_chance = error == RpcError::ConnectionLost
                && matches!(pending.target, Target::Datacenter(_))
                && !std::mem::replace(&mut pending.repeated, true);
            if !second_chance {
                pending.tried.insert(server);
            }
        }
        self.send(now, servers, pending);
    }

    /// Sends a call to the best server that has not failed yet.
    fn send(&mut self, now: Instant, servers: &ServerDirectory, mut pending: Box<PendingCall>) {
        (pending.outlives_leader, pending.sent_at) = (false, now);
        if matches!(pending.call, Call::Forward(Forward { request: Request::Dns(_), .. }))
            && pending.target == Target::AnyServer
            && servers.are_all_silent()
        {
            pending.deadline = pending.deadline.min(now + CUT_OFF_MAX);
        }
        let leader =
            self.route.pick(now, servers, pending.need).filter(|_| pending.tried.is_empty());
        pending.is_direct = leader.is_some();
        pending.sent_to = leader.or_else(|| pick(servers, now, &pending.target, &pending.tried));
        if !pending.sent_to.as_ref().is_some_and(|it| servers.knows_leader_route(it.0)) {
            pending.barrier = None;
        }
        if pending.sent_to.is_none() {
            if pending.target != Target::AnyServer {
                let error = pending.error;
                return self.finish(*pending, Err(error));
            }
            pending.tried.clear();
            let pause = if pending.error == RpcError::NotLeader { ELECTION_PAUSE } else { RETRY };
            pending.retry_at = now + pause + self.rng.up_to(pause);
        }
        self.last_id += 1;
        let id = CallId(self.last_id);
        if let Some((_, to)) = &pending.sent_to {
            let wait = pending.deadline.since(now);
            let (to, call) = (Arc::clone(to), pending.call_at(now));
            self.outputs.push_back(Output::Call { to, id, wait, call });
        }
        self.insert(id, pending);
    }

    fn insert(&mut self, id: CallId, pending: Box<PendingCall>) {
        if let Some(client) = pending.origin.client() {
            self.of_clients.insert(client, id);
        }
        self.deadlines.insert(pending.wake_at(), id);
        self.pending.insert(id, pending);
    }

    fn cancel_attempt(&mut self, id: CallId, pending: &PendingCall) {
        if let Some((_, to)) = &pending.sent_to {
            let sent = pending.barrier.map(Call::AwaitApplied);
            let (to, channel) = (Arc::clone(to), sent.as_ref().unwrap_or(&pending.call).channel());
            self.outputs.push_back(Output::CancelCall { to, channel, id });
        }
    }

    fn finish(&mut self, pending: PendingCall, result: Result<Reply, RpcError>) {
        let was_slow = result == Err(RpcError::DeadlineExceeded) && pending.is_slow_read();
        let PendingCall { call, origin, target, .. } = pending;
        // For a repeatable call, it does not matter whether an attempt was executed.
        let simplify = |it: RpcError| {
            if it.maybe_executed() && call.is_repeatable() { RpcError::Unsent } else { it }
        };
        let result = result.map_err(simplify);
        self.results.push_back(CallResult { origin, target, result, was_slow });
    }

    fn remove(&mut self, id: CallId) -> Option<Box<PendingCall>> {
        let pending = self.pending.remove(id)?;
        self.deadlines.remove(pending.wake_at(), id);
        if let Some(client) = pending.origin.client() {
            self.of_clients.remove(client);
        }
        Some(pending)
    }
}

/// How long an agent that reaches no server tries to forward a DNS question.
pub(crate) const CUT_OFF_MAX: Duration = Duration::from_millis(400);

/// Whether a server says in its answer that it may be cut off from the others.
fn lags(reply: &Reply) -> bool {
    matches!(reply, Reply::Response(it) if it.meta.is_some_and(|it| LAG_MAX < it.last_contact))
}

/// The best server for a call that is not among those `tried`, and its address.
fn pick(
    servers: &ServerDirectory,
    now: Instant,
    target: &Target,
    tried: &BTreeSet<ServerId>,
) -> Option<(ServerId, Arc<str>)> {
    let (id, address) = match target {
        Target::Leader => servers.leader().filter(|(it, _)| !tried.contains(it))?,
        // The call has one recipient. Its id is not known.
        Target::Address(addr) => {
            return tried.is_empty().then(|| (ServerId(0), addr.to_string().into()));
        }
        Target::Server(id) => (*id, servers.address(*id).filter(|_| tried.is_empty())?),
        Target::AnyServer => servers.pick(now, tried)?,
        Target::Datacenter(name) => servers.pick_in(now, name, tried)?,
    };
    Some((id, Arc::clone(address)))
}

impl PendingCall {
    /// The call for a server that gets it at `now`.
    fn call_at(&self, now: Instant) -> Call {
        if let Some(index) = self.barrier {
            return Call::AwaitApplied(index);
        }
        let mut call = match (&self.call, self.wait) {
            (Call::Forward(forward), Some((wait, end))) if end.since(now) < wait => {
                Call::Forward(forward.waiting_for(end.since(now)))
            }
            (call, _) => call.clone(),
        };
        if let Call::Forward(Forward { request: Request::Tracked(it), .. }) = &mut call {
            it.1.mark.add_wait(now.since(self.started_at));
        }
        call
    }

    fn wake_at(&self) -> Instant {
        if self.sent_to.is_some() { self.deadline } else { self.deadline.min(self.retry_at) }
    }

    /// Whether an error says what became of a tracked write, and nothing against the server that has sent it.
    const fn is_about_write(&self, error: RpcError) -> bool {
        use RpcError::{DeadlineExceeded, LeadershipLost, NotExecuted, Superseded, Unsupported};
        matches!(self.call, Call::Forward(Forward { request: Request::Tracked(_), .. }))
            && matches!(
                error,
                DeadlineExceeded | LeadershipLost | NotExecuted | Superseded | Unsupported
            )
    }

    /// Whether this is a read whose last server had it for so long that a lack of a leader or of a connection would
    /// have shown. A blocking query learns of a missing leader only at its end, so its lateness proves nothing.
    fn is_slow_read(&self) -> bool {
        matches!(&self.call, Call::Forward(Forward { request: Request::Http(it), .. }) if !it.changes())
            && self.target == Target::AnyServer
            && self.wait.is_none()
            && self.sent_at + SLOW_MIN <= self.deadline
    }

    fn transfers_leadership(&self) -> bool {
        let Call::Forward(Forward { request: Request::Http(request), .. }) = &self.call else {
            return false;
        };
        request.route().kind == tribune_api::endpoint::Kind::LeaderTransfer
    }
}

impl Origin {
    /// The client request whose cancellation also cancels the call.
    const fn client(&self) -> Option<RequestId> {
        match self {
            Self::Client(id) | Self::Failover(id) | Self::ClusterKeys(id) => Some(*id),
            Self::Token(question) => question.client,
            Self::AclReplication(_)
            | Self::Federation { .. }
            | Self::KvReplication { .. }
            | Self::Proposals { .. }
            | Self::Sync(_)
            | Self::ReadCatalog(_)
            | Self::Poll(_)
            | Self::TokenWatch(_)
            | Self::LeaderWatch
            | Self::LeaderCheck(_)
            | Self::Findings(_)
            | Self::Exchange(..)
            | Self::Keyring(..)
            | Self::Claim(_)
            | Self::Checkup(..)
            | Self::Meeting(_)
            | Self::Recovery
            | Self::RecoveryFollower(_)
            | Self::Namesake
            | Self::Move(..)
            | Self::Comparison(..)
            | Self::Notice
            | Self::GossipKeys(_)
            | Self::Removal => None,
        }
    }
}

/// The minimum pause after all servers have failed. Jitter makes it up to twice as long.
const RETRY: Duration = Duration::from_millis(50);

/// With the default settings, a connection reports a silent server sooner, and a server that it knows no leader.
const SLOW_MIN: Duration = Duration::from_secs(5);

/// The minimum pause if the servers know no leader.
const ELECTION_PAUSE: Duration = Duration::from_millis(250);

/// A question to the servers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Question {
    /// `None`: no request waits for the answer.
    pub(crate) client: Option<RequestId>,
    pub(crate) token: Option<Digest>,
    pub(crate) asked: Instant,
}

/// The purpose of a [`Call::Meet`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Errand {
    /// This agent looks for its own id at this address.
    Own(SocketAddr),
    /// This server shows each reply to the next of these addresses, from the last to the first.
    Introduction(Box<Meeting>, Vec<SocketAddr>),
}

#[cfg(test)]
mod tests;
