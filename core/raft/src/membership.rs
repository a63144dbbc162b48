//! Changing the members of the group (dissertation, chapter 4).
//!
//! An operator changes one server at a time. A change of the voters goes through a joint configuration,
//! which the leader ends by itself (dissertation, section 4.3). A configuration is in force as soon as it is
//! in the log, and no longer if it is truncated.

use tribune_base::id::{LogId, ServerId};
use tribune_base::time::Instant;

use crate::configuration::Configuration;
use crate::entry::Payload;
use crate::error::ChangeError;
use crate::message::Message;
use crate::node::{Node, RoleState};
use crate::planted;

/// A change of one member.
#[derive(Clone, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // Addresses are for operators: see [`Configuration`].
pub enum Change {
    /// Adds a server that receives the log but has no vote, or changes the address of one.
    AddNonVoter { id: ServerId, address: String },
    /// Adds a voter, promotes a non-voter, or changes the address of a voter. A new voter counts for the
    /// quorum before it has the log. So prefer to add a non-voter, and to promote it later.
    AddVoter { id: ServerId, address: String },
    /// Gives a non-voter a vote.
    Promote(ServerId),
    /// Makes a voter a non-voter.
    Demote(ServerId),
    /// Removes a member.
    Remove(ServerId),
}

impl Node {
    /// Changes the members of the group, and returns the first entry of the change. The change is in force
    /// at once, and permanent when [`Node::is_configuration_settled`].
    ///
    /// # Errors
    ///
    /// This server cannot change the group now, or the change does not fit the group.
    pub fn propose_configuration(
        &mut self,
        now: Instant,
        change: Change,
    ) -> Result<LogId, ChangeError> {
        self.advance(now);
        self.check_change_allowed().or_else(planted::allow_change)?;
        let next = changed(self.configuration(), change)?;
        let id = self.append_as_leader(Payload::Configuration(Box::new(next)));
        self.update_peers();
        self.check_invariants();
        Ok(id)
    }

    fn check_change_allowed(&self) -> Result<(), ChangeError> {
        let RoleState::Leader(leader) = &self.role else {
            return Err(ChangeError::NotLeader { leader: self.leader() });
        };
        if leader.transfer.is_some() {
            return Err(ChangeError::Transferring);
        }
        // Otherwise two leaders could change the same configuration in two ways, and the two results could
        // have quorums without a common server.
        if self.commit < leader.term_start {
            return Err(ChangeError::NotEstablished);
        }
        if !self.is_configuration_settled() {
            return Err(ChangeError::Pending);
        }
        Ok(())
    }

    /// Continues a change after a commit. Ends a joint configuration that is committed. Steps down if the
    /// committed configuration has no vote for this leader.
    pub(crate) fn advance_configuration_change(&mut self) {
        if self.commit < self.log.configuration_index() {
            return;
        }
        let configuration = self.configuration();
        if configuration.is_joint() {
            let last = Configuration { outgoing: Default::default(), ..configuration.clone() };
            self.append_as_leader(Payload::Configuration(Box::new(last)));
            self.update_peers();
        } else if !configuration.voters.contains_key(&self.id) {
            self.step_down_after_removal();
        }
    }

    /// Steps down and tells the voter with the most entries to start an election.
    fn step_down_after_removal(&mut self) {
        self.broadcast_heartbeat();
        let RoleState::Leader(leader) = &self.role else { return };
        let voters = &self.configuration().voters;
        let voters = leader.progress.iter().filter(|(id, _)| voters.contains_key(id));
        let target = voters.max_by_key(|(_, it)| it.matched).map(|(id, _)| *id);
        let (term, abandoned) = (self.hard_state.term, leader.abandoned);
        if let Some(target) = target {
            self.send(target, Message::TimeoutNow { term, abandoned });
        }
        self.become_follower(term, None);
    }
}

/// The first configuration of `change`. It is joint if the voters change.
fn changed(current: &Configuration, change: Change) -> Result<Configuration, ChangeError> {
    let mut next = current.clone();
    let Configuration { voters, non_voters, .. } = &mut next;
    match change {
        Change::AddNonVoter { id, address } => {
            if voters.contains_key(&id) || non_voters.get(&id) == Some(&address) {
                return Err(ChangeError::NotApplicable);
            }
            non_voters.insert(id, address);
        }
        Change::AddVoter { id, address } => {
            if voters.get(&id) == Some(&address) {
                return Err(ChangeError::NotApplicable);
            }
            non_voters.remove(&id);
            voters.insert(id, address);
        }
        Change::Promote(id) => {
            let address = non_voters.remove(&id).ok_or(ChangeError::NotApplicable)?;
            voters.insert(id, address);
        }
        Change::Demote(id) => {
            let address = voters.remove(&id).ok_or(ChangeError::NotApplicable)?;
            non_voters.insert(id, address);
        }
        Change::Remove(id) => {
            let removed = voters.remove(&id).or_else(|| non_voters.remove(&id));
            removed.ok_or(ChangeError::NotApplicable)?;
        }
    }
    if voters.is_empty() {
        return Err(ChangeError::LastVoter);
    }
    if !next.voters.keys().eq(current.voters.keys()) {
        next.outgoing = current.voters.clone();
    }
    Ok(next)
}
