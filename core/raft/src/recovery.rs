//! Recovery of a group that has lost its quorum for good.
//!
//! An operator who knows that the other servers will never return stops all survivors, gives each of them
//! the same new configuration, and starts them again.
//!
//! [`Node::recover`] does not write the configuration to the log. It is in force in memory, and the leader
//! that is elected with it writes it as the first entry of its term. Therefore the proofs of Raft still
//! hold:
//!
//! - *Elections*: each survivor votes at most once in a term, and two majorities of the new group have a
//!   common server. The survivor with the most complete log wins, so every committed entry that a
//!   participating survivor has is kept. If each server wrote the configuration itself, its log would look
//!   more up-to-date than one with more entries.
//! - *Log matching*: only leaders create entries, and a term has one leader. If two servers wrote the entry
//!   themselves, the same term and index could follow different logs, and no later leader would notice.
//!
//! # Limits
//!
//! Entries that only lost servers had are lost, even if they were committed. Entries that were not
//! committed may be committed now. If a quorum of the old group still runs, there are two groups from then
//! on. The same happens if the survivors get different configurations. Raft cannot detect either.
//!
//! A restart loses the configuration in memory. So pass it at every start while
//! [`Node::is_recovering`], and not after that.

use tribune_base::id::ClusterId;
use tribune_base::time::Instant;

use crate::configuration::Configuration;
use crate::error::RecoverError;
use crate::node::{Node, RoleState};

impl Node {
    /// Continues as a member of `configuration`, which replaces the one in the log. Call this right
    /// after [`Node::new`].
    ///
    /// # Errors
    ///
    /// This server has no state, has already taken part in the group, or is not in `configuration`.
    pub fn recover(
        &mut self,
        now: Instant,
        mut configuration: Configuration,
    ) -> Result<(), RecoverError> {
        self.advance(now);
        if self.is_new() {
            return Err(RecoverError::NoState);
        }
        if !matches!(self.role, RoleState::Follower { leader: None }) {
            return Err(RecoverError::Running);
        }
        let is_usable = !configuration.voters.is_empty() && !configuration.is_joint();
        if !is_usable || !configuration.is_member(self.id) {
            return Err(RecoverError::Invalid);
        }
        configuration.clusters = self.configuration().clusters_after_recovery(&configuration);
        self.log.force(configuration);
        // A lone voter does not have to wait for another leader.
        if self.configuration().is_lone_voter(self.id) {
            self.election_deadline = now;
        }
        self.check_invariants();
        Ok(())
    }

    /// Gives a recovery that repeats the last one a cluster id of its own. Call this right after [`Node::recover`], at
    /// each of its servers.
    pub fn make_recovery_new(&mut self) {
        let mut configuration = self.configuration().clone();
        let id = ClusterId::of(configuration.cluster(), configuration.members());
        configuration.clusters.push(id);
        self.log.force(configuration);
        self.check_invariants();
    }

    /// Undoes [`Node::recover`]. The node must have had no message and no timeout since.
    pub fn cancel_recovery(&mut self, now: Instant) {
        assert!(
            matches!(self.role, RoleState::Follower { leader: None }),
            "the recovery has begun"
        );
        self.advance(now);
        self.log.end_force();
        self.restart_election_timer();
        self.check_invariants();
    }

    /// The last configuration in the log, also during a recovery.
    pub fn logged_configuration(&self) -> &Configuration {
        self.log.configuration_at(self.log.configuration_index())
    }
}
