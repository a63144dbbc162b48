//! How an agent leaves its datacenter, or stops, without a disturbance for the other agents.
//!
//! A server first leaves consensus: a leader transfers its leadership. If the server leaves permanently, the next
//! leader removes it from the Raft configuration. Then the members of its pools learn that it has left.
//!
//! A server that only stops answers the requests in progress first. It refuses new ones of other agents, which
//! then call another server. If it closed their connections instead, they could not repeat their writes.

use std::collections::BTreeSet;

use bytes::Bytes;
use tribune_api::http::{Method, OwnedRequest, Response};
use tribune_base::bug;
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
    /// This server answers its last requests. The step ends after two checks in a row have found none.
    Drain { check_at: Instant, was_idle: bool },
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

    /// Whether the agent leaves permanently.
    pub(crate) const fn is_permanent(&self) -> bool {
        self.permanent
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        match self.step {
            Step::Consensus { retry_at, .. } => retry_at.min(self.deadline),
            Step::Drain { check_at, .. } => check_at.min(self.deadline),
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
            if let Some(consensus) = consensus {
                let has_left = leave_consensus(cx, consensus, self.permanent, retry_at, removal);
                if !has_left && now < self.deadline {
                    return;
                }
                consensus.end_resignation();
            }
            let has_callers = cx.config().server && 1 < membership.lan().live_count();
            self.step = Step::Drain { check_at: now, was_idle: false };
            self.deadline = if has_callers && !self.permanent { now + DRAIN_MAX } else { now };
        }
        if let Step::Drain { check_at, was_idle } = &mut self.step {
            if now < self.deadline && !is_drained(cx, check_at, was_idle) {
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
    let has_left =
        if permanent { is_removed(consensus, *removal) } else { has_handed_over(consensus) };
    if is_alone || has_left {
        return true;
    }
    if consensus.raft().is_leader() {
        consensus.resign(cx);
    }
    if cx.now() < *retry_at {
        return false;
    }
    *retry_at = cx.now() + RETRY;
    if permanent && *removal == Removal::Missing && consensus.other_leader().is_some() {
        *removal = Removal::Requested;
        request_removal(cx);
    }
    false
}

fn is_removed(consensus: &Consensus, removal: Removal) -> bool {
    let raft = consensus.raft();
    removal == Removal::Confirmed || !raft.configuration().is_member(raft.id()) || bug!(M14)
}

fn has_handed_over(consensus: &Consensus) -> bool {
    !consensus.raft().is_leader() || bug!(M13)
}

/// Checks for requests in progress, if that is due. Returns whether this check and the previous one found none.
fn is_drained(cx: &Cx, check_at: &mut Instant, was_idle: &mut bool) -> bool {
    if cx.now() < *check_at {
        return false;
    }
    *check_at = cx.now() + DRAIN_INTERVAL;
    let is_idle = !cx.is_busy();
    std::mem::replace(was_idle, is_idle) && is_idle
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

/// How long a stopping server may take for the requests in progress.
const DRAIN_MAX: Duration = Duration::from_secs(3);

/// The time in which the last responses leave, and busy agents turn to other servers.
const DRAIN_INTERVAL: Duration = Duration::from_millis(250);

/// How long the members of the pools may take to learn that the agent has left.
const POOLS_MAX: Duration = Duration::from_secs(15);

/// The time between two attempts to leave consensus.
const RETRY: Duration = Duration::from_millis(100);
