//! Whether this server is still what its cluster takes it for: its disk, its state and its generation.

use tribune_base::id::{Index, ServerId};
use tribune_base::time::Instant;

use super::Server;
use super::generations::Verdict;
use super::halt::Reason;
use crate::common::local::LocalSync;
use crate::common::membership::Membership;
use crate::contract::output::{HashJob, StateHash};
use crate::cx::Cx;
use crate::server::own_moves::is_configured;
use crate::wire::identity::{Incarnation, Lineage, RaftStatus};
use crate::wire::message::HashRequest;
use crate::wire::rpc::{IncomingId, Reply, RpcError};

impl Server {
    /// The incarnation of this process. `at_start`: without the entries that it has got since.
    pub(crate) fn incarnation(&self, cx: &Cx, at_start: bool) -> Incarnation {
        if at_start {
            return Incarnation::Server { last: self.first_last, is_configured: false };
        }
        Incarnation::Server {
            last: self.greatest_last,
            is_configured: is_configured(cx, self.raft()),
        }
    }

    pub(crate) fn lineage(&self, local: &LocalSync) -> Lineage {
        self.own_moves.lineage(self.greatest_last, local)
    }

    /// Whether this server has no leader, and its periodic check is due.
    pub(crate) fn looks_for_leader(&self, now: Instant) -> bool {
        self.discovery.is_due(now) && self.raft().leader().is_none() && !self.raft().is_halted()
    }

    /// What this server tells another one that is about to begin a recovery.
    pub(crate) fn cluster_view(&self, cx: &Cx) -> Option<RaftStatus> {
        let cluster = self.consensus.cluster()?;
        let voters = self.raft().configuration().voters.keys().copied().collect();
        let (has_leader, has_halted) =
            (self.consensus.has_leader(cx.now()), self.raft().is_halted());
        Some(RaftStatus { cluster, has_leader, voters, has_halted })
    }

    /// Whether this server still asks the others before its recovery.
    pub(crate) const fn is_recovery_open(&self) -> bool {
        self.recovery.is_open()
    }

    /// Asks the other servers whether the recovery of this one is needed. Returns whether that is decided at once.
    pub(crate) fn check_recovery(&mut self, cx: &mut Cx, local: &mut LocalSync) -> bool {
        self.recovery.begin(cx, self.consensus.raft());
        self.decide_recovery(cx, local)
    }

    /// One of them has answered. Returns whether the recovery is decided now.
    pub(crate) fn on_recovery_reply(
        &mut self,
        cx: &mut Cx,
        local: &mut LocalSync,
        reply: Option<Reply>,
    ) -> bool {
        self.recovery.on_reply(cx, reply);
        self.decide_recovery(cx, local)
    }

    fn decide_recovery(&mut self, cx: &mut Cx, local: &mut LocalSync) -> bool {
        if self.recovery.is_open() {
            return false;
        }
        if self.recovery.decide(cx, self.consensus.raft()) {
            self.begin_recovery(cx, local);
        } else {
            self.cancel_recovery(cx, local);
        }
        cx.renew_view();
        true
    }

    /// No other server has objected to the recovery of this one.
    fn begin_recovery(&mut self, cx: &mut Cx, local: &mut LocalSync) {
        self.generations.on_recovery(cx, &self.consensus, local);
        self.split.on_recovery(cx, &self.consensus, local);
        self.halt.apply_file(cx, &mut self.consensus, local);
    }

    /// Goes on as if this server had started without `peers.json`.
    fn cancel_recovery(&mut self, cx: &mut Cx, local: &mut LocalSync) {
        self.consensus.update(cx, |raft, now| raft.cancel_recovery(now));
        self.discovery.forget_configuration();
        self.halt.apply_file(cx, &mut self.consensus, local);
    }

    /// Decides whether this side of a recovery accepts writes.
    pub(super) fn review_split(&mut self, cx: &Cx, local: &mut LocalSync) {
        self.split.review(cx, &mut self.consensus, local, self.generations.contested());
    }

    /// Halts or resumes this server, as the generations of the others require.
    pub(super) fn compare_generations(&mut self, cx: &mut Cx, local: &mut LocalSync) {
        // A recovery that this server contests must have its stance.
        self.review_split(cx, local);
        match self.generations.review(cx, &self.consensus, local) {
            Some(Verdict::Halt(reason)) => self.halt.halt(cx, &mut self.consensus, local, reason),
            Some(Verdict::Resume) => self.halt.end_supersession(cx, &mut self.consensus, local),
            None => {}
        }
    }

    /// A part of the periodic check.
    pub(super) fn check_integrity(
        &mut self,
        cx: &mut Cx,
        membership: &Membership,
        local: &mut LocalSync,
    ) {
        self.own_moves.follow_log(cx, self.consensus.raft(), local);
        self.consensus.replace_damaged(cx);
        self.halt.save_ids(cx, &self.consensus, local);
        self.comparisons.check(cx, &self.consensus, &self.replica);
        if self.consensus.has_peers() && !self.consensus.is_disk_full() {
            self.split.availability.observe(cx, &self.consensus);
            let is_urgent = self.misses_member(cx, membership);
            self.split.availability.save(cx, local, is_urgent);
        }
    }

    /// Whether another member of the Raft configuration may be cut off, and so begin a recovery unnoticed.
    fn misses_member(&self, cx: &Cx, membership: &Membership) -> bool {
        let (raft, now) = (self.raft(), cx.now());
        let is_present = |id| {
            let known = cx.directory.get(id).filter(|it| it.is_alive());
            known.is_some_and(|it| !membership.lan().is_suspect(it.name()))
                && (!raft.is_leader()
                    || self.consensus.has_answered(now, id, raft.config().election_timeout))
        };
        raft.configuration().members().any(|it| it != raft.id() && !is_present(it))
    }

    pub(super) fn on_comparison(
        &mut self,
        cx: &mut Cx,
        local: &mut LocalSync,
        id: IncomingId,
        call: &HashRequest,
    ) {
        let reason = self.comparisons.on_call(cx, &self.consensus, &self.replica, id, call);
        self.conclude_comparison(cx, local, reason);
    }

    pub(super) fn on_compared(
        &mut self,
        cx: &mut Cx,
        local: &mut LocalSync,
        from: ServerId,
        index: Index,
        result: Result<Reply, RpcError>,
    ) {
        if let Ok(Reply::Hash(answer)) = result {
            let reason = self.comparisons.on_answer(cx, &self.consensus, from, index, answer);
            self.conclude_comparison(cx, local, reason);
        }
    }

    pub(crate) const fn poll_hash_job(&mut self) -> Option<HashJob> {
        self.comparisons.poll_job()
    }

    pub(crate) fn on_hashed(&mut self, cx: &mut Cx, local: &mut LocalSync, hash: StateHash) {
        let reason = self.comparisons.on_hashed(cx, &self.consensus, hash);
        self.conclude_comparison(cx, local, reason);
    }

    fn conclude_comparison(&mut self, cx: &mut Cx, local: &mut LocalSync, reason: Option<Reason>) {
        self.comparisons.save(cx, local);
        if let Some(reason) = reason {
            self.halt.halt(cx, &mut self.consensus, local, reason);
        }
    }
}
