//! What the disk of a server has lost.

use tribune_base::id::Index;
use tribune_base::time::{Duration, Instant};

use super::Severity::{Critical, Warning};
use super::{Finding, Journal};
use crate::v1::agent::ServerStats;

impl Journal {
    /// This server has lost the end of its log, or has all of it again.
    pub const fn set_log_incomplete(&mut self, is_incomplete: bool) {
        self.is_log_incomplete = is_incomplete;
    }

    /// This server has found damage on its disk. `cause` says where.
    pub fn on_damage(&mut self, now: Instant, cause: String) {
        self.damage = Some((now, cause));
    }

    /// This server has read its log and its snapshots.
    pub const fn on_scrubbed(&mut self, now: Instant) {
        self.scrubbed_at = Some(now);
    }

    pub(super) fn incomplete_log(&self, node: &str) -> Option<Finding> {
        let problem = format!(
            "{node} has lost the end of its log. Until a leader has sent it again, an election may need all servers."
        );
        let advice = "Start the other servers. If all run and elect no leader, none has the lost writes: recover with \
                      raft/peers.json to go on without them. Unless the machine has crashed during a write, check its disk.";
        self.is_log_incomplete.then(|| Warning.finding("log_incomplete", node, problem, advice))
    }

    pub(super) fn damaged_disk(
        &self,
        now: Instant,
        node: &str,
        server: &ServerStats,
    ) -> Option<Finding> {
        let (at, cause) = self.damage.as_ref()?;
        if server.last.index == Index(0) {
            let problem = format!("{node} cannot use its data, and waits for a leader: {cause}.");
            let advice = "Start the other servers. If too few of them have data, recover from one that has with \
                          raft/peers.json. If none has, put the file back, or empty their data directories and restore \
                          a backup.";
            return Some(Critical.finding(KIND, node, problem, advice));
        }
        let problem = format!("The disk of {node} has lost data: {cause}.");
        let advice = "Check the disk. The server replaces the data from its memory or from a leader, and keeps what is \
                      left of the files in raft/damaged in its data directory.";
        (now.since(*at) < REPORTED_FOR).then(|| Warning.finding(KIND, node, problem, advice))
    }
}

const KIND: &str = "disk_damaged";

const REPORTED_FOR: Duration = Duration::from_hours(24);
