//! Requests of operators: the servers and their health, and changes of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use tribune_api::agent::ServerStats;
use tribune_api::error::Error;
use tribune_api::federation::Status as FederationStatus;
use tribune_api::http::Response;
use tribune_api::operator::{
    Health, OperatorCall, OperatorReply, READ_REPLICA_TAG, SerfStatus, Server as ShownServer,
    ServerHealth,
};
use tribune_api::session::unknown;
use tribune_api::ui::{LeaderPage, LeaderView, RaftLog};
use tribune_base::bug;
use tribune_base::id::{ClusterId, LogId, ServerId, SessionId};
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_raft::{Change, ChangeError, ReadId, Role};

use super::Server;
use super::consensus::Consensus;
use super::leadership::{Leadership, ServerObservation};
use crate::common::membership::Membership;
use crate::contract::config::Encryption;
use crate::contract::reply::Reply;
use crate::cx::Cx;
use crate::cx::calls::{Origin, Target};
use crate::cx::directory::KnownServer;
use crate::cx::pending::{Pending, PendingOperatorCall, Proposer, ServerRequest};
use crate::view::render::RequestId;
use crate::wire::rpc::{self, Call, Forward, Group, Peer, Recipient, Request, RpcError};

impl Server {
    /// Executes a call of an operator here, or forwards it to the leader.
    pub(super) fn operate(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        id: RequestId,
        call: PendingOperatorCall,
    ) {
        let needs = &call.call;
        let is_confirmed = !needs.needs_lease() || self.consensus.has_lease(cx.now()) || bug!(L21);
        let is_able = self.consensus.leads() && is_confirmed;
        if !needs.needs_leader() || is_able {
            self.execute_or_hold(cx, membership, id, call);
        } else if self.consensus.leads() {
            // Waiting for a lease is not enough: there is none while round trips take longer than it lasts.
            let deadline = call.leader_deadline;
            cx.pending.wait(id, Pending::Confirmation(ServerRequest::OperatorCall(call)), deadline);
            self.consensus.update(cx, |raft, now| raft.read_index(now, ReadId(id.0)));
        } else if self.consensus.other_leader().is_some() {
            forward(cx, id, call);
        } else {
            self.consensus.hold(cx, id, ServerRequest::OperatorCall(call));
        }
    }

    /// A renewal may need a log entry, so it waits for the end of a leadership transfer.
    pub(super) fn execute_or_hold(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        id: RequestId,
        call: PendingOperatorCall,
    ) {
        if call.call.needs_lease() && self.consensus.is_transferring() {
            self.consensus.hold(cx, id, ServerRequest::OperatorCall(call));
        } else {
            self.execute(cx, membership, id, call);
        }
    }

    fn execute(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        id: RequestId,
        call: PendingOperatorCall,
    ) {
        let (now, pretty) = (cx.now(), call.pretty);
        let reply = match call.call {
            OperatorCall::RaftConfiguration { .. } => OperatorReply::Servers(self.servers(cx)),
            OperatorCall::AutopilotHealth => OperatorReply::Health(self.health(cx)),
            OperatorCall::AutopilotState => OperatorReply::State(self.health(cx)),
            OperatorCall::KvReplication => {
                let status = self.leadership.as_ref().map(|it| it.replication_status(now));
                OperatorReply::KvReplication(status.unwrap_or_default())
            }
            OperatorCall::Page(page) => {
                OperatorReply::Page(Box::new(self.view_for(cx, membership, *page)))
            }
            OperatorCall::Session(session) => match &self.leadership {
                Some(it) => it.expiry().describe(now, self.replica.view(), session),
                None => unreachable!("only the leader describes sessions"),
            },
            OperatorCall::RenewSession(session) => {
                if let Err(refusal) = self.consensus.check_writable(None)
                    && !bug!(I31)
                {
                    return cx.fail(id, refusal.into());
                }
                return self.lead(cx, membership, |leadership, leader| {
                    leadership.expiry_mut().renew(leader, id, session, pretty);
                });
            }
            OperatorCall::RemovePeer(ref name) => {
                let servers = self.servers(cx);
                return match servers.iter().find(|it| name.is(it.id, &it.address)) {
                    Some(server) => self.remove_server(cx, id, server.id, call),
                    None => cx.fail(id, name.unknown()),
                };
            }
            OperatorCall::Abandon => {
                if !self.generations.abandon(cx, &self.consensus) {
                    return cx.fail(id, NOT_SPLIT);
                }
                self.is_review_due = true;
                let shared = self.split.last_shared(cx, &self.consensus);
                OperatorReply::Abandoned(shared.map(|it| self.replica.view().past_index_at(it)))
            }
            OperatorCall::TransferLeader { to } => return self.transfer(cx, id, to, pretty),
        };
        cx.reply(id, Reply::Operator { reply, pretty });
    }

    /// The data for a page of the web interface.
    fn view_for(&self, cx: &Cx, membership: &Membership, page: LeaderPage) -> LeaderView {
        let (now, raft, snapshot) =
            (cx.now(), self.consensus.raft(), self.replica.store().snapshot());
        let leadership = self.leadership.as_ref();
        let expiry = leadership.map(Leadership::expiry);
        let remaining = page
            .timed_sessions(&snapshot)
            .filter_map(|it| Some((it.id, expiry?.remaining(now, &snapshot, it)?)));
        LeaderView {
            remaining: remaining.collect(),
            clock: expiry.map(|it| it.time(now)),
            time: cx.wall(),
            health: self.health(cx),
            diagnosis: Arc::default(),
            log: RaftLog {
                term: raft.term(),
                first: raft.base().index.next(),
                commit: raft.commit(),
                snapshot: raft.snapshot().last.index,
            },
            pool: membership.lan().stats(),
            is_encrypted: cx.config().encryption == Encryption::On,
            replication: leadership.map(|it| it.replication_status(now)).unwrap_or_default(),
            coordinates: Arc::clone(cx.directory.coordinates()),
            context: Arc::clone(&cx.config().context),
            snapshot,
            page,
        }
    }

    /// The servers of the Raft configuration, in the order of their ids.
    fn servers(&self, cx: &Cx) -> Vec<ShownServer> {
        let raft = self.consensus.raft();
        let (configuration, peers, own) = (raft.configuration(), raft.peers(), raft.id());
        let show = |id| {
            let matched = peers.iter().find(|it| it.id == id).map(|it| it.matched);
            let name = match cx.directory.get(id) {
                _ if id == own => Some(cx.config().name.clone()),
                known => known.map(|it| it.name().to_owned()),
            };
            ShownServer {
                id,
                name,
                address: configuration.address(id).unwrap_or_default().to_owned(),
                leader: raft.leader() == Some(id),
                voter: configuration.is_voter(id),
                last_index: if id == own { raft.last().index } else { matched.unwrap_or_default() },
            }
        };
        configuration.members().map(show).collect()
    }

    /// The health of the servers. Only the leader knows it. Others know which servers there are.
    fn health(&self, cx: &Cx) -> Health {
        let autopilot = self.leadership.as_ref().map(Leadership::autopilot);
        let observations = observe_servers(cx, &self.consensus);
        let servers = self.servers(cx).into_iter().zip(observations).map(|(server, observed)| {
            let known = cx.directory.get(server.id);
            let health = autopilot.and_then(|it| it.server(server.id));
            let own = server.id == self.consensus.raft().id();
            ServerHealth {
                status: match known {
                    _ if own => SerfStatus::Alive,
                    None => SerfStatus::None,
                    Some(it) if it.is_alive() => SerfStatus::Alive,
                    Some(it) if it.tags().leaving => SerfStatus::Left,
                    Some(_) => SerfStatus::Failed,
                },
                version: match known {
                    _ if own => cx.config().version.clone(),
                    known => known.map(|it| it.tags().version.clone()).unwrap_or_default(),
                },
                last_contact: observed.last_contact,
                last_log: observed.last_log,
                healthy: health.is_some_and(|it| it.healthy),
                stable_since: wall_at(cx, health.map_or_else(|| cx.now(), |it| it.since)),
                meta: BTreeMap::from_iter(
                    observed.read_replica.then(|| (READ_REPLICA_TAG.to_owned(), "1".to_owned())),
                ),
                server,
            }
        });
        let servers = servers.collect();
        let failure_tolerance = autopilot.map_or(0, |it| it.failure_tolerance());
        Health { healthy: autopilot.is_some_and(|it| it.is_healthy()), failure_tolerance, servers }
    }

    /// Removes a server for an operator. The call waits until the other voters have shown that they are a quorum.
    fn remove_server(
        &mut self,
        cx: &mut Cx,
        id: RequestId,
        server: ServerId,
        call: PendingOperatorCall,
    ) {
        let (now, raft) = (cx.now(), self.consensus.raft());
        let asked_at = self.leadership.as_mut().map_or(now, |it| it.on_removal_asked(now, server));
        // Raft itself refuses to remove the last voter.
        if !raft.configuration().is_lone_voter(server)
            && !has_quorum_without(cx, &self.consensus, server, asked_at)
        {
            let is_late = call.leader_deadline <= now + REFUSAL_MARGIN;
            if is_late || asked_at + raft.config().election_timeout <= now {
                return cx.fail(id, NO_QUORUM);
            }
            return self.consensus.hold(cx, id, ServerRequest::OperatorCall(call));
        }
        match self.propose_removal(cx, server) {
            Ok(at) => {
                self.writes.add(at, Proposer::Client(id));
                let deadline = cx.now() + cx.config().write_max;
                cx.pending.wait(id, Pending::ConfigurationChange, deadline);
            }
            Err(error) => cx.fail(id, error.into()),
        }
    }

    fn propose_removal(&mut self, cx: &mut Cx, server: ServerId) -> Result<LogId, ChangeError> {
        let at = self.consensus.change(cx, Change::Remove(server))?;
        if let Some(leadership) = &mut self.leadership {
            leadership.on_server_removed(cx.now(), server);
        }
        Ok(at)
    }

    /// Executes [`Call::Leave`]. It needs no token, because a server may remove itself and no other one.
    pub(super) fn on_leave(
        &mut self,
        cx: &mut Cx,
        peer: &Peer,
        server: ServerId,
        cluster: Option<ClusterId>,
    ) -> Result<rpc::Reply, RpcError> {
        let raft = self.consensus.raft();
        let configuration = raft.configuration();
        let is_own = cluster.is_none_or(|it| configuration.clusters.contains(&it));
        let Some(leadership) =
            self.leadership.as_mut().filter(|_| is_own && self.consensus.leads())
        else {
            return Err(RpcError::NotLeader);
        };
        let asked_at = leadership.on_removal_asked(cx.now(), server);
        let is_caller = match cx.directory.own_server(server) {
            Some(known) => peer.is_in(&Group::Node(known.name())),
            None => peer.node.is_none() && server != raft.id(),
        };
        let unfinished =
            Error::Membership("the removal is not committed yet, and may still take effect");
        let response = match (configuration.is_member(server), raft.is_configuration_settled()) {
            (false, true) => Response::empty(200),
            (_, false) => unfinished.into(),
            _ if !is_caller => Error::Membership(
                "the leader does not know this server by the name in its certificate",
            )
            .into(),
            _ if !has_quorum_without(cx, &self.consensus, server, asked_at) => NO_QUORUM.into(),
            _ => self.propose_removal(cx, server).map_or_else(Error::from, |_| unfinished).into(),
        };
        Ok(rpc::Reply::Response(Box::new(response)))
    }

    fn transfer(&mut self, cx: &mut Cx, id: RequestId, to: Option<ServerId>, pretty: bool) {
        match self.consensus.update(cx, |raft, now| raft.transfer(now, to)) {
            Ok(()) => {
                let deadline = cx.now() + cx.config().raft.election_timeout * 2;
                cx.pending.wait(id, Pending::LeaderTransfer { pretty }, deadline);
            }
            Err(error) => cx.fail(id, error.into()),
        }
    }

    /// The leadership was transferred. Replies to the clients that have requested that.
    pub(super) fn on_leader_transferred(cx: &mut Cx) {
        for id in cx.pending.waiting(|it| matches!(it, Pending::LeaderTransfer { .. })) {
            if let Some(Pending::LeaderTransfer { pretty }) = cx.pending.take(id) {
                cx.reply(id, Reply::Operator { reply: OperatorReply::LeaderTransferred, pretty });
            }
        }
    }

    /// The log contains the renewal of a session, which may have ended before.
    pub(super) fn renewed_session(&self, cx: &Cx, id: SessionId) -> Result<OperatorReply, Error> {
        let state = self.replica.view();
        match &self.leadership {
            _ if state.all().session(id).1.is_none() => Err(unknown(id)),
            Some(it) => Ok(it.expiry().describe(cx.now(), state, id)),
            None => Err(Error::LeadershipLost),
        }
    }

    /// The statistics of this server.
    pub(crate) fn stats(&self, cx: &Cx) -> ServerStats {
        let raft = self.consensus.raft();
        let configuration = raft.configuration();
        let leader = raft.leader().and_then(|it| configuration.address(it));
        let autopilot = self.leadership.as_ref().map(Leadership::autopilot);
        let state = self.replica.view();
        let has_state = state.index() != tribune_base::id::Index(0);
        ServerStats {
            bootstrap: cx.config().bootstrap_expect == 1,
            subscribers: self.publisher.counts(),
            known_datacenters: 1 + cx.directory.other_datacenters().len(),
            leads: self.consensus.leads(),
            leader_addr: leader.unwrap_or_default().to_owned(),
            term: raft.term(),
            applied: self.replica.applied(),
            commit: raft.commit(),
            last: raft.last(),
            peers: configuration.members().filter(|it| *it != raft.id()).count(),
            role: match raft.role() {
                Role::Leader => "Leader",
                Role::Candidate => "Candidate",
                Role::Follower => "Follower",
            },
            snapshot: raft.snapshot().last,
            last_contact: raft.leader_contact().map(|it| cx.now().since(it)),
            servers: self.health(cx).servers,
            configuration_index: raft.configuration_index(),
            is_disk_full: self.consensus.is_disk_full(),
            blocked: self.reads.parked_count(),
            autopilot: autopilot.map(|it| (it.is_healthy(), it.failure_tolerance())),
            state: self.replica.store().snapshot(),
            state_max: cx.config().context.state_max,
            federation: has_state
                .then(|| FederationStatus::of(state, &cx.config().context, cx.wall())),
        }
    }
}

/// Whether most of the other voters have answered this leader since `asked_at`. Otherwise the removal of `server` would
/// end all commits. The request is repeated until the answers are there.
fn has_quorum_without(cx: &Cx, consensus: &Consensus, server: ServerId, asked_at: Instant) -> bool {
    // The last answer of a voter that has just failed may still be on its way.
    let silence_max = cx.now().since(asked_at + consensus.raft().config().heartbeat_interval / 4);
    let mut voters = observe_servers(cx, consensus);
    voters.retain(|it| it.voter && it.id != server);
    let answering = voters.iter().filter(|it| it.last_contact.is_some_and(|it| it < silence_max));
    voters.len() / 2 < answering.count()
}

/// Forwards a call to the leader.
fn forward(cx: &mut Cx, id: RequestId, call: PendingOperatorCall) {
    let Some(request) = call.request.clone().map(Request::Http) else {
        return cx.fail(id, Error::NoClusterLeader);
    };
    cx.pending.wait(id, Pending::ForwardedOperatorCall(call), Instant::NEVER);
    let deadline = cx.now() + cx.config().hold_max;
    let call = Call::Forward(Forward { request, recipient: Recipient::Leader });
    cx.call(call, Target::Leader, Origin::Client(id), deadline);
}

/// What this server knows about the servers of the Raft configuration, in the order of their ids.
pub(super) fn observe_servers(cx: &Cx, consensus: &Consensus) -> Vec<ServerObservation> {
    let raft = consensus.raft();
    let (configuration, peers) = (raft.configuration(), raft.peers());
    let observe = |id| {
        let voter = configuration.is_voter(id);
        let may_return = cx.directory.get(id).is_some_and(|it| !it.tags().leaving);
        if id == raft.id() {
            let (alive, last_contact) = (true, Some(Duration::ZERO));
            return ServerObservation {
                id,
                voter,
                alive,
                may_return,
                read_replica: cx.is_read_replica,
                last_contact,
                last_log: raft.last(),
            };
        }
        let peer = peers.iter().find(|it| it.id == id);
        let matched = peer.map(|it| it.matched).unwrap_or_default();
        let term = raft.term_at(matched).unwrap_or_default();
        let last_contact = peer.and_then(|it| it.contact).map(|it| cx.now().since(it));
        // A server whose gossip packets are blocked may still answer.
        let alive = cx.directory.get(id).is_some_and(KnownServer::is_alive)
            || last_contact.is_some_and(|it| it < SILENCE_MAX);
        ServerObservation {
            id,
            voter,
            alive,
            may_return,
            read_replica: cx.directory.get(id).is_some_and(|it| it.tags().read_replica),
            last_contact,
            last_log: LogId::new(term, matched),
        }
    };
    configuration.members().map(observe).collect()
}

/// The wall-clock time at an earlier moment.
fn wall_at(cx: &Cx, at: Instant) -> WallTime {
    let ago = u64::try_from(cx.now().since(at).as_millis()).unwrap_or(u64::MAX);
    WallTime(cx.wall().0.saturating_sub(ago))
}

const NO_QUORUM: Error = Error::Membership(
    "too few of the other servers answer, so they would have no quorum; start or remove the failed ones first",
);

const NOT_SPLIT: Error = Error::Membership(
    "the leader sees no server of another recovery that could take over, so nothing is abandoned",
);

/// How long before its deadline a removal is refused. A call that reaches its deadline would not learn the reason.
const REFUSAL_MARGIN: Duration = Duration::from_millis(500);

/// How long a server that the pool does not see may be silent before it counts as missing.
const SILENCE_MAX: Duration = Duration::from_secs(5);
