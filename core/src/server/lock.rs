//! Clients that wait for a lock.
//!
//! The queues are part of the replicated state, so they outlive a leader. The server that has a client's
//! request commits it to the queue, and then watches its own state. If the client disconnects or its wait ends,
//! the server withdraws the request. Both commands may be executed twice, so the server repeats them if their
//! outcome is unknown.

use std::collections::{BTreeMap, BTreeSet};

use tribune_acl::{Access, Caller, Resource};
use tribune_api::error::Error;
use tribune_api::kv::LockWait;
use tribune_base::bug;
use tribune_base::id::{Index, SessionId};
use tribune_base::time::{Duration, Instant};
use tribune_state::acl::Revision;
use tribune_state::entry::Envelope;
use tribune_state::kv::{self, Command, LockRequest, Progress, Ticket};
use tribune_state::receipt::Mark;
use tribune_state::{ChangedTopic, Entry, Topic};

use super::consensus::Consensus;
use super::replica::Replica;
use super::write::Writes;
use crate::contract::reply::Reply;
use crate::cx::Cx;
use crate::cx::pending::Pending;
use crate::cx::rechecks::Rechecks;
use crate::server::incoming::CommandResult;
use crate::view::render::RequestId;
use crate::wire::rpc::{Committed, Proposal, RpcError};

/// The requests for locks that this server has taken, until they are granted or withdrawn.
#[derive(Debug, Default)]
pub(crate) struct LockWaits {
    waits: BTreeMap<RequestId, Wait>,
    /// Invariant: one for each of `waits`.
    by_session: BTreeSet<(SessionId, RequestId)>,
    /// Invariant: at most one for each of `waits`, at its `wake_at`.
    timers: BTreeSet<(Instant, RequestId)>,
    /// The requests that the leader has queued at an index that this server has not applied.
    unapplied: BTreeSet<(Index, RequestId)>,
    /// The requests that may be able to take a step.
    woken: BTreeSet<RequestId>,
    /// Invariant: the tokens of `waits`.
    rechecks: Rechecks<RequestId>,
}

/// One request. Its client is [`Pending::Lock`], unless it has disconnected or got an error.
#[derive(Debug)]
struct Wait {
    id: RequestId,
    request: LockRequest,
    caller: Caller,
    mark: Option<Mark>,
    pretty: bool,
    stage: Stage,
    /// Whether the state may contain the request.
    maybe_queued: bool,
    /// When the client stops waiting for the lock.
    deadline: Instant,
    /// How long the client waits for a leader.
    leader_wait: Duration,
    /// When that wait ends. `NEVER`: the leader is within reach.
    leader_deadline: Instant,
    wake_at: Instant,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Stage {
    /// The next command is proposed at this time.
    Due(Instant),
    /// `Enqueue` has no result yet.
    Enqueuing,
    /// The entry at this index has put the session into the queue.
    Queued(Index),
    /// `Withdraw` has no result yet.
    Withdrawing,
    Done,
}

impl LockWaits {
    /// Takes a client's request. `wait_max`: another agent has forwarded it, and waits for so long.
    pub(crate) fn start(
        &mut self,
        cx: &mut Cx,
        id: RequestId,
        (call, mark): (LockWait, Option<Mark>),
        wait_max: Option<Duration>,
    ) {
        let LockWait { request, caller, pretty, .. } = call;
        self.by_session.insert((request.session, id));
        if let Some(token) = caller.token {
            self.rechecks.insert(token, id);
        }
        let wait = Wait {
            id,
            caller,
            mark,
            pretty,
            stage: Stage::Due(cx.now()),
            maybe_queued: false,
            deadline: cx.wait_deadline(request.wait, wait_max),
            leader_wait: cx.leader_deadline(wait_max).since(cx.now()),
            leader_deadline: Instant::NEVER,
            wake_at: Instant::NEVER,
            request: LockRequest { ticket: Ticket(cx.rng.draw()), ..request },
        };
        self.waits.insert(id, wait);
        self.woken.insert(id);
        cx.pending.wait(id, Pending::Lock, Instant::NEVER);
    }

    /// A client has closed its connection.
    pub(crate) fn cancel(&mut self, id: RequestId) {
        self.woken.insert(id);
    }

    /// A part of the state has changed.
    pub(crate) fn on_change(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        changed: &ChangedTopic,
    ) {
        if let ChangedTopic::Topic(Topic::Kv(kv::Topic::Waiter(session))) = changed {
            // The client may wait at a follower, and the lock is unused until it has its answer.
            consensus.update(cx, |raft, _| raft.announce_commit());
            let of_session = (*session, RequestId(0))..=(*session, RequestId(u64::MAX));
            self.woken.extend(self.by_session.range(of_session).map(|it| it.1));
        }
    }

    pub(crate) fn on_revision(&mut self, revision: &Revision) {
        self.rechecks.on_revision(revision);
    }

    /// The leader has changed, or a snapshot has replaced the state.
    pub(crate) fn recheck(&mut self) {
        self.woken.extend(self.waits.keys());
    }

    /// Takes the steps that are possible now. Returns whether any request was examined.
    pub(crate) fn advance(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        replica: &Replica,
        writes: &mut Writes,
    ) -> bool {
        while let Some((id, result)) = writes.poll_lock_result() {
            let wait =
                self.waits.get_mut(&id).expect("a request stays until its command has a result");
            wait.on_result(cx, result);
            if let Stage::Queued(index) = wait.stage {
                self.unapplied.insert((index, id));
            }
            self.woken.insert(id);
        }
        let last = RequestId(u64::MAX);
        let applied = self.unapplied.extract_if(..=(replica.view().index(), last), |_| true);
        self.woken.extend(applied.map(|it| it.1));
        self.woken.extend(self.timers.range(..=(cx.now(), last)).map(|it| it.1));
        self.woken.extend(self.rechecks.take_slice(cx.now()));

        let any = !self.woken.is_empty();
        while let Some(id) = self.woken.pop_first() {
            let Some(wait) = self.waits.get_mut(&id) else { continue };
            self.timers.remove(&(wait.wake_at, id));
            if let Some(command) = wait.step(cx, replica, consensus.raft().leader().is_some()) {
                // A request is also withdrawn after its token was deleted.
                let token = wait.caller.token.filter(|_| wait.stage == Stage::Enqueuing);
                let mark = wait.mark.filter(|_| wait.stage == Stage::Enqueuing);
                let entry = Envelope { mark, ..Envelope::default() }.encode(&Entry::from(command));
                let proposal = Proposal { token, ..entry.into() };
                writes.commit_lock(cx, consensus, replica, id, proposal);
            }
            if wait.stage == Stage::Done {
                self.by_session.remove(&(wait.request.session, id));
                if let Some(token) = wait.caller.token {
                    self.rechecks.remove(token, id);
                }
                self.waits.remove(&id);
            } else {
                wait.wake_at = wait.poll_timeout(cx);
                self.timers.insert((wait.wake_at, id));
            }
        }
        debug_assert_eq!(self.by_session.len(), self.waits.len(), "the index by session is wrong");
        debug_assert_eq!(self.timers.len(), self.waits.len(), "a request has not one timer");
        any
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.timers.first().map_or(Instant::NEVER, |it| it.0).min(self.rechecks.poll_timeout())
    }
}

impl Wait {
    /// Answers the client if its result is known, and returns the command to commit next.
    fn step(&mut self, cx: &mut Cx, replica: &Replica, has_leader: bool) -> Option<Command> {
        let now = cx.now();
        if !has_leader {
            self.miss_leader(now);
        } else if matches!(self.stage, Stage::Queued(_)) {
            self.leader_deadline = Instant::NEVER;
        }
        // A server that is cut off would not learn of the grant. The client should ask another one.
        if self.leader_deadline <= now {
            self.answer(cx, Err(Error::NoClusterLeader));
        }
        let may_write =
            |it: Caller| it.permissions.access(Resource::Key, &self.request.key) == Access::Write;
        if self.caller.token.is_some()
            && !replica.caller(cx, self.caller.token).is_some_and(may_write)
        {
            self.answer(cx, Err(Error::PermissionDenied));
        }
        let has_client = cx.pending.is_waiting(self.id);
        let is_over = !has_client || self.deadline <= now;
        if let Stage::Queued(index) = self.stage {
            let is_applied = index <= replica.view().index();
            match is_applied.then(|| replica.view().lock_progress(&self.request)) {
                Some(Progress::Granted(token)) if has_client => self.finish(cx, Ok(Some(token))),
                Some(Progress::Queued) | None if !is_over => {}
                _ => self.stage = Stage::Due(now),
            }
        }
        if !matches!(self.stage, Stage::Due(at) if at <= now) {
            return None;
        }
        if is_over && self.maybe_queued && (has_client || !bug!(L19)) {
            self.stage = Stage::Withdrawing;
            let LockRequest { key, session, ticket, .. } = self.request.clone();
            Some(Command::Withdraw { key, session, ticket })
        } else if has_client {
            self.stage = Stage::Enqueuing;
            let wait = self.deadline.since(now);
            Some(Command::Enqueue(Box::new(LockRequest { wait, ..self.request.clone() })))
        } else {
            self.stage = Stage::Done;
            None
        }
    }

    fn on_result(&mut self, cx: &mut Cx, result: CommandResult) {
        match result {
            Ok(_) if self.stage == Stage::Withdrawing => self.finish(cx, Ok(None)),
            Ok(Committed { index, outcomes }) => match LockWait::token(outcomes) {
                Ok(Some(token)) if cx.pending.is_waiting(self.id) => {
                    self.finish(cx, Ok(Some(token)));
                }
                Ok(_) => (self.stage, self.maybe_queued) = (Stage::Queued(index), true),
                Err(error) => self.finish(cx, Err(error)),
            },
            Err(error @ (RpcError::Denied | RpcError::Unsupported)) => {
                self.finish(cx, Err(error.into()));
            }
            Err(error) => {
                if matches!(error, RpcError::DiskFull | RpcError::Overloaded) {
                    self.answer(cx, Err(error.into()));
                }
                self.maybe_queued |= error.maybe_executed();
                self.miss_leader(cx.now());
                self.stage = Stage::Due(cx.now() + RETRY);
            }
        }
    }

    /// Starts to wait for a leader, unless the request already does.
    fn miss_leader(&mut self, now: Instant) {
        self.leader_deadline = self.leader_deadline.min(now + self.leader_wait);
    }

    fn finish(&mut self, cx: &mut Cx, token: Result<Option<Index>, Error>) {
        self.answer(cx, token);
        self.stage = Stage::Done;
    }

    /// Replies to the client, if it still waits.
    fn answer(&self, cx: &mut Cx, token: Result<Option<Index>, Error>) {
        if cx.pending.take(self.id).is_some() {
            cx.finish(self.id, token.map(|token| Reply::Lock { token, pretty: self.pretty }));
        }
    }

    fn poll_timeout(&self, cx: &Cx) -> Instant {
        let next = match self.stage {
            Stage::Due(at) => at,
            Stage::Queued(_) => self.deadline,
            Stage::Enqueuing | Stage::Withdrawing | Stage::Done => Instant::NEVER,
        };
        if cx.pending.is_waiting(self.id) { next.min(self.leader_deadline) } else { next }
    }
}

/// The pause before a command is repeated.
const RETRY: Duration = Duration::from_millis(100);
