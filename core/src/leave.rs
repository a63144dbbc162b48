//! How an agent leaves its datacenter, or stops, without a disturbance for the other agents.
//!
//! A server first leaves consensus: a leader transfers its leadership. If the server leaves permanently, the next
//! leader removes it from the Raft configuration. Then the members of its pools learn that it has left.

use std::collections::BTreeSet;

use bytes::Bytes;
use tribune_api::http::{Method, OwnedRequest, Response};
use tribune_base::time::{Duration, Instant};

use crate::cx::Cx;
use crate::membership::Membership;
use crate::output::Output;
use crate::pending::{Pending, RequestId};
use crate::pool_kind::PoolKind;
use crate::rpc::calls::{Origin, Target};
use crate::rpc::{Call, Forward, Recipient, Request};
use crate::server::consensus::Consensus;

/// The steps of an agent that leaves or stops.
#[derive(Debug)]
pub(crate) struct Leave {
    /// Whether the agent leaves permanently. Otherwise the other agents expect a restart.
    permanent: bool,
    /// The clients that get a response when the agent has left.
    clients: Vec<RequestId>,
    step: Step,
    /// When the next step begins at the latest.
    deadline: Instant,
}

#[derive(Debug)]
enum Step {
    /// This server transfers its leadership and, if it leaves, requests its removal.
    Consensus { retry_at: Instant, removal: Removal },
    /// The members of these pools learn that this agent has left.
    Pools(BTreeSet<PoolKind>),
    /// The shell stops the agent.
    Done,
}

/// The progress of this server's removal from the Raft configuration.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Removal {
    Missing,
    Requested,
    /// The leader has removed this server, which may not have received the entry.
    Confirmed,
}

impl Leave {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            permanent: false,
            clients: Vec::new(),
            step: Step::Consensus { retry_at: now, removal: Removal::Missing },
            deadline: now + CONSENSUS_MAX,
        }
    }

    /// Leaves permanently. The client gets a response when that is done.
    pub(crate) fn leave_permanently(&mut self, cx: &mut Cx, client: RequestId) {
        self.permanent = true;
        self.clients.push(client);
        cx.pending.wait(client, Pending::Leave, Instant::NEVER);
    }

    /// Takes the next step at `deadline` at the latest.
    pub(crate) fn stop_before(&mut self, deadline: Instant) {
        self.deadline = self.deadline.min(deadline);
    }

    /// Whether the agent leaves permanently.
    pub(crate) const fn is_permanent(&self) -> bool {
        self.permanent
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        match self.step {
            Step::Consensus { retry_at, .. } => retry_at.min(self.deadline),
            Step::Pools(_) => self.deadline,
            Step::Done => Instant::NEVER,
        }
    }

    /// Takes the next steps, as far as they are possible. `consensus`: the agent is a server.
    pub(crate) fn advance(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        consensus: Option<&mut Consensus>,
    ) {
        let now = cx.now();
        if let Step::Consensus { retry_at, removal } = &mut self.step {
            let has_left = consensus
                .is_none_or(|it| leave_consensus(cx, it, self.permanent, retry_at, removal));
            if !has_left && now < self.deadline {
                return;
            }
            let pools = if self.permanent { membership.leave(now) } else { Vec::new() };
            self.step = Step::Pools(pools.into_iter().collect());
            self.deadline = now + POOLS_MAX;
        }
        if let Step::Pools(pools) = &self.step
            && (pools.is_empty() || self.deadline <= now)
        {
            self.step = Step::Done;
            for client in self.clients.drain(..) {
                if cx.pending.take(client).is_some() {
                    cx.reply(client, Response::empty(200));
                }
            }
            cx.push(Output::Stop);
        }
    }

    /// The leader has removed this server from the Raft configuration, or the call has failed.
    pub(crate) const fn on_removal(&mut self, removed: bool) {
        if let Step::Consensus { removal, .. } = &mut self.step {
            *removal = if removed { Removal::Confirmed } else { Removal::Missing };
        }
    }

    /// The members of a pool know that this agent has left.
    pub(crate) fn on_left(&mut self, pool: PoolKind) {
        if let Step::Pools(pools) = &mut self.step {
            pools.remove(&pool);
        }
    }
}

/// Takes the next step out of consensus. Returns whether the other servers can continue without this one.
fn leave_consensus(
    cx: &mut Cx,
    consensus: &mut Consensus,
    permanent: bool,
    retry_at: &mut Instant,
    removal: &mut Removal,
) -> bool {
    let (configuration, own) = (consensus.raft().configuration(), consensus.raft().id());
    let is_alone = configuration.voters.keys().all(|it| *it == own);
    let is_member = configuration.is_member(own) && *removal != Removal::Confirmed;
    let has_left = if permanent { !is_member } else { !consensus.raft().is_leader() };
    if is_alone || has_left {
        return true;
    }
    if cx.now() < *retry_at {
        return false;
    }
    *retry_at = cx.now() + RETRY;
    if consensus.raft().is_leader() {
        // This fails while no other server can lead.
        _ = consensus.update(cx, |raft, now| raft.transfer(now, None));
    } else if permanent && *removal == Removal::Missing && consensus.other_leader().is_some() {
        *removal = Removal::Requested;
        request_removal(cx);
    }
    false
}

/// Asks the leader to remove this server from the Raft configuration.
fn request_removal(cx: &mut Cx) {
    let request = Request::Http(OwnedRequest {
        method: Method::Delete,
        path: "/v1/operator/raft/peer".to_owned(),
        query: format!("id={}", cx.config().id),
        token: None,
        body: Bytes::new(),
        query_source: Default::default(),
        remote: None,
    });
    let call = Call::Forward(Forward { request, recipient: Recipient::Leader });
    cx.call(call, Target::Leader, Origin::Removal, cx.now() + CONSENSUS_MAX);
}

/// How long a server may take to leave consensus. The other servers then notice that it has failed.
const CONSENSUS_MAX: Duration = Duration::from_secs(5);

/// How long the members of the pools may take to learn that the agent has left.
const POOLS_MAX: Duration = Duration::from_secs(15);

/// The time between two attempts to leave consensus.
const RETRY: Duration = Duration::from_millis(100);
