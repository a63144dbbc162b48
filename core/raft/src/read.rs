//! Linearizable reads on the leader and on followers (dissertation, section 6.4).
//!
//! A read must see everything that was committed before it was requested. The leader records its commit
//! index and starts a round of heartbeats. When a quorum has answered, no other server was leading at the
//! start of the round, so the read may use that index. One round serves all reads that were requested
//! since the last one. A follower asks the leader for the index and waits until it has committed up to
//! there. A read that accepts the leader's [lease](crate::Config::lease) does not wait for a quorum.

use std::collections::BTreeMap;

use tribune_base::bug;
use tribune_base::id::{Index, ServerId};
use tribune_base::time::{Duration, Instant};

use crate::message::Message;
use crate::node::{Node, RoleState};
use crate::output::{Output, ReadId};
use crate::replication::Leader;

/// The reads of a server that have no result yet.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// Reads since the last flush.
    queued: Vec<Origin>,
    /// Reads since the last flush that accept the leader's lease. Only on a follower.
    queued_leased: Vec<ReadId>,
    /// Reads that wait for a round of heartbeats. Only on a leader.
    batch: Option<Batch>,
    /// Requests to the leader, by their numbers. Only on a follower.
    requests: BTreeMap<u64, ReadRequest>,
    /// The number of the last request. It starts at a random number, so that a response to a request
    /// from before a restart matches none.
    last_request: u64,
}

/// The client or server that requested a read.
#[derive(Clone, Copy, Debug)]
enum Origin {
    Local(ReadId),
    Remote { from: ServerId, batch: u64 },
}

/// Reads that a leader confirms with one round of heartbeats.
#[derive(Debug)]
struct Batch {
    round: u64,
    /// The commit index at the start of the round.
    index: Index,
    origins: Vec<Origin>,
}

/// A request of a follower to its leader.
#[derive(Debug)]
struct ReadRequest {
    asked_at: Instant,
    /// The index that the leader has returned.
    index: Option<Index>,
    reads: Vec<ReadId>,
}

impl Reads {
    /// No reads. The requests to the leader get numbers after `last_request`.
    pub(crate) fn numbered(last_request: u64) -> Self {
        Self { last_request, ..Self::default() }
    }

    /// A number for another kind of request, which differs from those at other times and before a restart.
    pub(crate) fn unique_number(&self, now: Instant) -> u64 {
        self.last_request.wrapping_add(now.since_start().as_nanos() as u64)
    }

    /// When the oldest request to the leader expires.
    pub(crate) fn deadline(&self, timeout: Duration) -> Instant {
        self.requests.values().next().map_or(Instant::NEVER, |it| it.asked_at + timeout)
    }

    fn count(&self) -> usize {
        let batch = self.batch.as_ref().map_or(0, |it| it.origins.len());
        self.queued.len()
            + self.queued_leased.len()
            + batch
            + self.requests.values().map(|it| it.reads.len()).sum::<usize>()
    }
}

impl Node {
    /// Requests the index that a linearizable read must see. Exactly one [`Output::ReadReady`] or
    /// [`Output::ReadFailed`] follows. Works on the leader and on followers.
    pub fn read_index(&mut self, now: Instant, id: ReadId) {
        self.advance(now);
        if self.leader().is_none() || self.config.reads_max <= self.reads.count() {
            self.outputs.push_back(Output::ReadFailed { id });
        } else {
            self.reads.queued.push(Origin::Local(id));
        }
        self.check_invariants();
    }

    /// Like [`read_index`](Self::read_index), but accepts the leader's lease if it has one. Then the answer
    /// does not wait for a quorum. It is correct if the clocks of all servers run at about the same rate
    /// (dissertation, section 6.4.1).
    pub fn read_leased(&mut self, now: Instant, id: ReadId) {
        if self.is_leader() || self.leader().is_none() {
            return self.read_index(now, id);
        }
        self.advance(now);
        if self.config.reads_max <= self.reads.count() {
            self.outputs.push_back(Output::ReadFailed { id });
        } else {
            self.reads.queued_leased.push(id);
        }
        self.check_invariants();
    }

    /// Starts to answer the reads since the last flush.
    pub(crate) fn flush_reads(&mut self) {
        let leased = std::mem::take(&mut self.reads.queued_leased);
        match self.role {
            RoleState::Follower { leader: Some(leader) } if !leased.is_empty() => {
                self.request_index(leader, leased, true);
            }
            RoleState::Follower { .. }
            | RoleState::PreCandidate { .. }
            | RoleState::Candidate { .. }
            | RoleState::Leader(_) => {
                self.reads.queued.extend(leased.into_iter().map(Origin::Local));
            }
        }
        if self.reads.queued.is_empty() {
            return;
        }
        match &self.role {
            RoleState::Leader(leader) => {
                if self.knows_commit_index(leader) && self.reads.batch.is_none() {
                    self.start_read_round();
                }
            }
            RoleState::Follower { leader: Some(leader) } => {
                let leader = *leader;
                let local = |origin| match origin {
                    Origin::Local(id) => Some(id),
                    Origin::Remote { .. } => None,
                };
                let queued = std::mem::take(&mut self.reads.queued);
                let reads = queued.into_iter().filter_map(local).collect();
                self.request_index(leader, reads, false);
            }
            RoleState::Follower { leader: None }
            | RoleState::PreCandidate { .. }
            | RoleState::Candidate { .. } => self.fail_reads(),
        }
    }

    /// Whether the leader knows which entries are committed. A new leader has all committed entries, but it
    /// learns that they are committed only with the first entry of its own term.
    fn knows_commit_index(&self, leader: &Leader) -> bool {
        leader.term_start <= self.commit || bug!(R33)
    }

    /// Confirms all queued reads with a new round of heartbeats.
    fn start_read_round(&mut self) {
        let (index, origins) = (self.commit, std::mem::take(&mut self.reads.queued));
        let round = self.broadcast_heartbeat().serial - u64::from(bug!(R35));
        self.reads.batch = Some(Batch { round, index, origins });
        self.answer_confirmed_reads();
    }

    fn request_index(&mut self, leader: ServerId, reads: Vec<ReadId>, leased: bool) {
        self.reads.last_request += 1;
        let (term, batch) = (self.hard_state.term, self.reads.last_request);
        self.reads.requests.insert(batch, ReadRequest { asked_at: self.now, index: None, reads });
        self.send(leader, Message::ReadIndex { term, batch, leased });
    }

    pub(crate) fn on_read_index(&mut self, from: ServerId, batch: u64, leased: bool) {
        if self.answer_with_end(from, batch) {
            return;
        }
        let origin = Origin::Remote { from, batch };
        if leased && self.has_lease() {
            self.answer_read(origin, Some(self.commit));
        } else if self.is_leader() && self.reads.count() < self.config.reads_max {
            self.reads.queued.push(origin);
        } else {
            self.answer_read(origin, None);
        }
    }

    fn has_lease(&self) -> bool {
        self.lease_until().is_some_and(|it| self.now < it)
    }

    pub(crate) fn on_read_index_response(&mut self, batch: u64, index: Option<Index>) {
        let Some(request) = self.reads.requests.get_mut(&batch) else {
            self.on_round_trip(batch, index);
            return self.on_end(batch, index);
        };
        if let Some(leader_commit) = index {
            request.index = index;
            self.commit_freshness.on_leader_commit(request.asked_at, leader_commit, self.commit);
            self.answer_applied_reads();
        } else if let Some(request) = self.reads.requests.remove(&batch) {
            self.fail(request.reads);
        }
    }

    /// Answers the reads of a leader if a quorum has answered their round, or a later one.
    pub(crate) fn answer_confirmed_reads(&mut self) {
        let (RoleState::Leader(leader), Some(batch)) = (&self.role, &self.reads.batch) else {
            return;
        };
        if self.quorum_round(leader).serial < batch.round && !bug!(R34) {
            return;
        }
        let Some(Batch { index, origins, .. }) = self.reads.batch.take() else { return };
        for origin in origins {
            self.answer_read(origin, Some(index));
        }
    }

    /// Answers the reads of a follower whose index it has committed by now.
    pub(crate) fn answer_applied_reads(&mut self) {
        let commit = self.commit;
        let is_ready = |_: &u64, it: &mut ReadRequest| {
            it.index.is_some_and(|index| index <= commit || bug!(R36))
        };
        let ready = self.reads.requests.extract_if(.., is_ready);
        for (_, ReadRequest { asked_at, index, reads }) in ready {
            // A follower that catches up may still wait for the index of an earlier time.
            self.commit_freshness.set_at_least(asked_at);
            let index = index.unwrap_or(commit);
            self.outputs.extend(reads.into_iter().map(|id| Output::ReadReady { id, index }));
        }
    }

    /// Fails the reads that the leader has not answered in time.
    pub(crate) fn expire_reads(&mut self) {
        let (now, timeout) = (self.now, self.config.election_timeout);
        let expired = self.reads.requests.extract_if(.., |_, it| it.asked_at + timeout <= now);
        let reads = expired.flat_map(|(_, it)| it.reads).collect();
        self.fail(reads);
    }

    /// Fails all reads, because the leader that would answer them does not lead any more.
    pub(crate) fn fail_reads(&mut self) {
        let Reads { queued, queued_leased, batch, requests, .. } = &mut self.reads;
        let requested = std::mem::take(requests).into_values().flat_map(|it| it.reads);
        let reads = std::mem::take(queued_leased).into_iter().chain(requested).collect();
        let mut origins = std::mem::take(queued);
        origins.extend(batch.take().into_iter().flat_map(|it| it.origins));
        self.fail(reads);
        for origin in origins {
            self.answer_read(origin, None);
        }
    }

    fn fail(&mut self, reads: Vec<ReadId>) {
        self.outputs.extend(reads.into_iter().map(|id| Output::ReadFailed { id }));
    }

    fn answer_read(&mut self, origin: Origin, index: Option<Index>) {
        match (origin, index) {
            (Origin::Local(id), Some(index)) => {
                self.outputs.push_back(Output::ReadReady { id, index });
            }
            (Origin::Local(id), None) => self.outputs.push_back(Output::ReadFailed { id }),
            (Origin::Remote { from, batch }, index) => {
                let term = self.hard_state.term;
                self.send(from, Message::ReadIndexResponse { term, batch, index });
            }
        }
    }
}
