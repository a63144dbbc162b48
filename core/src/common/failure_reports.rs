//! The failures in the LAN pool that an agent acts on while no leader records them.

use std::collections::BTreeSet;
use std::sync::Arc;

use tribune_base::bug;
use tribune_base::time::{Duration, Instant};
use tribune_gossip::{Member, Status};

/// Decides which reports of failures the agent believes. An agent that has lost the network finds all members failed.
#[derive(Debug, Default)]
pub(crate) struct FailureReports {
    /// The members that were declared failed since the last packet that counts.
    doubted: BTreeSet<Arc<str>>,
    last_packet: Option<Instant>,
    /// After a silence, the members that it has made look failed get until then to object.
    believes_at: Instant,
}

impl FailureReports {
    pub(crate) fn on_member(&mut self, member: &Member) {
        if member.status == Status::Failed && !bug!(V13) {
            self.doubted.insert(Arc::clone(&member.name));
        } else {
            self.doubted.remove(&member.name);
        }
    }

    /// A packet of the pool has arrived. Returns whether the agent now believes further failures.
    pub(crate) fn on_packet(&mut self, now: Instant, probe_interval: Duration) -> bool {
        if self.last_packet.replace(now).is_some_and(|it| it + probe_interval * SILENCE <= now) {
            self.believes_at = now + probe_interval * OBJECTION;
        }
        self.believes_at <= now && !std::mem::take(&mut self.doubted).is_empty()
    }

    pub(crate) fn is_gone(&self, member: &Member) -> bool {
        matches!(member.status, Status::Failed | Status::Left)
            && !self.doubted.contains(&member.name)
    }
}

/// After this many intervals between probes without any packet, the agent may have been cut off from all members.
const SILENCE: u32 = 5;

/// For this many intervals after a silence, the agent believes no new failure.
const OBJECTION: u32 = 30;
