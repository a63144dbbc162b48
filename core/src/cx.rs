//! What all components of an agent use: configuration, time, randomness, outputs, the clients that wait for
//! a reply, and calls to other agents.

pub(crate) mod calls;
pub(crate) mod deadlines;
pub(crate) mod directory;
pub(crate) mod leader_route;
pub(crate) mod local_writes;
pub(crate) mod outage;
pub(crate) mod own_writes;
pub(crate) mod pending;
pub(crate) mod rechecks;
pub(crate) mod stalls;
pub(crate) mod tolerated;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use tribune_acl::{Caller, Needs};
use tribune_api::acl;
use tribune_api::error::Error;
use tribune_api::operator::READ_REPLICA_TAG;
use tribune_api::plan::Context;
use tribune_base::bug;
use tribune_base::id::{ClusterId, ServerId};
use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_gossip::ORIGIN_TAG;
use tribune_state::Format;
use tribune_state::receipt::Mark;

use self::calls::{CallResult, Calls, Origin, Target};
use self::directory::ServerDirectory;
use self::own_writes::{Next, OwnWrites};
use self::pending::{Pending, PendingRequests};
use self::stalls::Stalls;
use self::tolerated::Tolerated;
use crate::contract::config::Config;
use crate::contract::event::Event;
use crate::contract::formats::Formats;
use crate::contract::output::Output;
use crate::contract::reply::Reply;
use crate::contract::security::Security;
use crate::view::moved_start;
use crate::view::render::RequestId;
use crate::wire::message::ServerMessage;
use crate::wire::rpc::{self, Call, CallId, Forward, Peer, Recipient, Request, Route, RpcError};

/// The context of a step of the agent.
#[derive(Debug)]
pub(crate) struct Cx {
    config: Config,
    now: Instant,
    /// Whether the components may have events for each other, because there was an input.
    is_unsettled: bool,
    outputs: VecDeque<Output>,
    /// For timers and load balancing. The shell draws ids and secrets from the operating system.
    pub(crate) rng: Rng,
    pub(crate) pending: PendingRequests,
    pub(crate) directory: ServerDirectory,
    pub(crate) formats: Formats,
    /// The first id of this agent's cluster, if it has one.
    pub(crate) origin: Option<ClusterId>,
    /// Whether this server must not get a vote.
    pub(crate) is_read_replica: bool,
    /// `None`: the shell has given no entropy for them.
    pub(crate) own_writes: Option<OwnWrites>,
    pub(crate) stalls: Stalls,
    calls: Calls,
    tolerated: Tolerated,
    /// Whether a client has asked this agent over DNS for a service or a node.
    pub(crate) is_dns_used: bool,
    security: Security,
    /// The number of changes of `security`, of the settings of requests and of the wall clock.
    security_version: u64,
    /// The number of calls and messages that their senders were not allowed to send.
    denied_count: u64,
    /// Whether the servers refuse this agent.
    is_evicted: bool,
}

impl Cx {
    pub(crate) fn new(
        config: Config,
        formats: Formats,
        rng: Rng,
        calls_rng: &mut Rng,
        now: Instant,
    ) -> Self {
        Self {
            directory: ServerDirectory::new(&config.datacenter, now, calls_rng),
            calls: Calls::new(calls_rng.draw()),
            security: Security::default(),
            origin: None,
            is_read_replica: false,
            own_writes: None,
            stalls: Stalls::default(),
            security_version: 0,
            denied_count: 0,
            is_evicted: false,
            config,
            formats,
            now,
            is_unsettled: true,
            outputs: VecDeque::new(),
            rng,
            pending: PendingRequests::default(),
            tolerated: Tolerated::default(),
            is_dns_used: false,
        }
    }

    pub(crate) const fn config(&self) -> &Config {
        &self.config
    }

    /// The member tags that this agent has in all its pools.
    pub(crate) fn tags(&self) -> BTreeMap<String, String> {
        let mut tags = self.config.tags(self.formats);
        tags.extend(self.origin.map(|it| (ORIGIN_TAG.to_owned(), it.to_string())));
        if self.is_read_replica {
            tags.insert(READ_REPLICA_TAG.to_owned(), "1".to_owned());
        }
        tags
    }

    pub(crate) const fn security(&self) -> &Security {
        &self.security
    }

    pub(crate) const fn security_version(&self) -> u64 {
        self.security_version
    }

    /// Makes the shell publish the view and the clusters again.
    pub(crate) const fn renew_view(&mut self) {
        self.security_version += 1;
    }

    pub(crate) fn set_security(&mut self, security: Security) {
        Arc::make_mut(&mut self.config.context).cluster_keys = security.cluster_keys.clone();
        self.security = security;
        self.security_version += 1;
    }

    /// Whether a peer may send a call or a message. Reports a refusal.
    pub(crate) fn admits(&mut self, peer: &Peer, route: Route<'_>) -> bool {
        let is_allowed = route.admits(peer);
        if !is_allowed {
            self.on_denied(peer.clone(), route.name);
        }
        is_allowed
    }

    pub(crate) fn on_denied(&mut self, peer: Peer, what: &'static str) {
        self.denied_count += 1;
        self.event(Event::PeerDenied { peer, what, count: self.denied_count });
    }

    pub(crate) const fn now(&self) -> Instant {
        self.now
    }

    /// The wall-clock time. It may jump in both directions, so timeouts use [`Self::now`].
    pub(crate) fn wall(&self) -> WallTime {
        self.config.started + self.now.since_start()
    }

    /// Begins a step if the wall clock, which shows `wall` at `now`, was set. Returns whether it was.
    pub(crate) fn follow_clock(&mut self, now: Instant, wall: WallTime) -> bool {
        let moved = moved_start(self.config.started, now, wall).filter(|_| !bug!(A16));
        let Some(started) = moved else { return false };
        self.advance(now);
        self.config.started = started;
        self.security_version += 1;
        true
    }

    /// Begins a step.
    pub(crate) fn advance(&mut self, now: Instant) {
        assert!(self.now <= now, "the time went back");
        self.now = now;
        self.is_unsettled = true;
    }

    /// Returns whether a step has begun since the last call.
    pub(crate) fn take_unsettled(&mut self) -> bool {
        std::mem::take(&mut self.is_unsettled)
    }

    pub(crate) fn push(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    pub(crate) fn event(&mut self, event: Event) {
        self.push(Output::Event(event));
    }

    /// Checks the permissions that `list` names. Reports what only the permissive mode permits.
    pub(crate) fn check(
        &mut self,
        caller: &Caller,
        list: impl Fn(&mut Needs<'_>),
    ) -> Result<(), Error> {
        caller.permissions.check(&list).map_err(|it| Error::Denied(caller.lacks(it)))?;
        if let Some(Err(denied)) = caller.enforced.as_ref().map(|it| it.check(list)) {
            self.tolerate(caller.lacks(denied));
        }
        Ok(())
    }

    /// Reports a request that only the permissive mode permits.
    pub(crate) fn tolerate(&mut self, text: String) {
        self.outputs.extend(self.tolerated.add(self.now, text).map(Output::Event));
    }

    /// The settings of access control.
    pub(crate) fn acl(&self) -> &acl::Settings {
        &self.config.context.acl
    }

    /// The same settings, for a change that the next view shows.
    pub(crate) fn acl_mut(&mut self) -> &mut acl::Settings {
        &mut self.context_mut().acl
    }

    /// The settings of requests, for a change that the next view shows.
    pub(crate) fn context_mut(&mut self) -> &mut Context {
        self.security_version += 1;
        Arc::make_mut(&mut self.config.context)
    }

    pub(crate) fn has_output(&self) -> bool {
        !self.outputs.is_empty()
    }

    pub(crate) fn pop_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Replies to a client.
    pub(crate) fn reply(&mut self, id: RequestId, reply: impl Into<Reply>) {
        self.finish(id, Ok(reply));
    }

    /// Tells a client why its request failed.
    pub(crate) fn fail(&mut self, id: RequestId, error: Error) {
        self.finish(id, Err::<Reply, _>(error));
    }

    /// Replies to a client with a result.
    pub(crate) fn finish(&mut self, id: RequestId, result: Result<impl Into<Reply>, Error>) {
        self.conclude(id, result.map(Into::into).map_err(|it| self.cause(it)));
    }

    fn conclude(&mut self, id: RequestId, mut result: Result<Reply, Error>) {
        let now = (self.now, self.wall());
        let writes = self.own_writes.as_mut();
        if let Some(id) = writes.map_or(Some(id), |it| it.on_result(now, id, &mut result)) {
            self.push(Output::Reply { id, result });
        }
    }

    /// The mark for the next changes of this client agent's own rows.
    pub(crate) fn mark_sync(&mut self) -> Option<Mark> {
        let knows_servers =
            self.directory.own_servers().any(|(_, it)| it.is_alive() && !it.tags().fresh);
        let wall =
            (knows_servers && self.keeps_receipts(&Recipient::AnyServer)).then(|| self.wall())?;
        self.own_writes.as_mut().map(|it| it.mark_sync(wall))
    }

    /// The next thing that is due for a write of this agent's clients.
    pub(crate) fn poll_own_write(&mut self) -> Option<Next> {
        self.own_writes.as_ref().filter(|it| it.poll_timeout() <= self.now)?;
        let now = (self.now, self.wall());
        self.own_writes.as_mut()?.poll(now)
    }

    /// The newest format that this agent and all running servers of its datacenter support.
    pub(crate) fn announced_format(&self) -> Format {
        let running = self.directory.own_servers().filter(|(_, it)| it.is_alive());
        running.map(|(_, it)| it.tags().format).fold(self.formats.max(), Format::min)
    }

    /// Whether the servers that a request goes to announce that they keep receipts.
    pub(crate) fn keeps_receipts(&self, recipient: &Recipient) -> bool {
        match recipient {
            // The leader does not add a server that is too old, so that one stays without a log.
            Recipient::AnyServer => self.directory.own_servers().all(|(_, it)| {
                Format::SECOND <= it.tags().format || !it.is_alive() || it.tags().fresh
            }),
            Recipient::Datacenter(name) => {
                let next = self.directory.pick_in(self.now, name, &BTreeSet::new());
                let next = next.and_then(|(id, _)| self.directory.get(id));
                next.is_none_or(|it| Format::SECOND <= it.tags().format)
            }
            Recipient::Leader | Recipient::Agent(_) => false,
        }
    }

    /// Whether all running servers of this datacenter refuse a write that a later one has superseded.
    pub(crate) fn servers_order_writes(&self) -> bool {
        self.directory.own_servers().all(|(_, it)| it.tags().orders_writes || !it.is_alive())
    }

    /// The error that names the cause of a failure. An evicted agent finds neither servers nor a leader.
    pub(crate) fn cause(&self, error: Error) -> Error {
        let is_cut_off = matches!(error, Error::NoServers | Error::NoClusterLeader);
        if self.is_evicted && is_cut_off { Error::Evicted } else { error }
    }

    pub(crate) const fn is_evicted(&self) -> bool {
        self.is_evicted
    }

    /// Until when a request waits for a leader. An agent that has forwarded it waits for `wait_max`. It can
    /// then call another server, which may know a leader.
    pub(crate) fn leader_deadline(&self, wait_max: Option<Duration>) -> Instant {
        let hold_max = self.config.hold_max;
        self.now + wait_max.map_or(hold_max, |it| it.min(hold_max / 2))
    }

    /// When a request stops that waits for `wait`. An agent that has forwarded it waits for `wait_max`, and the
    /// response must reach that agent in time.
    pub(crate) fn wait_deadline(&self, wait: Duration, wait_max: Option<Duration>) -> Instant {
        self.now + wait_max.map_or(wait, |it| wait.min(it - TRAVEL_MAX.min(it / 4)))
    }

    /// Sends a message to another server of this datacenter, if its address is known.
    pub(crate) fn send(&mut self, to: ServerId, message: ServerMessage) {
        if let Some(to) = self.directory.address(to).cloned() {
            self.push(Output::Send { to, message });
        }
    }

    /// Calls another agent. A [`CallResult`] for `origin` follows by `deadline`.
    pub(crate) fn call(&mut self, call: Call, target: Target, origin: Origin, deadline: Instant) {
        self.with_calls(|calls, now, servers| {
            calls.start(now, servers, call, target, origin, (Duration::ZERO, deadline));
        });
    }

    /// Calls another agent in the name of a client's request, which may block there for `wait`.
    fn call_for(&mut self, id: RequestId, forward: Forward, wait: Duration, target: Target) {
        let travel_max = if target == Target::AnyServer { SERVER_TRAVEL_MAX } else { TRAVEL_MAX };
        let deadline = self.now + self.config.wait_max(&forward.request, wait) + travel_max;
        self.with_calls(|calls, now, servers| {
            let (call, origin) = (Call::Forward(forward), Origin::Client(id));
            calls.start(now, servers, call, target, origin, (wait, deadline));
        });
    }

    /// Forwards a request to another datacenter, where it may take `wait`.
    pub(crate) fn call_datacenter(
        &mut self,
        name: &str,
        request: Request,
        wait: Duration,
        origin: Origin,
    ) {
        let recipient = Recipient::Datacenter(name.to_owned());
        let call = Call::Forward(Forward { request, recipient });
        self.call(call, Target::Datacenter(name.into()), origin, self.now + wait + TRAVEL_MAX);
    }

    /// Forwards a client's request to another agent, where it may block for `wait`.
    /// `address_of` finds an agent of this datacenter that is alive.
    pub(crate) fn forward(
        &mut self,
        id: RequestId,
        forward: Forward,
        wait: Duration,
        address_of: impl FnOnce(&str) -> Option<SocketAddr>,
    ) {
        let target = match &forward.recipient {
            there @ Recipient::Datacenter(_)
                if matches!(forward.request, Request::Tracked(_))
                    && !self.keeps_receipts(there) =>
            {
                return self.fail(id, Error::NeedsUpgrade);
            }
            Recipient::Datacenter(name) => Target::Datacenter(name.as_str().into()),
            Recipient::Leader => Target::Leader,
            Recipient::AnyServer if self.directory.knows_own_server() => Target::AnyServer,
            Recipient::AnyServer => return self.fail(id, Error::NoServers),
            Recipient::Agent(name) => {
                let Some(address) = address_of(name) else {
                    let text = format!("No agent with the name '{name}' is alive");
                    return self.fail(id, Error::not_found(text));
                };
                Target::Address(address)
            }
        };
        self.pending.wait(id, Pending::Forwarded, Instant::NEVER);
        self.call_for(id, forward, wait, target);
    }

    /// Calls any server in the name of a client's request, which may block there for `wait`.
    pub(crate) fn call_server(&mut self, id: RequestId, forward: Forward, wait: Duration) {
        self.call_for(id, forward, wait, Target::AnyServer);
    }

    /// Asks the server at `address` for its report, for a client.
    pub(crate) fn request_report(&mut self, id: RequestId, address: SocketAddr, request: Request) {
        let forward = Forward { request, recipient: Recipient::AnyServer };
        let deadline = self.now + self.config.wait_max(&forward.request, Duration::ZERO);
        self.pending.wait(id, Pending::Forwarded, Instant::NEVER);
        self.call(Call::Forward(forward), Target::Address(address), Origin::Client(id), deadline);
    }

    /// What a client is told about a call that failed.
    pub(crate) fn client_error(&self, target: &Target, error: RpcError) -> Error {
        let is_unreachable = matches!(
            error,
            RpcError::Unsent | RpcError::NotLeader | RpcError::ShuttingDown | RpcError::Overloaded
        );
        match target {
            Target::Datacenter(name)
                if is_unreachable && self.directory.retired().contains(&**name) =>
            {
                Error::Retired(name.to_string())
            }
            Target::Datacenter(name) if is_unreachable && 0 < self.directory.count(name) => {
                Error::DatacenterUnreachable
            }
            Target::Datacenter(_) if is_unreachable => Error::NoPathToDatacenter,
            Target::Address(_) if is_unreachable => Error::AgentUnreachable,
            Target::AnyServer
                if error == RpcError::Unsent && !self.directory.knows_own_server() =>
            {
                Error::NoServers
            }
            Target::Datacenter(_)
            | Target::Leader
            | Target::AnyServer
            | Target::Server(_)
            | Target::Address(_) => error.into(),
        }
    }

    pub(crate) fn on_response(&mut self, id: CallId, result: Result<rpc::Reply, RpcError>) {
        // New servers do not know the evictions of lost ones.
        let is_served = matches!(result, Ok(rpc::Reply::Node(_) | rpc::Reply::Committed(_)));
        let is_evicted = self.is_evicted && !is_served || matches!(result, Err(RpcError::Evicted));
        self.security_version += u64::from(is_evicted != self.is_evicted);
        self.is_evicted = is_evicted;
        self.with_calls(|calls, now, servers| calls.on_response(now, servers, id, result));
    }

    /// Gossip reports that a server has failed or left, or that another one has replaced it.
    pub(crate) fn on_server_failed(&mut self, id: ServerId) {
        self.with_calls(|calls, now, servers| calls.on_server_failed(now, servers, id));
    }

    /// Gossip reports a new server, or a new address of a server.
    pub(crate) fn on_server_joined(&mut self) {
        self.with_calls(|calls, now, servers| calls.on_server_joined(now, servers));
    }

    /// The leader hands its leadership over.
    pub(crate) fn on_leader_transfer(&mut self) {
        self.calls.on_leader_transfer();
    }

    /// Whether requests are in progress that end soon, unlike blocking queries. O(requests).
    pub(crate) fn is_busy(&self) -> bool {
        !self.pending.waiting(Pending::ends_soon).is_empty()
            || self.calls.has_client_write()
            || self.own_writes.as_ref().is_some_and(OwnWrites::is_recovering)
    }

    /// The leader has changed, or is no longer known.
    pub(crate) fn on_leader_changed(&mut self, leader: Option<ServerId>) {
        self.with_calls(|calls, now, servers| calls.on_leader_changed(now, servers, leader));
    }

    /// The number of calls so far that are faster at the leader.
    pub(crate) const fn leader_demand(&self) -> u64 {
        self.calls.route().demand
    }

    /// Sends those calls to this leader, or to none. The calls at the previous one go to another server.
    pub(crate) fn set_leader_route(&mut self, leader: Option<ServerId>) {
        self.with_calls(|calls, now, servers| calls.set_route(now, servers, leader));
    }

    /// The client no longer needs the result of its call.
    pub(crate) fn cancel_call(&mut self, client: RequestId) {
        self.with_calls(|calls, _, _| calls.cancel(client));
    }

    /// Whether a call has ended.
    pub(crate) fn has_call_result(&self) -> bool {
        self.calls.has_result()
    }

    /// The next call that has ended.
    pub(crate) fn poll_call_result(&mut self) -> Option<CallResult> {
        self.calls.poll_result()
    }

    pub(crate) fn handle_timeout(&mut self) {
        self.outputs.extend(self.tolerated.handle_timeout(self.now).into_iter().map(Output::Event));
        self.directory.handle_timeout(self.now, &mut self.rng);
        self.handle_call_timeout();
    }

    pub(crate) fn handle_call_timeout(&mut self) {
        self.with_calls(|calls, now, servers| calls.handle_timeout(now, servers));
    }

    pub(crate) fn poll_call_timeout(&self) -> Instant {
        self.calls.poll_timeout()
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.calls
            .poll_timeout()
            .min(self.directory.poll_timeout())
            .min(self.pending.poll_timeout())
            .min(self.own_writes.as_ref().map_or(Instant::NEVER, OwnWrites::poll_timeout))
            .min(self.tolerated.poll_timeout())
    }

    pub(crate) fn call_origin(&self, id: CallId) -> Option<&Origin> {
        self.calls.origin(id)
    }

    fn with_calls(&mut self, act: impl FnOnce(&mut Calls, Instant, &mut ServerDirectory)) {
        act(&mut self.calls, self.now, &mut self.directory);
        self.outputs.extend(self.calls.take_outputs());
    }
}

/// How long a request and its response may travel to another datacenter and back.
pub(crate) const TRAVEL_MAX: Duration = Duration::from_secs(2);

/// The same for a client agent and its server. The server's own calls end before that, so its error arrives
/// in time.
const SERVER_TRAVEL_MAX: Duration = Duration::from_secs(3);
