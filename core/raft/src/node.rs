//! The state machine: its inputs, its outputs and the roles of a server.

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use tribune_base::id::{Index, LogId, ServerId, Term};
use tribune_base::rng::Rng;
use tribune_base::time::Instant;

use crate::compaction::Compaction;
use crate::config::Config;
use crate::configuration::Configuration;
use crate::disk::Disk;
use crate::election::LeaderContact;
use crate::entry::{Entry, Payload};
use crate::error::{BootstrapError, ProposeError};
use crate::freshness::CommitFreshness;
use crate::log::Log;
use crate::message::Message;
use crate::output::{HardState, Output, PersistSeq, Role, SnapshotMeta};
use crate::planted;
use crate::probe::{ProbeId, Probing};
use crate::read::Reads;
use crate::repair::Repair;
use crate::replication::Leader;
use crate::snapshot::IncomingSnapshot;

/// One server in one Raft group. See the [crate documentation](crate) for the contract.
#[derive(Debug)]
pub struct Node {
    pub(crate) id: ServerId,
    pub(crate) config: Config,
    pub(crate) rng: Rng,
    /// The latest time that the caller has passed. Invariant: never goes back.
    pub(crate) now: Instant,

    /// Invariant: no message reveals a newer value than `disk` has persisted.
    pub(crate) hard_state: HardState,
    pub(crate) log: Log,
    /// Invariant: `log.base() <= commit <= log.last()`, and never goes back.
    pub(crate) commit: Index,
    pub(crate) role: RoleState,
    /// When a follower or candidate starts the next election.
    pub(crate) election_deadline: Instant,
    /// When this server last received a message from a leader.
    pub(crate) last_contact: Option<Instant>,
    /// The last contact with a leader, also one that this server assumes after a restart.
    pub(crate) leader_contact: Option<LeaderContact>,
    /// Until then, the lease of a leader may rely on this server not to elect another one.
    pub(crate) promised_until: Instant,
    pub(crate) probing: Probing,
    pub(crate) last_probe: ProbeId,
    pub(crate) commit_freshness: CommitFreshness,
    /// The log in memory agrees with the leader's up to here.
    pub(crate) agreed: Index,
    /// The last entry that this server has appended as a leader since its start.
    pub(crate) last_created: Option<LogId>,
    pub(crate) repair: Option<Repair>,
    /// An entry that was committed before the start.
    pub(crate) assumed_commit: LogId,
    /// The lowest term of an election, until this server has had a leader.
    pub(crate) unused_term: Term,
    pub(crate) divergence: Option<LogId>,
    /// Invariant: a halted server is a follower without a leader.
    pub(crate) is_halted: bool,

    /// Flushes in progress, and the messages that wait for them.
    pub(crate) disk: Disk,
    pub(crate) reads: Reads,
    /// The last durable snapshot.
    pub(crate) snapshot: SnapshotMeta,
    pub(crate) compaction: Compaction,
    /// The snapshot that this server receives from the leader.
    pub(crate) incoming: Option<IncomingSnapshot>,

    /// The content of the last [`Output::RoleChanged`].
    reported_role: (Role, Term, Option<ServerId>),
    pub(crate) outputs: VecDeque<Output>,
}

/// The role of a server, with the state that only this role needs.
#[derive(Debug)]
pub(crate) enum RoleState {
    Follower { leader: Option<ServerId> },
    PreCandidate { votes: BTreeMap<ServerId, bool> },
    Candidate { votes: BTreeMap<ServerId, bool> },
    Leader(Box<Leader>),
}

/// The durable state of a server. The default is that of a new server.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Restored {
    /// The last persisted term and vote.
    pub hard_state: HardState,
    /// The last snapshot that was saved or installed. The caller has restored the replicated state
    /// from it.
    pub snapshot: Option<SnapshotMeta>,
    /// The size of the snapshot in bytes.
    pub snapshot_len: u64,
    /// The persisted log, without gaps. It overlaps the snapshot or follows it. A log that ends before
    /// the snapshot is useless and will be truncated.
    pub entries: Vec<Entry>,
}

impl Node {
    /// A server that continues from `restored`. All its random choices follow from `seed`.
    ///
    /// # Panics
    ///
    /// If `config` does not pass [`Config::check`], or no node can have persisted `restored`.
    pub fn new(id: ServerId, config: Config, restored: Restored, seed: u64, now: Instant) -> Self {
        if let Err(error) = config.check() {
            panic!("{error}");
        }
        let Restored { hard_state, snapshot, snapshot_len, entries } = restored;
        let is_new = hard_state == HardState::default() && snapshot.is_none() && entries.is_empty();
        let snapshot = snapshot.unwrap_or_default();
        let (log, disk) = recover(hard_state, &snapshot, entries);
        assert!(log.last().term <= hard_state.term, "the log has a newer term than the hard state");
        let compaction = Compaction {
            snapshot_len,
            log_len_min: snapshot_len,
            snapshot_end: log.end(snapshot.last.index),
            saved_at: now,
            taking: None,
            discarded: log.base().index,
        };
        let mut rng = Rng::stream(seed, "raft");
        let reads = Reads::numbered(rng.draw() >> 3);
        let mut this = Self {
            id,
            config,
            rng,
            now,
            hard_state,
            log,
            commit: snapshot.last.index,
            role: RoleState::Follower { leader: None },
            election_deadline: now,
            last_contact: None,
            leader_contact: (!is_new).then_some(LeaderContact::unknown(now, hard_state.term)),
            promised_until: now,
            probing: Probing::Due(Instant::NEVER),
            last_probe: ProbeId::default(),
            commit_freshness: CommitFreshness::default(),
            agreed: Index(0),
            last_created: None,
            repair: None,
            assumed_commit: LogId::default(),
            unused_term: Term(0),
            divergence: None,
            is_halted: false,
            disk,
            reads,
            snapshot,
            compaction,
            incoming: None,
            reported_role: (Role::Follower, hard_state.term, None),
            outputs: VecDeque::new(),
        };
        if !is_new {
            this.promise_after_restart();
        }
        if !this.can_start_election_at_once() {
            this.restart_election_timer();
        }
        this.check_invariants();
        this
    }

    /// Creates a new cluster: `configuration` becomes entry 1. Either one server does this and adds the
    /// others later, or all initial voters do it with the same configuration.
    ///
    /// # Errors
    ///
    /// This server already has state, or the configuration has no voter.
    pub fn bootstrap(
        &mut self,
        now: Instant,
        configuration: Configuration,
    ) -> Result<(), BootstrapError> {
        self.advance(now);
        if !self.is_new() {
            return Err(BootstrapError::HasState);
        }
        if configuration.voters.is_empty() || configuration.is_joint() {
            return Err(BootstrapError::Invalid);
        }
        let id = LogId::new(Term(1), Index(1));
        self.log.append(Entry { id, payload: Payload::Configuration(Box::new(configuration)) });
        self.become_follower(Term(1), None);
        if self.configuration().is_lone_voter(self.id) {
            self.start_election(None);
        }
        self.check_invariants();
        Ok(())
    }

    /// Processes a message from a peer.
    pub fn step(&mut self, now: Instant, from: ServerId, message: Message) {
        self.advance(now);
        if from == self.id || self.is_halted || self.is_disruptive(&message) {
            return;
        }
        // A newer term always makes this server a follower. The sender of an older term gets a response
        // with the current term, and its message has no other effect.
        match self.compare_term(&message) {
            Ordering::Greater => {
                let leader = message.is_from_leader().then_some(from);
                let is_deposed = self.is_leader() && self.transferring_to().is_none();
                self.become_follower(message.term(), leader);
                if is_deposed && leader.is_none() {
                    // The candidate may still win, unless the other voters follow this server.
                    self.on_leader_gone(self.id, self.now + self.config.probe_timeout);
                }
            }
            Ordering::Less => return self.reject_stale(from, &message),
            Ordering::Equal => {}
        }
        self.dispatch(from, message);
        self.advance_repair();
        self.check_invariants();
    }

    /// Compares the term of `message` with the current term. Pre-votes ask about a term that may never
    /// start, so a request with a newer term and a response with an older one count as current.
    fn compare_term(&self, message: &Message) -> Ordering {
        let order = message.term().cmp(&self.hard_state.term);
        let is_pre_vote = match order {
            Ordering::Greater => matches!(message, Message::RequestPreVote { .. }),
            Ordering::Less => matches!(message, Message::RequestPreVoteResponse { .. }),
            Ordering::Equal => false,
        };
        let is_current = is_pre_vote || planted::ignores_term(self, message, order);
        if is_current { Ordering::Equal } else { order }
    }

    fn dispatch(&mut self, from: ServerId, message: Message) {
        match message {
            Message::RequestPreVote { term, last_log } => {
                self.on_request_pre_vote(from, term, last_log);
            }
            Message::RequestPreVoteResponse { request_term, granted, .. } => {
                self.on_pre_vote(from, request_term, granted);
            }
            Message::RequestVote { last_log, transfer, .. } => {
                self.on_request_vote(from, last_log, transfer);
            }
            Message::RequestVoteResponse { granted, .. } => self.on_vote(from, granted),
            Message::AppendEntries { prev_log, entries, leader_commit, .. } => {
                self.on_append(from, prev_log, entries, leader_commit);
            }
            Message::AppendEntriesResponse { result, .. } => self.on_appended(from, result),
            Message::Heartbeat { round, commit, horizon, abandoned, lease_ms, .. } => {
                self.promise(lease_ms);
                self.follow(from, Some(abandoned));
                self.on_heartbeat(from, round, commit, horizon);
            }
            Message::HeartbeatResponse { round, matched, agreed, .. } => {
                self.on_heartbeat_response(from, round, matched, agreed);
            }
            Message::TimeoutNow { abandoned, .. } => self.on_timeout_now(from, abandoned),
            Message::ReadIndex { batch, leased, .. } => self.on_read_index(from, batch, leased),
            Message::ReadIndexResponse { batch, index, .. } => {
                self.on_read_index_response(batch, index);
            }
            Message::InstallSnapshot { meta, offset, data, done, .. } => {
                self.on_install_snapshot(from, meta, offset, data, done);
            }
            Message::InstallSnapshotResponse { last, offset, .. } => {
                self.on_snapshot_received(from, last, offset);
            }
        }
    }

    /// Appends `payload` to the log and returns the term and index of its entry. The entry is committed
    /// when [`Output::Commit`] contains it, and lost when `Output::Commit` contains another entry with the
    /// same index.
    ///
    /// # Errors
    ///
    /// This server does not lead, is transferring its leadership, or has too many uncommitted entries.
    pub fn propose(&mut self, now: Instant, payload: Bytes) -> Result<LogId, ProposeError> {
        self.advance(now);
        let RoleState::Leader(leader) = &self.role else {
            return Err(ProposeError::NotLeader { leader: self.leader() });
        };
        if leader.transfer.is_some() {
            return Err(ProposeError::Transferring);
        }
        let last = self.log.last().index;
        let uncommitted = last.0 - self.commit.0;
        let reserve = if crate::config::SHORT_ENTRY_LEN < payload.len() {
            self.config.uncommitted_bytes_max / 8
        } else {
            0
        };
        if self.config.uncommitted_entries_max <= uncommitted
            || self.config.uncommitted_bytes_max - reserve <= self.log.bytes(self.commit, last)
        {
            return Err(ProposeError::Overloaded { uncommitted });
        }
        Ok(self.append_as_leader(Payload::Command(payload)))
    }

    /// Confirms that every [`Persist`](crate::Persist) batch up to and including `seq` is durable.
    pub fn persisted(&mut self, now: Instant, seq: PersistSeq) {
        self.advance(now);
        for (to, message) in self.disk.confirm(seq) {
            self.outputs.push_back(Output::Send { to, message });
        }
        // This server's own vote and its own log count only when they are durable.
        match &self.role {
            RoleState::Candidate { .. } if self.disk.has_persisted(self.hard_state) => {
                self.on_vote(self.id, true);
            }
            RoleState::Leader(_) => self.advance_commit(),
            RoleState::Follower { .. }
            | RoleState::PreCandidate { .. }
            | RoleState::Candidate { .. } => {}
        }
        self.advance_repair();
        self.install_if_complete();
        self.take_snapshot_if_due();
        self.check_invariants();
    }

    /// Acts on all deadlines that have passed. Call this at [`Self::poll_timeout`]. An earlier call has no
    /// effect.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.advance(now);
        self.expire_reads();
        match &self.role {
            RoleState::Leader(_) => self.on_leader_timeout(),
            RoleState::Follower { .. }
            | RoleState::PreCandidate { .. }
            | RoleState::Candidate { .. } => {
                if self.election_deadline <= now && self.can_start_election() {
                    self.on_election_timeout();
                } else if self.election_deadline <= now && self.awaits_leader() {
                    self.become_follower(self.hard_state.term, None);
                }
                self.probe_if_due();
            }
        }
        self.take_snapshot_if_due();
        self.check_invariants();
    }

    /// When to call [`Self::handle_timeout`]. [`Instant::NEVER`] if there is no deadline.
    pub fn poll_timeout(&self) -> Instant {
        let deadline = match &self.role {
            RoleState::Leader(leader) => self.leader_deadline(leader),
            RoleState::Follower { .. }
            | RoleState::PreCandidate { .. }
            | RoleState::Candidate { .. } => {
                if self.can_start_election() || self.awaits_leader() {
                    self.election_deadline
                } else {
                    Instant::NEVER
                }
            }
        };
        deadline
            .min(self.probe_deadline())
            .min(self.reads.deadline(self.config.election_timeout))
            .min(self.snapshot_due_at())
    }

    /// The next action for the caller. `None` until the next input.
    pub fn poll_output(&mut self) -> Option<Output> {
        if self.outputs.is_empty() {
            self.flush();
        }
        self.outputs.pop_front()
    }

    /// Combines everything since the last flush into one batch for the disk and one message per peer.
    fn flush(&mut self) {
        self.flush_reads();
        if let Some(persist) = self.disk.batch(self.now, self.hard_state, &self.log) {
            self.outputs.push_back(Output::Persist(persist));
        }
        self.replicate();
        self.limit_log_memory();
    }

    pub(crate) fn advance(&mut self, now: Instant) {
        assert!(self.now <= now, "the time went back");
        self.now = now;
    }

    /// Sends `message` after the batch `seq` is durable.
    pub(crate) fn send_after(&mut self, seq: PersistSeq, to: ServerId, message: Message) {
        if let Some((to, message)) = self.disk.hold_until(seq, to, message) {
            self.outputs.push_back(Output::Send { to, message });
        }
    }

    /// Sends `message` after the current term and vote are durable.
    pub(crate) fn send(&mut self, to: ServerId, message: Message) {
        self.send_after(self.disk.seq_of_hard_state(self.hard_state), to, message);
    }

    /// Commits all entries up to `index`.
    pub(crate) fn commit_to(&mut self, index: Index) {
        // While a snapshot replaces the state, the caller cannot apply entries.
        if index <= self.commit || self.is_installing() {
            return;
        }
        assert!(index <= self.log.last().index, "committed an entry that is not in the log");
        let entries = self.log.range(self.commit.next(), index);
        self.commit = index;
        self.log.on_committed(index);
        self.outputs.push_back(Output::Commit(entries));
        self.commit_freshness.on_committed(index);
        self.answer_applied_reads();
        self.take_snapshot_if_due();
    }

    /// Reports the role, the term and the leader if one of them has changed.
    pub(crate) fn report_role(&mut self) {
        let current = (self.role(), self.hard_state.term, self.leader());
        if self.reported_role != current {
            self.reported_role = current;
            let (role, term, leader) = current;
            self.outputs.push_back(Output::RoleChanged { role, term, leader });
        }
    }

    /// Whether this server has no state yet.
    pub(crate) fn is_new(&self) -> bool {
        self.hard_state == HardState::default() && self.log.last() == LogId::default()
    }

    pub(crate) fn check_invariants(&self) {
        assert!(self.log.base().index <= self.commit, "discarded an uncommitted entry");
        assert!(self.commit <= self.log.last().index, "committed beyond the end of the log");
        assert!(self.log.last().term <= self.hard_state.term, "an entry has a future term");
        self.disk.check_invariants();
        if let RoleState::Leader(leader) = &self.role {
            assert_eq!(self.hard_state.vote, Some(self.id), "the leader did not vote for itself");
            debug_assert!(!leader.progress.contains_key(&self.id));
            for progress in leader.progress.values() {
                progress.check_invariants(self.log.last().index);
            }
        }
    }
}

/// The log in memory and the state of the disk after a restart.
fn recover(hard_state: HardState, snapshot: &SnapshotMeta, entries: Vec<Entry>) -> (Log, Disk) {
    let Some(first) = entries.first().map(|it| it.id.index) else {
        return (Log::after(snapshot), Disk::recovered(hard_state, snapshot.last.index));
    };
    let last = snapshot.last;
    assert!(first <= last.index.next(), "entries between the snapshot and the log are missing");
    let at_end = entries.iter().find(|it| it.id.index == last.index).map(|it| it.id);
    // The log may end before the snapshot, or disagree with it, if a follower crashed after it had
    // installed the snapshot and before it had truncated the log.
    if first <= last.index && at_end != Some(last) {
        let mut disk = Disk::recovered(hard_state, last.index);
        disk.replace_log(last.index);
        return (Log::after(snapshot), disk);
    }
    let log = Log::overlapping(snapshot, entries);
    let disk = Disk::recovered(hard_state, log.last().index);
    (log, disk)
}
