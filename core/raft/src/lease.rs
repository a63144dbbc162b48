//! The lease of a leader, and the promises of its followers. The [crate documentation](crate#the-lease)
//! explains why they are safe.

use tribune_base::bug;
use tribune_base::time::{Duration, Instant};

use crate::node::{Node, RoleState};

impl Node {
    /// The end of this leader's lease. Until then no other server can lead, so the replicated state answers
    /// reads as soon as it has applied [`Self::commit`]. May be in the past.
    ///
    /// `None` if this server does not lead, has not committed an entry in its term, or is transferring its
    /// leadership. [`Instant::NEVER`] for a lone voter.
    pub fn lease_until(&self) -> Option<Instant> {
        let RoleState::Leader(leader) = &self.role else { return None };
        let is_transferring = leader.transfer.is_some() && !bug!(R38);
        if self.commit < leader.term_start || is_transferring {
            return None;
        }
        if self.configuration().is_lone_voter(self.id) {
            return Some(Instant::NEVER);
        }
        let round = self.quorum_round(leader);
        (leader.lease_floor < round.serial).then(|| round.sent + self.lease())
    }

    /// Ends the lease, because the clock may have stood still, as in a suspend of the machine. The next lease begins
    /// when a quorum answers a later round of heartbeats.
    pub fn end_lease(&mut self) {
        if let RoleState::Leader(leader) = &mut self.role {
            leader.lease_floor = leader.round.serial;
        }
    }

    fn lease(&self) -> Duration {
        self.config.lease * if bug!(R39) { CLOCK_RATIO_MAX } else { 1 }
    }

    /// Promises not to elect another leader during the lease that a heartbeat has announced.
    pub(crate) fn promise(&mut self, lease_ms: u32) {
        let lease_ms = if bug!(R49) { self.config.lease_ms() } else { lease_ms };
        self.promised_until = self.now + Duration::from_millis(lease_ms.into()) * CLOCK_RATIO_MAX;
    }

    /// Replaces the promise that a restart has lost.
    pub(crate) fn promise_after_restart(&mut self) {
        if !bug!(R51) {
            self.promised_until = self.now + self.config.election_timeout;
        }
    }

    /// Whether a leader may have a lease that relies on this server.
    pub(crate) fn has_promised(&self) -> bool {
        self.now < self.promised_until && !bug!(R47)
    }
}

/// How many times as fast as the leader's clock a follower's may run.
const CLOCK_RATIO_MAX: u32 = 2;
