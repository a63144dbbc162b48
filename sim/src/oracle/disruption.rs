//! RI-11, pre-vote: a server that had contact with a leader within the last election timeout does not
//! increase the term, unless the leader requested that with `TimeoutNow`, a probe has failed since, or the leader has
//! stepped down.

use tribune_base::id::{ServerId, Term};
use tribune_base::time::Instant;
use tribune_raft::{Message, Persist};

use super::{After, Report};

#[derive(Debug)]
pub(crate) struct Disruption {
    /// The last term in which each server received `TimeoutNow`.
    timeout_now: Vec<Term>,
    /// The last contact with a leader after which a probe of each server has failed.
    probed_contact: Vec<Option<Instant>>,
    /// The last leader of each server, by its messages: one that has moved handles them only later.
    leader: Vec<Option<ServerId>>,
    /// With fast failover: whether that leader has stepped down, or was the server itself.
    is_released: Vec<bool>,
    /// The newest term of the run.
    newest: Term,
}

impl Disruption {
    pub(crate) fn new(servers: usize) -> Self {
        Self {
            timeout_now: vec![Term(0); servers],
            probed_contact: vec![None; servers],
            leader: vec![None; servers],
            is_released: vec![false; servers],
            newest: Term(1),
        }
    }

    pub(crate) fn on_receive(&mut self, it: &After<'_>, from: ServerId, message: &Message) {
        let (server, raft) = (it.server, it.agent.raft());
        let is_current = from != it.id() && raft.term() <= message.term();
        // A leader asks for pre-votes only after it has stepped down.
        let has_stepped_down =
            matches!(message, Message::RequestPreVote { .. }) && self.leader[server] == Some(from);
        if is_current && message.is_from_leader() {
            (self.leader[server], self.is_released[server]) = (Some(from), false);
        } else if is_current && has_stepped_down || raft.is_leader() {
            self.is_released[server] = raft.config().probe_delay.is_some();
        }
        if let Message::TimeoutNow { term, .. } = message {
            self.timeout_now[server] = self.timeout_now[server].max(*term);
        }
    }

    pub(crate) fn on_probe_failed(&mut self, it: &After<'_>) {
        self.probed_contact[it.server] = it.agent.raft().leader_contact();
    }

    pub(crate) fn on_persist(&mut self, report: &mut Report, it: &After<'_>, batch: &Persist) {
        let Some(new) = batch.hard_state else { return };
        if new.term <= self.newest {
            return;
        }
        self.newest = new.term;
        let raft = it.agent.raft();
        let timeout = raft.config().election_timeout;
        let no_leader = raft.leader_contact().is_none_or(|at| timeout <= it.local.since(at))
            || raft.leader_contact() == self.probed_contact[it.server]
            || self.is_released[it.server];
        let requested = self.timeout_now[it.server].next() == new.term;
        report.require(new.vote == Some(it.id()) && (no_leader || requested), "RI-11", || {
            format!(
                "{} increased the term to {}, although it had contact with a leader {:?} ago",
                it.id(),
                new.term,
                raft.leader_contact().map(|at| it.local.since(at))
            )
        });
    }
}
