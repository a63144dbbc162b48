//! A follower that needs discarded entries gets a snapshot instead (paper, section 7).
//!
//! The caller owns the bytes of snapshots. The leader asks its caller for a piece and sends it. The
//! follower asks its caller to write the piece to a temporary file, and then confirms it. The leader does
//! not send confirmed pieces again when another one is lost. A new leader starts from the first piece,
//! because its snapshot file may have other bytes.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use tribune_base::bug;
use tribune_base::id::{Index, LogId, ServerId};
use tribune_base::time::Instant;

use crate::divergence::TermComparison;
use crate::log::Log;
use crate::message::Message;
use crate::node::{Node, RoleState};
use crate::output::{Output, SnapshotMeta};
use crate::progress::{OutgoingSnapshot, Progress, State};

/// A snapshot that this server receives from the leader. Invariant: `written <= received`.
#[derive(Debug)]
pub(crate) struct IncomingSnapshot {
    from: ServerId,
    meta: SnapshotMeta,
    /// The caller has received all bytes before this one.
    received: u64,
    /// The caller has written all bytes before this one.
    written: u64,
    /// The pieces that have overtaken an earlier one, by offset, and whether each is the last. The leader would
    /// send them again only after an election timeout.
    early: BTreeMap<u64, (Bytes, bool)>,
    /// The writes in progress: the snapshot, and the end of the piece.
    writes: VecDeque<(LogId, u64)>,
    /// How many of `writes` belong to an earlier snapshot, which was abandoned.
    obsolete_writes: usize,
    /// Whether the last piece has arrived.
    done: bool,
    /// Whether the caller is replacing the state.
    is_installing: bool,
}

impl IncomingSnapshot {
    /// Whether the whole snapshot is in the temporary file.
    fn is_complete(&self) -> bool {
        self.done && self.writes.is_empty()
    }

    fn is_same(&self, from: ServerId, last: LogId) -> bool {
        self.from == from && (self.meta.last == last || bug!(S04))
    }
}

impl OutgoingSnapshot {
    fn new(meta: SnapshotMeta, log: &Log, now: Instant) -> Self {
        Self {
            meta,
            terms: TermComparison::new(log),
            acked: 0,
            requested: 0,
            len: None,
            progressed_at: now,
            rewound_at: None,
            is_unavailable: false,
        }
    }

    /// The start of the next piece to request, if the window has room.
    fn next_offset(&mut self, len: u64, window: u64) -> Option<u64> {
        let requested = self.requested.saturating_add(len);
        let has_room =
            self.requested == self.acked || requested <= self.acked.saturating_add(window);
        let is_at_end = self.len.is_some_and(|it| it <= self.requested && 0 < self.requested);
        if !self.terms.is_complete() || self.is_unavailable || is_at_end || !has_room {
            return None;
        }
        Some(std::mem::replace(&mut self.requested, requested))
    }
}

/// The leader's side.
impl Node {
    /// Asks the caller for the next pieces for each follower, as far as the windows have room.
    pub(crate) fn replicate_snapshots(&mut self) {
        let (base, timeout) = (self.log.base().index, self.config.election_timeout);
        let RoleState::Leader(leader) = &mut self.role else { return };
        let mut needs_newer = false;
        for (&to, progress) in &mut leader.progress {
            if self.log.needs_snapshot(to, progress.next, self.commit)
                && !matches!(progress.state, State::Snapshot(_))
            {
                // The log in memory may start after the last snapshot.
                if self.snapshot.last.index < base.max(self.log.start_for(to, self.commit)) {
                    needs_newer |= progress.responded_within(timeout, self.now);
                    continue;
                }
                let outgoing = OutgoingSnapshot::new(self.snapshot.clone(), &self.log, self.now);
                progress.reset(State::Snapshot(Box::new(outgoing)));
            }
            let State::Snapshot(outgoing) = &mut progress.state else { continue };
            if let Some(prev_log) = outgoing.terms.next() {
                let (term, entries, leader_commit) = (self.hard_state.term, Vec::new(), Index(0));
                let message = Message::AppendEntries { term, prev_log, entries, leader_commit };
                self.outputs.push_back(Output::Send { to, message });
            }
            let (len, last) = (self.config.chunk_len_max, outgoing.meta.last);
            while let Some(offset) = outgoing.next_offset(len, self.config.chunk_window_max) {
                self.outputs.push_back(Output::ReadSnapshot { to, last, offset, len });
            }
        }
        if needs_newer {
            self.take_snapshot();
        }
    }

    /// Sends the piece of [`Output::ReadSnapshot`] to the follower `to`. `piece` has the bytes and whether
    /// the snapshot ends with them. It is `None` if the caller does not have this snapshot any more, or only a
    /// damaged file. If it is the last snapshot, the leader takes a new one.
    pub fn snapshot_read(
        &mut self,
        now: Instant,
        to: ServerId,
        last: LogId,
        offset: u64,
        piece: Option<(Bytes, bool)>,
    ) {
        self.advance(now);
        let term = self.hard_state.term;
        let RoleState::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&to) else { return };
        let State::Snapshot(outgoing) = &mut progress.state else { return };
        if outgoing.meta.last != last {
            return;
        }
        let Some((data, done)) = piece else {
            if self.snapshot.last == last {
                outgoing.is_unavailable = true;
                if !bug!(I34) {
                    self.take_snapshot();
                }
            } else {
                **outgoing = OutgoingSnapshot::new(self.snapshot.clone(), &self.log, now);
            }
            return;
        };
        let end = offset + data.len() as u64;
        if done {
            outgoing.len = Some(end);
            outgoing.requested = outgoing.requested.min(end);
        }
        // The leader may have requested pieces after the end before it knew the end.
        if data.is_empty() && 0 < offset {
            return;
        }
        let meta = outgoing.meta.clone();
        let message = Message::InstallSnapshot { term, meta, offset, data, done };
        self.outputs.push_back(Output::Send { to, message });
        self.check_invariants();
    }

    pub(crate) fn on_snapshot_received(&mut self, from: ServerId, last: LogId, offset: u64) {
        let (now, timeout) = (self.now, self.config.election_timeout);
        let Some(Progress { state: State::Snapshot(outgoing), .. }) = self.record_contact(from)
        else {
            return;
        };
        if outgoing.meta.last != last {
            return;
        }
        if outgoing.acked <= offset {
            // A larger offset than requested is from an earlier term of this leader.
            outgoing.requested = outgoing.requested.max(offset);
        } else if outgoing.rewound_at.is_none_or(|it| timeout <= now.since(it)) {
            // The follower has restarted and lost its file, or this confirmation is late.
            (outgoing.requested, outgoing.rewound_at) = (offset, Some(now));
        } else {
            // Repeated pieces cause further late confirmations, which would multiply the messages.
            return;
        }
        outgoing.acked = offset;
        outgoing.progressed_at = now;
    }

    /// Sends the unconfirmed pieces again if the follower has confirmed none for too long. Called when the
    /// follower answers a heartbeat.
    pub(crate) fn resume_snapshot(&mut self, from: ServerId) {
        let (now, timeout) = (self.now, self.config.election_timeout);
        let Some(Progress { state: State::Snapshot(outgoing), .. }) = self.record_contact(from)
        else {
            return;
        };
        let is_stalled = timeout <= now.since(outgoing.progressed_at) && !bug!(R41);
        if outgoing.is_unavailable || is_stalled {
            outgoing.is_unavailable = false;
            outgoing.terms.retry();
            outgoing.requested = outgoing.acked;
            outgoing.progressed_at = now;
        }
    }
}

/// The follower's side.
impl Node {
    pub(crate) fn on_install_snapshot(
        &mut self,
        from: ServerId,
        meta: SnapshotMeta,
        offset: u64,
        data: Bytes,
        done: bool,
    ) {
        self.follow(from, None);
        let last = meta.last;
        if self.is_installing() || self.halt_if_contradicted([last]) {
            return;
        }
        if self.has_applied(last) {
            return self.confirm_match(from, self.commit);
        }
        let is_new = self.incoming.as_ref().is_none_or(|it| !it.is_same(from, last));
        if is_new && offset == 0 {
            self.start_receiving(from, meta);
        }
        let term = self.hard_state.term;
        let Some(incoming) = self.incoming.as_mut().filter(|it| it.is_same(from, last)) else {
            return self.send(from, Message::InstallSnapshotResponse { term, last, offset: 0 });
        };
        if offset != incoming.received || incoming.done {
            if incoming.received < offset && incoming.early.len() < EARLY_MAX {
                incoming.early.insert(offset, (data, done));
            }
            let offset = incoming.written;
            return self.send(from, Message::InstallSnapshotResponse { term, last, offset });
        }
        incoming.early.insert(offset, (data, done));
        while !incoming.done
            && let Some((offset, (data, done))) = incoming.early.remove_entry(&incoming.received)
        {
            incoming.received += data.len() as u64;
            incoming.done = done;
            incoming.writes.push_back((last, incoming.received));
            self.outputs.push_back(Output::WriteSnapshot { last, offset, data });
        }
    }

    /// Whether the state has all entries up to `last` without the snapshot.
    fn has_applied(&self, last: LogId) -> bool {
        last.index <= self.commit && !bug!(S01)
    }

    fn start_receiving(&mut self, from: ServerId, meta: SnapshotMeta) {
        let writes = self.incoming.take().map(|it| it.writes).unwrap_or_default();
        self.incoming = Some(IncomingSnapshot {
            from,
            meta,
            received: 0,
            written: 0,
            early: BTreeMap::new(),
            obsolete_writes: writes.len(),
            writes,
            done: false,
            is_installing: false,
        });
    }

    /// Confirms that the temporary file has the piece of snapshot `last` that ends before byte `end`. Call
    /// this for each [`Output::WriteSnapshot`], in order.
    ///
    /// # Panics
    ///
    /// If there was no such output.
    pub fn snapshot_written(&mut self, now: Instant, last: LogId, end: u64) {
        self.advance(now);
        let incoming = self.incoming.as_mut().expect("confirmed a write that was not requested");
        let write = incoming.writes.pop_front();
        assert_eq!(write, Some((last, end)), "confirmed the writes in another order");
        if 0 < incoming.obsolete_writes {
            incoming.obsolete_writes -= 1;
            return;
        }
        incoming.written = end;
        let (from, is_complete) = (incoming.from, incoming.is_complete());
        if !is_complete && self.leader() == Some(from) {
            let term = self.hard_state.term;
            self.send(from, Message::InstallSnapshotResponse { term, last, offset: end });
        }
        self.install_if_complete();
        self.check_invariants();
    }

    /// Asks the caller to install the snapshot once it is complete.
    pub(crate) fn install_if_complete(&mut self) {
        let Some(incoming) = &self.incoming else { return };
        if !incoming.is_complete() || incoming.is_installing || self.is_halted {
            return;
        }
        if self.has_applied(incoming.meta.last) {
            // The leader has sent the entries in the meantime.
            self.incoming = None;
            return;
        }
        // The term must be durable first. A disk with a snapshot of a newer term than its log looks as if
        // it had lost the log.
        if self.disk.has_persisted(self.hard_state)
            && let Some(incoming) = &mut self.incoming
        {
            incoming.is_installing = true;
            self.outputs.push_back(Output::InstallSnapshot(incoming.meta.clone()));
        }
    }

    /// Whether the caller is replacing the state, so that it cannot apply entries.
    pub(crate) fn is_installing(&self) -> bool {
        self.incoming.as_ref().is_some_and(|it| it.is_installing)
    }

    /// Reports that the file of [`Output::InstallSnapshot`] is damaged. The state is unchanged, and the
    /// leader will send the snapshot again.
    ///
    /// # Panics
    ///
    /// If there was no such output.
    pub fn snapshot_damaged(&mut self, now: Instant, last: LogId) {
        self.advance(now);
        assert!(self.is_installing(), "reported a damaged snapshot that was not being installed");
        let incoming = self.incoming.take();
        assert_eq!(incoming.map(|it| it.meta.last), Some(last), "reported another snapshot");
        self.check_invariants();
    }

    /// Confirms that the snapshot of [`Output::InstallSnapshot`] is durable and has replaced the state.
    ///
    /// # Panics
    ///
    /// If there was no such output.
    pub fn snapshot_installed(&mut self, now: Instant, last: LogId) {
        self.advance(now);
        assert!(self.is_installing(), "confirmed a snapshot that was not being installed");
        let Some(IncomingSnapshot { meta, received, .. }) = self.incoming.take() else { return };
        assert_eq!(meta.last, last, "confirmed another snapshot");
        assert!(self.commit < last.index, "an older snapshot has replaced a newer state");
        self.replace_log(&meta);
        self.set_snapshot(meta, received);
        self.compaction.discarded = last.index;
        self.compaction.taking = self.compaction.taking.filter(|it| last.index < it.index);
        self.commit = last.index;
        self.log.on_committed(last.index);
        self.agreed = self.agreed.max(last.index);
        self.outputs.push_back(Output::ForgetLog { through: last.index });
        self.commit_freshness.on_committed(last.index);
        self.answer_applied_reads();
        if let RoleState::Follower { leader: Some(leader) } = self.role {
            self.confirm_match(leader, self.commit);
        }
        self.check_invariants();
    }

    /// Keeps the entries after the snapshot if the log agrees with it. Otherwise discards the whole log.
    fn replace_log(&mut self, snapshot: &SnapshotMeta) {
        let last = snapshot.last;
        let agrees = self.log.contains(last) || bug!(S02) && self.log.term(last.index).is_some();
        if agrees {
            self.disk.on_snapshot(last.index);
            self.log.discard(last.index);
        } else {
            self.log.replace(snapshot);
            self.disk.replace_log(last.index);
        }
    }
}

/// The maximum number of pieces that a follower keeps until the ones before them arrive.
const EARLY_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use tribune_base::id::Term;

    use super::*;
    use crate::{Config, Configuration, PersistSeq, Restored};

    const LEADER: ServerId = ServerId(1);
    const LAST: LogId = LogId::new(Term(5), Index(9));

    fn outputs(node: &mut Node) -> Vec<Output> {
        std::iter::from_fn(|| node.poll_output()).collect()
    }

    fn whole_snapshot() -> Message {
        piece(0, true)
    }

    fn piece(offset: u64, done: bool) -> Message {
        let configuration = Configuration::of_voters([(LEADER, String::new())]);
        let meta = SnapshotMeta { last: LAST, configuration };
        let data = Bytes::from_static(b"state");
        Message::InstallSnapshot { term: Term(6), meta, offset, data, done }
    }

    /// A follower that has written a whole snapshot. The term of its leader is not durable yet.
    fn follower() -> Node {
        let mut node =
            Node::new(ServerId(2), Config::lan(1), Restored::default(), 7, Instant::START);
        node.step(Instant::START, LEADER, whole_snapshot());
        assert!(outputs(&mut node).iter().any(|it| matches!(it, Output::WriteSnapshot { .. })));
        node.snapshot_written(Instant::START, LAST, 5);
        node
    }

    #[test]
    fn a_snapshot_is_not_installed_before_its_term_is_durable() {
        let mut node = follower();
        assert_eq!(outputs(&mut node), []);
        node.persisted(Instant::START, PersistSeq(1));
        assert!(outputs(&mut node).iter().any(|it| matches!(it, Output::InstallSnapshot(_))));
    }

    #[test]
    fn pieces_that_overtake_others_are_written_in_order_without_being_sent_again() {
        let mut node =
            Node::new(ServerId(2), Config::lan(1), Restored::default(), 7, Instant::START);
        for offset in [0, 15, 10, 5] {
            node.step(Instant::START, LEADER, piece(offset, offset == 15));
        }
        let written = outputs(&mut node).into_iter().filter_map(|it| {
            if let Output::WriteSnapshot { offset, .. } = it { Some(offset) } else { None }
        });
        assert_eq!(written.collect::<Vec<_>>(), [0, 5, 10, 15]);
    }

    #[test]
    fn a_follower_receives_a_damaged_snapshot_again() {
        let mut node = follower();
        node.persisted(Instant::START, PersistSeq(1));
        outputs(&mut node);
        node.snapshot_damaged(Instant::START, LAST);
        node.step(Instant::START, LEADER, whole_snapshot());
        assert!(outputs(&mut node).iter().any(|it| matches!(it, Output::WriteSnapshot { .. })));
        node.snapshot_written(Instant::START, LAST, 5);
        assert!(outputs(&mut node).iter().any(|it| matches!(it, Output::InstallSnapshot(_))));
        node.snapshot_installed(Instant::START, LAST);
        assert_eq!(node.commit(), LAST.index);
    }
}
