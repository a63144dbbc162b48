//! RI-12, check quorum: a leader steps down when it has received no responses from a quorum for an
//! election timeout, by its own clock.

use tribune_base::id::{ServerId, Term};
use tribune_base::time::{Duration, Instant};

use super::{After, Report};

#[derive(Debug)]
pub(crate) struct Contact {
    /// The term that each server leads, and since when.
    since: Vec<Option<(Term, Instant)>>,
}

impl Contact {
    pub(crate) fn new(servers: usize) -> Self {
        Self { since: vec![None; servers] }
    }

    pub(crate) fn on_crash(&mut self, server: usize) {
        self.since[server] = None;
    }

    pub(crate) fn on_timer(&mut self, report: &mut Report, it: &After<'_>) {
        let raft = it.agent.raft();
        if !raft.is_leader() {
            self.since[it.server] = None;
            return;
        }
        let since = &mut self.since[it.server];
        if since.is_none_or(|(term, _)| term != raft.term()) {
            *since = Some((raft.term(), it.local));
        }
        let since = since.map_or(it.local, |(_, at)| at);
        let limit = raft.config().election_timeout + raft.config().heartbeat_interval + TICK;
        if it.local.since(since) <= limit {
            return;
        }
        let peers = raft.peers();
        let last_response = |id: ServerId| {
            let peer = peers.iter().find(|it| it.id == id);
            let own = if id == it.id() { Some(it.local) } else { None };
            peer.and_then(|it| it.contact).or(own).unwrap_or(Instant::START)
        };
        let quorum = raft.configuration().agreed(last_response).max(since);
        report.require(it.local.since(quorum) <= limit, "RI-12", || {
            format!(
                "{} still leads, without contact to a quorum for {:?}",
                it.id(),
                it.local.since(quorum)
            )
        });
    }
}

/// How late a timer may fire.
const TICK: Duration = Duration::from_millis(1);
