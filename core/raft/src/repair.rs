//! A server that may have lost entries which it has acknowledged.
//!
//! A damaged last write looks like one that a crash has interrupted, so a server cannot tell whether a leader
//! has counted the entries in it. Its term and vote must be intact. Call that term `T`: all lost entries were
//! acknowledged to leaders of terms up to `T`.
//!
//! Raft keeps committed entries because each voter refuses logs that are behind what it has acknowledged. This
//! server keeps that promise by voting, also for itself, as if its log ended at a *floor*:
//!
//! 1. At first, the floor is after every entry of term `T`. A log with an entry of a later term is above it, and
//!    has all entries that were committed before that term. The leader of `T` has all entries of `T`, and says
//!    so in its requests for votes until it restarts.
//! 2. Once every other voter has shown the end of its log in a term after `T`, the floor is the best of these
//!    ends. Those servers accept no more entries from leaders up to `T`, so a log that reaches the floor has each
//!    committed entry of which any copy is left. Servers without a leader show their logs in their requests for
//!    pre-votes, and by granting a vote.
//!
//! The caller may know an entry that the disk has had. Then the floor never falls below it: if no log has it, all its
//! copies may be lost, and no leader must go on as if it had not existed. If only a minority has lost entries, the
//! others need none of its votes. Otherwise an operator has to accept the loss, by a [recovery](Node::recover).
//!
//! The repair ends when the disk has an entry of a later term, or all entries that the leader of `T` had at some
//! moment after the loss.

use std::collections::BTreeMap;

use tribune_base::bug;
use tribune_base::id::{Index, LogId, ServerId, Term};

use crate::freshness::MEASURES_DELAY;
use crate::message::Message;
use crate::node::{Node, RoleState};

/// What a server knows about the entries that it may have lost.
#[derive(Debug)]
pub(crate) struct Repair {
    /// The term at the time of the loss.
    term: Term,
    /// An entry that the disk is known to have had.
    lost: LogId,
    /// The number of the [`Message::ReadIndex`] that asks the leader for the end of its log.
    batch: u64,
    /// The answer of the leader of `term`.
    target: Option<Index>,
    /// Other servers without a leader: their terms, and entries that their logs did not exceed then.
    logs: BTreeMap<ServerId, (Term, LogId)>,
}

impl Node {
    /// Tells the node that the end of its log may be lost. Call this right after [`Node::new`], and again after
    /// each restart until [`Node::is_repairing`] has become false. `lost` is the last entry that the disk is known to
    /// have had, or zero.
    pub fn begin_repair(&mut self, lost: LogId) {
        let (term, batch) =
            (self.hard_state.term, self.rng.draw() & !MEASURES_DELAY | ASKS_FOR_END);
        self.repair = Some(Repair { term, lost, batch, target: None, logs: BTreeMap::new() });
    }

    /// Whether this server may lack entries that it has acknowledged, and restricts its vote therefore.
    pub const fn is_repairing(&self) -> bool {
        self.repair.is_some()
    }

    /// Whether a log that ends with `last_log` has all committed entries that this server may have lost.
    pub(crate) fn covers_loss(&self, last_log: LogId) -> bool {
        let Some(repair) = self.repair.as_ref().filter(|_| !bug!(R53)) else { return true };
        let is_covered = |id: &ServerId| {
            repair.logs.get(id).is_some_and(|(term, end)| repair.term < *term && *end <= last_log)
        };
        if last_log < self.known_loss(repair) {
            return false;
        }
        end_of(repair.term) <= last_log || self.other_voters().iter().all(is_covered)
    }

    /// The entry that each leader must have. A recovery gives it up.
    fn known_loss(&self, repair: &Repair) -> LogId {
        if self.is_recovering() || bug!(I33) { LogId::default() } else { repair.lost }
    }

    /// The end of the log in requests for votes. No log has more entries of a term than that of its leader.
    pub(crate) fn claimed_end(&self) -> LogId {
        let last = self.log.last();
        if self.last_created == Some(last) { end_of(last.term) } else { last }
    }

    /// The server `from` has no leader in `term`, and its log does not exceed `end`.
    pub(crate) fn on_log_shown(&mut self, from: ServerId, term: Term, end: LogId) {
        if let Some(repair) = self.repair.as_mut().filter(|it| it.term <= term) {
            repair.logs.insert(from, (term, end));
        }
    }

    /// Shows this log to a server that waits for it, but gets no request for a pre-vote from here. The lost entries may
    /// have had the configuration that makes one of the two a voter.
    pub(crate) fn show_log(&mut self, to: ServerId) {
        let has_lost = self.repair.as_ref().is_some_and(|it| self.log.last() < it.lost);
        let asks = self.can_start_election() && self.configuration().is_voter(to);
        if has_lost && !asks && self.leader().is_none() {
            let (term, last_log) = (self.hard_state.term, self.claimed_end());
            self.send(to, Message::RequestPreVote { term, last_log });
        }
    }

    /// The server `from` has no leader. A pre-vote does not tell its term, so this does not lower the floor.
    pub(crate) fn on_pre_vote_granted(&mut self, from: ServerId) {
        if let Some(repair) = &mut self.repair {
            repair.logs.entry(from).or_insert_with(|| (repair.term, end_of(repair.term)));
        }
    }

    /// Whether no other voter has a leader, and they only need a later term to lower the floor.
    pub(crate) fn needs_term_for_repair(&self) -> bool {
        self.repair.as_ref().is_some_and(|repair| {
            repair.term == self.hard_state.term
                && self.other_voters().iter().all(|it| repair.logs.contains_key(it))
        })
    }

    /// Asks the leader for the end of its log, if the repair depends on that.
    pub(crate) fn ask_for_end(&mut self, leader: ServerId) {
        let term = self.hard_state.term;
        if let Some(repair) = &self.repair
            && repair.term == term
            && repair.target.is_none()
        {
            self.send(leader, Message::ReadIndex { term, batch: repair.batch, leased: true });
        }
    }

    /// Answers a request for the end of the leader's log. Returns whether `batch` is one.
    pub(crate) fn answer_with_end(&mut self, from: ServerId, batch: u64) -> bool {
        let is_asked = batch & ASKS_FOR_END != 0;
        let is_unsure = batch & MEASURES_DELAY != 0 && self.may_be_replaced();
        if is_asked && !is_unsure && matches!(self.role, RoleState::Leader(_)) {
            let (term, index) = (self.hard_state.term, Some(self.log.last().index));
            self.send(from, Message::ReadIndexResponse { term, batch, index });
        }
        is_asked
    }

    pub(crate) fn on_end(&mut self, batch: u64, index: Option<Index>) {
        if let Some(repair) = self.repair.as_mut().filter(|it| it.batch == batch) {
            repair.target = repair.target.or(index);
        }
    }

    /// Ends the repair if the disk has all that may have been lost.
    pub(crate) fn advance_repair(&mut self) {
        let Some(repair) = &self.repair else { return };
        let durable = self.disk.durable_index();
        let has_later_term = self.log.term(durable).is_some_and(|it| repair.term < it);
        let has_target = repair.term == self.hard_state.term
            && repair.target.is_some_and(|it| it <= self.agreed.min(durable));
        if has_later_term || has_target {
            self.repair = None;
        }
    }
}

/// The position after all entries of `term`, and before those of later terms.
const fn end_of(term: Term) -> LogId {
    LogId::new(term, INDEX_MAX)
}

/// No log reaches this index. Messages with greater ones are malformed.
pub(crate) const INDEX_MAX: Index = Index((1 << 62) - 1);

/// The bit in the number of a [`Message::ReadIndex`] that asks for the end of the log. No read has it.
pub(crate) const ASKS_FOR_END: u64 = 1 << 63;
