//! The guarantees of Raft, checked from outside.

use std::collections::BTreeMap;

use tribune_base::id::{Index, ServerId, Term};
use tribune_base::time::Instant;
use tribune_raft::{Appended, Configuration, Entry, Message, Node, Payload, ReadId, Restored};

/// The committed history of the group, and its leaders.
#[derive(Default)]
pub(crate) struct Oracle {
    /// The committed entries, as the first server has committed them.
    history: Vec<Entry>,
    leaders: BTreeMap<Term, ServerId>,
    /// How many entries were committed when each read was requested.
    reads: BTreeMap<ReadId, Index>,
    reads_answered: u64,
    /// When each server last had a reason not to start an election: it has voted, or has received a
    /// message from its leader.
    waits_since: BTreeMap<ServerId, Instant>,
    /// When the leader of each term was elected.
    elected: BTreeMap<Term, Instant>,
    /// The progress of each peer, as its leader has reported it.
    matched: BTreeMap<(Term, ServerId), Index>,
    /// How often the leader of a term may still reduce the progress of a peer: once for each of its restarts.
    drops: BTreeMap<(Term, ServerId), u32>,
}

impl Oracle {
    /// Checks election safety and leader completeness.
    pub(crate) fn on_leader(&mut self, now: Instant, id: ServerId, node: &Node, log: &Restored) {
        self.elected.insert(node.term(), now);
        // With fast failover, it starts the next election when it has stepped down.
        if node.config().probe_delay.is_some() {
            self.on_timeout_now(id);
        }
        let other = self.leaders.insert(node.term(), id);
        assert!(other.is_none_or(|it| it == id), "two leaders in term {}", node.term());
        let start = log.snapshot.as_ref().map_or(0, |it| it.last.index.0);
        for entry in self.history.iter().skip(start as usize) {
            let found = log.entries.iter().find(|it| it.id.index == entry.id.index);
            assert_eq!(found, Some(entry), "leader {id} lacks a committed entry");
        }
    }

    /// Checks state machine safety. Returns whether `id` is the first server to commit the entry.
    pub(crate) fn on_commit(&mut self, id: ServerId, entry: &Entry) -> bool {
        let at = entry.id.index.0 as usize - 1;
        assert!(at <= self.history.len(), "{id} committed {} with a gap", entry.id);
        if let Some(agreed) = self.history.get(at) {
            assert_eq!(agreed, entry, "{id} has committed another entry");
            return false;
        }
        self.history.push(entry.clone());
        true
    }

    /// Checks that a quorum has the entry on disk when it is first committed. Counts as the paper
    /// does, without the code of the node.
    pub(crate) fn on_first_commit<'a>(
        &self,
        entry: &Entry,
        configuration: &Configuration,
        disk: impl Fn(ServerId) -> Option<&'a Restored>,
    ) {
        let holds = |id| {
            let Some(disk) = disk(id) else { return false };
            let snapshot = disk.snapshot.as_ref().is_some_and(|it| entry.id <= it.last);
            snapshot || disk.entries.iter().any(|it| it == entry)
        };
        for group in [&configuration.voters, &configuration.outgoing] {
            let have = group.keys().filter(|id| holds(**id)).count();
            let quorum = group.is_empty() || group.len() < have * 2;
            assert!(quorum, "{} is committed without a quorum", entry.id);
        }
    }

    /// Checks that a leader commits only by counting an entry of its own term (paper, section
    /// 5.4.2).
    pub(crate) fn on_commits(&self, id: ServerId, node: &Node, entries: &[Entry]) {
        let own = entries.last().is_some_and(|it| it.id.term == node.term());
        assert!(
            own || !node.is_leader(),
            "leader {id} commits an entry of an earlier term by counting"
        );
    }

    /// `id` has voted, or has received a message from its leader.
    pub(crate) fn on_leader_or_vote(&mut self, now: Instant, id: ServerId) {
        self.waits_since.insert(id, now);
    }

    /// `id` may start an election at once: the leader has requested it, has stepped down or is unreachable.
    pub(crate) fn on_timeout_now(&mut self, id: ServerId) {
        self.waits_since.remove(&id);
    }

    pub(crate) fn on_start(&mut self, id: ServerId) {
        self.waits_since.remove(&id);
        for term in self.leaders.keys() {
            *self.drops.entry((*term, id)).or_default() += 1;
        }
    }

    /// Checks that a server does not start an election within an election timeout after its vote or
    /// its last contact with a leader.
    pub(crate) fn on_candidate(&mut self, now: Instant, id: ServerId, node: &Node) {
        let timeout = node.config().election_timeout;
        let waits_since =
            self.waits_since.get(&id).filter(|_| !node.configuration().is_lone_voter(id));
        let waited = waits_since.is_none_or(|it| timeout <= now.since(*it));
        assert!(waited, "{id} starts an election too early");
    }

    /// Checks that the leader has committed an entry of its term, and that no other change is in
    /// progress.
    pub(crate) fn on_change(&self, id: ServerId, term: Term, commit: Index, last: Index) {
        let committed = commit.0.checked_sub(1).and_then(|it| self.history.get(it as usize));
        let established = committed.is_some_and(|it| it.id.term == term);
        assert!(established, "{id} changes the configuration before it has committed an entry");
        assert!(
            last <= commit,
            "{id} changes the configuration while entry {last} is not committed"
        );
    }

    /// Checks that the disk has everything that the message promises.
    pub(crate) fn on_send(&self, id: ServerId, message: &Message, disk: &Restored) {
        let hard_state = disk.hard_state;
        assert!(message.term() <= hard_state.term, "{id} reveals a term that is not durable");
        let has = |index: Index| {
            let snapshot = disk.snapshot.as_ref().map_or(Index(0), |it| it.last.index);
            index <= snapshot.max(disk.entries.last().map_or(Index(0), |it| it.id.index))
        };
        match message {
            Message::RequestVote { term, .. } => {
                assert_eq!(
                    (hard_state.term, hard_state.vote),
                    (*term, Some(id)),
                    "{id} requests votes before its own is durable"
                );
            }
            Message::RequestVoteResponse { term, granted: true } => {
                assert!(
                    hard_state.term == *term && hard_state.vote.is_some(),
                    "{id} sends a vote that is not durable"
                );
            }
            Message::AppendEntriesResponse { result: Appended::Matched(index), .. }
            | Message::HeartbeatResponse { matched: index, .. } => {
                assert!(has(*index), "{id} confirms entry {index}, which is not durable");
            }
            Message::RequestPreVote { .. }
            | Message::RequestPreVoteResponse { .. }
            | Message::RequestVoteResponse { .. }
            | Message::AppendEntries { .. }
            | Message::AppendEntriesResponse { .. }
            | Message::Heartbeat { .. }
            | Message::TimeoutNow { .. }
            | Message::ReadIndex { .. }
            | Message::ReadIndexResponse { .. }
            | Message::InstallSnapshot { .. }
            | Message::InstallSnapshotResponse { .. } => {}
        }
    }

    pub(crate) fn on_read(&mut self, id: ReadId) {
        self.reads.insert(id, Index(self.history.len() as u64));
    }

    /// Checks that reads are linearizable.
    pub(crate) fn on_read_ready(&mut self, id: ReadId, index: Index, commit: Index) {
        let floor = self.reads.remove(&id).expect("the read has two results");
        assert!(floor <= index, "a read misses an entry that was committed before it");
        assert!(index <= commit, "a read is ready before the server has applied its index");
        self.reads_answered += 1;
    }

    pub(crate) fn on_read_failed(&mut self, id: ReadId) {
        self.reads.remove(&id).expect("the read has two results");
    }

    /// Checks that the log of the candidate is at least as up-to-date as the voter's.
    pub(crate) fn on_vote(&self, id: ServerId, voter: &Node, candidate: &Node) {
        let same = voter.term() == candidate.term();
        let complete = !same || voter.last() <= candidate.last();
        assert!(complete, "{id} votes for a log that is less up-to-date");
    }

    /// Checks that the peer has the entries on disk that its leader believes it has. A peer in a
    /// newer term may have truncated them.
    pub(crate) fn on_matched(&self, term: Term, matched: Index, own: &Restored, peer: &Restored) {
        let forgotten = own.snapshot.as_ref().map_or(Index(0), |it| it.last.index);
        if matched <= forgotten || term < peer.hard_state.term {
            return;
        }
        let at = |it: &Restored| it.entries.iter().rfind(|it| it.id.index == matched).cloned();
        let snapshot = peer.snapshot.as_ref().is_some_and(|it| matched <= it.last.index);
        assert!(
            snapshot || at(own) == at(peer),
            "a leader believes that a peer has entry {matched}"
        );
    }

    /// Checks that the last configuration in the log is in force.
    pub(crate) fn on_configuration(&self, id: ServerId, node: &Node, log: &Restored) {
        let last = log.entries.iter().rev().find_map(|it| match &it.payload {
            Payload::Configuration(it) => Some(&**it),
            Payload::Empty | Payload::Command(_) => None,
        });
        let last = last.or_else(|| log.snapshot.as_ref().map(|it| &it.configuration));
        let in_force = node.configuration();
        assert!(last.is_none_or(|it| it == in_force), "{id} uses {in_force:?} instead of {last:?}");
    }

    /// Checks that a quorum answers the leader, and that the progress of its peers does not go
    /// back.
    pub(crate) fn on_leader_state(&mut self, now: Instant, id: ServerId, node: &Node) {
        if !node.is_leader() {
            return;
        }
        let (term, configuration, peers) = (node.term(), node.configuration(), node.peers());
        let since = now - node.config().election_timeout;
        let contact = |it: ServerId| peers.iter().find(|peer| peer.id == it)?.contact;
        let recent = |it: &&ServerId| **it == id || contact(**it).is_some_and(|at| since <= at);
        for group in [&configuration.voters, &configuration.outgoing] {
            let quorum = group.is_empty() || group.len() < group.keys().filter(recent).count() * 2;
            let fresh = self.elected.get(&term).is_some_and(|at| since <= *at);
            assert!(quorum || fresh, "{id} leads without a quorum");
        }
        // A member that leaves and joins again starts from zero.
        self.matched.retain(|it, _| it.0 != term || peers.iter().any(|peer| peer.id == it.1));
        for peer in &peers {
            let before = self.matched.insert((term, peer.id), peer.matched).unwrap_or_default();
            // A member that has restarted may have lost entries.
            if peer.matched < before {
                let drops = self.drops.entry((term, peer.id)).or_default();
                assert!(0 < *drops, "{id} has reduced the progress of {}", peer.id);
                *drops -= 1;
            }
        }
    }

    /// Checks that a leader with a lease is the newest, and has committed everything that any server has.
    pub(crate) fn on_lease(&self, now: Instant, id: ServerId, node: &Node) {
        if node.lease_until().is_some_and(|it| now < it) {
            let newest = self.leaders.keys().next_back();
            assert_eq!(newest, Some(&node.term()), "{id} has a lease after another election");
            let committed = self.history.len() as u64;
            assert_eq!(node.commit().0, committed, "{id} has a lease but lacks a committed entry");
        }
    }

    /// The state after the entries up to `index`.
    pub(crate) fn state_at(&self, index: Index) -> &[Entry] {
        &self.history[..index.0 as usize]
    }

    pub(crate) fn committed(&self) -> usize {
        self.history.len()
    }

    pub(crate) fn leaders(&self) -> usize {
        self.leaders.len()
    }

    pub(crate) fn reads_answered(&self) -> u64 {
        self.reads_answered
    }
}
