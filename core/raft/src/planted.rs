//! Planted bugs that are too long for the functions that they change.
//!
//! Tests plant one bug at a time to check that they find it (see [`tribune_base::bug`]). Most bugs are one
//! condition `bug!(..)` at the edge of a function. The functions here replace the result of a correct
//! function, or the whole function, if one of their bugs is planted. Otherwise they have no effect.

use std::cmp::Ordering;

use tribune_base::bug;
use tribune_base::id::{Index, LogId, ServerId, Term};
use tribune_base::time::Instant;

use crate::election::LeaderContact;
use crate::entry::Entry;
use crate::error::ChangeError;
use crate::message::{Message, Round};
use crate::node::{Node, RoleState};
use crate::output::{HardState, PersistSeq, SnapshotMeta};
use crate::quorum;
use crate::replication::Leader;

/// R11, R15, R19: some messages of an older term are accepted. R16: a leader ignores newer terms in
/// responses.
pub(crate) fn ignores_term(node: &Node, message: &Message, order: Ordering) -> bool {
    match order {
        Ordering::Less => {
            bug!(R11) && matches!(message, Message::RequestVoteResponse { .. })
                || bug!(R15) && matches!(message, Message::AppendEntries { .. })
                || bug!(R19) && message.is_response_to_leader()
        }
        Ordering::Greater => bug!(R16) && node.is_leader() && message.is_response_to_leader(),
        Ordering::Equal => false,
    }
}

/// R26: a granted pre-vote counts as a contact with a leader. R29: a server grants pre-votes although it has
/// recently heard from a leader.
pub(crate) fn pre_vote(
    node: &mut Node,
    granted: bool,
    request_term: Term,
    last_log: LogId,
) -> bool {
    let term = node.hard_state.term;
    let granted = granted || bug!(R29) && term <= request_term && node.is_up_to_date(last_log);
    if granted && bug!(R26) {
        let contact = LeaderContact::renewed(node.leader_contact, node.now, term, None);
        node.leader_contact = Some(contact);
    }
    granted
}

/// R02: the response does not wait for the disk. R07: a server votes for several candidates. R08: a candidate
/// votes for another one. R24: a granted vote does not restart the election timer.
pub(crate) fn on_request_vote(
    node: &mut Node,
    from: ServerId,
    last_log: LogId,
    transfer: Option<u64>,
) -> bool {
    if !(bug!(R02) || bug!(R07) || bug!(R08) || bug!(R24)) {
        return false;
    }
    let HardState { term, vote } = node.hard_state;
    let can_vote = vote.is_none_or(|it| it == from || bug!(R07) && it != node.id);
    let is_free = node.leader().is_none() && !node.is_bound_to_leader(term, transfer);
    let stays_candidate = matches!(node.role, RoleState::Candidate { .. }) && bug!(R08);
    let granted = (can_vote && is_free || stays_candidate) && node.is_up_to_date(last_log);
    if granted && !stays_candidate {
        node.hard_state.vote = Some(from);
        if !bug!(R24) {
            node.restart_election_timer();
        }
        node.become_follower(term, None);
    }
    let response = Message::RequestVoteResponse { term, granted };
    if bug!(R02) {
        node.send_after(PersistSeq::default(), from, response);
    } else {
        node.send(from, response);
    }
    true
}

/// R04, R05, R06, R44: wrong comparisons of two logs.
pub(crate) fn accepts_log(own: LogId, candidate: LogId) -> bool {
    bug!(R04)
        || bug!(R05) && own.index <= candidate.index
        || bug!(R06) && own.term <= candidate.term
        || bug!(R44) && (own.index, own.term) <= (candidate.index, candidate.term)
}

/// R10: a repeated vote counts as the vote of another server.
pub(crate) fn on_vote(node: &mut Node, from: ServerId, granted: bool) {
    if let RoleState::Candidate { votes } = &mut node.role
        && bug!(R10)
        && votes.contains_key(&from)
    {
        let missing = node.log.configuration().members().find(|it| !votes.contains_key(it));
        votes.extend(missing.map(|it| (it, granted)));
    }
}

/// R45: a rejected heartbeat counts as answered.
pub(crate) fn rejection(response: Message, rejected: &Message) -> Message {
    match (response, rejected) {
        (
            Message::HeartbeatResponse { term, matched, agreed, .. },
            Message::Heartbeat { round, .. },
        ) if bug!(R45) => Message::HeartbeatResponse { term, round: *round, matched, agreed },
        (response, _) => response,
    }
}

/// R13: the entries after a conflict stay in the log.
pub(crate) fn entries_after_conflict(node: &Node, index: Index) -> Vec<Entry> {
    let last = node.log.last().index;
    if bug!(R13) && index < last { node.log.range(index.next(), last) } else { Vec::new() }
}

/// M06: a removed leader counts itself. R01: entries of older terms are committed by counting replicas. R42:
/// an entry of an older term stops the commit index.
pub(crate) fn advance_commit(node: &mut Node) -> bool {
    if !(bug!(M06) || bug!(R01) || bug!(R42)) {
        return false;
    }
    let RoleState::Leader(leader) = &node.role else { return false };
    let matched = |id| node.matched(leader, id);
    let mut index = node.configuration().agreed(matched);
    if bug!(M06) && !node.configuration().is_joint() {
        let voters = node.configuration().voters.keys().filter(|it| **it != node.id);
        index = quorum::committed(voters.chain([&node.id]).map(|it| matched(*it)));
    }
    let counted = if bug!(R42) { node.commit.next() } else { index };
    let is_current = node.log.term(counted) == Some(node.hard_state.term);
    if node.commit < index && (is_current || bug!(R01)) {
        node.commit_as_leader(index);
    }
    true
}

/// R31: a leader without a quorum does not step down. R32: non-voters count for its quorum.
pub(crate) fn quorum_deadline(node: &Node, leader: &Leader, deadline: Instant) -> Instant {
    if bug!(R31) {
        return Instant::NEVER;
    }
    if bug!(R32) {
        let answered = leader.progress.values().map(|it| it.acked).chain([leader.round]);
        let answered_at: Round = quorum::committed(answered);
        return answered_at.sent.max(leader.elected_at) + node.config().election_timeout;
    }
    deadline
}

/// M01: the configuration changes before the leader has committed an entry of its term. M02: it changes while
/// another change is in progress.
pub(crate) fn allow_change(error: ChangeError) -> Result<(), ChangeError> {
    let is_allowed = bug!(M01) && error == ChangeError::NotEstablished
        || bug!(M02) && error == ChangeError::Pending;
    if is_allowed { Ok(()) } else { Err(error) }
}

/// S05: the log is discarded while the snapshot is still being saved.
pub(crate) fn discard_unsaved(node: &mut Node) {
    if let Some(last) = node.compaction.taking
        && bug!(S05)
        && node.snapshot.last.index < last.index
    {
        let configuration = node.log.configuration_at(last.index).clone();
        node.set_snapshot(SnapshotMeta { last, configuration }, 0);
        node.discard_log();
    }
}

/// R20 and `R20Even`: half of the servers are a majority.
pub(crate) fn majority(n: usize) -> Option<usize> {
    let is_half_enough = bug!(R20) || bug!(R20Even) && n.is_multiple_of(2);
    is_half_enough.then(|| (n / 2).max(1))
}
