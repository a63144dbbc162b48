//! Elections: when a server starts one, and when it refuses its vote (paper, section 5.2).

use std::collections::BTreeMap;

use tribune_base::bug;
use tribune_base::id::{Index, LogId, ServerId, Term};
use tribune_base::time::Instant;

use crate::message::{Message, Round};
use crate::node::{Node, RoleState};
use crate::output::HardState;
use crate::planted;
use crate::quorum::Tally;

/// The last contact with a leader. For an election timeout after it, this server does not vote against
/// that leader, unless the leader is unreachable.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderContact {
    /// When this server last received a message from the leader.
    pub(crate) at: Instant,
    /// The term of the leader.
    pub(crate) term: Term,
    /// How many leadership transfers the leader has abandoned in this term.
    pub(crate) abandoned: u64,
}

impl LeaderContact {
    /// The contact to assume after a restart, when the last one is unknown: it was just now, and the
    /// leader has abandoned any transfer.
    pub(crate) const fn unknown(now: Instant, term: Term) -> Self {
        Self { at: now, term, abandoned: Self::UNKNOWN }
    }

    /// The contact after a message from the leader of `term`. `abandoned` is the count in the message, if
    /// it has one.
    pub(crate) fn renewed(
        old: Option<Self>,
        now: Instant,
        term: Term,
        abandoned: Option<u64>,
    ) -> Self {
        let old = old.filter(|it| it.term == term).map(|it| it.abandoned);
        let abandoned = match (old, abandoned) {
            (Some(Self::UNKNOWN) | None, Some(abandoned)) => abandoned,
            (Some(old), abandoned) => abandoned.map_or(old, |it| it.max(old)),
            (None, None) => 0,
        };
        Self { at: now, term, abandoned }
    }

    const UNKNOWN: u64 = u64::MAX;
}

impl Node {
    /// Becomes a follower in `term`, which is at least the current one. `leader` is the leader of that
    /// term, if it is known.
    pub(crate) fn become_follower(&mut self, term: Term, leader: Option<ServerId>) {
        assert!(self.hard_state.term <= term, "the term went back");
        if self.hard_state.term < term {
            self.enter_term(term);
        }
        if let RoleState::Leader(leader) = &self.role {
            // While a quorum followed this leader, no other server could commit entries.
            let confirmed_at = self.quorum_round(leader).sent;
            self.last_contact = self.last_contact.max(Some(confirmed_at));
            if leader.term_start <= self.commit {
                self.commit_freshness.set_at_least(confirmed_at);
            }
        }
        if !matches!(self.role, RoleState::Follower { .. }) {
            self.restart_election_timer();
        }
        if self.leader() != leader {
            self.fail_reads();
        }
        self.role = RoleState::Follower { leader };
        self.report_role();
    }

    /// Enters a newer term, in which this server has not voted yet.
    fn enter_term(&mut self, term: Term) {
        let vote = self.hard_state.vote;
        self.hard_state = HardState { term, vote: None };
        self.agreed = Index(0);
        if bug!(R09) {
            self.hard_state.vote = vote;
        }
    }

    /// Whether this server may start an election: it has a vote, or an uncommitted entry has removed its
    /// vote. In the second case, the other servers may need entries that only this log has (dissertation,
    /// section 4.2.2). Its own vote does not count then.
    pub(crate) fn can_start_election(&self) -> bool {
        let at = self.log.configuration_index();
        let had_vote = self.commit < at && self.log.configuration_at(at.prev()).is_voter(self.id);
        let has_vote = self.configuration().is_voter(self.id) || had_vote;
        has_vote && !self.is_installing() && !self.is_halted
    }

    /// Whether this server forgets its leader after an election timeout of silence, also if it has no vote.
    pub(crate) fn awaits_leader(&self) -> bool {
        self.leader().is_some() && !self.is_installing()
    }

    /// Whether this server may start an election as soon as it has restarted. True for a server that was
    /// the only voter before, because no other server can hold a lease:
    ///
    /// 1. A leader gets a lease by committing an entry of its term. If it needs this server's disk for
    ///    that, the disk has the configuration in which the leader is a voter.
    /// 2. Therefore a log with other voters may belong to a leader that is giving up its vote and has a
    ///    lease until it learns that this change is committed. This server then waits.
    /// 3. It waits for an election timeout, which is longer than any lease.
    pub(crate) fn can_start_election_at_once(&self) -> bool {
        self.log.has_only_voter(self.id)
    }

    /// Starts an election after a timeout without a message from a leader. A pre-vote comes first, so that a
    /// server which cannot win does not disturb the others (dissertation, section 9.6).
    pub(crate) fn on_election_timeout(&mut self) {
        if self.needs_pre_vote() {
            return self.start_pre_vote();
        }
        // The vote of a lone voter is enough, but may still be on its way to a slow disk. Another election
        // would only add another write.
        if matches!(self.role, RoleState::Candidate { .. }) {
            return self.restart_election_timer();
        }
        self.start_election(None);
    }

    fn needs_pre_vote(&self) -> bool {
        !self.configuration().is_lone_voter(self.id) && !bug!(M08)
    }

    /// Asks the other voters whether they would vote for this server.
    fn start_pre_vote(&mut self) {
        if bug!(R28) {
            self.hard_state = HardState { term: self.hard_state.term.next(), vote: None };
        }
        if matches!(self.role, RoleState::PreCandidate { .. }) {
            self.on_pre_vote_unanswered();
        }
        self.fail_reads();
        self.restart_election_timer();
        self.shorten_election_timer();
        self.role = RoleState::PreCandidate { votes: BTreeMap::new() };
        self.report_role();
        let (term, last_log) = (self.hard_state.term, self.claimed_end());
        for to in self.other_voters() {
            self.send(to, Message::RequestPreVote { term, last_log });
        }
        self.on_pre_vote(self.id, term, true);
    }

    /// Becomes a candidate in a new term. `transfer` is set if the leader has asked for this election: the
    /// field `abandoned` of its [`Message::TimeoutNow`].
    pub(crate) fn start_election(&mut self, transfer: Option<u64>) {
        self.fail_reads();
        self.restart_election_timer();
        self.hard_state = HardState { term: self.next_term(), vote: Some(self.id) };
        self.agreed = Index(0);
        // `persisted` counts this server's own vote when it is durable.
        let votes = self.absent_voter().map(|it| (it, false)).into_iter().collect();
        self.role = RoleState::Candidate { votes };
        self.report_role();
        let (term, last_log) = (self.hard_state.term, self.claimed_end());
        for to in self.other_voters() {
            self.send(to, Message::RequestVote { term, last_log, transfer });
        }
    }

    /// An unreachable leader that has not answered the pre-vote. It counts as a refusal, so that a split vote ends
    /// without a timeout. The pre-vote has shown that a quorum exists without it.
    fn absent_voter(&self) -> Option<ServerId> {
        let RoleState::PreCandidate { votes } = &self.role else { return None };
        self.unreachable_leader().filter(|it| !votes.contains_key(it))
    }

    pub(crate) fn on_request_pre_vote(
        &mut self,
        from: ServerId,
        request_term: Term,
        last_log: LogId,
    ) {
        self.on_log_shown(from, request_term, last_log);
        self.show_log(from);
        let term = self.hard_state.term;
        if self.leader() == Some(from) && term <= request_term {
            self.on_leader_gone(from, self.now);
        }
        let is_free = !self.is_bound_to_leader(request_term.next(), None);
        let granted = term <= request_term && is_free && self.is_up_to_date(last_log);
        let granted = planted::pre_vote(self, granted, request_term, last_log);
        self.send(from, Message::RequestPreVoteResponse { term, request_term, granted });
    }

    pub(crate) fn on_pre_vote(&mut self, from: ServerId, request_term: Term, granted: bool) {
        let term = self.hard_state.term;
        let RoleState::PreCandidate { votes } = &mut self.role else { return };
        if request_term != term {
            return;
        }
        votes.insert(from, granted);
        let tally = self.log.configuration().tally(votes);
        if granted {
            self.on_pre_vote_granted(from);
        }
        match tally {
            _ if self.needs_term_for_repair() => self.start_election(None),
            Tally::Won if self.covers_loss(self.log.last()) => self.start_election(None),
            // The other servers follow a leader, or have more complete logs. Wait for a leader.
            Tally::Lost => self.on_election_lost(),
            Tally::Won | Tally::Open => {}
        }
    }

    pub(crate) fn on_request_vote(
        &mut self,
        from: ServerId,
        last_log: LogId,
        transfer: Option<u64>,
    ) {
        if planted::on_request_vote(self, from, last_log, transfer) {
            return;
        }
        let HardState { term, vote } = self.hard_state;
        let can_vote = vote.is_none_or(|it| it == from);
        let is_free = self.leader().is_none() && !self.is_bound_to_leader(term, transfer);
        let granted = can_vote && is_free && self.is_up_to_date(last_log);
        if granted {
            self.hard_state.vote = Some(from);
            self.restart_election_timer();
            self.become_follower(term, None);
        }
        // `send` waits until the vote is durable. Otherwise a restarted server could vote twice in one
        // term.
        self.send(from, Message::RequestVoteResponse { term, granted });
    }

    /// Whether a log that ends with `last_log` is at least as up-to-date as this one. Only such a log gets
    /// a vote, so every leader has all committed entries (paper, section 5.4.1).
    pub(crate) fn is_up_to_date(&self, last_log: LogId) -> bool {
        (self.log.last() <= last_log || planted::accepts_log(self.log.last(), last_log))
            && self.covers_loss(last_log)
    }

    pub(crate) fn on_vote(&mut self, from: ServerId, granted: bool) {
        planted::on_vote(self, from, granted);
        let RoleState::Candidate { votes } = &mut self.role else { return };
        votes.insert(from, granted);
        let tally = self.log.configuration().tally(votes);
        if granted {
            self.on_log_shown(from, self.hard_state.term, self.claimed_end());
        }
        match tally {
            Tally::Won if self.covers_loss(self.log.last()) => self.become_leader(),
            Tally::Lost => self.on_election_lost(),
            Tally::Won | Tally::Open => {}
        }
    }

    fn on_election_lost(&mut self) {
        self.become_follower(self.hard_state.term, None);
        self.shorten_election_timer();
    }

    /// Whether `message` starts an election that this server must ignore, because it has recently heard from
    /// a leader. Otherwise a server that the leader's messages do not reach would depose it again and again.
    pub(crate) fn is_disruptive(&self, message: &Message) -> bool {
        let Message::RequestVote { term, transfer, .. } = message else { return false };
        self.hard_state.term < *term && self.is_bound_to_leader(*term, *transfer)
    }

    /// Whether a leader relies on this server not to elect another one in `term`. A leader relies on itself
    /// while it leads.
    pub(crate) fn is_bound_to_leader(&self, term: Term, transfer: Option<u64>) -> bool {
        if bug!(M08) {
            return false;
        }
        let contact = match &self.role {
            RoleState::Leader(leader) => {
                let (at, term) = (self.now, self.hard_state.term);
                Some(LeaderContact { at, term, abandoned: leader.abandoned })
            }
            RoleState::Follower { .. }
            | RoleState::PreCandidate { .. }
            | RoleState::Candidate { .. } => self.leader_contact,
        };
        let Some(contact) = contact else { return false };
        let is_recent = self.now.since(contact.at) < self.config.election_timeout;
        let is_bound = self.has_promised() || is_recent && self.unreachable_leader().is_none();
        // The leader itself may have requested this election, to transfer its leadership. If it has
        // abandoned the transfer since, it relies on its lease again.
        let is_abandoned = |it| contact.term.next() == term && it < contact.abandoned;
        is_bound && transfer.is_none_or(is_abandoned)
    }

    /// Responds to a message of an older term with the current term.
    ///
    /// When the response arrives, the recipient may be a leader or a candidate in the current term. So the
    /// response must not look like an answer to a request of this term: it has no heartbeat round, no
    /// conflict and no refused vote. Reads and the lease rely on this, because a response to a heartbeat
    /// round proves that the follower has answered after the round began.
    pub(crate) fn reject_stale(&mut self, from: ServerId, message: &Message) {
        let term = self.hard_state.term;
        let response = match message {
            Message::RequestPreVote { term: request_term, .. } => Message::RequestPreVoteResponse {
                term,
                request_term: *request_term,
                granted: false,
            },
            Message::RequestVote { .. }
            | Message::AppendEntries { .. }
            | Message::Heartbeat { .. }
            | Message::InstallSnapshot { .. } => {
                let (round, none) = (Round::default(), Index(0));
                Message::HeartbeatResponse { term, round, matched: none, agreed: none }
            }
            Message::ReadIndex { batch, .. } => {
                Message::ReadIndexResponse { term, batch: *batch, index: None }
            }
            Message::RequestPreVoteResponse { .. }
            | Message::RequestVoteResponse { .. }
            | Message::AppendEntriesResponse { .. }
            | Message::HeartbeatResponse { .. }
            | Message::TimeoutNow { .. }
            | Message::ReadIndexResponse { .. }
            | Message::InstallSnapshotResponse { .. } => return,
        };
        self.send(from, planted::rejection(response, message));
    }

    /// Waits for a leader for one to one and a half election timeouts, and longer if the promise requires it.
    ///
    /// Random timeouts let one server win before the others start (paper, section 5.2). Half a timeout is
    /// enough for that: in a datacenter, an election takes a hundredth of it. If two servers do start
    /// together, their pre-votes change no state. A larger spread would only make clients wait longer after
    /// a leader has failed.
    pub(crate) fn restart_election_timer(&mut self) {
        let timeout = self.config.election_timeout;
        let earliest = self.promised_until.max(self.now + timeout);
        self.election_deadline = earliest + self.rng.up_to(timeout / 2);
        if bug!(R27) {
            self.election_deadline = earliest;
        }
    }

    pub(crate) fn other_voters(&self) -> Vec<ServerId> {
        let configuration = self.configuration();
        let others = configuration.members().filter(|it| *it != self.id);
        others.filter(|it| configuration.is_voter(*it)).collect()
    }
}
