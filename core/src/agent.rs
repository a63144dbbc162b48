//! One agent: its components, and the events that pass between them.

mod access;
mod direct;
mod findings;
mod forward;
mod identity;
mod leave;
mod members;
mod news;
mod role;
mod stats;
mod timing;
mod track;

use std::collections::BTreeSet;
use std::sync::Arc;

use tribune_api::agent::{AgentCall, NodeFacts};
use tribune_api::error::Error;
use tribune_base::bug;
use tribune_base::id::{ClusterId, ServerId, Term};
use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_local::{CheckDefinition, LocalServices, PersistedFile, ServiceDefinition};
use tribune_raft as raft;
use tribune_state::{Format, Snapshot, Store};

use self::leave::Leave;
use self::news::News;
use self::role::Role;
use self::timing::Timing;
use crate::client::Client;
use crate::common::copies::Copies;
use crate::common::files::Files;
use crate::common::local::LocalSync;
use crate::common::membership::Membership;
use crate::common::membership::claims::Claims;
use crate::common::membership::user_event::UserEvents;
use crate::contract::call::Call;
use crate::contract::config::Config;
use crate::contract::event::Event;
use crate::contract::formats::Formats;
use crate::contract::input::Input;
use crate::contract::output::Output;
use crate::contract::reply::Reply;
use crate::contract::start::{LogState, RestoredAnswers, Start};
use crate::cx::calls::{CallResult, Origin, Target};
use crate::cx::pending::{PendingOperatorCall, PendingRead, ServerRequest};
use crate::cx::{Cx, TRAVEL_MAX};
use crate::server::Server;
use crate::view::render::RequestId;
use crate::view::{View, ViewVersion};
use crate::wire::pool_kind::PoolKind;
use crate::wire::rpc::{self, IncomingId, Peer, RpcError};
use crate::wire::tracking::WriteOrder;

/// One agent of a datacenter: a server, or a client agent. See the [crate documentation](crate) for the
/// contract.
#[derive(Debug)]
pub struct Agent {
    /// The context that all components share.
    cx: Cx,
    /// The gossip pools.
    membership: Membership,
    claims: Claims,
    copies: Copies,
    backlog: identity::Backlog,
    events: UserEvents,
    news: News,
    /// The services and checks of this agent.
    local: LocalSync,
    /// `None` until the agent leaves or stops.
    leave: Option<Leave>,
    role: Role,
}

/// The data that an agent reads from its disk and its configuration when it starts.
#[derive(Debug, Default)]
pub struct Restored {
    /// The state in the newest snapshot.
    pub store: Store,
    /// The log, and the metadata of the snapshot.
    pub raft: raft::Restored,
    /// The servers that remain after a quorum was lost permanently. This server has a log and is one of them.
    pub recover: Option<raft::Configuration>,
    /// The services and checks that clients have registered, and the files of [`identity`](crate::wire::identity).
    pub files: Vec<PersistedFile>,
    /// The services in the configuration.
    pub services: Vec<ServiceDefinition>,
    /// The checks in the configuration.
    pub checks: Vec<CheckDefinition>,
}

/// The result of [`Agent::start`].
#[derive(Debug)]
pub struct Started {
    /// The agent.
    pub agent: Agent,
    /// `None`: it saves no cache.
    pub answers: Option<RestoredAnswers>,
}

impl Agent {
    /// Starts an agent that continues where `restored` ends.
    pub fn start(mut config: Config, restored: Restored, start: Start<'_>) -> Started {
        let Start {
            seed,
            now,
            max_format,
            entropy,
            log,
            has_join_addresses,
            is_read_replica,
            security,
            cache,
        } = start;
        // The servers that begin a cluster are its voters, and have never had data.
        if is_read_replica || log == LogState::Damaged && !bug!(I32) {
            config.bootstrap_expect = 0;
        }
        let mut agent = Self::assemble(config, restored, seed, now, max_format, is_read_replica);
        if let Some(security) = security {
            agent.handle(now, Input::Security(Box::new(security)));
        }
        if has_join_addresses {
            agent.expect_join_addresses();
        }
        match (log, agent.role.server_mut()) {
            (LogState::Incomplete(lost), Some(server)) => {
                server.consensus_mut().begin_repair(&mut agent.cx, lost);
            }
            (LogState::Damaged, Some(server)) => server.consensus_mut().on_log_lost(),
            (LogState::Complete, _) | (_, None) => {}
        }
        if let Some(entropy) = entropy {
            agent.enable_receipts(entropy);
        }
        let nearby = (&agent.membership, agent.local.services());
        let answers = match (&mut agent.role, cache) {
            (Role::Client(client), Some(it)) => {
                Some(client.enable_cache(&mut agent.cx, nearby, it))
            }
            (Role::Server(_), _) | (_, None) => None,
        };
        Started { agent, answers }
    }

    /// Creates the components.
    pub(crate) fn assemble(
        config: Config,
        restored: Restored,
        seed: u64,
        now: Instant,
        cap: Format,
        is_read_replica: bool,
    ) -> Self {
        let Restored { store, raft, recover, mut files, services, checks } = restored;
        let mut rng = Rng::stream(seed, "node");
        let mut wan_rng = Rng::stream(seed, "wan");
        let pool_seeds = (rng.draw(), wan_rng.draw());
        let (formats, event) = Formats::new(cap, &store, &raft);
        let mut cx = Cx::new(config, formats, rng, &mut wan_rng, now);
        cx.is_read_replica = is_read_replica;
        event.into_iter().for_each(|it| cx.event(Event::Format(it)));
        let identity = Files::take(&mut files);

        let mut local = LocalSync::new(cx.config(), (files, services, checks), seed, now);
        let news = News::new(&cx, &store, &raft);
        let (role, former) = if cx.config().server {
            let server = Server::new(&mut cx, &mut local, (store, raft), &identity, recover, seed);
            let configured = cx.directory.member_address(cx.config().id.into());
            (Role::Server(server.into()), configured.and_then(|it| it.parse().ok()))
        } else {
            let client = Client::new(&mut cx, &identity);
            let former = client.moves.address();
            (Role::Client(client.into()), former)
        };
        let mut this = Self {
            copies: Copies::new(&cx, Rng::stream(seed, "run").draw(), former),
            backlog: identity::Backlog::default(),
            membership: Membership::new(&cx, pool_seeds),
            claims: Claims::default(),
            events: UserEvents::default(),
            news,
            local,
            leave: None,
            role,
            cx,
        };
        if this.cx.acl().is_explicit {
            this.local.on_tokens_changed(&this.cx);
        }
        this.follow_stored_mode();
        this.announce();
        this.ask_former_address(true);
        this.check_recovery();
        this
    }

    /// Processes one input. [`poll_output`](Self::poll_output) returns the consequences.
    pub fn handle(&mut self, now: Instant, input: Input) {
        self.detect_stall(now);
        match Timing::of(&input) {
            Timing::WhileActing if !self.is_acting() => return self.postpone(input),
            Timing::WhileActing | Timing::AtOnce => self.cx.advance(now),
            Timing::BetweenSteps => {}
        }
        let Self { cx, membership, local, role, .. } = self;
        match input {
            Input::Request { id, call, wait_max, order } => self.request(id, call, wait_max, order),
            Input::Cancel(id) => self.cancel(id),
            Input::Tolerated(text) => cx.tolerate(text),
            Input::DnsUsed => cx.is_dns_used = true,
            Input::Packet { pool, from, packet } => {
                membership.on_packet(now, pool, from, packet);
                match role {
                    Role::Client(it) => it.lookups.on_packet(cx, (membership, local.services())),
                    Role::Server(it) => it.on_packet(cx, pool),
                }
            }
            Input::KeyringExecuted { pool, id, outcome } => match role.server_mut() {
                Some(server) => server.on_keyring_executed(cx, membership, (pool, id), outcome),
                None => membership.on_keyring_executed(now, pool, id, outcome),
            },
            Input::Response { id, result } => cx.on_response(id, result),
            Input::Call { id, peer, call } => self.on_call(id, &peer, call),
            Input::Security(security) => {
                membership.set_security(now, &security);
                cx.set_security(*security);
            }
            Input::Checked { run, outcome } => match role.server_mut() {
                Some(server) if run.is_external() => server.checked(cx, membership, run, &outcome),
                _ => local.checked(now, run, outcome),
            },
            Input::Engine(report) => local.on_engine(now, *report),
            Input::Saved(change) => {
                local.saved(cx, change);
                self.advance_leave();
            }
            Input::SaveFailed(reason) => local.save_error = Some(reason),
            Input::Stop => self.stop(),
            Input::WallClock(wall) => self.on_wall_clock(now, wall),
            Input::Denied { peer, what } => cx.on_denied(peer, what),
            Input::ListLimit(len_max) => local.list_len_max = len_max,
            input @ (Input::Unchanged { .. }
            | Input::Rendered(_)
            | Input::Message { .. }
            | Input::CallCancelled(_)
            | Input::ConnectionClosed { .. }
            | Input::SnapshotRead { .. }
            | Input::SnapshotWritten { .. }
            | Input::SnapshotInstalled { .. }
            | Input::Probed(..)
            | Input::Damaged(_)
            | Input::Hashed(_)
            | Input::Handshake { .. }
            | Input::Missed(_)
            | Input::AnswersChanged(_)
            | Input::CacheSaved(_)
            | Input::SnapshotDamaged { .. }
            | Input::Persisted(_)
            | Input::NoSpace(_)
            | Input::Space
            | Input::SnapshotSaved { .. }) => match role {
                Role::Server(server) => server.handle(cx, local, input),
                Role::Client(client) => client.handle(cx, input),
            },
        }
    }

    fn on_wall_clock(&mut self, now: Instant, wall: WallTime) {
        if !self.cx.follow_clock(now, wall) {
            return;
        }
        match &mut self.role {
            Role::Server(server) => server.on_clock_set(&mut self.cx, &mut self.membership),
            Role::Client(client) => client.on_clock_set(&self.cx),
        }
    }

    /// Handles all timeouts that are due at `now`.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.detect_stall(now);
        self.cx.advance(now);
        self.handle_identity_timeout();
        if !self.is_acting() {
            return self.cx.handle_call_timeout();
        }
        let Self { cx, membership, events, local, leave, role, .. } = self;
        if let Role::Server(server) = role {
            server.handle_raft_timeout(cx);
        }
        local.handle_timeout(now);
        membership.handle_timeout(cx);
        self.claims.handle_timeout(cx, membership);
        cx.handle_timeout();
        while let Some((id, pending)) = cx.pending.take_overdue(now) {
            if local.save_error.is_none() && pending.waits_for_disk(local.services(), now) {
                let pause = cx.config().settle_max.max(Duration::from_millis(1));
                cx.pending.wait(id, pending, now + pause);
            } else {
                cx.finish(id, pending.expire(local.services(), local.save_error.as_deref()));
            }
        }
        events.handle_timeout(cx);
        match role {
            Role::Server(server) => server.handle_timeout(cx, membership, local, leave.is_some()),
            Role::Client(client) => client.handle_timeout(cx, membership, local),
        }
        self.advance_leave();
    }

    /// When [`handle_timeout`](Self::handle_timeout) has to be called.
    pub fn poll_timeout(&self) -> Instant {
        if !self.is_acting() {
            return self.cx.poll_call_timeout().min(self.copies.poll_timeout());
        }
        let leave = self.leave.as_ref().map_or(Instant::NEVER, Leave::poll_timeout);
        let role = match &self.role {
            Role::Server(server) => server.poll_timeout(),
            Role::Client(client) => client.poll_timeout(&self.cx),
        };
        let pools = self.membership.poll_timeout().min(self.events.poll_timeout());
        let pools = pools.min(self.claims.poll_timeout());
        self.cx
            .poll_timeout()
            .min(self.local.poll_timeout())
            .min(pools)
            .min(leave)
            .min(self.copies.poll_timeout())
            .min(role)
    }

    /// The next output. `None`: the caller can wait for the next input.
    pub fn poll_output(&mut self) -> Option<Output> {
        if !self.cx.has_output() && self.cx.take_unsettled() {
            self.settle();
            if let Role::Server(server) = &self.role {
                server.check_invariants(&self.cx);
            }
        }
        let mut output = self.cx.pop_output().or_else(|| self.poll_job())?;
        if let (Output::Stop { cache, .. }, Role::Client(client)) = (&mut output, &mut self.role) {
            *cache = client.last_cache_job(&self.cx, self.local.services()).map(Box::new);
        }
        Some(output)
    }

    /// The next work for another thread.
    fn poll_job(&mut self) -> Option<Output> {
        let is_acting = self.is_acting();
        match &mut self.role {
            Role::Server(server) => server.poll_hash_job().map(|it| Output::Hash(it.into())),
            Role::Client(client) => client
                .due_cache_job(&self.cx, self.local.services(), is_acting)
                .map(|it| Output::SaveCache(it.into())),
        }
    }

    /// Passes events between the components until there are none left. A component's output is never an
    /// output of the agent by itself.
    fn settle(&mut self) {
        for _ in 0..ROUNDS_MAX {
            if !self.settle_identity() || !self.pass_events() {
                return;
            }
        }
        panic!("the components of this agent cause events without an end");
    }

    /// Passes on the queued events, in a fixed order. Returns whether there were any.
    fn pass_events(&mut self) -> bool {
        let mut any = self.advance_writes();
        self.follow_stored_mode();
        self.announce();
        while let Some(output) = self.role.server_mut().and_then(Server::poll_raft) {
            if matches!(output, raft::Output::Send { .. }) && self.withholds_raft_messages() {
                continue;
            }
            // No component reacts to these, and most steps have no others.
            let is_passed_on =
                matches!(output, raft::Output::Persist(_) | raft::Output::Send { .. });
            any |= !is_passed_on || self.leave.is_some();
            if let Role::Server(server) = &mut self.role {
                server.on_raft(&mut self.cx, &mut self.membership, &mut self.local, output);
            }
            self.advance_leave();
        }
        while let Some(request) = self.local.poll(&mut self.cx) {
            any = true;
            match &mut self.role {
                Role::Server(server) => server.sync(&mut self.cx, &mut self.local, request),
                Role::Client(_) => self.local.call_server(&mut self.cx, request),
            }
        }
        for pool in [PoolKind::Lan, PoolKind::Wan] {
            while let Some(event) = self.membership.poll(&mut self.cx, pool) {
                any = true;
                self.on_pool_event(pool, event);
            }
        }
        if let Role::Server(server) = &mut self.role {
            any |= server.review_servers(&mut self.cx, &mut self.membership, &mut self.local);
            any |= server.advance_locks(&mut self.cx);
            server.repeat_early_comparison(&self.cx, &mut self.local);
            server.send_queued(&mut self.cx);
        }
        while let Some(result) = self.cx.poll_call_result() {
            any = true;
            self.on_call_result(result);
        }
        if let Role::Client(client) = &mut self.role {
            client.advance(&mut self.cx, &self.membership, &self.local);
            any |= self.cx.has_call_result();
        }
        any
    }

    /// Announces in the member tags what has changed about this agent.
    fn announce(&mut self) {
        let Self { cx, membership, local, leave, role, .. } = self;
        match role {
            Role::Server(server) => {
                server.announce(cx, membership, leave.as_ref().is_some_and(Leave::is_permanent));
                self.news.follow(cx, server, membership, local);
            }
            Role::Client(client) if leave.is_none() => client.announce(cx, membership, local),
            Role::Client(_) => {}
        }
    }

    /// Executes a call of a client, unless too many wait already.
    fn request(
        &mut self,
        id: RequestId,
        call: Call,
        wait_max: Option<Duration>,
        order: WriteOrder,
    ) {
        let Self { cx, membership, events, .. } = self;
        if cx.config().requests_max <= cx.pending.len() + events.len() + membership.request_count()
        {
            return cx.fail(id, Error::Overloaded);
        }
        let call = self.track(id, call, wait_max, order);
        self.execute(id, call, wait_max, order);
    }

    fn execute(
        &mut self,
        id: RequestId,
        call: Call,
        wait_max: Option<Duration>,
        order: WriteOrder,
    ) {
        let Self { cx, membership, events, local, role, .. } = self;
        let result = match call {
            Call::Write(write) => return self.write(id, write, None, wait_max),
            Call::Tracked(write, mark) => return self.write(id, write, Some(mark), wait_max),
            Call::Read { read, seen } => {
                let request = ServerRequest::Read(PendingRead::new(cx, read, seen, wait_max));
                return self.start_request(id, request);
            }
            Call::Operator { call, pretty, request } => {
                let leader_deadline = cx.leader_deadline(wait_max);
                let call = PendingOperatorCall { call, pretty, request, leader_deadline };
                return self.start_request(id, ServerRequest::OperatorCall(call));
            }
            Call::Lock(call) if let Role::Server(server) = role => {
                return server.wait_for_lock(cx, id, (call, None), wait_max);
            }
            Call::TrackedLock(call, mark) if let Role::Server(server) = role => {
                return server.wait_for_lock(cx, id, (call, Some(mark)), wait_max);
            }

            Call::Confirm(token) => return self.confirm(id, token, wait_max),
            Call::ReloadAcl(settings) => return self.reload_acl(id, *settings),
            Call::Agent(AgentCall::Leave, _) => return self.leave(id),
            Call::Agent(call, caller) => {
                let server = role.server();
                return local.call(cx, id, call, &caller, order, |cx, it| {
                    facts(cx, membership, server, it)
                });
            }
            Call::Reload(reload) => return local.reload(cx, id, *reload),
            Call::Join { pool, addrs } => return self.join(id, pool, addrs, None),
            Call::Rejoin { source, pool, addrs } => {
                return self.join(id, pool, addrs, Some(source));
            }
            Call::Events(list) => return events.list(cx, id, list),
            Call::Forward { forward, wait } => return self.forward(id, forward, wait),
            Call::LookUp(lookup) if let Role::Client(client) = role => {
                return client.lookups.look_up(cx, id, *lookup);
            }
            Call::Keyring(call) if let Role::Server(server) = role => {
                return membership.query_keyring(cx, server.store().view(), id, call);
            }
            Call::Keyring(_) => Err(Error::ServersOnly),
            Call::Lock(_) | Call::TrackedLock(..) | Call::LookUp(_) => Err(Error::NotReady),
            Call::NeedsRejoin { pool } => self.needs_rejoin(pool).map(Reply::NeedsRejoin),
            Call::Members { pool } => membership.shown_members(pool).map(Reply::Members),
            Call::Servers if cx.directory.take_shut_out() => Ok(Reply::Servers(Vec::new())),
            Call::Servers => Ok(Reply::Servers(membership.lan().answering_servers())),
            Call::ClusterKeys(address) => {
                let (target, origin) = (Target::Address(address), Origin::ClusterKeys(id));
                return cx.call(rpc::Call::ClusterKey, target, origin, cx.now() + TRAVEL_MAX);
            }
            Call::Stats => Ok(self.stats()),
            Call::Report(address) => return cx.request_report(id, address, rpc::Request::Report),
            Call::ReportFor(address, token) => {
                return cx.request_report(id, address, rpc::Request::ReportFor(token));
            }
            Call::ForceLeave { pool, node, prune } => {
                membership.force_leave(cx, pool, &node, prune)
            }
            Call::FireEvent(fire) => membership.fire(cx.now(), fire),
        };
        self.cx.finish(id, result);
    }

    fn needs_rejoin(&self, pool: PoolKind) -> Result<bool, Error> {
        let misses_servers = || match &self.role {
            Role::Server(server) => server.misses_servers(&self.cx),
            Role::Client(client) => client.misses_servers(&self.cx, &self.membership),
        };
        Ok(self.membership.is_alone(pool)? || pool == PoolKind::Lan && misses_servers())
    }

    /// Executes a request that needs the replicated state.
    fn start_request(&mut self, id: RequestId, request: ServerRequest) {
        match &mut self.role {
            Role::Server(server) => server.start(&mut self.cx, &mut self.membership, id, request),
            // A client agent forwards these requests before they get here.
            Role::Client(_) => self.cx.fail(id, Error::NotReady),
        }
    }

    /// Ends a request without a reply.
    fn cancel(&mut self, id: RequestId) {
        let id = self.cx.own_writes.as_mut().and_then(|it| it.remove(id)).unwrap_or(id);
        self.cx.pending.take(id);
        self.events.cancel(id);
        self.membership.cancel(id);
        match &mut self.role {
            Role::Server(server) => {
                self.cx.cancel_call(id);
                server.cancel(id);
            }
            Role::Client(client) => client.cancel(&mut self.cx, id),
        }
    }

    /// Executes a call of another agent. Client agents answer only members of their pool.
    fn on_call(&mut self, id: IncomingId, peer: &Peer, call: rpc::Call) {
        let Self { cx, membership, role, .. } = self;
        let result = match (call, role.server_mut()) {
            (call, _) if !cx.admits(peer, call.route()) => Err(RpcError::Denied),
            (rpc::Call::Keyring { .. }, _)
                if let rpc::Role::OtherDatacenter(name) = &peer.role
                    && cx.directory.retired().contains(&**name) =>
            {
                Err(RpcError::Denied)
            }
            (rpc::Call::Keyring { pool, query }, _) => membership.keyring_operation(pool, query),
            (rpc::Call::Exchange { pool, from, payload }, _) => {
                let reply = membership.on_exchange(cx, pool, from, payload);
                reply.ok_or(RpcError::Denied)
            }
            (rpc::Call::Meet(meeting), _) => self.on_meeting(peer, &meeting),
            (rpc::Call::Findings(node), _) if node != cx.config().name => Err(RpcError::Denied),
            (rpc::Call::Findings(_), _) => Ok(rpc::Reply::Findings(self.announced_findings())),
            (rpc::Call::Identify, Some(_)) => Ok(membership.identity(self.news.evictions(cx))),
            (call, Some(server)) => {
                return server.on_call(cx, membership, &mut self.local, (id, peer), call);
            }
            (_, None) => Err(RpcError::Denied),
        };
        self.cx.push(Output::Respond { to: id, result });
    }

    /// A call to another agent has ended.
    fn on_call_result(&mut self, ended: CallResult) {
        let CallResult { origin, target, result, was_slow } = ended;
        let is_answer = result.as_ref().err().is_none_or(|it| it.is_final());
        let Self { cx, membership, local, leave, role, .. } = self;
        if let Role::Client(client) = role
            && is_answer
            && matches!(target, Target::AnyServer | Target::Server(_) | Target::Leader)
        {
            client.saved_cache.allow_saves();
        }
        match (origin, role) {
            (Origin::Client(id), _) => self.on_forwarded(id, (&target, was_slow), result),
            (Origin::Exchange(pool, id), _) => {
                membership.exchanged(cx.now(), pool, id, result.ok());
            }
            (Origin::Keyring(pool, id), _) => membership.on_keyring_confirmed(cx, pool, id, result),
            (Origin::Claim(name), _) => self.on_claim_reply(&name, result.ok()),
            (Origin::Recovery, _) => self.on_recovery_reply(result.ok()),
            (Origin::RecoveryFollower(address), _) => {
                self.on_generation_reply(address, result.is_ok());
            }
            (Origin::Meeting(errand), _) => self.on_meeting_reply(errand, result.ok()),
            (Origin::ClusterKeys(id), _) => match result {
                Ok(rpc::Reply::ClusterKeys(keys)) => cx.reply(id, Reply::ClusterKeys(keys)),
                Ok(_) | Err(_) => cx.fail(id, Error::AgentUnreachable),
            },
            (Origin::Removal, _) => {
                if let Some(leave) = leave {
                    leave.on_removal(cx, result.and_then(rpc::Reply::into_response));
                }
                self.advance_leave();
            }
            (Origin::Findings(name), Role::Server(server)) => {
                server.on_findings(&name, result.ok());
            }
            (origin, Role::Server(server)) => {
                let ended = CallResult { origin, target, result, was_slow };
                server.on_call_result(cx, membership, local, ended);
            }
            (origin, Role::Client(client)) => {
                let ended = CallResult { origin, target, result, was_slow };
                client.on_call_result(cx, membership, local, ended);
            }
        }
    }

    /// Leaves the datacenter, and then stops.
    fn leave(&mut self, id: RequestId) {
        let now = self.cx.now();
        let leave = self.leave.get_or_insert_with(|| Leave::new(now));
        leave.leave_permanently(&mut self.cx, id);
        self.advance_leave();
    }

    /// Stops without leaving, so the other agents expect a restart.
    fn stop(&mut self) {
        let now = self.cx.now();
        self.leave.get_or_insert_with(|| Leave::new(now)).stop();
        self.advance_leave();
    }

    fn advance_leave(&mut self) {
        if let Some(leave) = &mut self.leave {
            let consensus = self.role.server_mut().map(Server::consensus_mut);
            let is_saved = self.local.services().is_saved();
            leave.advance(&mut self.cx, &mut self.membership, consensus, is_saved);
        }
        self.leave.take_if(|it| it.has_failed());
    }

    /// Whether other agents should call another server.
    fn is_leaving(&self) -> bool {
        self.leave.is_some() || self.role.server().is_some_and(|it| it.raft().is_halted())
    }

    /// The version of the [view](Self::view). It changes whenever the view does.
    pub fn version(&self) -> ViewVersion {
        let version = self.role.server().map(Server::version).unwrap_or_default();
        ViewVersion {
            coordinates: self.cx.directory.coordinates_version(),
            security: self.cx.security_version(),
            local_views: self.role.client().map_or(0, |it| it.lookups.version()),
            is_leaving: self.is_leaving(),
            has_cluster: self.cx.origin.is_some(),
            orders_writes: self.cx.servers_order_writes(),
            ..version
        }
    }

    /// A snapshot of the agent, from which other threads answer requests.
    pub fn view(&self) -> View {
        let (cx, server) = (&self.cx, self.role.server());
        View {
            context: Arc::clone(&cx.config().context),
            is_server: server.is_some(),
            is_leaving: self.is_leaving(),
            has_cluster: cx.origin.is_some(),
            orders_writes: cx.servers_order_writes(),
            started: cx.config().started,
            snapshot: server.map_or_else(Snapshot::default, |it| it.store().snapshot()),
            expired_changes: server.map(Server::expired_changes).unwrap_or_default(),
            logged: self.news.logged().cloned(),
            local_views: self.role.client().and_then(|it| it.lookups.shown(cx)),
            freshness: server.map(Server::freshness).unwrap_or_default(),
            tls: cx.security().tls,
            exclusion: self.news.exclusion(cx, server),
            term: server.map_or(Term(0), |it| it.raft().term()),
            leader_addr: server.and_then(|it| it.leader_address(cx)),
            peers: server.map_or_else(Arc::default, |_| cx.directory.voter_addresses()),
            coordinates: Arc::clone(cx.directory.coordinates()),
        }
    }

    /// The number of running agents in this datacenter.
    pub fn pool_size(&self) -> usize {
        self.membership.lan().live_count()
    }

    /// The agents whose connections the shell has to refuse.
    pub const fn evicted(&self) -> &Arc<BTreeSet<ServerId>> {
        self.news.evicted()
    }

    /// The ids that this server's cluster has had, the current one last. Client agents have only an
    /// [origin](Self::origin). A server has none until it has decided whether its recovery begins.
    pub fn clusters(&self) -> &[ClusterId] {
        let server = self.role.server().filter(|it| !it.is_recovery_open());
        server.map_or(&[], |it| &it.raft().configuration().clusters)
    }
}

/// The facts about this agent that the API shows.
fn facts(
    cx: &Cx,
    membership: &Membership,
    server: Option<&Server>,
    local: &LocalServices,
) -> NodeFacts {
    NodeFacts {
        members: membership.lan().shown_members(),
        members_wan: membership.shown_members(PoolKind::Wan).unwrap_or_default(),
        coordinate: membership.coordinate(),
        meta: local.config().meta.clone(),
        stats: stats::collect(cx, membership, server, local),
        ..cx.config().facts()
    }
}

/// More rounds than any input needs.
const ROUNDS_MAX: usize = 1_000;
