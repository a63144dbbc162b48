//! A leader: it sends its log and heartbeats, and commits what a quorum has (paper, section 5.3).

use std::collections::BTreeMap;

use tribune_base::bug;
use tribune_base::id::{Index, LogId, ServerId};
use tribune_base::time::Instant;

use crate::entry::{Entry, Payload};
use crate::message::{Appended, Message, Round};
use crate::node::{Node, RoleState};
use crate::output::Output;
use crate::planted;
use crate::progress::{Append, Progress, State};
use crate::repair::INDEX_MAX;
use crate::transfer::Transfer;

/// The state of a leader.
#[derive(Debug)]
pub(crate) struct Leader {
    /// The other members. Invariant: without this server.
    pub(crate) progress: BTreeMap<ServerId, Progress>,
    /// The first entry of this term. The leader knows the commit index once this entry is committed.
    pub(crate) term_start: Index,
    /// The last round of heartbeats.
    pub(crate) round: Round,
    /// When the next round is due.
    heartbeat_at: Instant,
    pub(crate) elected_at: Instant,
    /// When a heartbeat tells the followers the new commit index, unless an append does so before.
    send_commit_at: Instant,
    /// Each follower learns without that delay that the entries up to this index are committed.
    urgent_commit: Index,
    /// The transfer of leadership in progress.
    pub(crate) transfer: Option<Transfer>,
    /// How many transfers this leader has abandoned.
    pub(crate) abandoned: u64,
    /// The earliest time for a transfer because of a stalled disk.
    pub(crate) disk_transfer_at: Instant,
    /// Only later rounds count for the lease. Before this one, a follower may have received
    /// [`Message::TimeoutNow`], which lets it start an election at once.
    pub(crate) lease_floor: u64,
}

impl Node {
    pub(crate) fn become_leader(&mut self) {
        self.role = RoleState::Leader(Box::new(Leader {
            progress: BTreeMap::new(),
            term_start: self.log.last().index.next(),
            round: Round::default(),
            heartbeat_at: Instant::NEVER,
            elected_at: self.now,
            send_commit_at: Instant::NEVER,
            urgent_commit: Index(0),
            transfer: None,
            abandoned: 0,
            disk_transfer_at: Instant::START,
            lease_floor: 0,
        }));
        self.reset_probes();
        self.report_role();
        // A leader cannot commit entries of earlier terms by counting replicas (paper, section 5.4.2). Its
        // first own entry commits them too. This entry is empty, except after a recovery: then it has the
        // new configuration of the group.
        let forced = self.log.forced().cloned();
        self.append_as_leader(
            forced.map_or(Payload::Empty, |it| Payload::Configuration(Box::new(it))),
        );
        self.update_peers();
        self.broadcast_heartbeat();
    }

    /// Adds and removes peers, so that they match the configuration.
    pub(crate) fn update_peers(&mut self) {
        let last = self.log.last().index;
        let RoleState::Leader(leader) = &mut self.role else { return };
        let configuration = self.log.configuration();
        leader.progress.retain(|id, _| configuration.is_member(*id));
        for id in configuration.members().filter(|it| *it != self.id) {
            leader.progress.entry(id).or_insert_with(|| Progress::new(last));
        }
        if leader.progress.is_empty() {
            leader.heartbeat_at = Instant::NEVER;
        } else if leader.heartbeat_at == Instant::NEVER {
            leader.heartbeat_at = self.now;
        }
    }

    /// Appends `payload` to the leader's log. The next flush writes and sends it.
    pub(crate) fn append_as_leader(&mut self, payload: Payload) -> LogId {
        let id = LogId::new(self.hard_state.term, self.log.last().index.next());
        self.log.append(Entry { id, payload });
        self.last_created = Some(id);
        id
    }

    /// Sends each peer as many entries as its window allows.
    pub(crate) fn replicate(&mut self) {
        let RoleState::Leader(leader) = &mut self.role else { return };
        let (term, leader_commit) = (self.hard_state.term, self.commit);
        for (&to, progress) in &mut leader.progress {
            if self.log.needs_snapshot(to, progress.next, leader_commit) {
                continue;
            }
            while let Some(append) =
                progress.next_append(&self.log, &self.config, leader.round.serial)
            {
                progress.commit_sent = leader_commit;
                let Append { prev_log, entries } = append;
                let message = Message::AppendEntries { term, prev_log, entries, leader_commit };
                self.outputs.push_back(Output::Send { to, message });
            }
        }
        let urgent = leader.urgent_commit;
        let lacks_commit = |it: &Progress| it.commit_sent < urgent.min(it.matched);
        if leader.progress.values().any(lacks_commit) {
            self.send_heartbeats(Round::of_notice(self.now), lacks_commit);
        }
        self.replicate_snapshots();
    }

    /// If this server leads, it tells each follower the current commit index as soon as the follower has those
    /// entries, instead of after [`commit_broadcast_delay`](crate::Config::commit_broadcast_delay).
    pub fn announce_commit(&mut self) {
        if let RoleState::Leader(leader) = &mut self.role {
            leader.urgent_commit = self.commit;
        }
    }

    /// Starts a new round of heartbeats. Reads and the lease rely on its number: a follower can only have
    /// answered the round after this moment.
    pub(crate) fn broadcast_heartbeat(&mut self) -> Round {
        let RoleState::Leader(leader) = &mut self.role else { return Round::default() };
        let round = Round { serial: leader.round.serial + 1, sent: self.now };
        (leader.round, leader.send_commit_at) = (round, Instant::NEVER);
        for progress in leader.progress.values_mut() {
            progress.on_round_sent(round.serial);
        }
        if !leader.progress.is_empty() {
            leader.heartbeat_at = self.now + self.config.heartbeat_interval;
        }
        self.send_heartbeats(round, |_| true);
        round
    }

    fn send_heartbeats(&mut self, round: Round, is_recipient: impl Fn(&Progress) -> bool) {
        let may_be_replaced = self.may_be_replaced();
        let RoleState::Leader(leader) = &mut self.role else { return };
        let (term, abandoned) = (self.hard_state.term, leader.abandoned);
        // Until its first entry is committed, a leader does not know how much of its log is.
        let horizon = if may_be_replaced { INDEX_MAX } else { self.commit.max(leader.term_start) };
        let lease_ms = self.config.lease_ms();
        for (&to, progress) in leader.progress.iter_mut().filter(|it| is_recipient(it.1)) {
            let commit = self.commit.min(progress.matched);
            progress.commit_sent = progress.commit_sent.max(commit);
            let message = Message::Heartbeat { term, round, commit, horizon, abandoned, lease_ms };
            self.outputs.push_back(Output::Send { to, message });
        }
    }

    pub(crate) fn on_appended(&mut self, from: ServerId, result: Appended) {
        let (now, last) = (self.now, self.log.last().index);
        let Some(progress) = self.record_contact(from) else { return };
        if let State::Snapshot(outgoing) = &mut progress.state
            && outgoing.terms.on_response(result)
        {
            outgoing.progressed_at = now;
        }
        match result {
            // No follower can match more than this log has.
            Appended::Matched(index) if last < index => {}
            Appended::Matched(index) => {
                if progress.on_matched(index) {
                    self.advance_commit();
                }
            }
            Appended::Conflict { prev, hint } => {
                let Self { role: RoleState::Leader(leader), log, .. } = self else { return };
                if let Some(progress) = leader.progress.get_mut(&from) {
                    progress.on_conflict(prev, hint, log);
                }
            }
        }
        self.advance_transfer(from);
    }

    pub(crate) fn on_heartbeat_response(
        &mut self,
        from: ServerId,
        round: Round,
        matched: Index,
        agreed: Index,
    ) {
        let (now, last) = (self.now, self.log.last().index);
        let RoleState::Leader(leader) = &self.role else { return };
        if leader.round < round || last < agreed || agreed < matched {
            return;
        }
        let Some(progress) = self.record_contact(from) else { return };
        progress.on_round(round, now);
        progress.forget_if_restarted(agreed, round.serial, last);
        let has_advanced = progress.matched < matched && progress.on_matched(matched);
        progress.on_agreed(agreed, round.serial);
        self.resume_snapshot(from);
        if has_advanced {
            self.advance_commit();
        }
        self.answer_confirmed_reads();
        self.advance_transfer(from);
    }

    /// Records that `from` is alive. Returns its progress if this server leads and `from` is a member.
    pub(crate) fn record_contact(&mut self, from: ServerId) -> Option<&mut Progress> {
        let RoleState::Leader(leader) = &mut self.role else { return None };
        let progress = leader.progress.get_mut(&from)?;
        progress.contact = Some(self.now);
        Some(progress)
    }

    /// Commits the entries that a quorum has on disk. Only an entry of the current term is committed by
    /// counting replicas, and it commits all entries before it. An older entry may be on a majority of the
    /// servers, and a later leader may still replace it (paper, section 5.4.2).
    pub(crate) fn advance_commit(&mut self) {
        if planted::advance_commit(self) {
            return;
        }
        let RoleState::Leader(leader) = &self.role else { return };
        let index = self.configuration().agreed(|id| self.matched(leader, id));
        if self.commit < index && self.log.term(index) == Some(self.hard_state.term) {
            self.commit_as_leader(index);
        }
    }

    /// The last entry that server `id` is known to have on disk (`matchIndex` in the paper).
    pub(crate) fn matched(&self, leader: &Leader, id: ServerId) -> Index {
        if id != self.id {
            return leader.progress.get(&id).map_or(Index(0), |it| it.matched);
        }
        if bug!(R22) { self.log.last().index } else { self.disk.durable_index() }
    }

    pub(crate) fn commit_as_leader(&mut self, index: Index) {
        self.commit_to(index);
        let send_commit_at = self.now + self.config.commit_broadcast_delay;
        if let RoleState::Leader(leader) = &mut self.role
            && !leader.progress.is_empty()
        {
            leader.send_commit_at = leader.send_commit_at.min(send_commit_at);
        }
        self.advance_configuration_change();
    }

    /// The latest round of heartbeats that a quorum has answered.
    pub(crate) fn quorum_round(&self, leader: &Leader) -> Round {
        self.configuration().agreed(|id| {
            if id == self.id {
                leader.round
            } else {
                leader.progress.get(&id).map_or_else(Round::default, |it| it.acked)
            }
        })
    }

    /// When this leader steps down unless a quorum answers before.
    fn quorum_deadline(&self, leader: &Leader) -> Instant {
        if self.configuration().is_lone_voter(self.id) {
            return Instant::NEVER;
        }
        let answered_at = self.quorum_round(leader).sent.max(leader.elected_at);
        planted::quorum_deadline(self, leader, answered_at + self.config.election_timeout)
    }

    pub(crate) fn leader_deadline(&self, leader: &Leader) -> Instant {
        let transfer = leader.transfer.as_ref().map_or(Instant::NEVER, |it| it.deadline);
        let heartbeat = leader.heartbeat_at.min(leader.send_commit_at);
        let disk = self.disk_transfer_deadline(leader);
        self.quorum_deadline(leader).min(transfer).min(disk).min(heartbeat)
    }

    pub(crate) fn on_leader_timeout(&mut self) {
        let RoleState::Leader(leader) = &self.role else { return };
        if self.quorum_deadline(leader) <= self.now {
            // Another server may lead already.
            self.become_follower(self.hard_state.term, None);
            return self.on_leader_gone(self.id, self.now);
        }
        self.abandon_expired_transfer();
        self.transfer_if_disk_stalls();
        let RoleState::Leader(leader) = &mut self.role else { return };
        let is_commit_due = leader.send_commit_at <= self.now;
        if is_commit_due {
            leader.send_commit_at = Instant::NEVER;
        }
        let is_behind = |it: &Progress| it.commit_sent < self.commit.min(it.matched);
        if leader.heartbeat_at <= self.now
            || is_commit_due && leader.progress.values().any(is_behind)
        {
            self.broadcast_heartbeat();
        }
    }
}
