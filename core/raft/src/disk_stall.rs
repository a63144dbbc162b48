//! A leader whose disk does not finish a write transfers its leadership.
//!
//! Such a leader still sends heartbeats, so no other server starts an election. It can even commit while
//! the other servers are a quorum without it. But if one of them fails, the group stops until the disk
//! recovers, which may be never. So leadership moves to a server with a working disk before that happens.

use tribune_base::time::Instant;

use crate::node::{Node, RoleState};
use crate::replication::Leader;

impl Node {
    /// When this leader transfers its leadership unless its disk finishes the oldest write before.
    pub(crate) fn disk_transfer_deadline(&self, leader: &Leader) -> Instant {
        if leader.transfer.is_some() {
            return Instant::NEVER;
        }
        let stalled_at = self.disk.waiting_since().map(|it| it + self.config.disk_stall_timeout);
        stalled_at.map_or(Instant::NEVER, |it| it.max(leader.disk_transfer_at))
    }

    /// Transfers leadership if the disk has stalled for too long.
    pub(crate) fn transfer_if_disk_stalls(&mut self) {
        let RoleState::Leader(leader) = &self.role else { return };
        if self.now < self.disk_transfer_deadline(leader) {
            return;
        }
        // Without a quorum among the others, no other server could be elected, and the group would lose
        // its leader.
        let timeout = self.config.election_timeout;
        let can_elect = self.configuration().agreed(|id| {
            leader.progress.get(&id).is_some_and(|it| it.responded_within(timeout, self.now))
        });
        if can_elect && self.transfer(self.now, None).is_ok() {
            return;
        }
        if let RoleState::Leader(leader) = &mut self.role {
            leader.disk_transfer_at = self.now + self.config.heartbeat_interval;
        }
    }
}
