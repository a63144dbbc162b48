//! Requests that the agent has not replied to. Each gets exactly one reply.

use std::collections::BTreeSet;

use tribune_api::acl::Mode;
use tribune_api::agent::{AgentCall, ServiceRead};
use tribune_api::error::Error;
use tribune_api::http::{OwnedRequest, Response};
use tribune_api::operator::OperatorCall;
use tribune_api::plan::{Read, Write, WriteAnswer};
use tribune_api::query::Failover;
use tribune_base::id::{Index, SessionId};
use tribune_base::id_map::IdMap;
use tribune_base::time::Instant;
use tribune_local::{ChangeSeq, LocalServices, SyncId};
use tribune_state::receipt::Mark;

use crate::contract::reply::{Reply, Restart};
use crate::cx::deadlines::Deadlines;
use crate::cx::rechecks::Rechecks;
use crate::view::render::RequestId;
use crate::wire::rpc::IncomingId;

/// What a request waits for.
#[derive(Debug)]
pub(crate) enum Pending {
    /// A leader.
    Leader(ServerRequest),
    /// The commit of its log entry by this server. The fields are the form of the response.
    Commit { answer: WriteAnswer, pretty: bool },
    /// The commit of the renewal of a session. `pretty`: the client wants indented JSON.
    Renewal { session: SessionId, pretty: bool },
    /// The commit of its log entry by the leader.
    ForwardedWrite(PendingWrite),
    /// The response of the leader.
    ForwardedOperatorCall(PendingOperatorCall),
    /// The commit of a change of the Raft configuration.
    ConfigurationChange,
    /// Another leader. `pretty`: the client wants indented JSON.
    LeaderTransfer { pretty: bool },
    /// The shutdown of this agent.
    Leave,
    /// The confirmation by a quorum that the leader still leads.
    Confirmation(ServerRequest),
    /// The state after the entry at `index`.
    Apply { index: Index, read: PendingRead },
    /// A change of the state.
    Change(PendingRead),
    /// A lock.
    Lock,
    /// A datacenter that has instances of a prepared query.
    Failover(Box<Failover>),
    /// The shell, which renders the answer.
    Rendering(PendingRead),
    /// The response of another agent.
    Forwarded,
    /// The disk and the catalog, which must have a change of this agent's services. The response is ready. A slow disk
    /// gets until `latest`.
    Settling { change: ChangeSeq, response: Response, latest: Instant },
    /// A change of a service of this agent, which the client has already seen.
    LocalChange(ServiceRead),
}

impl Pending {
    /// Whether the request waits only for the servers of this datacenter, and not for a change.
    pub(crate) const fn ends_soon(&self) -> bool {
        !matches!(
            self,
            Self::Change(_)
                | Self::LocalChange(_)
                | Self::Lock
                | Self::Forwarded
                | Self::Failover(_)
                | Self::Leave
        )
    }

    /// Whether the request goes on waiting after its deadline, because the disk does not have its change yet.
    pub(crate) fn waits_for_disk(&self, local: &LocalServices, now: Instant) -> bool {
        matches!(self, Self::Settling { change, latest, .. } if now < *latest && !local.is_settled(*change).saved)
    }

    /// The result at the deadline of a request.
    pub(crate) fn expire(
        self,
        local: &LocalServices,
        save_error: Option<&str>,
    ) -> Result<Response, Error> {
        match self {
            Self::LocalChange(read) => Ok(read.answer(local)),
            // The catalog gets the change later. A change that is not on the disk may be lost.
            Self::Settling { change, response, .. } if local.is_settled(change).saved => {
                Ok(response)
            }
            Self::Leader(_) | Self::Confirmation(_) | Self::Apply { .. } => {
                Err(Error::NoClusterLeader)
            }
            Self::Settling { .. } => {
                Err(Error::Unsaved(save_error.unwrap_or("the disk is slow").to_owned()))
            }
            Self::Commit { .. }
            | Self::Renewal { .. }
            | Self::ForwardedWrite(..)
            | Self::ConfigurationChange => Err(Error::Timeout),
            Self::LeaderTransfer { .. } => Err(Error::Membership(
                "leadership transfer timeout: the chosen server has not become the leader; it may be down or far behind",
            )),
            Self::Change(_)
            | Self::Lock
            | Self::Rendering(_)
            | Self::Forwarded
            | Self::ForwardedOperatorCall(_)
            | Self::Failover(_)
            | Self::Leave => unreachable!("other components have the deadline of {self:?}"),
        }
    }
}

/// A request that a server executes. If that takes a leader, the request waits for one.
#[derive(Debug)]
pub(crate) enum ServerRequest {
    Write(PendingWrite),
    Read(PendingRead),
    OperatorCall(PendingOperatorCall),
}

impl ServerRequest {
    /// Until when the request waits for a leader.
    pub(crate) const fn leader_deadline(&self) -> Instant {
        match self {
            Self::Write(write) => write.leader_deadline,
            Self::Read(read) => read.leader_deadline,
            Self::OperatorCall(call) => call.leader_deadline,
        }
    }
}

/// A write that is not in the log of this server.
#[derive(Debug)]
pub(crate) struct PendingWrite {
    pub(crate) write: Write,
    pub(crate) mark: Option<Mark>,
    /// The mark has the time that the write has waited until then.
    pub(crate) held_since: Instant,
    /// Until when the write waits for a leader.
    pub(crate) leader_deadline: Instant,
}

/// A call about the servers, which the leader executes.
#[derive(Clone, Debug)]
pub(crate) struct PendingOperatorCall {
    pub(crate) call: OperatorCall,
    /// Whether the client wants indented JSON.
    pub(crate) pretty: bool,
    /// The request for the leader. `None`: only this server may execute the call.
    pub(crate) request: Option<OwnedRequest>,
    /// Until when the call waits for a leader.
    pub(crate) leader_deadline: Instant,
}

/// A read without an answer.
#[derive(Clone, Debug)]
pub(crate) struct PendingRead {
    pub(crate) read: Read,
    /// Whether the request waits only for a fresh state, and then starts again.
    pub(crate) is_confirmation: bool,
    /// The mode of access control in which the read was authorised.
    pub(crate) mode: Mode,
    /// A hash of the answer the client has.
    pub(crate) seen: Option<u64>,
    /// When the client gets the current answer, even if nothing has changed.
    pub(crate) deadline: Instant,
    /// Until when the read waits for a leader or a quorum.
    pub(crate) leader_deadline: Instant,
}

/// The proposer of a log entry, which gets its outcomes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Proposer {
    /// A client.
    Client(RequestId),
    /// This server, for a client that waits for a lock.
    Lock(RequestId),
    /// This agent, for its services and checks.
    Sync(SyncId),
    /// Another agent. `n` is the position of the entry in its call.
    Peer { call: IncomingId, n: usize },
    /// The leader itself. It does not wait for the outcomes.
    Duty,
}

/// All requests without a reply.
#[derive(Debug, Default)]
pub(crate) struct PendingRequests {
    /// What each request waits for, and its deadline. The map has spare places, so the values are boxed.
    pending: IdMap<RequestId, (Box<Pending>, Instant)>,
    /// Invariant: exactly the deadlines of `pending` that are not [`Instant::NEVER`].
    deadlines: Deadlines<RequestId>,
    /// The requests that are [`Pending::Apply`], by their entry.
    applying: BTreeSet<(Index, RequestId)>,
    /// The requests that wait for this agent's own services.
    local: BTreeSet<RequestId>,
    /// The requests that are [`Pending::Leader`].
    held: BTreeSet<RequestId>,
    /// The number of requests that are [`Pending::Change`], and their tokens.
    changes: usize,
    pub(crate) rechecks: Rechecks<RequestId>,
}

impl PendingRequests {
    /// Stores what a request waits for, until `deadline`.
    pub(crate) fn wait(&mut self, id: RequestId, pending: Pending, deadline: Instant) {
        self.index(id, &pending, true);
        let before = self.pending.insert(id, (Box::new(pending), deadline));
        assert!(before.is_none(), "{id:?} waits for two things");
        if deadline != Instant::NEVER {
            self.deadlines.insert(deadline, id);
        }
    }

    /// Stores a request that waits for a change of a local service. Returns `false` if `call` is not such a
    /// request, or the service has already changed.
    pub(crate) fn waits_for_local_change(
        &mut self,
        now: Instant,
        id: RequestId,
        call: &AgentCall,
        local: &LocalServices,
    ) -> bool {
        let AgentCall::Service(read) = call else { return false };
        let waits = read.is_known(local);
        if waits {
            self.wait(id, Pending::LocalChange(read.clone()), now + read.wait);
        }
        waits
    }

    /// Removes a request. `None`: its client has cancelled it.
    pub(crate) fn take(&mut self, id: RequestId) -> Option<Pending> {
        let (pending, deadline) = self.pending.remove(id)?;
        if deadline != Instant::NEVER {
            self.deadlines.remove(deadline, id);
        }
        self.index(id, &pending, false);
        Some(*pending)
    }

    /// Adds a request to the index for its kind, or removes it.
    fn index(&mut self, id: RequestId, pending: &Pending, is_added: bool) {
        fn update<T: Ord>(set: &mut BTreeSet<T>, item: T, is_added: bool) {
            _ = if is_added { set.insert(item) } else { set.remove(&item) };
        }
        match pending {
            Pending::Apply { index, .. } => update(&mut self.applying, (*index, id), is_added),
            Pending::Settling { .. } | Pending::LocalChange(_) => {
                update(&mut self.local, id, is_added);
            }
            Pending::Leader(_) => update(&mut self.held, id, is_added),
            Pending::Change(it) => {
                self.changes = if is_added { self.changes + 1 } else { self.changes - 1 };
                match it.read.caller.as_ref().and_then(|it| it.token) {
                    Some(token) if is_added => self.rechecks.insert(token, id),
                    Some(token) => self.rechecks.remove(token, id),
                    None => {}
                }
            }
            Pending::Commit { .. }
            | Pending::Renewal { .. }
            | Pending::ForwardedWrite(..)
            | Pending::ForwardedOperatorCall(_)
            | Pending::ConfigurationChange
            | Pending::LeaderTransfer { .. }
            | Pending::Leave
            | Pending::Confirmation(_)
            | Pending::Failover(_)
            | Pending::Lock
            | Pending::Rendering(_)
            | Pending::Forwarded => {}
        }
    }

    /// The first request that waits for an entry up to `applied`.
    pub(crate) fn first_applied(&self, applied: Index) -> Option<RequestId> {
        self.applying.first().filter(|it| it.0 <= applied).map(|it| it.1)
    }

    /// The requests that wait for a leader, in the order of their arrival.
    pub(crate) fn held(&self) -> Vec<RequestId> {
        self.held.iter().copied().collect()
    }

    /// Removes the requests whose change of `local` is on the disk and in the catalog, and those whose service
    /// has changed. Returns them with their replies.
    pub(crate) fn take_settled(
        &mut self,
        local: &LocalServices,
        has_acl: bool,
    ) -> Vec<(RequestId, Reply)> {
        let settled = |change| {
            let settled = local.is_settled(change);
            settled.saved && settled.synced
        };
        let is_due = |it: &Pending| {
            matches!(it, Pending::Settling { change, .. } if settled(*change))
                || matches!(it, Pending::LocalChange(read) if !read.is_known(local))
        };
        let ids = self.local.iter().copied().filter(|it| self.get(*it).is_some_and(is_due));
        let ids: Vec<_> = ids.collect();
        let taken = ids.into_iter().map(|id| match self.take(id) {
            Some(Pending::Settling { response, .. }) => (id, response.into()),
            Some(Pending::LocalChange(_)) if has_acl => (id, Restart::Outdated.into()),
            Some(Pending::LocalChange(read)) => (id, read.answer(local).into()),
            other => unreachable!("{id:?} has settled, and waits for {other:?}"),
        });
        taken.collect()
    }

    /// The requests whose `Pending` is `wanted`, in the order of their arrival. This visits all requests.
    pub(crate) fn waiting(&self, wanted: impl Fn(&Pending) -> bool) -> Vec<RequestId> {
        self.pending.keys_where(|(it, _)| wanted(it))
    }

    pub(crate) fn get(&self, id: RequestId) -> Option<&Pending> {
        self.pending.get(id).map(|it| &*it.0)
    }

    /// Whether a request waits for a change of the state.
    pub(crate) fn is_parked(&self, id: RequestId) -> bool {
        matches!(self.get(id), Some(Pending::Change(_)))
    }

    /// Whether a request has no reply.
    pub(crate) fn is_waiting(&self, id: RequestId) -> bool {
        self.pending.get(id).is_some()
    }

    /// The number of requests without a reply.
    pub(crate) fn len(&self) -> usize {
        self.pending.len()
    }

    /// The number of requests that wait for a change of the state.
    pub(crate) const fn count_changes(&self) -> usize {
        self.changes
    }

    /// Removes the first request whose deadline has passed.
    pub(crate) fn take_overdue(&mut self, now: Instant) -> Option<(RequestId, Pending)> {
        let id = self.deadlines.first_due(now)?;
        Some((id, self.take(id).expect("a deadline belongs to a request")))
    }

    /// The earliest deadline, or the next check of permissions.
    pub(crate) fn poll_timeout(&self) -> Instant {
        self.deadlines.first().min(self.rechecks.poll_timeout())
    }
}
