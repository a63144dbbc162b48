//! One agent: its components, and the events that pass between them.

mod access;
mod cache;
mod direct;
mod findings;
mod forward;
mod identity;
mod leave;
mod members;
mod news;
mod stats;
mod timing;
mod track;

use std::collections::BTreeSet;
use std::sync::Arc;

use tribune_acl::Caller;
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
use self::timing::Timing;
use crate::client::home::Home;
use crate::client::lookups::Lookups;
use crate::client::shared_query::SharedQueries;
use crate::client::tokens::Tokens;
use crate::common::copies::Copies;
use crate::common::files::Files;
use crate::common::incarnation::ClientMoves;
use crate::common::local::LocalSync;
use crate::common::membership::Membership;
use crate::common::membership::claims::Claims;
use crate::common::membership::user_event::UserEvents;
use crate::common::problems::Problems;
use crate::contract::call::Call;
use crate::contract::config::Config;
use crate::contract::event::Event;
use crate::contract::formats::Formats;
use crate::contract::input::Input;
use crate::contract::output::Output;
use crate::contract::reply::Reply;
use crate::contract::start::{LogState, Start, Started};
use crate::cx::calls::{CallResult, Origin, Target};
use crate::cx::pending::{PendingOperatorCall, PendingRead, ServerRequest};
use crate::cx::{Cx, TRAVEL_MAX};
use crate::server::Server;
use crate::server::recovery_check::RecoveryCheck;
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
    recovery: RecoveryCheck,
    home: Home,
    /// The moves of a client agent.
    moves: ClientMoves,
    backlog: identity::Backlog,
    events: UserEvents,
    tokens: Tokens,
    problems: Problems,
    news: News,
    /// The local views of a client agent.
    lookups: Lookups,
    saving: cache::SavedCacheState,
    shared_queries: SharedQueries,
    /// The services and checks of this agent.
    local: LocalSync,
    /// `None` until the agent leaves or stops.
    leave: Option<Leave>,
    /// `None`: a client agent.
    server: Option<Box<Server>>,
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

impl Agent {
    /// Starts an agent that continues where `restored` ends.
    #[doc(hidden)]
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
        match (log, &mut agent.server) {
            (LogState::Incomplete(lost), Some(server)) => {
                server.consensus_mut().update(&mut agent.cx, |raft, _| raft.begin_repair(lost));
            }
            (LogState::Damaged, Some(server)) => server.consensus_mut().on_log_lost(),
            (LogState::Complete, _) | (_, None) => {}
        }
        if let Some(entropy) = entropy {
            agent.enable_receipts(entropy);
        }
        let answers = cache.map(|it| agent.enable_cache(it));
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
        let (home, moves) = (Home::new(&mut cx, &identity), ClientMoves::new(&mut cx, &identity));
        let mut local = LocalSync::new(cx.config(), (files, services, checks), seed, now);
        let is_server = cx.config().server;
        let news = News::new(&cx, &store, &raft);
        let server = is_server.then(|| {
            Box::new(Server::new(&mut cx, &mut local, (store, raft), &identity, recover, seed))
        });
        let configured = cx.directory.member_address(cx.config().id.into());
        let former =
            if is_server { configured.and_then(|it| it.parse().ok()) } else { moves.address() };
        let mut this = Self {
            copies: Copies::new(&cx, Rng::stream(seed, "run").draw(), former),
            recovery: RecoveryCheck::default(),
            home,
            moves,
            backlog: identity::Backlog::default(),
            membership: Membership::new(&cx, pool_seeds),
            claims: Claims::default(),
            events: UserEvents::default(),
            tokens: Tokens::default(),
            problems: Problems::default(),
            news,
            lookups: Lookups::default(),
            saving: cache::SavedCacheState::default(),
            shared_queries: SharedQueries::default(),
            local,
            leave: None,
            server,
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
        match Timing::of(&input) {
            Timing::WhileActing if !self.is_acting() => return self.postpone(input),
            Timing::WhileActing | Timing::AtOnce => self.cx.advance(now),
            Timing::BetweenSteps => {}
        }
        let Self { cx, membership, local, server, .. } = self;
        match input {
            Input::Request { id, call, wait_max, order } => self.request(id, call, wait_max, order),
            Input::Cancel(id) => self.cancel(id),
            Input::Tolerated(text) => cx.tolerate(text),
            Input::DnsUsed => cx.is_dns_used = true,
            Input::Packet { pool, from, packet } => {
                membership.on_packet(now, pool, from, packet);
                if server.is_none() {
                    self.lookups.on_packet(cx, (membership, local.services()));
                }
            }
            Input::KeyringExecuted { pool, id, outcome } => match server {
                Some(server) => server.on_keyring_executed(cx, membership, (pool, id), outcome),
                None => membership.on_keyring_executed(now, pool, id, outcome),
            },
            Input::Response { id, result } => cx.on_response(id, result),
            Input::Call { id, peer, call } => self.on_call(id, &peer, call),
            Input::Security(security) => {
                membership.set_security(now, &security);
                cx.set_security(*security);
            }
            Input::Checked { run, outcome } => match server {
                Some(server) if run.is_external() => server.checked(cx, membership, run, &outcome),
                _ => local.checked(now, run, outcome),
            },
            Input::Engine(report) => local.on_engine(now, *report),
            Input::Saved(change) => local.saved(cx, change),
            Input::SaveFailed(reason) => local.save_error = Some(reason),
            Input::Stop => self.stop(),
            Input::WallClock(wall) => self.on_wall_clock(now, wall),
            Input::Handshake { address, clusters } => self.home.on_handshake(cx, address, clusters),
            Input::Denied { peer, what } => cx.on_denied(peer, what),
            Input::ListLimit(len_max) => local.list_len_max = len_max,
            Input::Missed(services) => self.lookups.on_missed(services),
            Input::AnswersChanged(change) => self.saving.on_answers_changed(change),
            Input::CacheSaved(result) => self.end_cache_save(result),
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
            | Input::SnapshotDamaged { .. }
            | Input::Persisted(_)
            | Input::NoSpace(_)
            | Input::Space
            | Input::SnapshotSaved { .. }) => {
                if let Some(server) = server {
                    server.handle(cx, local, input);
                }
            }
        }
    }

    fn on_wall_clock(&mut self, now: Instant, wall: WallTime) {
        self.detect_stall(now);
        if !self.cx.follow_clock(now, wall) {
            return;
        }
        if let Some(server) = &mut self.server {
            return server.on_clock_set(&mut self.cx, &mut self.membership);
        }
        self.lookups.follow_clock(&self.cx);
        self.saving.on_clock_set();
    }

    /// Handles all timeouts that are due at `now`.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.cx.advance(now);
        self.handle_identity_timeout();
        if !self.is_acting() {
            return self.cx.handle_call_timeout();
        }
        let Self { cx, membership, events, local, leave, server, .. } = self;
        if let Some(server) = server {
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
        if let Some(server) = server {
            server.handle_timeout(cx, membership, local, leave.is_some());
        } else {
            self.moves.handle_timeout(cx, local);
            self.home.handle_timeout(cx, membership);
            self.lookups.handle_timeout(cx);
            self.shared_queries.handle_timeout(cx);
        }
        self.advance_leave();
    }

    /// When [`handle_timeout`](Self::handle_timeout) has to be called.
    pub fn poll_timeout(&self) -> Instant {
        if !self.is_acting() {
            return self.cx.poll_call_timeout().min(self.copies.poll_timeout());
        }
        let leave = self.leave.as_ref().map_or(Instant::NEVER, Leave::poll_timeout);
        let role = match &self.server {
            Some(server) => server.poll_timeout(),
            None => self
                .lookups
                .poll_timeout()
                .min(self.shared_queries.poll_timeout())
                .min(self.moves.poll_timeout())
                .min(self.home.poll_timeout())
                .min(self.poll_cache_timeout())
                .min(self.tokens.poll_timeout(&self.cx)),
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
            if let Some(server) = &self.server {
                server.check_invariants(&self.cx);
            }
        }
        let mut output = self.cx.pop_output().or_else(|| self.poll_job())?;
        if let Output::Stop { cache, .. } = &mut output {
            *cache = self.last_cache_job().map(Box::new);
        }
        Some(output)
    }

    /// The next work for another thread.
    fn poll_job(&mut self) -> Option<Output> {
        match &mut self.server {
            Some(server) => server.poll_hash_job().map(|it| Output::Hash(it.into())),
            None => self.due_cache_job().map(|it| Output::SaveCache(it.into())),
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
        while let Some(output) = self.server.as_mut().and_then(|it| it.poll_raft()) {
            if matches!(output, raft::Output::Send { .. }) && self.withholds_raft_messages() {
                continue;
            }
            // No component reacts to these, and most steps have no others.
            let is_passed_on =
                matches!(output, raft::Output::Persist(_) | raft::Output::Send { .. });
            any |= !is_passed_on || self.leave.is_some();
            let Self { cx, membership, local, server, .. } = self;
            if let Some(server) = server {
                server.on_raft(cx, membership, local, output);
            }
            self.advance_leave();
        }
        while let Some(request) = self.local.poll(&mut self.cx) {
            any = true;
            match &mut self.server {
                Some(server) => server.sync(&mut self.cx, &mut self.local, request),
                None => self.local.call_server(&mut self.cx, request),
            }
        }
        for pool in [PoolKind::Lan, PoolKind::Wan] {
            while let Some(event) = self.membership.poll(&mut self.cx, pool) {
                any = true;
                self.on_pool_event(pool, event);
            }
        }
        if let Some(server) = &mut self.server {
            any |= server.review_servers(&mut self.cx, &mut self.membership, &mut self.local);
            any |= server.advance_locks(&mut self.cx);
            server.repeat_early_comparison(&self.cx, &mut self.local);
            server.send_queued(&mut self.cx);
        }
        while let Some(result) = self.cx.poll_call_result() {
            any = true;
            self.on_call_result(result);
        }
        if self.server.is_none() {
            self.lookups.advance(&mut self.cx, (&self.membership, self.local.services()));
            self.tokens.advance(&mut self.cx);
            self.review_restored_tokens();
            any |= self.cx.has_call_result();
        }
        any
    }

    /// Announces in the member tags what has changed about this agent.
    fn announce(&mut self) {
        if let Some(server) = &mut self.server {
            let leaves = self.leave.as_ref().is_some_and(Leave::is_permanent);
            server.announce(&mut self.cx, &mut self.membership, leaves);
            self.news.follow(&self.cx, server, &mut self.membership, &mut self.local);
        } else if self.leave.is_none() {
            self.problems.announce(&self.cx, &mut self.membership, self.local.services(), |it| {
                self.tokens.status(it)
            });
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
        let Self { cx, membership, events, local, server, .. } = self;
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
            Call::Lock(call) if let Some(server) = server => {
                return server.wait_for_lock(cx, id, (call, None), wait_max);
            }
            Call::TrackedLock(call, mark) if let Some(server) = server => {
                return server.wait_for_lock(cx, id, (call, Some(mark)), wait_max);
            }
            Call::Lock(_) | Call::TrackedLock(..) => Err(Error::NotReady),
            Call::Confirm(token) => return self.confirm(id, token, wait_max),
            Call::ReloadAcl(settings) => return self.reload_acl(id, *settings),
            Call::Agent(AgentCall::Leave, caller) => return self.leave(id, &caller),
            Call::Agent(call, caller) => {
                let server = server.as_deref();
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
            Call::LookUp(_) if server.is_some() => Err(Error::NotReady),
            Call::LookUp(lookup) => return self.lookups.look_up(cx, id, *lookup),
            Call::Keyring(call) if let Some(server) = server => {
                return membership.query_keyring(cx, server.store().view(), id, call);
            }
            Call::Keyring(_) => Err(Error::ServersOnly),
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
        let misses_servers = || match &self.server {
            Some(server) => server.misses_servers(&self.cx),
            None => self.cx.directory.are_silent(|name| {
                let lan = self.membership.lan();
                lan.doubts(self.cx.now(), name)
                    || lan.member(name).is_some_and(|it| self.home.is_foreign(&self.cx, it.addr))
            }),
        };
        Ok(self.membership.is_alone(pool)? || pool == PoolKind::Lan && misses_servers())
    }

    /// Executes a request that needs the replicated state.
    fn start_request(&mut self, id: RequestId, request: ServerRequest) {
        match &mut self.server {
            Some(server) => server.start(&mut self.cx, &mut self.membership, id, request),
            // A client agent forwards these requests before they get here.
            None => self.cx.fail(id, Error::NotReady),
        }
    }

    /// Ends a request without a reply.
    fn cancel(&mut self, id: RequestId) {
        let id = self.cx.own_writes.as_mut().and_then(|it| it.remove(id)).unwrap_or(id);
        self.cx.pending.take(id);
        self.shared_queries.cancel(&mut self.cx, id);
        self.lookups.cancel(id);
        self.events.cancel(id);
        self.membership.cancel(id);
        if let Some(server) = &mut self.server {
            server.cancel(id);
        }
    }

    /// Executes a call of another agent. Client agents answer only members of their pool.
    fn on_call(&mut self, id: IncomingId, peer: &Peer, call: rpc::Call) {
        let Self { cx, membership, server, .. } = self;
        let result = match (call, server) {
            (call, _) if !cx.admits(peer, call.route()) => Err(RpcError::Denied),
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
        if is_answer && matches!(target, Target::AnyServer | Target::Server(_)) {
            self.saving.allow_saves();
        }
        let Self { cx, membership, local, leave, server, .. } = self;
        match (origin, server) {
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
            (Origin::Token(question), _) => {
                let response = result
                    .and_then(rpc::Reply::into_response)
                    .map_err(|it| cx.client_error(&target, it));
                self.tokens.on_response(cx, question, response);
            }
            (Origin::TokenWatch(it), _) => self.tokens.on_watched(cx, it, result),
            (Origin::Findings(name), _) => self.problems.on_reply(&name, result.ok()),
            (Origin::Sync(id), _) => {
                match &result {
                    Ok(rpc::Reply::Committed(all)) if let [Ok(it)] = &all[..] => {
                        self.lookups.on_write(cx.now(), it.index);
                    }
                    Ok(_) | Err(_) => self.lookups.on_answer(None),
                }
                local.on_sync_result(cx, id, result);
            }
            (Origin::Poll(it), _) => {
                self.lookups.on_result(cx, (membership, local.services()), it, result);
            }
            (Origin::ReadCatalog(id), _) => {
                if result.is_ok() {
                    self.moves.on_served(cx, local);
                }
                local.on_catalog_result(cx, id, result);
            }
            (Origin::Removal, _) => {
                if let Some(leave) = leave {
                    leave.on_removal(cx, result.and_then(rpc::Reply::into_response));
                }
                self.advance_leave();
            }
            (origin, Some(server)) => {
                let ended = CallResult { origin, target, result, was_slow };
                server.on_call_result(cx, membership, local, ended);
            }
            (origin, None) => unreachable!("a client agent has made a server's call: {origin:?}"),
        }
    }

    /// Leaves the datacenter, and then stops.
    fn leave(&mut self, id: RequestId, caller: &Caller) {
        let now = self.cx.now();
        let leave = self.leave.get_or_insert_with(|| Leave::new(now));
        leave.leave_permanently(&mut self.cx, id, caller.secret.as_deref().cloned());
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
            let consensus = self.server.as_mut().map(|it| it.consensus_mut());
            leave.advance(&mut self.cx, &mut self.membership, consensus);
        }
        self.leave.take_if(|it| it.has_failed());
    }

    /// Whether other agents should call another server.
    fn is_leaving(&self) -> bool {
        self.leave.is_some() || self.server.as_ref().is_some_and(|it| it.raft().is_halted())
    }

    /// The version of the [view](Self::view). It changes whenever the view does.
    pub fn version(&self) -> ViewVersion {
        let version = self.server.as_ref().map(|it| it.version()).unwrap_or_default();
        ViewVersion {
            coordinates: self.cx.directory.coordinates_version(),
            security: self.cx.security_version(),
            local_views: self.lookups.version(),
            is_leaving: self.is_leaving(),
            has_cluster: self.cx.origin.is_some(),
            orders_writes: self.cx.servers_order_writes(),
            ..version
        }
    }

    /// A snapshot of the agent, from which other threads answer requests.
    pub fn view(&self) -> View {
        let (cx, server) = (&self.cx, self.server.as_deref());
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
            local_views: if server.is_some() { None } else { self.lookups.shown(cx) },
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
        let server = self.server.as_ref().filter(|_| !self.recovery.is_open());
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
