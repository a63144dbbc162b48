//! Raft as this server uses it: its disk space, its snapshots, its cluster, and whether it leads.

use bytes::Bytes;
use tribune_api::error::Error;
use tribune_api::operator::HALTED;
use tribune_api::plan::Consistency;
use tribune_base::bug;
use tribune_base::id::{ClusterId, Index, LogId, ServerId};
use tribune_base::time::{Duration, Instant, LeaderTime};
use tribune_raft as raft;
use tribune_raft::{Configuration, ProposeError, SnapshotMeta};
use tribune_state::entry::Envelope;
use tribune_state::receipt::Mark;
use tribune_state::{Permit, Refusal};

use crate::contract::event::Event;
use crate::contract::output::Output;
use crate::cx::Cx;
use crate::cx::pending::{Pending, ServerRequest};
use crate::view::Freshness;
use crate::view::render::RequestId;
use crate::wire::server_tags::ServerTags;

/// The Raft node of this server, with the state of its disk, its cluster and its leadership.
#[derive(Debug)]
pub(crate) struct Consensus {
    raft: raft::Node,
    /// The cluster that a leader has admitted this server to since its start.
    admitted: Option<ClusterId>,
    /// Whether an operator has replaced the servers of the cluster, and the log does not have all of that yet.
    recovering: bool,
    /// Whether this server has started with a [damaged](crate::contract::start::LogState::Damaged) log.
    had_damaged_log: bool,
    /// Since when the disk has no space for the log.
    disk_full: Option<Instant>,
    /// While this server has this cluster id, it refuses writes: see [`split`](super::split).
    read_only: Option<ClusterId>,
    /// Whether this server refuses proposals, because it is about to transfer its leadership.
    is_resigning: bool,
    /// Whether another server has asked for pre-votes since the last message of the leader.
    is_leader_doubted: bool,
    /// The last entries of the two newest snapshots, older first. The log is kept from the older one on, because
    /// it replaces the newer one if that is damaged.
    snapshots: (Index, Index),
    /// The disk needs a new snapshot, in place of damaged files with the log up to here.
    damaged: Option<Index>,
    /// `None` unless this server is an established leader: it has applied all entries of earlier terms.
    clock: Option<LeaderClock>,
    /// When to try requests again that wait for a leader, although one is known.
    retry_at: Instant,
}

/// The time of log entries that this leader proposes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderClock {
    time: LeaderTime,
    at: Instant,
}

impl LeaderClock {
    /// A clock that shows `time` at `at`.
    pub(crate) fn new(time: LeaderTime, at: Instant) -> Self {
        Self { time, at: if bug!(K03) { Instant::START } else { at } }
    }

    /// The time at `now`.
    pub(crate) fn time(&self, now: Instant) -> LeaderTime {
        self.time + now.since(self.at)
    }

    /// When the clock shows `time`.
    pub(crate) fn instant(&self, time: LeaderTime) -> Instant {
        self.at + time.since(self.time)
    }
}

impl Consensus {
    /// Continues where `restored` ends. `recover`: the servers that remain after a quorum was lost permanently.
    pub(crate) fn new(
        cx: &mut Cx,
        restored: raft::Restored,
        recover: Option<Configuration>,
        seed: u64,
    ) -> Self {
        let (config, now) = (cx.config(), cx.now());
        let snapshot = restored.snapshot.as_ref().map_or(Index(0), |it| it.last.index);
        let id = ServerId::from(config.id);
        let mut raft = raft::Node::new(id, config.raft.clone(), restored, seed, now);
        let recovering = recover.is_some();
        if let Some(configuration) = recover {
            raft.recover(now, configuration)
                .expect("the shell has checked that this server can take part in a recovery");
        }
        if bug!(M15) && recovering {
            cx.push(Output::Recovered);
        }
        let this = Self {
            raft,
            admitted: None,
            recovering,
            had_damaged_log: false,
            disk_full: None,
            read_only: None,
            is_resigning: false,
            is_leader_doubted: false,
            snapshots: (snapshot, snapshot),
            damaged: None,
            clock: None,
            retry_at: Instant::NEVER,
        };
        this.update_directory(cx);
        cx.origin = this.raft.configuration().clusters.first().copied();
        this
    }

    /// Lets a recovery that begins with this start leave the generation `cluster`, also if it has the same servers.
    pub(super) fn recover_from(&mut self, cx: &mut Cx, cluster: ClusterId) {
        if self.recovering && self.raft.configuration().cluster() == Some(cluster) {
            self.raft.make_recovery_new();
            self.update_directory(cx);
        }
    }

    /// The Raft node, for reading.
    pub(crate) const fn raft(&self) -> &raft::Node {
        &self.raft
    }

    /// Passes an input to Raft. The directory then knows the leader.
    pub(crate) fn update<T>(
        &mut self,
        cx: &mut Cx,
        act: impl FnOnce(&mut raft::Node, Instant) -> T,
    ) -> T {
        let was_repairing = self.raft.is_repairing();
        let result = act(&mut self.raft, cx.now());
        match (was_repairing, self.raft.is_repairing()) {
            (false, true) => cx.event(Event::LogIncomplete { last: self.raft.last().index }),
            (true, false) => cx.event(Event::LogRepaired),
            (false, false) | (true, true) => {}
        }
        if self.recovering && !self.raft.is_recovering() {
            self.recovering = false;
            cx.push(Output::Recovered);
        }
        cx.directory.set_leader(self.other_leader());
        result
    }

    /// Passes a message of another server to Raft, and notices whether the leader hands its leadership over.
    pub(crate) fn step(&mut self, cx: &mut Cx, from: ServerId, message: raft::Message) {
        use raft::Message::{RequestPreVote, RequestVote, TimeoutNow};
        let before = self.other_leader();
        let is_transfer =
            matches!(message, TimeoutNow { .. } | RequestVote { transfer: Some(_), .. });
        self.is_leader_doubted = matches!(message, RequestPreVote { .. })
            || self.is_leader_doubted && before != Some(from);
        self.update(cx, |raft, now| raft.step(now, from, message));
        // The request for votes may have been lost. Only the election of a transfer has no pre-vote.
        let is_replaced = before.zip(self.other_leader()).is_some_and(|(old, new)| old != new);
        if is_transfer || is_replaced && !self.is_leader_doubted {
            cx.on_leader_transfer();
        }
    }

    /// A probe of the leader has ended.
    pub(crate) fn on_probed(&mut self, cx: &mut Cx, id: raft::ProbeId, result: raft::ProbeResult) {
        if let Some(leader) = self.update(cx, |raft, now| raft.probed(now, id, result)) {
            cx.event(Event::LeaderUnreachable(leader));
        }
    }

    /// The next output of Raft.
    pub(crate) fn poll_output(&mut self) -> Option<raft::Output> {
        self.raft.poll_output()
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.raft.poll_timeout().min(self.retry_at)
    }

    /// Stores the addresses of the Raft configuration in the directory.
    pub(crate) fn update_directory(&self, cx: &mut Cx) {
        cx.directory.set_configuration(self.raft.configuration());
    }

    /// The leader, if it is another server.
    pub(crate) fn other_leader(&self) -> Option<ServerId> {
        self.raft.leader().filter(|it| *it != self.raft.id())
    }

    /// Whether this server is an established leader.
    pub(crate) const fn leads(&self) -> bool {
        self.clock.is_some()
    }

    /// This leader has applied all entries of earlier terms.
    pub(crate) fn establish(&mut self, clock: LeaderClock) {
        assert!(self.clock.is_none(), "the leader was established twice");
        self.clock = Some(clock);
    }

    /// The Raft role of this server has changed. If it leads, it has to be established first.
    pub(crate) const fn on_role_changed(&mut self) {
        self.clock = None;
    }

    /// How fresh the state of this server is.
    pub(crate) fn freshness(&self) -> Freshness {
        Freshness {
            leads: self.leads(),
            lease_until: self.raft.lease_until().filter(|_| self.leads()),
            current_as_of: self.raft.current_as_of(),
        }
    }

    /// Whether this server leads, and no other server can lead now.
    pub(crate) fn has_lease(&self, now: Instant) -> bool {
        self.freshness().satisfies(now, Consistency::Default, None)
    }

    /// Whether this server leads or follows, and a quorum has recently confirmed that leader.
    pub(crate) fn has_leader(&self, now: Instant) -> bool {
        let age_max = self.raft.config().election_timeout;
        self.raft.leader().is_some() && self.freshness().age(now).is_some_and(|it| it <= age_max)
    }

    /// How long the election of a new leader takes at most, unless it is unlucky.
    pub(crate) fn election_max(&self) -> Duration {
        self.raft.config().election_timeout * 4
    }

    pub(crate) const fn set_read_only(&mut self, cluster: Option<ClusterId>) {
        self.read_only = cluster;
    }

    /// Whether this server refuses writes, because another side of a recovery may accept some.
    pub(crate) fn is_read_only(&self) -> bool {
        self.read_only.is_some() && self.read_only == self.cluster()
    }

    /// Refuses a write with this mark, if this server is read-only. An inquiry changes no data.
    pub(crate) fn check_writable(&self, mark: Option<Mark>) -> Result<(), Refusal> {
        if self.is_read_only() && !mark.is_some_and(|it| it.is_inquiry) {
            return Err(Refusal::new(READ_ONLY));
        }
        Ok(())
    }

    /// The clock of the log. Zero: this server does not know it yet.
    pub(crate) fn time(&self, now: Instant) -> LeaderTime {
        self.clock.map_or(LeaderTime(0), |it| it.time(now))
    }

    /// Appends an entry to the log, with the current time. Also returns its length.
    pub(crate) fn propose(
        &mut self,
        cx: &Cx,
        permit: &mut Permit<'_>,
        envelope: Envelope,
    ) -> Result<(LogId, usize), ProposeError> {
        // The duties of a leader try again later.
        if self.is_resigning || self.check_writable(envelope.mark).is_err() {
            return Err(ProposeError::Transferring);
        }
        let entry = permit.entry_mut();
        entry.stamp = cx.wall();
        entry.clock = self.time(cx.now());
        let bytes = envelope.encode(entry);
        let len = bytes.len();
        Ok((self.raft.propose(cx.now(), bytes)?, len))
    }

    /// Refuses further proposals, and transfers the leadership once the earlier ones are committed: their
    /// clients would otherwise not learn the outcome. Call it until another server leads.
    pub(crate) fn resign(&mut self, cx: &mut Cx, to: Option<ServerId>) {
        self.is_resigning = true;
        if self.raft.commit() == self.raft.last().index {
            // This fails during a transfer, and while no other server can lead.
            _ = self.update(cx, |raft, now| raft.transfer(now, to));
        }
    }

    /// Whether this leader refuses proposals, because it transfers its leadership or is about to.
    pub(crate) fn is_transferring(&self) -> bool {
        self.is_resigning || self.raft.transferring_to().is_some()
    }

    /// Accepts proposals again, if this server leads.
    pub(crate) const fn end_resignation(&mut self) {
        self.is_resigning = false;
    }

    /// Proposes a change of the Raft configuration.
    pub(crate) fn change(
        &mut self,
        cx: &mut Cx,
        change: raft::Change,
    ) -> Result<LogId, raft::ChangeError> {
        let at = self.raft.propose_configuration(cx.now(), change.clone())?;
        self.update_directory(cx);
        cx.event(Event::MembersChanged { change });
        Ok(at)
    }

    /// Stores a request that waits for a leader.
    pub(crate) fn hold(&mut self, cx: &mut Cx, id: RequestId, mut request: ServerRequest) {
        if self.raft.is_halted() {
            return cx.fail(id, Error::Membership(HALTED));
        }
        if bug!(A03)
            && let ServerRequest::Write(it) = &mut request
        {
            it.write.caller.token = None;
        }
        let deadline = request.leader_deadline();
        cx.pending.wait(id, Pending::Leader(request), deadline);
        // The known leader could not serve the request. No event reports when it can, so use a timer.
        if self.raft.leader().is_some() && self.retry_at == Instant::NEVER {
            self.retry_at = cx.now() + RETRY + cx.rng.up_to(RETRY);
        }
    }

    /// Whether the requests that wait for a leader should be tried again.
    pub(crate) fn is_retry_due(&self, now: Instant) -> bool {
        self.retry_at <= now
    }

    /// Returns the requests that wait for a leader.
    pub(crate) fn release(&mut self, cx: &mut Cx) -> Vec<(RequestId, ServerRequest)> {
        self.retry_at = Instant::NEVER;
        let ids = cx.pending.held();
        let take = |id| match cx.pending.take(id) {
            Some(Pending::Leader(request)) => (id, request),
            other => unreachable!("{id:?} waited for a leader, and now for {other:?}"),
        };
        ids.into_iter().map(take).collect()
    }

    /// Whether the disk has no space for the log.
    pub(crate) const fn is_disk_full(&self) -> bool {
        self.disk_full.is_some()
    }

    /// Whether writes wait for the successor of this leader, because its disk is full. A slow voter can miss the first
    /// transfer, and Raft then repeats it after a pause.
    pub(crate) fn awaits_successor(&self, cx: &Cx) -> bool {
        let has_others = 1 < self.raft.configuration().voters.len();
        self.disk_full.is_some_and(|since| {
            self.is_transferring() || has_others && cx.now() < since + cx.config().hold_max
        })
    }

    /// The disk is full. Another server may have space, so this one stops leading if it can.
    pub(crate) fn on_disk_full(&mut self, cx: &mut Cx, advice: String) {
        cx.event(Event::NoSpace { advice });
        self.disk_full.get_or_insert_with(|| cx.now());
        // This fails if no other server can lead, or if a transfer is already in progress.
        _ = self.update(cx, |raft, now| raft.transfer(now, None));
    }

    /// The disk has space again.
    pub(crate) fn on_disk_space(&mut self, cx: &mut Cx) {
        self.disk_full = None;
        cx.event(Event::Space);
    }

    /// A snapshot of the state is durable.
    pub(crate) fn on_snapshot_saved(&mut self, cx: &mut Cx, meta: SnapshotMeta, len: u64) {
        let index = meta.last.index;
        self.snapshots = (self.snapshots.1, index);
        self.update(cx, |raft, now| raft.snapshot_saved(now, meta, len));
        cx.event(Event::SnapshotSaved { index });
        // A new leader may have shortened the log.
        if let Some(through) = self.damaged.take_if(|it| self.raft.last().index.min(*it) <= index) {
            cx.push(Output::ForgetLog { through: through.min(index) });
        }
    }

    /// Damaged files have a snapshot, or the log up to `through`. The state in memory can replace them.
    pub(crate) fn on_damaged(&mut self, through: Index) {
        self.damaged = self.damaged.max(Some(through));
    }

    /// Takes the snapshot for [`Self::on_damaged`], once the state has the entries. Call this regularly.
    pub(crate) fn replace_damaged(&mut self, cx: &mut Cx) {
        if self.damaged.is_some_and(|it| it.min(self.raft.last().index) <= self.raft.commit()) {
            self.update(cx, |raft, _| raft.request_snapshot());
        }
    }

    /// The shell has read a piece of a snapshot for a follower, or has failed to.
    pub(crate) fn on_snapshot_read(
        &mut self,
        cx: &mut Cx,
        to: ServerId,
        last: LogId,
        offset: u64,
        piece: Option<(Bytes, bool)>,
    ) {
        if piece.is_none() && last.index == self.snapshots.1 {
            let cause = format!("the snapshot of entry {} is damaged or missing", last.index);
            cx.event(Event::DiskDamaged(cause));
        }
        self.update(cx, |raft, now| raft.snapshot_read(now, to, last, offset, piece));
    }

    /// The state was replaced by a snapshot of the leader.
    pub(crate) fn on_snapshot_installed(&mut self, cx: &mut Cx, last: LogId) {
        // The old log may be truncated on the disk only after it is shortened. After a crash in between, its entry at
        // `last` shows that the later ones do not belong to this snapshot.
        self.snapshots = (last.index.prev(), last.index);
        self.update(cx, |raft, now| raft.snapshot_installed(now, last));
        cx.event(Event::SnapshotInstalled { index: last.index });
        self.update_directory(cx);
    }

    /// The log before this index is not needed: two snapshots contain it.
    pub(crate) fn discardable(&self, through: Index) -> Index {
        through.min(self.snapshots.0)
    }

    /// Whether this server has no log. It may have lost one, and does not know what it voted for.
    pub(crate) fn is_fresh(&self) -> bool {
        self.raft.last().index == Index(0)
    }

    /// The log is [incomplete](crate::start::LogState::Incomplete).
    pub(crate) fn begin_repair(&mut self, cx: &mut Cx, lost: LogId) {
        self.update(cx, |raft, _| raft.begin_repair(lost));
    }

    /// The shell has passed an empty log in place of a damaged one.
    pub(crate) const fn on_log_lost(&mut self) {
        self.had_damaged_log = true;
    }

    /// Whether the log of this server was damaged, and no leader has admitted it since.
    pub(crate) fn has_lost_log(&self) -> bool {
        self.had_damaged_log && self.cluster().is_none() && !bug!(I35)
    }

    /// The cluster that this server belongs to. `None` until it bootstraps one or is admitted.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        // Entries from before a recovery still have the old id.
        self.admitted.or_else(|| self.raft.configuration().cluster())
    }

    /// Whether the configuration has another server, whose log or state could contradict this one's.
    pub(crate) fn has_peers(&self) -> bool {
        self.raft.configuration().members().nth(1).is_some()
    }

    /// Whether a member has answered this leader within this time.
    pub(crate) fn has_answered(&self, now: Instant, id: ServerId, within: Duration) -> bool {
        let is_recent = |at| now < at + within;
        self.raft.peers().iter().any(|it| it.id == id && it.contact.is_some_and(is_recent))
    }

    /// The number of recoveries that have led to that cluster. `None` while the configuration does not show it.
    pub(crate) fn recoveries(&self) -> Option<usize> {
        let (last, former) = self.raft.configuration().clusters.split_last()?;
        (Some(*last) == self.cluster()).then_some(former.len())
    }

    /// The cluster id of the recovery that this server has a `peers.json` for, until its log has that id.
    pub(crate) fn unlogged_recovery(&self) -> Option<ClusterId> {
        let logged = self.raft.logged_configuration().cluster();
        self.raft.configuration().cluster().filter(|it| Some(*it) != logged)
    }

    /// A leader has admitted this server to a cluster.
    pub(crate) const fn on_admitted(&mut self, cluster: ClusterId) {
        self.admitted = Some(cluster);
    }

    /// Whether a server belongs to another cluster. Its log has nothing in common with this one's.
    pub(crate) fn is_foreign(&self, id: ServerId, tags: &ServerTags) -> bool {
        let (Some(own), Some(theirs)) = (self.cluster(), tags.cluster) else { return false };
        own != theirs && !self.is_behind_recovery(id, tags)
    }

    /// Whether a member of this cluster still has the id from before a recovery.
    pub(crate) fn is_behind_recovery(&self, id: ServerId, tags: &ServerTags) -> bool {
        let configuration = self.raft.configuration();
        let Some((_, former)) = configuration.clusters.split_last() else { return false };
        configuration.is_member(id) && tags.cluster.is_some_and(|it| former.contains(&it))
    }
}

const READ_ONLY: &str = "a recovery with raft/peers.json has split the cluster, and this side refuses writes and \
    renewals of sessions, because the other side may accept them. Give up one side with `tribune operator raft abandon \
    FILE`; `tribune operator diagnose` has the details";

/// The minimum pause before a retry at a known leader. Jitter makes it up to twice as long.
const RETRY: Duration = Duration::from_millis(50);
