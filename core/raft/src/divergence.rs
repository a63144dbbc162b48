//! A server whose committed entries contradict its leader's log.
//!
//! Raft rules this out while disks keep what they have confirmed: a leader has every entry that was committed in its
//! term or before (paper, section 5.4.3), and a follower accepts no leader of an older term than its own. So a
//! contradiction proves that a majority has lost entries, as after it has gone back to older disks. This server may
//! then have their last copy. It *halts*: it keeps its log, and ignores all messages and timeouts.
//!
//! The proof is one id from the leader's log, because terms never fall along a log:
//!
//! 1. Up to the last committed entry, both logs must have the same terms. Where this one is compacted, the leader's
//!    cannot have a later term than its base.
//! 2. After that entry, the leader's log cannot have an earlier term.
//!
//! A snapshot has no such id. So a leader first sends the starts of the terms that it has compacted, and waits for the
//! responses: they may be lost, and a snapshot may overtake them.
//!
//! Ids cannot show that two leaders have used one term, and servers with older disks would count through the same terms
//! again. So a server that has had no leader since its start skips to a term that the caller knows to be unused.
//!
//! # Limits
//!
//! A leader does not know the terms in a snapshot that it has received. A restart forgets the commit index and the
//! compacted terms, unless the caller stores them.

use tribune_base::bug;
use tribune_base::id::{LogId, Term};
use tribune_base::time::Instant;

use crate::log::Log;
use crate::message::Appended;
use crate::node::Node;

/// The compacted terms that a follower has yet to compare with its log.
///
/// The leader sends one at a time, the newest first, because a response that reports a match does not name its request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct TermComparison {
    /// The first entry of each term, the oldest first.
    open: Vec<LogId>,
    /// Whether the last of them waits for its response.
    is_sent: bool,
}

impl TermComparison {
    pub(crate) fn new(log: &Log) -> Self {
        Self { open: log.compacted_terms().to_vec(), is_sent: false }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.open.is_empty() || bug!(I21)
    }

    /// The id to send now, as the `prev_log` of an empty append.
    pub(crate) fn next(&mut self) -> Option<LogId> {
        let was_sent = std::mem::replace(&mut self.is_sent, true);
        self.open.last().copied().filter(|_| !was_sent)
    }

    /// The request or its response is lost.
    pub(crate) const fn retry(&mut self) {
        self.is_sent = false;
    }

    /// The follower has answered an append, so it has not halted. Returns whether the append was the open one.
    pub(crate) fn on_response(&mut self, response: Appended) -> bool {
        let Some(sent) = self.open.last().copied() else { return false };
        match response {
            // Logs with a common entry also agree before it.
            Appended::Matched(index) if sent.index <= index => self.open.clear(),
            // No committed entry is later than the hint, so a later id contradicts one only by an earlier term.
            Appended::Conflict { prev, hint } if prev == sent.index => {
                self.open.pop();
                self.open.retain(|it| it.index <= hint.index || it.term < hint.term);
            }
            Appended::Matched(_) | Appended::Conflict { .. } => return false,
        }
        self.is_sent = false;
        true
    }
}

impl Node {
    /// Tells the node that `id` was [committed](Self::committed_in_term) before the restart. The node still applies
    /// entries only when a leader says so. Call this right after [`Node::new`].
    pub fn assume_committed(&mut self, id: LogId) {
        if self.log.contains(id) && !bug!(I12) {
            self.assumed_commit = id;
        }
    }

    /// Tells the node that no server has used `term` or a later one before this start. Any value is safe. Call this right
    /// after [`Node::new`].
    pub const fn assume_unused(&mut self, term: Term) {
        self.unused_term = term;
    }

    /// The term of this server's next election. Only a leader shows that the term on its disk is current.
    pub(crate) fn next_term(&self) -> Term {
        let next = self.hard_state.term.next();
        if self.last_contact.is_some() || bug!(I18) { next } else { next.max(self.unused_term) }
    }

    /// The last committed entry, if it is of the current term. Every leader that this server can still accept has it.
    pub fn committed_in_term(&self) -> Option<LogId> {
        Some(LogId::new(self.hard_state.term, self.commit)).filter(|it| self.log.contains(*it))
    }

    /// Tells the node its [compacted terms](Self::compacted_terms) from before the restart. Call this right after
    /// [`Node::new`].
    pub fn assume_compacted_terms(&mut self, terms: Vec<LogId>) {
        let base = self.log.base();
        let is_compacted = |it: &LogId| it.index <= base.index && it.term <= base.term;
        self.log.set_compacted_terms(terms.into_iter().filter(is_compacted).collect());
    }

    /// The first entry of each of the newest terms that this server has discarded, the oldest first.
    pub fn compacted_terms(&self) -> &[LogId] {
        self.log.compacted_terms()
    }

    /// Stops voting, leading and following until [`Self::resume`].
    pub fn halt(&mut self, now: Instant) {
        self.advance(now);
        self.is_halted = true;
        self.become_follower(self.hard_state.term, None);
    }

    /// Takes part in the group again.
    pub fn resume(&mut self, now: Instant) {
        self.advance(now);
        (self.is_halted, self.divergence) = (false, None);
        self.restart_election_timer();
    }

    /// Whether the node has halted, by [`Self::halt`] or for a [divergence](Self::divergence).
    pub const fn is_halted(&self) -> bool {
        self.is_halted
    }

    /// The last committed entry of this server, if a leader's log has contradicted it or an earlier one.
    pub const fn divergence(&self) -> Option<LogId> {
        self.divergence
    }

    /// Halts if one of these ids from the leader's log contradicts the committed entries. Returns whether it has.
    pub(crate) fn halt_if_contradicted(&mut self, ids: impl IntoIterator<Item = LogId>) -> bool {
        let committed = self.last_committed();
        if bug!(I11) || !ids.into_iter().any(|it| self.contradicts(committed, it)) {
            return false;
        }
        self.divergence = Some(committed);
        self.halt(self.now);
        true
    }

    fn last_committed(&self) -> LogId {
        if self.commit < self.assumed_commit.index {
            return self.assumed_commit;
        }
        LogId::new(self.log.term(self.commit).unwrap_or_default(), self.commit)
    }

    fn contradicts(&self, committed: LogId, id: LogId) -> bool {
        if committed.index < id.index {
            return id.term < committed.term;
        }
        match self.log.term(id.index) {
            Some(term) => term != id.term,
            None => self.log.base().term < id.term,
        }
    }
}
