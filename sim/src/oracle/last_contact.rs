//! KV-1, last contact: a response does not claim to be fresher than it is. When a server that is not
//! the leader reports the age of its data, it had applied all entries that were committed at that time.

use tribune_api::http::ReadMeta;
use tribune_base::id::Index;
use tribune_base::time::Instant;
use tribune_core::View;
use tribune_raft::Message;

use super::{After, Before, Report};

/// What each server has received from its leader.
#[derive(Debug)]
pub(crate) struct LastContact {
    servers: Vec<LeaderContact>,
}

/// The messages that a server received from its leader. All times are those of the server's own clock.
#[derive(Clone, Debug, Default)]
struct LeaderContact {
    /// Upper bounds of the commit index that the server received, and when. Both grow.
    bounds: Vec<(Instant, Index)>,
    /// When the server last received a bound that it has applied by now, or was the leader.
    complete: Option<Instant>,
    /// When the server last received any bound, or was the leader.
    last_received: Option<Instant>,
}

impl LastContact {
    pub(crate) fn new(servers: usize) -> Self {
        Self { servers: vec![LeaderContact::default(); servers] }
    }

    pub(crate) fn on_crash(&mut self, server: usize) {
        self.servers[server] = LeaderContact::default();
    }

    pub(crate) fn on_receive(&mut self, server: usize, message: &Message, local: Instant) {
        if let Message::Heartbeat { horizon, .. }
        | Message::ReadIndexResponse { index: Some(horizon), .. } = message
        {
            let contact = &mut self.servers[server];
            while contact.bounds.pop_if(|(_, it)| *horizon <= *it).is_some() {}
            contact.bounds.push((local, *horizon));
            contact.last_received = Some(local);
        }
    }

    /// Checks the time of which a server claims to know all committed entries.
    pub(crate) fn on_step(&mut self, report: &mut Report, it: &After<'_>, before: &Before) {
        let contact = &mut self.servers[it.server];
        let applied = it.version.applied;
        let reached = contact.bounds.partition_point(|(_, horizon)| *horizon <= applied);
        if let Some((at, _)) = contact.bounds.drain(..reached).next_back() {
            contact.complete = contact.complete.max(Some(at));
        }
        // The server may also have stopped leading in the step that committed the first entry of its
        // term.
        let raft = it.agent.raft();
        let opened = raft.term_at(raft.commit()) == Some(before.term);
        if it.version.leads || before.leads && opened {
            (contact.complete, contact.last_received) = (Some(it.local), Some(it.local));
        }
        let complete = contact.complete;
        report.require(it.version.leads || it.version.current_as_of <= complete, "KV-1", || {
            let (server, claim) = (it.server + 1, it.version.current_as_of);
            format!("server {server} was up to date at {complete:?}, but claims {claim:?}")
        });
    }

    /// Checks the last contact in a response that a server rendered from `view` at `at`, possibly in
    /// the middle of a step.
    pub(crate) fn on_rendered(
        &self,
        report: &mut Report,
        server: usize,
        (view, at): (&View, Instant),
        meta: &ReadMeta,
    ) {
        if view.freshness.leads || !meta.known_leader {
            return;
        }
        let received = self.servers[server].last_received;
        let correct = received.is_some_and(|it| at.since(it) <= meta.last_contact || at <= it);
        report.require(correct, "KV-1", || {
            let (server, claim) = (server + 1, meta.last_contact);
            format!(
                "server {server} last received a message from its leader at {received:?}, but \
                 claims at {at:?} that this was {claim:?} ago"
            )
        });
    }
}
