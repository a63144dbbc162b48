//! How an agent leaves its datacenter, or stops, without a disturbance for the other agents.
//!
//! A server first leaves consensus: a leader transfers its leadership. If the server leaves permanently, the next
//! leader removes it from the Raft configuration. Then the members of its pools learn that it has left. If the
//! removal fails, so does the leave, and the server keeps running: the others may still need its vote.
//!
//! A server that only stops answers the requests in progress first. It refuses new ones of other agents, which
//! then call another server. If it closed their connections instead, they could not repeat their writes.

mod removal;

use std::collections::BTreeSet;

use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_base::bug;
use tribune_base::id::ServerId;
use tribune_base::time::{Duration, Instant};

use self::removal::Removal;
use crate::common::membership::Membership;
use crate::contract::output::Output;
use crate::cx::Cx;
use crate::cx::pending::Pending;
use crate::server::consensus::Consensus;
use crate::view::render::RequestId;
use crate::wire::pool_kind::PoolKind;
use crate::wire::rpc::RpcError;

/// The steps of an agent that leaves or stops.
#[derive(Debug)]
pub(crate) struct Leave {
    /// `Some`: the agent leaves permanently. Otherwise the other agents expect a restart.
    removal: Option<Removal>,
    /// Whether the agent stops even if it cannot leave.
    must_stop: bool,
    /// The clients that get a response when the agent has left.
    clients: Vec<RequestId>,
    step: Step,
    /// When the next step begins at the latest.
    deadline: Instant,
}

#[derive(Debug)]
enum Step {
    /// This server transfers its leadership and, if it leaves, requests its removal.
    Consensus { check_at: Instant },
    /// This server answers its last requests. The step ends after two checks in a row have found none.
    Drain { check_at: Instant, was_idle: bool },
    /// The members of these pools learn that this agent has left.
    Pools(BTreeSet<PoolKind>),
    /// The last reports of checks reach the disk, for which their clients have not waited.
    Save,
    /// The shell stops the agent.
    Done,
    /// This server was not removed, and keeps running.
    Failed,
}

impl Leave {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            removal: None,
            must_stop: false,
            clients: Vec::new(),
            step: Step::Consensus { check_at: now },
            deadline: now + CONSENSUS_MAX,
        }
    }

    /// Stops the agent in any case.
    pub(crate) const fn stop(&mut self) {
        self.must_stop = true;
    }

    /// Leaves permanently. The client gets a response when that is done or has failed.
    pub(crate) fn leave_permanently(&mut self, cx: &mut Cx, client: RequestId) {
        match self.step {
            Step::Consensus { .. } => {
                self.removal.get_or_insert_with(|| Removal::new(cx.now()));
            }
            Step::Pools(_) | Step::Save if self.is_permanent() => {}
            Step::Drain { .. } | Step::Pools(_) | Step::Save | Step::Done | Step::Failed => {
                return cx.fail(client, Error::ShuttingDown);
            }
        }
        self.clients.push(client);
        cx.pending.wait(client, Pending::Leave, Instant::NEVER);
    }

    /// Whether the agent leaves permanently.
    pub(crate) const fn is_permanent(&self) -> bool {
        self.removal.is_some()
    }

    /// Whether the agent keeps running after all.
    pub(crate) const fn has_failed(&self) -> bool {
        matches!(self.step, Step::Failed)
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        match self.step {
            Step::Consensus { check_at } | Step::Drain { check_at, .. } => {
                check_at.min(self.deadline)
            }
            Step::Pools(_) | Step::Save => self.deadline,
            Step::Done | Step::Failed => Instant::NEVER,
        }
    }

    /// Takes the next steps, as far as they are possible. `consensus`: the agent is a server. `is_saved`: no change of its
    /// services and checks waits for the disk.
    pub(crate) fn advance(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        consensus: Option<&mut Consensus>,
        is_saved: bool,
    ) {
        let now = cx.now();
        if let Step::Consensus { check_at } = &mut self.step {
            if *check_at <= now {
                *check_at = now + RETRY;
            }
            if let Some(consensus) = consensus {
                let has_left = self.leave_consensus(cx, consensus);
                if !has_left && now < self.deadline {
                    return;
                }
                consensus.end_resignation();
                if !has_left {
                    self.give_up(cx, consensus);
                }
                if self.has_failed() {
                    return;
                }
            }
            let has_callers = cx.config().server && 1 < membership.lan().live_count();
            self.step = Step::Drain { check_at: now, was_idle: false };
            let drain_max = DRAIN_MAX * if bug!(M19) { 4 } else { 1 };
            self.deadline = if has_callers && !self.is_permanent() { now + drain_max } else { now };
        }
        if let Step::Drain { check_at, was_idle } = &mut self.step {
            if now < self.deadline && !is_drained(cx, check_at, was_idle) {
                return;
            }
            let pools = if self.is_permanent() { membership.leave(now) } else { Vec::new() };
            self.step = Step::Pools(pools.into_iter().collect());
            self.deadline = now + POOLS_MAX;
        }
        if let Step::Pools(pools) = &self.step
            && (pools.is_empty() || self.deadline <= now)
        {
            (self.step, self.deadline) = (Step::Save, now + SAVE_MAX);
        }
        if matches!(self.step, Step::Save) && (is_saved || self.deadline <= now) {
            self.step = Step::Done;
            self.answer(cx, &Ok(Response::empty(200)));
            cx.push(Output::Stop { refusal: None, cache: None });
        }
    }

    /// Takes the next step out of consensus. Returns whether the other servers can continue without this one.
    fn leave_consensus(&mut self, cx: &mut Cx, consensus: &mut Consensus) -> bool {
        let has_left = match &self.removal {
            Some(removal) => removal.is_done(cx, consensus),
            None => has_handed_over(consensus),
        };
        if has_left {
            return true;
        }
        if consensus.raft().is_leader() {
            resign(cx, consensus);
        } else if let Some(removal) = &mut self.removal {
            removal.request(cx, consensus, self.deadline);
        }
        false
    }

    /// Tells the clients why this server is not removed. It stays a member, and stops only if it must.
    fn give_up(&mut self, cx: &mut Cx, consensus: &Consensus) {
        let Some(removal) = self.removal.take_if(|_| !bug!(M16)) else { return };
        let text = format!("this server has not left the cluster: {}", removal.failure(consensus));
        self.answer(cx, &Err(Error::Refused(text)));
        if !self.must_stop {
            self.step = Step::Failed;
        }
    }

    fn answer(&mut self, cx: &mut Cx, result: &Result<Response, Error>) {
        for client in self.clients.drain(..) {
            if cx.pending.take(client).is_some() {
                cx.finish(client, result.clone());
            }
        }
    }

    /// The call for the removal of this server has ended.
    pub(crate) fn on_removal(&mut self, cx: &Cx, result: Result<Response, RpcError>) {
        if let Some(removal) = &mut self.removal {
            removal.on_result(cx, result);
        }
    }

    /// The members of a pool know that this agent has left.
    pub(crate) fn on_left(&mut self, pool: PoolKind) {
        if let Step::Pools(pools) = &mut self.step {
            pools.remove(&pool);
        }
    }
}

/// Hands the leadership over, but not to a server that leaves too: it would hand it back. If all other voters leave,
/// this one has to remove them first.
fn resign(cx: &mut Cx, consensus: &mut Consensus) {
    let leaves = |id: ServerId| cx.directory.get(id).is_some_and(|it| it.tags().leaving);
    let voters = consensus.raft().peers().into_iter().filter(|it| it.voter);
    let (leaving, staying): (Vec<_>, Vec<_>) = voters.partition(|it| leaves(it.id));
    match staying.iter().max_by_key(|it| (it.matched, it.contact)) {
        Some(best) => consensus.resign(cx, (!leaving.is_empty()).then_some(best.id)),
        None => consensus.end_resignation(),
    }
}

fn has_handed_over(consensus: &Consensus) -> bool {
    let raft = consensus.raft();
    let is_alone = raft.configuration().voters.keys().all(|it| *it == raft.id());
    is_alone || !raft.is_leader() || bug!(M13)
}

/// Checks for requests in progress, if that is due. Returns whether this check and the previous one found none.
fn is_drained(cx: &Cx, check_at: &mut Instant, was_idle: &mut bool) -> bool {
    if cx.now() < *check_at {
        return false;
    }
    *check_at = cx.now() + DRAIN_INTERVAL;
    let is_idle = !cx.is_busy() && !bug!(M19);
    std::mem::replace(was_idle, is_idle) && is_idle
}

/// How long a server may take to hand its leadership over and to be removed.
const CONSENSUS_MAX: Duration = Duration::from_secs(5);

/// How long a stopping server may take for the requests in progress.
const DRAIN_MAX: Duration = Duration::from_secs(3);

/// The time in which the last responses leave, and busy agents turn to other servers.
const DRAIN_INTERVAL: Duration = Duration::from_millis(250);

/// How long a disk that is slow or full delays the end.
const SAVE_MAX: Duration = Duration::from_millis(500);

/// How long the members of the pools may take to learn that the agent has left.
const POOLS_MAX: Duration = Duration::from_secs(15);

/// The time between two attempts to leave consensus.
const RETRY: Duration = Duration::from_millis(50);
