//! A follower: it appends the leader's entries and answers its heartbeats (paper, section 5.3).

use std::iter;

use tribune_base::bug;
use tribune_base::id::{Index, LogId, ServerId, Term};

use crate::election::LeaderContact;
use crate::entry::Entry;
use crate::message::{Appended, Message, Round};
use crate::node::Node;
use crate::planted;

impl Node {
    /// Follows the leader of the current term, which has sent a message. `abandoned` is the count of
    /// abandoned transfers in that message, if it has one.
    pub(crate) fn follow(&mut self, leader: ServerId, abandoned: Option<u64>) {
        assert!(!self.is_leader(), "term {} has two leaders", self.hard_state.term);
        let term = self.hard_state.term;
        self.become_follower(term, Some(leader));
        self.last_contact = Some(self.now);
        let contact = LeaderContact::renewed(self.leader_contact, self.now, term, abandoned);
        self.leader_contact = Some(contact);
        self.reset_probes();
        if !bug!(R25) {
            self.restart_election_timer();
        }
    }

    pub(crate) fn on_append(
        &mut self,
        from: ServerId,
        prev_log: LogId,
        entries: Vec<Entry>,
        leader_commit: Index,
    ) {
        self.follow(from, None);
        let term = self.hard_state.term;
        let Some(last_new) = last_index(prev_log, &entries, term) else { return };
        if self.halt_if_contradicted(iter::once(prev_log).chain(entries.iter().map(|it| it.id))) {
            return;
        }
        if !self.has_previous(prev_log) {
            let hint = self.log.last_at_most(prev_log.index, prev_log.term);
            let result = Appended::Conflict { prev: prev_log.index, hint };
            return self.send(from, Message::AppendEntriesResponse { term, result });
        }
        self.append_from_leader(prev_log.index, entries);
        // Entries after `last_new` may disagree with the leader's log.
        let matched = last_new.max(self.commit);
        self.confirm_match(from, matched);
        self.commit_to(leader_commit.min(matched));
    }

    /// Whether this log has the entry `prev_log`. The leader has all entries that are committed here
    /// (Leader Completeness), also those that this server has compacted.
    fn has_previous(&self, prev_log: LogId) -> bool {
        prev_log.index <= self.commit
            || self.log.contains(prev_log)
            || bug!(R14) && self.log.term(prev_log.index).is_some()
    }

    /// Appends the entries that follow `prev` in the leader's log.
    fn append_from_leader(&mut self, prev: Index, entries: Vec<Entry>) {
        if bug!(R12) && self.log.base().index <= prev {
            self.truncate_log(prev.next());
        }
        for entry in entries {
            self.append_or_replace(entry);
        }
    }

    /// Puts `entry` at its index. Only a conflict removes the entries from there on: the message may be
    /// old, and later messages may have appended them (paper, section 5.3).
    fn append_or_replace(&mut self, entry: Entry) {
        let index = entry.id.index;
        if index <= self.log.base().index || self.log.contains(entry.id) {
            return;
        }
        let rest = planted::entries_after_conflict(self, index);
        if index <= self.log.last().index {
            assert!(self.commit < index, "the leader's entry {index} replaces a committed one");
            self.truncate_log(index);
        }
        self.log.append(entry);
        rest.into_iter().for_each(|it| self.log.append(it));
    }

    fn truncate_log(&mut self, from: Index) {
        self.log.truncate(from);
        self.disk.truncate(from);
    }

    /// Tells the leader that the logs agree up to `matched`, after this part is durable here.
    pub(crate) fn confirm_match(&mut self, leader: ServerId, matched: Index) {
        self.agreed = self.agreed.max(matched);
        let (term, result) = (self.hard_state.term, Appended::Matched(matched));
        let response = Message::AppendEntriesResponse { term, result };
        if bug!(R23) {
            return self.send(leader, response);
        }
        let seq = self.disk.seq_of_log(matched, self.hard_state);
        self.send_after(seq, leader, response);
    }

    pub(crate) fn on_heartbeat(
        &mut self,
        from: ServerId,
        round: Round,
        commit: Index,
        horizon: Index,
    ) {
        // The leader sends at most an index that this server has acknowledged. But the server may have lost
        // entries since, or have got the address of another one. Only an entry of the leader's own term proves
        // that the logs agree.
        let (term, known) = (self.hard_state.term, commit.min(self.log.last().index));
        if self.log.term(known) == Some(term) {
            self.agreed = self.agreed.max(known);
        }
        if known < commit && !self.is_repairing() {
            self.begin_repair(LogId::default());
        }
        self.ask_for_end(from);
        self.commit_to(known.min(self.agreed));
        self.on_horizon(from, round, horizon);
        if round.is_notice() {
            return;
        }
        let agreed = self.agreed;
        let matched = agreed.min(self.disk.durable_index());
        self.send(from, Message::HeartbeatResponse { term, round, matched, agreed });
    }
}

/// The index of the last of `entries`, which follow `prev_log`. `None` if no leader of `term` can have
/// sent them.
fn last_index(prev_log: LogId, entries: &[Entry], term: Term) -> Option<Index> {
    let mut last = prev_log;
    for entry in entries {
        if entry.id.index.0 != last.index.0.checked_add(1)? || entry.id.term < last.term {
            return None;
        }
        last = entry.id;
    }
    (last.term <= term).then_some(last.index)
}
