//! RI-15, transfer: a leadership transfer succeeds or is abandoned within an election timeout.

use tribune_base::time::{Duration, Instant};

use super::{After, Report};

#[derive(Debug)]
pub(crate) struct Transfer {
    /// When each server started its current transfer, by its own clock.
    since: Vec<Option<Instant>>,
}

impl Transfer {
    pub(crate) fn new(servers: usize) -> Self {
        Self { since: vec![None; servers] }
    }

    /// Forgets when the server started its leadership transfer.
    pub(crate) fn reset(&mut self, server: usize) {
        self.since[server] = None;
    }

    pub(crate) fn on_timer(&mut self, report: &mut Report, it: &After<'_>) {
        let raft = it.agent.raft();
        if raft.transferring_to().is_none() {
            self.since[it.server] = None;
            return;
        }
        let since = *self.since[it.server].get_or_insert(it.local);
        let limit = raft.config().election_timeout + raft.config().heartbeat_interval + TICK;
        report.require(it.local.since(since) <= limit, "RI-15", || {
            format!(
                "{} has been transferring its leadership for {:?}",
                it.id(),
                it.local.since(since)
            )
        });
    }
}

/// How late a timer may fire.
const TICK: Duration = Duration::from_millis(1);
