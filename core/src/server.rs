//! The server role of an agent: consensus, the replicated state, and what clients wait for there.
//!
//! ```text
//!   requests ──> reads, writes ──> consensus ──> replica ──> reads, writes ──> replies
//!                                     │              └─> leadership: what the leader does besides
//!                                     └─> other servers
//! ```
//!
//! # The work of the main thread
//!
//! Writes and heartbeats wait for this work, so it is in proportion to the change, or runs in short slices. After each
//! batch of entries:
//!
//! | Work | Grows with |
//! | --- | --- |
//! | applying the entries | the rows that they change. For a policy, also the distinct sets of policies and roles that include it |
//! | waking blocking queries, cache subscriptions and lock queues | the watchers of these rows |
//! | answering the requests that waited for the entries | these requests |
//! | checking watchers after a change of a token | the watchers with that token, in slices of 16 tokens |
//! | the same after a change of a policy or a role in use | all watchers, in the same slices |
//! | telling client agents of changed tokens | all tokens that they remember, in slices of 1,024 |
//! | finding the nodes of new members, and new or ended mass failures | the changed nodes and services |
//! | finding the next deadline of a session, key, token or mass failure | nothing: each has an index |
//!
//! On a timer:
//!
//! | Work | Grows with |
//! | --- | --- |
//! | ending waits, sessions, keys, tokens and tombstones | those that are due |
//! | answering the polls of client agents | the due polls, in rounds of a few milliseconds |
//! | starting the checks of external nodes | the due checks, and the changed nodes |
//! | comparing the members with the catalog | all members, in slices of 256 |
//! | ending mass failures, at most once a second | those that end. Before format 3, also all others |
//!
//! These passes have no slices, because they are rare or do little for each item:
//!
//! | When | The thread visits |
//! | --- | --- |
//! | a server becomes the leader | all sessions, waits for locks and external nodes |
//! | a snapshot or a backup replaces the state | all watchers |
//! | the settings of access control change, or an auth method is deleted | all tokens, and for settings all watchers |
//! | each second without a leader, or while the server stops | all requests |
//! | autopilot runs, a comparison of members begins, or metrics are read | the names of all members or nodes |
//! | every ten seconds | all names that client agents cache, to free their updates |

mod anti_entropy;
mod applied_waits;
mod availability;
mod bootstrap;
mod change_expiry;
mod client_problems;
mod comparison;
pub(crate) mod consensus;
mod contact;
mod copies;
mod discovery;
mod failover;
mod generations;
mod halt;
pub(crate) mod incoming;
mod integrity;
mod intentions;
pub(crate) mod leader_watches;
mod leadership;
mod lock;
mod members;
mod moves;
mod old_voters;
mod operator;
mod own_moves;
mod planted;
mod primaries;
mod publisher;
mod quorum_loss;
mod raft_outputs;
mod read;
mod recent_writes;
pub(crate) mod recovery_check;
mod replica;
mod split;
mod token_watches;
mod unapplied;
mod write;

use std::sync::Arc;

use tribune_acl::{Access, Caller, Resource, Visibility};
use tribune_api::diagnosis::Finding;
use tribune_api::http::Response;
use tribune_api::kv::LockWait;
use tribune_base::bug;
use tribune_base::id::{Index, LogId, ServerId};
use tribune_base::time::{Duration, Instant};
use tribune_local::{CheckOutcome, RunId};
use tribune_raft::{self as raft, Configuration};
use tribune_state::Store;
use tribune_state::acl::Revision;
use tribune_state::receipt::Mark;

use self::client_problems::ClientProblems;
use self::old_voters::OldVoters;
use self::own_moves::ServerMoves;
use self::recovery_check::RecoveryCheck;
use crate::common::failure_reports::FailureReports;
use crate::common::files::Files;
use crate::common::local::LocalSync;
use crate::common::membership::Membership;
use crate::common::strangers::Strangers;
use crate::contract::input::Input;
use crate::contract::output::Output;
use crate::cx::Cx;
use crate::cx::calls::{CallResult, Origin, Target};
use crate::cx::pending::ServerRequest;
use crate::view::render::RequestId;
use crate::view::{Freshness, ViewVersion};
use crate::wire::message::ServerMessage;
use crate::wire::rpc::{self, Call, IncomingId, Peer, RpcError, SyncCaller};
use applied_waits::AppliedWaits;
use bootstrap::Bootstrap;
use change_expiry::ChangeExpiry;
use comparison::Comparisons;
use consensus::Consensus;
use contact::GossipContact;
use discovery::Discovery;
use generations::Generations;
use halt::Halt;
use leader_watches::LeaderWatches;
use leadership::{LeaderContext, Leadership};
use lock::LockWaits;
use moves::Moves;
use primaries::Primaries;
use publisher::Publisher;
use read::Reads;
use replica::Replica;
use split::Split;
use token_watches::TokenWatches;
use write::Writes;

/// The components that only a server has.
#[derive(Debug)]
pub(crate) struct Server {
    consensus: Consensus,
    replica: Replica,
    change_expiry: ChangeExpiry,
    reads: Reads,
    publisher: Publisher,
    token_watches: TokenWatches,
    leader_watches: LeaderWatches,
    applied_waits: AppliedWaits,
    writes: Writes,
    locks: LockWaits,
    discovery: Discovery,
    contact: GossipContact,
    failure_reports: FailureReports,
    bootstrap: Bootstrap,
    /// The moves of the other servers, and those of this one.
    moves: Moves,
    own_moves: ServerMoves,
    primaries: Primaries,
    /// The end of the log at the start.
    first_last: LogId,
    /// The greatest end that the log has had since. A new leader can replace that end by older entries.
    greatest_last: LogId,
    recovery: RecoveryCheck,
    pub(crate) strangers: Strangers,
    old_voters: OldVoters,
    client_problems: ClientProblems,
    halt: Halt,
    generations: Generations,
    split: Split,
    comparisons: Comparisons,
    /// Whether [`Self::review_servers`] is due.
    is_review_due: bool,
    /// Whether this server has compared its services with a state that was far behind.
    has_compared_early: bool,
    /// The duties of the leader. Invariant: `Some` exactly while this server is an established leader.
    leadership: Option<Leadership>,
}

impl Server {
    /// A server that continues where a snapshot and a log end. `recover`: the servers that remain after a
    /// quorum was lost permanently.
    pub(crate) fn new(
        cx: &mut Cx,
        local: &mut LocalSync,
        (store, log): (Store, raft::Restored),
        files: &Files,
        recover: Option<Configuration>,
        seed: u64,
    ) -> Self {
        let applied = log.snapshot.as_ref().map_or(Index(0), |it| it.last.index);
        let mut consensus = Consensus::new(cx, log, recover, seed);
        // It can change the cluster id, so it comes first.
        let split = Split::new(cx, files, &mut consensus);
        Self {
            moves: Moves::default(),
            primaries: Primaries::default(),
            own_moves: ServerMoves::new(cx, files, consensus.raft(), local),
            first_last: consensus.raft().last(),
            greatest_last: consensus.raft().last(),
            recovery: RecoveryCheck::default(),
            strangers: Strangers::default(),
            old_voters: OldVoters::default(),
            client_problems: ClientProblems::default(),
            halt: Halt::new(cx, files, &mut consensus, local),
            generations: Generations::new(cx, files),
            split,
            comparisons: Comparisons::new(cx, files),
            consensus,
            replica: Replica::new(store, applied),
            change_expiry: ChangeExpiry::default(),
            reads: Reads::new(cx.config()),
            publisher: Publisher::default(),
            token_watches: TokenWatches::default(),
            leader_watches: LeaderWatches::default(),
            applied_waits: AppliedWaits::default(),
            writes: Writes::default(),
            locks: LockWaits::default(),
            discovery: Discovery::new(cx.now()),
            contact: GossipContact::default(),
            failure_reports: FailureReports::default(),
            bootstrap: Bootstrap::default(),
            is_review_due: true,
            has_compared_early: false,
            leadership: None,
        }
    }

    /// Processes an input that concerns only servers.
    pub(crate) fn handle(&mut self, cx: &mut Cx, local: &mut LocalSync, input: Input) {
        let Self { consensus, replica, reads, writes, .. } = self;
        match input {
            Input::Message { from, peer, message } => {
                if cx.admits(&peer, message.route()) {
                    self.on_message(cx, from, message);
                    self.halt.on_message(cx, &mut self.consensus, local);
                }
            }
            Input::Unchanged { ids, index } => reads.on_unchanged(cx, replica, ids, index),
            Input::Rendered(ids) => ids.into_iter().for_each(|it| _ = cx.pending.take(it)),
            Input::CallCancelled(id) => writes.cancel(id),
            Input::ConnectionClosed { connection } => {
                writes.on_connection_closed(connection);
                self.publisher.remove(connection);
                self.token_watches.remove(connection);
                self.leader_watches.remove(connection);
            }
            Input::Persisted(seq) => consensus.update(cx, |raft, now| raft.persisted(now, seq)),
            Input::Probed(id, result) => consensus.on_probed(cx, id, result),
            Input::SnapshotRead { to, last, offset, piece } => {
                consensus.on_snapshot_read(cx, to, last, offset, piece);
            }
            Input::SnapshotWritten { last, end } => {
                consensus.update(cx, |raft, now| raft.snapshot_written(now, last, end));
            }
            Input::SnapshotInstalled { last, store } => self.on_installed(cx, local, last, *store),
            Input::SnapshotDamaged { last } => {
                consensus.update(cx, |raft, now| raft.snapshot_damaged(now, last));
            }
            Input::SnapshotSaved { meta, len } => consensus.on_snapshot_saved(cx, meta, len),
            Input::Damaged(through) => consensus.on_damaged(through),
            Input::Hashed(hash) => self.on_hashed(cx, local, hash),
            Input::NoSpace(advice) => consensus.on_disk_full(cx, advice),
            Input::Space => {
                consensus.on_disk_space(cx);
                local.retry_sync(cx.now());
                if let Some(leadership) = &mut self.leadership {
                    leadership.compare_members_at(cx.now());
                }
            }
            Input::Handshake { .. }
            | Input::Missed(_)
            | Input::AnswersChanged(_)
            | Input::CacheSaved(_) => {}
            Input::Request { .. }
            | Input::Cancel(_)
            | Input::Tolerated(_)
            | Input::DnsUsed
            | Input::Packet { .. }
            | Input::KeyringExecuted { .. }
            | Input::Response { .. }
            | Input::Call { .. }
            | Input::Checked { .. }
            | Input::Engine(_)
            | Input::Saved(_)
            | Input::SaveFailed(_)
            | Input::Security(_)
            | Input::WallClock(_)
            | Input::Denied { .. }
            | Input::ListLimit(_)
            | Input::Stop => unreachable!("all agents handle {input:?} in the same way"),
        }
    }

    /// Processes a message of another server.
    fn on_message(&mut self, cx: &mut Cx, from: ServerId, message: ServerMessage) {
        let consensus = &mut self.consensus;
        if bug!(M09)
            && let (ServerMessage::Raft(cluster, _) | ServerMessage::Vote(cluster, ..), None) =
                (&message, consensus.cluster())
        {
            consensus.on_admitted(*cluster);
        }
        match message {
            ServerMessage::Vote(cluster, mut message, to) if to != consensus.raft().id() => {
                // That server has acknowledged this index. This one would conclude that it has lost entries.
                if let raft::Message::Heartbeat { commit, .. } = &mut message {
                    *commit = (*commit).min(consensus.raft().last().index);
                    self.on_message(cx, from, ServerMessage::Raft(cluster, message));
                }
            }
            ServerMessage::Raft(cluster, message) | ServerMessage::Vote(cluster, message, _)
                if consensus.cluster() == Some(cluster) =>
            {
                consensus.step(cx, from, message);
            }
            // Servers with torn tails elect no leader until each voter has shown its log, as this request does.
            ServerMessage::Raft(cluster, raft::Message::RequestPreVote { term, last_log })
                if consensus.has_lost_log() && last_log != LogId::default() =>
            {
                let (term, last_log) = (term.next(), LogId::default());
                let shown = raft::Message::RequestPreVote { term, last_log };
                cx.send(from, ServerMessage::Raft(cluster, shown));
            }
            // The logs of two clusters have nothing in common. A server without a log may have lost one: it
            // has no cluster until a leader admits it.
            ServerMessage::Raft(..) | ServerMessage::Vote(..) => {}
            ServerMessage::Bootstrap(message) => {
                self.bootstrap.on_message(cx, consensus, from, message);
            }
        }
    }

    pub(crate) fn handle_raft_timeout(&mut self, cx: &mut Cx) {
        self.consensus.update(cx, raft::Node::handle_timeout);
    }

    /// Executes what is due. `is_leaving`: the agent leaves or stops.
    pub(crate) fn handle_timeout(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        local: &mut LocalSync,
        is_leaving: bool,
    ) {
        self.reads.handle_timeout(cx, &self.consensus, &self.replica);
        self.writes.release(cx, &self.replica);
        if self.consensus.is_retry_due(cx.now()) {
            self.release(cx, membership);
        }
        if self.discovery.is_due(cx.now()) {
            self.discovery.handle_timeout(cx, membership, &self.consensus, is_leaving);
            if !is_leaving {
                self.contact.check(cx, membership, &self.consensus);
            }
            self.check_integrity(cx, membership, local);
            self.check_quorum(cx, membership);
            self.change_expiry.advance(cx.now(), self.replica.view().index());
            self.is_review_due = true;
        }
        self.lead(cx, membership, Leadership::handle_timeout);
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        let leadership = self.leadership.as_ref().map_or(Instant::NEVER, Leadership::poll_timeout);
        let discovery = self.discovery.poll_timeout();
        let clients = self.reads.poll_timeout(&self.consensus).min(self.locks.poll_timeout());
        let clients = clients
            .min(self.publisher.poll_timeout())
            .min(self.token_watches.poll_timeout())
            .min(self.leader_watches.poll_timeout())
            .min(self.applied_waits.poll_timeout())
            .min(self.writes.poll_timeout());
        self.consensus.poll_timeout().min(clients).min(leadership).min(discovery)
    }

    /// Runs the duties of the leader, if this server leads.
    fn lead(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        act: impl FnOnce(&mut Leadership, &mut LeaderContext<'_>),
    ) {
        let Self { consensus, replica, writes, leadership, contact, moves, .. } = self;
        if let Some(leadership) = leadership {
            act(
                leadership,
                &mut LeaderContext { cx, membership, consensus, replica, writes, contact, moves },
            );
        }
    }

    /// Executes a client's request, or queues it until there is a leader.
    pub(crate) fn start(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        id: RequestId,
        request: ServerRequest,
    ) {
        let Self { consensus, replica, reads, writes, .. } = self;
        match request {
            ServerRequest::Write(write) => writes.start(cx, consensus, replica, id, write),
            ServerRequest::Read(read) => reads.start(cx, consensus, replica, id, read),
            ServerRequest::OperatorCall(call) => self.operate(cx, membership, id, call),
        }
    }

    /// The check of an external node has run.
    pub(crate) fn checked(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        run: RunId,
        outcome: &CheckOutcome,
    ) {
        self.lead(cx, membership, |leadership, leader| leadership.checked(leader, run, outcome));
    }

    /// Starts a request that waits for a lock.
    pub(crate) fn wait_for_lock(
        &mut self,
        cx: &mut Cx,
        id: RequestId,
        call: (LockWait, Option<Mark>),
        wait_max: Option<Duration>,
    ) {
        self.locks.start(cx, id, call, wait_max);
    }

    /// Takes the next steps for the clients that wait for locks. Returns whether there were any.
    pub(crate) fn advance_locks(&mut self, cx: &mut Cx) -> bool {
        self.locks.advance(cx, &mut self.consensus, &self.replica, &mut self.writes)
    }

    /// The settings of access control have changed.
    pub(crate) fn on_acl_settings(&mut self, cx: &mut Cx, membership: &mut Membership) {
        self.reads.on_acl_settings(cx);
        self.recheck_permissions(cx, &Revision::ALL);
        self.lead(cx, membership, |it, leader| it.acl_mut().configure(leader));
    }

    /// Begins to examine what waits with the revised tokens.
    fn recheck_permissions(&mut self, cx: &mut Cx, revision: &Revision) {
        cx.pending.rechecks.on_revision(revision);
        self.reads.restart_outdated(cx, &self.replica);
        self.locks.on_revision(revision);
        self.publisher.on_revision(revision);
        self.token_watches.recheck();
    }

    /// The wall clock was set, so tokens expire at other moments. A suspend looks the same, and ends the lease.
    pub(crate) fn on_clock_set(&mut self, cx: &mut Cx, membership: &mut Membership) {
        self.consensus.update(cx, |raft, _| raft.end_lease());
        self.lead(cx, membership, |it, leader| it.acl_mut().advance(leader));
    }

    /// Queues a request until there is a leader.
    pub(crate) fn hold(&mut self, cx: &mut Cx, id: RequestId, request: ServerRequest) {
        self.consensus.hold(cx, id, request);
    }

    /// Retries the requests that wait for a leader.
    fn release(&mut self, cx: &mut Cx, membership: &mut Membership) {
        for (id, request) in self.consensus.release(cx) {
            self.start(cx, membership, id, request);
        }
    }

    /// Forgets a client that has closed its connection.
    pub(crate) fn cancel(&mut self, id: RequestId) {
        self.reads.cancel(id);
        self.locks.cancel(id);
    }

    /// Executes a call of another agent.
    pub(crate) fn on_call(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        local: &mut LocalSync,
        (id, peer): (IncomingId, &Peer),
        call: Call,
    ) {
        let Self { consensus, replica, writes, .. } = self;
        match call {
            Call::Propose(entries) => writes.on_propose(cx, consensus, replica, id, &entries),
            Call::Sync { node, command, tokens } => {
                let caller = SyncCaller::new(node, peer.node.is_some(), &tokens);
                writes.on_sync(cx, consensus, replica, id, caller, command);
            }
            Call::ReadNode(name, token) => {
                let caller = replica
                    .caller(cx, token.map(|it| it.digest()))
                    .unwrap_or_else(Caller::powerless);
                let is_own = peer.node.is_some()
                    || caller.permissions.access(Resource::Node, name.as_bytes()) == Access::Write;
                let visibility = if is_own { Visibility::All } else { caller.visibility() };
                let result = match self.is_recent(cx) {
                    true => {
                        self.read_node(&name, &visibility).map(|it| rpc::Reply::Node(Box::new(it)))
                    }
                    false => Err(RpcError::NotLeader),
                };
                cx.push(Output::Respond { to: id, result });
            }
            Call::Leave { server, cluster } => {
                let result = self.on_leave(cx, peer, server, cluster);
                cx.push(Output::Respond { to: id, result });
            }
            Call::Poll(poll) => self.publisher.on_poll(cx, id, *poll),
            Call::WatchTokens(versions) => {
                let state = self.is_recent(cx).then(|| self.replica.view());
                self.token_watches.on_call(cx, state, id, versions);
            }
            Call::WatchLeader { known, demand } => {
                self.leader_watches.on_call(cx, consensus, id, known, demand);
            }
            Call::AwaitApplied(index) => {
                self.applied_waits.on_call(cx, id, index, self.replica.view().index());
            }
            Call::Forward(_) => unreachable!("the edge answers forwarded requests"),
            Call::ClusterKey => {
                let keys = cx.security().cluster_keys.0.to_vec();
                cx.push(Output::Respond { to: id, result: Ok(rpc::Reply::ClusterKeys(keys)) });
            }
            Call::GossipKeys(pool, origin) => {
                self.contact.on_call(cx, (membership, consensus), (id, peer), (pool, origin));
            }
            Call::Hash(call) => self.on_comparison(cx, local, id, &call),
            Call::Exchange { .. }
            | Call::Keyring { .. }
            | Call::Identify
            | Call::Meet(_)
            | Call::Findings(_) => {
                unreachable!("the agent answers {call:?}")
            }
        }
    }

    /// A call that only servers make has ended.
    pub(crate) fn on_call_result(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        local: &mut LocalSync,
        CallResult { origin, target, result, .. }: CallResult,
    ) {
        let Self { consensus, replica, writes, .. } = self;
        match origin {
            Origin::Failover(id) => {
                let response = result.and_then(rpc::Reply::into_response).ok();
                failover::on_response(cx, consensus, id, response.as_ref());
            }
            Origin::KvReplication { stream, term } if term == consensus.raft().term() => {
                let response = result.and_then(rpc::Reply::into_response);
                let response = response.map_err(|it| cx.client_error(&target, it).to_string());
                let response = response.as_ref().map_err(String::clone);
                self.lead(cx, membership, |it, leader| it.on_replicated(leader, stream, response));
            }
            Origin::AclReplication(term) if term == consensus.raft().term() => {
                let response = response_or_error(cx, &target, result);
                self.lead(cx, membership, |it, leader| it.acl_mut().on_response(leader, &response));
            }
            Origin::Federation { number, term } if term == consensus.raft().term() => {
                let response = response_or_error(cx, &target, result);
                self.lead(cx, membership, |it, leader| it.on_page(leader, number, &response));
            }
            Origin::GossipKeys(pool) => {
                if let Ok(rpc::Reply::GossipKeys(keys)) = result {
                    self.contact.on_keys(cx, pool, keys);
                }
            }
            Origin::Checkup(asked_at, checkup) => {
                if let Ok(rpc::Reply::Identity(server)) = result {
                    self.lead(cx, membership, |it, leader| {
                        it.on_identity(leader, (asked_at, checkup), &server);
                    });
                }
            }
            Origin::Namesake => {
                if let Ok(rpc::Reply::Identity(server)) = result {
                    self.on_namesake_identity(cx, membership, *server);
                }
            }
            Origin::Move(id, address) => {
                self.is_review_due |=
                    self.moves.on_reply(cx, consensus.raft(), id, address, result);
            }
            Origin::Comparison(from, index) => self.on_compared(cx, local, from, index, result),
            // An earlier leader has made the call.
            Origin::KvReplication { .. }
            | Origin::AclReplication(_)
            | Origin::Federation { .. } => {}
            Origin::Notice => {}
            Origin::Proposals { proposers, len } => {
                writes.on_results(cx, consensus, local, (proposers, len), result);
                writes.on_applied(cx, replica, local);
            }
            Origin::Client(_)
            | Origin::Token(_)
            | Origin::TokenWatch(_)
            | Origin::LeaderWatch
            | Origin::LeaderCheck(_)
            | Origin::Findings(_)
            | Origin::Sync(_)
            | Origin::ReadCatalog(_)
            | Origin::Poll(_)
            | Origin::Exchange(..)
            | Origin::Keyring(..)
            | Origin::ClusterKeys(_)
            | Origin::Claim(_)
            | Origin::Meeting(_)
            | Origin::Recovery
            | Origin::RecoveryFollower(_)
            | Origin::Removal => unreachable!("all agents make the call of {origin:?}"),
        }
    }

    /// Sends the queued proposals to the leader, and the changes of their views and tokens to client agents.
    pub(crate) fn send_queued(&mut self, cx: &mut Cx) {
        self.writes.send(cx);
        self.leader_watches.advance(cx, &self.consensus);
        self.applied_waits.advance(cx, self.replica.view().index());
        self.publisher.advance(cx, &self.consensus, &self.replica);
        if self.token_watches.poll_timeout() <= cx.now() {
            let state = self.is_recent(cx).then(|| self.replica.view());
            self.token_watches.run_slice(cx, state);
        }
    }

    pub(crate) const fn consensus_mut(&mut self) -> &mut Consensus {
        &mut self.consensus
    }

    /// The Raft node, for reading.
    pub(crate) const fn raft(&self) -> &raft::Node {
        self.consensus.raft()
    }

    /// The replicated state, as far as this server has applied it.
    pub(crate) const fn store(&self) -> &Store {
        self.replica.store()
    }

    /// The last entry that this server has applied.
    pub(crate) const fn applied(&self) -> Index {
        self.replica.applied()
    }

    /// [`View::expired_changes`](crate::View::expired_changes)
    pub(crate) const fn expired_changes(&self) -> Index {
        self.change_expiry.expired()
    }

    /// What this server knows of other clusters, of its recovery and of its client agents.
    pub(crate) fn findings_of_others(
        &mut self,
        cx: &mut Cx,
        membership: &Membership,
    ) -> Vec<Finding> {
        let mut findings = self.strangers.findings(cx, membership, |_| false);
        findings.extend(self.recovery.finding(cx.now()));
        findings.extend(self.client_problems.of_clients(cx, membership));
        findings
    }

    pub(crate) fn on_findings(&mut self, node: &str, reply: Option<rpc::Reply>) {
        self.client_problems.on_reply(node, reply);
    }

    /// The part of the version of a view that only a server has.
    pub(crate) fn version(&self) -> ViewVersion {
        let raft = self.consensus.raft();
        ViewVersion {
            applied: self.replica.applied(),
            expired_changes: self.expired_changes(),
            term: raft.term(),
            leads: self.consensus.leads(),
            leader: raft.leader(),
            lease_until: raft.lease_until(),
            current_as_of: raft.current_as_of(),
            ..ViewVersion::default()
        }
    }

    /// The address of the leader, if it is known.
    pub(crate) fn leader_address(&self, cx: &Cx) -> Option<Arc<str>> {
        self.consensus.raft().leader().and_then(|it| cx.directory.member_address(it))
    }

    /// How fresh the state of this server is.
    pub(crate) fn freshness(&self) -> Freshness {
        self.consensus.freshness()
    }

    pub(crate) fn check_invariants(&self, cx: &Cx) {
        let applied = self.replica.applied();
        assert!(applied <= self.consensus.raft().commit(), "an uncommitted entry was applied");
        assert!(self.replica.store().index() <= applied, "the state is ahead of the log");
        assert_eq!(
            self.leadership.is_some(),
            self.consensus.leads(),
            "the duties do not fit the role"
        );
        debug_assert_eq!(cx.pending.count_changes(), self.reads.parked_count());
    }
}

/// The response of another datacenter, or the one that says why there is none.
fn response_or_error(cx: &Cx, target: &Target, result: Result<rpc::Reply, RpcError>) -> Response {
    result
        .and_then(rpc::Reply::into_response)
        .unwrap_or_else(|it| cx.client_error(target, it).into())
}
