//! Transferring leadership to another server (dissertation, section 3.10).

use tribune_base::bug;
use tribune_base::id::{Index, ServerId};
use tribune_base::time::Instant;

use crate::error::TransferError;
use crate::message::Message;
use crate::node::{Node, RoleState};
use crate::progress::Progress;

/// A transfer in progress.
#[derive(Debug)]
pub(crate) struct Transfer {
    pub(crate) to: ServerId,
    /// When the leader abandons the transfer.
    pub(crate) deadline: Instant,
}

impl Node {
    /// Transfers leadership to `to`. Without `to`, the target is the voter with the most entries among those
    /// that have responded recently.
    ///
    /// The transfer has succeeded when [`Output::RoleChanged`](crate::Output::RoleChanged) reports the new
    /// role. It has failed if [`Node::transferring_to`] returns `None` before, which takes at most an
    /// election timeout. This server refuses proposals until then.
    ///
    /// # Errors
    ///
    /// This server does not lead, a transfer is in progress, or there is no such voter.
    pub fn transfer(&mut self, now: Instant, to: Option<ServerId>) -> Result<(), TransferError> {
        self.advance(now);
        let known_leader = self.leader();
        let deadline = now + self.config.election_timeout * if bug!(R56) { 10 } else { 1 };
        let lease = self.config.lease;
        let is_recent = |it: &Progress| it.responded_within(lease, now);
        let configuration = self.log.configuration();
        let RoleState::Leader(leader) = &mut self.role else {
            return Err(TransferError::NotLeader { leader: known_leader });
        };
        if leader.transfer.is_some() {
            return Err(TransferError::InProgress);
        }
        // A voter that is losing its vote would soon have to transfer leadership again.
        let voters = leader.progress.iter().filter(|(id, _)| configuration.voters.contains_key(id));
        let mut candidates = voters.filter(|(id, _)| to.is_none_or(|it| it == **id));
        let target = match to {
            Some(_) => candidates.next(),
            None => candidates.max_by_key(|(_, it)| (is_recent(it), it.matched, it.contact)),
        };
        let (&to, _) = target.ok_or(TransferError::NoTarget)?;
        leader.transfer = Some(Transfer { to, deadline });
        self.advance_transfer(to);
        self.check_invariants();
        Ok(())
    }

    /// Tells the target of the transfer to start an election once it has the whole log. Repeats this message
    /// after each response from the target, because it may be lost.
    pub(crate) fn advance_transfer(&mut self, from: ServerId) {
        let RoleState::Leader(leader) = &self.role else { return };
        let matched = leader.progress.get(&from).map_or(Index(0), |it| it.matched);
        let is_target = leader.transfer.as_ref().is_some_and(|it| it.to == from);
        if is_target && matched == self.log.last().index {
            let (term, abandoned) = (self.hard_state.term, leader.abandoned);
            self.send(from, Message::TimeoutNow { term, abandoned });
        }
    }

    /// Abandons a transfer whose target has not become leader in time.
    pub(crate) fn abandon_expired_transfer(&mut self) {
        let RoleState::Leader(leader) = &mut self.role else { return };
        if leader.transfer.as_ref().is_none_or(|it| self.now < it.deadline) {
            return;
        }
        leader.transfer = None;
        // The target may still start its election. A voter that answers a later round of heartbeats knows
        // that the transfer is abandoned and refuses its vote. So only these rounds count for the lease.
        leader.abandoned += 1;
        leader.lease_floor = leader.round.serial;
        // Accept proposals for a while before the next transfer because of a stalled disk.
        leader.disk_transfer_at = self.now + self.config.election_timeout;
        self.broadcast_heartbeat();
    }

    pub(crate) fn on_timeout_now(&mut self, from: ServerId, abandoned: u64) {
        self.follow(from, None);
        let is_abandoned = self.leader_contact.is_some_and(|it| abandoned < it.abandoned);
        if !is_abandoned && self.can_start_election() && !self.is_repairing() {
            self.start_election(Some(abandoned));
        }
    }
}
