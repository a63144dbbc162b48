//! Reads: how fresh the state must be, and which clients wait for a change.

mod pace;

use std::collections::BTreeMap;

use bytes::Bytes;
use tribune_acl::{Caller, Visibility};
use tribune_api::error::Error;
use tribune_api::plan::{Consistency, Query, Read};
use tribune_api::{acl, kv};
use tribune_base::bug;
use tribune_base::id::Index;
use tribune_base::time::{Duration, Instant};
use tribune_raft::ReadId;
use tribune_state::{ChangedTopic, Snapshot, WatchId, Watches};

use self::pace::Pace;
use super::consensus::Consensus;
use super::failover;
use super::replica::Replica;
use crate::contract::config::Config;
use crate::contract::output::Output;
use crate::contract::reply::Restart;
use crate::cx::pending::{Pending, PendingRead, ServerRequest};
use crate::cx::{Cx, TRAVEL_MAX};
use crate::view::render::{RenderJob, RequestId};

/// The clients that wait for a change of the state.
#[derive(Debug)]
pub(crate) struct Reads {
    /// Invariant: the requests that are [`Pending::Change`].
    watches: Watches,
    versions: Versions,
    pace: Pace,
    /// For how long the state may miss commits before the reads fail that need a leader. An election takes less.
    age_max: Duration,
    /// The earliest time at which to look for such reads again.
    next_sweep: Instant,
}

/// Why parked reads are examined.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Cause {
    /// The last applied entry has changed their topic.
    Change,
    /// Their wait time or their pause has passed.
    Timeout,
    /// The state was replaced.
    Restore,
}

/// Clients whose values are equal get the same rendering.
type Group = (Query, Visibility, bool, Consistency, Option<u64>);

impl PendingRead {
    /// A read that begins now. `wait_max`: another agent has forwarded it, and waits for so long.
    pub(crate) fn new(
        cx: &mut Cx,
        read: Read,
        seen: Option<u64>,
        wait_max: Option<Duration>,
    ) -> Self {
        // Jitter spreads the next requests of clients that arrived at the same time.
        let wait = read.wait + cx.rng.up_to(read.wait / 16);
        let deadline = cx.wait_deadline(wait, wait_max);
        // A blocking query does not wait for a leader much longer than for a change, unless its sender does.
        let is_patient = read.min_index == Index(0)
            || wait_max.is_some_and(|it| read.wait + cx.config().hold_max <= it);
        let end = if is_patient { Instant::NEVER } else { deadline + TRAVEL_MAX };
        Self {
            read,
            is_confirmation: false,
            mode: cx.acl().mode,
            seen,
            deadline,
            leader_deadline: cx.leader_deadline(wait_max).min(end),
        }
    }

    /// Waits until the state is as fresh as for a default read.
    pub(crate) fn confirmation(cx: &Cx, wait_max: Option<Duration>) -> Self {
        let (read, deadline) = (Read::new(acl::Query::Replication), cx.leader_deadline(wait_max));
        Self {
            read,
            is_confirmation: true,
            mode: cx.acl().mode,
            seen: None,
            deadline,
            leader_deadline: deadline,
        }
    }

    /// Whether the permissions of the caller have changed since the request began.
    fn is_outdated(&self, cx: &Cx, replica: &Replica) -> bool {
        self.mode != cx.acl().mode
            || self.read.caller.as_ref().is_some_and(|it| !replica.view().confirms(it))
    }
}

impl Reads {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            watches: Watches::default(),
            versions: Versions::default(),
            pace: Pace::default(),
            age_max: config.hold_max.max(config.raft.election_timeout * 2),
            next_sweep: Instant::START,
        }
    }

    /// Answers a read from the state of this server, once that is known to be fresh enough.
    pub(crate) fn start(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        replica: &Replica,
        id: RequestId,
        mut pending: PendingRead,
    ) {
        if failover::needs_no_leader(cx, consensus, replica, &pending.read) {
            pending.read.allow_stale_execution();
        }
        let PendingRead { read, leader_deadline, .. } = &pending;
        let (consistency, deadline) = (read.consistency, *leader_deadline);
        if consensus.freshness().satisfies(cx.now(), consistency, read.max_stale) {
            return self.evaluate_or_park(cx, consensus, replica, id, pending);
        }
        if !consensus.leads() && consensus.other_leader().is_none() {
            return consensus.hold(cx, id, ServerRequest::Read(pending));
        }
        // A follower asks the leader which entries the answer must include.
        cx.pending.wait(id, Pending::Confirmation(ServerRequest::Read(pending)), deadline);
        consensus.update(cx, |raft, now| match consistency {
            Consistency::Default => raft.read_leased(now, ReadId(id.0)),
            Consistency::Consistent | Consistency::Stale => raft.read_index(now, ReadId(id.0)),
        });
    }

    /// The leader still leads, and the answer must include the entries up to `index`.
    pub(crate) fn on_confirmed(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        replica: &Replica,
        id: RequestId,
        read: PendingRead,
        index: Index,
    ) {
        if index <= replica.applied() {
            self.evaluate_or_park(cx, consensus, replica, id, read);
        } else {
            let deadline = read.leader_deadline;
            cx.pending.wait(id, Pending::Apply { index, read }, deadline);
        }
    }

    /// A snapshot of the leader or a backup has replaced the state, so every answer may be different.
    pub(crate) fn recheck_parked(&mut self, cx: &mut Cx, replica: &Replica) {
        let woken = self.watches.restored();
        self.wake(cx, replica, woken, Cause::Restore);
    }

    /// Restarts those of the next parked reads whose permissions have changed.
    pub(crate) fn restart_outdated(&mut self, cx: &mut Cx, replica: &Replica) {
        let now = cx.now();
        let mut ids = cx.pending.rechecks.take_slice(now);
        ids.retain(|id| matches!(cx.pending.get(*id), Some(Pending::Change(it)) if it.is_outdated(cx, replica)));
        self.restart(cx, ids);
    }

    /// Restarts all parked reads that began in another mode of access control.
    pub(crate) fn on_acl_settings(&mut self, cx: &mut Cx) {
        let ids =
            cx.pending.waiting(|it| matches!(it, Pending::Change(it) if it.mode != cx.acl().mode));
        self.restart(cx, ids);
    }

    fn restart(&mut self, cx: &mut Cx, ids: Vec<RequestId>) {
        for id in ids.into_iter().filter(|_| !bug!(A13)) {
            self.cancel(id);
            cx.pending.take(id);
            cx.reply(id, Restart::Outdated);
        }
    }

    /// Answers the reads whose entries are applied now.
    pub(crate) fn on_applied(&mut self, cx: &mut Cx, consensus: &mut Consensus, replica: &Replica) {
        while let Some(id) = cx.pending.first_applied(replica.applied()) {
            if let Some(Pending::Apply { read, .. }) = cx.pending.take(id) {
                self.evaluate_or_park(cx, consensus, replica, id, read);
            }
        }
    }

    /// Answers a read, or parks it if its client waits for a change.
    fn evaluate_or_park(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        replica: &Replica,
        id: RequestId,
        mut pending: PendingRead,
    ) {
        if bug!(K07) && pending.read.min_index != Index(0) {
            pending.read.min_index = pending.read.min_index.max(replica.view().index());
        }
        if pending.is_confirmation && cx.acl().is_on() && !replica.view().has_acl() {
            // The leader is about to write the first tokens.
            consensus.hold(cx, id, ServerRequest::Read(pending));
        } else if pending.is_confirmation {
            cx.reply(id, Restart::Confirmed);
        } else if pending.is_outdated(cx, replica) {
            cx.reply(id, Restart::Outdated);
        } else if let Some(pending) = self.park_unless_due(cx, replica.view(), id, pending) {
            if let Some(failover) = failover::of_read(cx, replica, &pending.read) {
                return failover::call_next(cx, consensus, id, failover);
            }
            let even_if_known = pending.read.min_index == Index(0);
            render(cx, [(id, pending)], even_if_known);
        }
    }

    /// A part of the state has changed.
    pub(crate) fn on_change(&mut self, cx: &mut Cx, replica: &Replica, changed: &ChangedTopic) {
        let woken = self.watches.touch(changed);
        if !woken.is_empty() {
            self.wake(cx, replica, woken, Cause::Change);
        }
    }

    /// Answers the clients whose wait time has passed, or who would miss a change at this server.
    pub(crate) fn handle_timeout(&mut self, cx: &mut Cx, consensus: &Consensus, replica: &Replica) {
        self.restart_outdated(cx, replica);
        if self.sweep_at(consensus) <= cx.now() {
            self.fail_without_leader(cx, consensus);
        }
        let expired = self.watches.expire(cx.now());
        self.wake(cx, replica, expired, Cause::Timeout);
    }

    pub(crate) fn poll_timeout(&self, consensus: &Consensus) -> Instant {
        self.watches.poll_timeout().unwrap_or(Instant::NEVER).min(self.sweep_at(consensus))
    }

    /// When the state becomes too old for parked reads. A leader steps down before that.
    fn sweep_at(&self, consensus: &Consensus) -> Instant {
        if self.parked_count() == 0 || consensus.leads() || bug!(K19) {
            return Instant::NEVER;
        }
        (consensus.raft().current_as_of().unwrap_or_default() + self.age_max).max(self.next_sweep)
    }

    /// Fails the parked reads that this server could not start now. An agent that has forwarded one asks another server.
    fn fail_without_leader(&mut self, cx: &mut Cx, consensus: &Consensus) {
        let (now, freshness) = (cx.now(), consensus.freshness());
        self.next_sweep = now + SWEEP_PAUSE;
        let is_too_old = |it: &Read| !freshness.satisfies(now, it.consistency, it.max_stale);
        for id in cx.pending.waiting(|it| matches!(it, Pending::Change(it) if is_too_old(&it.read)))
        {
            self.cancel(id);
            cx.pending.take(id);
            cx.fail(id, Error::NoClusterLeader);
        }
    }

    /// The number of clients that wait for a change.
    pub(crate) fn parked_count(&self) -> usize {
        self.watches.len()
    }

    fn wake(&mut self, cx: &mut Cx, replica: &Replica, ids: Vec<WatchId>, cause: Cause) {
        let state = replica.view();
        // An earlier change would have woken these reads, unless it is hidden in a new state.
        let unchanged_through = match cause {
            Cause::Change => Index(state.index().0 - 1),
            Cause::Timeout => state.index(),
            Cause::Restore => Index(0),
        };
        let mut woken = Vec::with_capacity(ids.len());
        for WatchId(id) in ids {
            let id = RequestId(id);
            let Some(Pending::Change(mut pending)) = cx.pending.take(id) else {
                unreachable!("{id:?} was woken, but waits for no change")
            };
            pending.read.skip_changes(state, unchanged_through);
            if cause != Cause::Timeout {
                // The client may filter the change out, or have seen it at another server.
                woken.extend(self.park_unless_due(cx, state, id, pending).map(|it| (id, it)));
                continue;
            }
            if cx.now() < pending.deadline {
                self.pace.count(cx.now());
            }
            woken.push((id, pending));
        }
        render(cx, woken, cause == Cause::Timeout);
    }

    /// Parks a read whose client knows the index of its answer, and pauses a signal that comes too soon after
    /// others. Returns the read if it gets its answer now.
    fn park_unless_due(
        &mut self,
        cx: &mut Cx,
        state: &Snapshot,
        id: RequestId,
        mut pending: PendingRead,
    ) -> Option<PendingRead> {
        let (read, watch) = (&pending.read, WatchId(id.0));
        let signal = read.signal(state);
        if self.versions.waits(state, read) {
            let topics = read.narrow_topics(state);
            let topics =
                topics.unwrap_or_else(|| vec![signal.unwrap_or_else(|| read.query.topic())]);
            self.watches.park_for_any(watch, topics, pending.deadline);
        } else {
            let Some(signal) = signal else { return Some(pending) };
            let Err(next_round) = self.pace.admit(cx.now()) else { return Some(pending) };
            let (own, until) = (read.query.topic(), next_round.min(pending.deadline));
            if own == signal {
                self.watches.pause(watch, until);
            } else {
                // The first key under an unused prefix ends the pause.
                self.watches.park(watch, own, until);
            }
        }
        if bug!(A06) {
            pending.read.caller = None;
        }
        cx.pending.wait(id, Pending::Change(pending), Instant::NEVER);
        None
    }

    /// The answer at `index` equals the one that these clients have. They continue to wait, unless the state
    /// has changed since.
    pub(crate) fn on_unchanged(
        &mut self,
        cx: &mut Cx,
        replica: &Replica,
        ids: Vec<RequestId>,
        index: Index,
    ) {
        let (mut changed, mut expired) = (Vec::new(), Vec::new());
        for id in ids {
            let Some(Pending::Rendering(mut pending)) = cx.pending.take(id) else { continue };
            pending.read.min_index = index;
            if pending.is_outdated(cx, replica) {
                cx.reply(id, Restart::Outdated);
            } else if pending.deadline <= cx.now() {
                expired.push((id, pending));
            } else if let Some(pending) = self.park_unless_due(cx, replica.view(), id, pending) {
                changed.push((id, pending));
            }
        }
        render(cx, expired, true);
        render(cx, changed, false);
    }

    /// Forgets a client that has closed its connection.
    pub(crate) fn cancel(&mut self, id: RequestId) {
        self.watches.cancel(WatchId(id.0));
    }
}

/// Emits render jobs, one for all clients with the same question. `even_if_known`: the clients
/// get their answer even if they already have it.
#[allow(clippy::mutable_key_type)] // A filter's regular expression has caches, but no other value.
fn render(
    cx: &mut Cx,
    reads: impl IntoIterator<Item = (RequestId, PendingRead)>,
    even_if_known: bool,
) {
    let mut groups: BTreeMap<Group, (Vec<RequestId>, Vec<Caller>)> = BTreeMap::new();
    for (id, pending) in reads {
        let seen = pending.seen.filter(|_| !even_if_known);
        let read = &pending.read;
        let other = if bug!(A02) { groups.keys().find(|it| it.0 == read.query) } else { None };
        let (query, visibility) =
            (read.query.clone(), other.map_or(&read.visibility, |it| &it.1).clone());
        let group = (query, visibility, read.pretty, read.consistency, seen);
        let (ids, callers) = groups.entry(group).or_default();
        ids.push(id);
        callers.extend(read.caller.as_deref().filter(|it| callers.last() != Some(it)).cloned());
        cx.pending.wait(id, Pending::Rendering(pending), Instant::NEVER);
    }
    for ((query, visibility, pretty, consistency, seen), (ids, callers)) in groups {
        let job = RenderJob { ids, callers, query, visibility, pretty, consistency, seen };
        cx.push(Output::Render(job));
    }
}

/// The versions of answers in one state. That of a list of keys needs a scan of many keys, so it is
/// determined once for all clients that wait for the list.
#[derive(Debug, Default)]
struct Versions {
    /// The index of the state.
    index: Index,
    /// By prefix.
    lists: BTreeMap<Bytes, Index>,
}

impl Versions {
    /// The same as [`Read::waits`].
    fn waits(&mut self, state: &Snapshot, read: &Read) -> bool {
        let Query::Kv(kv::Query::Prefix { prefix } | kv::Query::Names { prefix, .. }) =
            read.query.unpaged()
        else {
            return read.waits(state);
        };
        if self.index != state.index() || LISTS_MAX <= self.lists.len() {
            *self = Self { index: state.index(), lists: BTreeMap::new() };
        }
        let version = self.lists.entry(prefix.clone());
        read.min_index != Index(0)
            && *version.or_insert_with(|| read.query.index(state)) <= read.min_index
    }
}

/// The pause between two searches for parked reads that need a fresher state.
const SWEEP_PAUSE: Duration = Duration::from_secs(1);

/// The maximum number of lists in [`Versions`].
const LISTS_MAX: usize = 64;

#[test]
fn cached_versions_agree_with_the_read_on_whether_it_blocks() {
    use tribune_state::kv::Command::Set;
    use tribune_state::{Command, Store};

    let (mut store, mut versions) = (Store::default(), Versions::default());
    let queries = ["a/", "b/", "c/"].map(Bytes::from).into_iter().flat_map(|prefix| {
        let names = kv::Query::Names { prefix: prefix.clone(), separator: Bytes::new() };
        let one = kv::Query::One { key: prefix.clone(), raw: false };
        [one, kv::Query::Prefix { prefix }, names].map(Query::from)
    });
    for (n, key) in ["a/1", "b/1"].into_iter().enumerate() {
        let command = Set { key: key.into(), value: Bytes::new(), flags: 0 };
        store.apply(Index(n as u64 + 5), &Command::Kv(command).into());
        for query in queries.clone() {
            for min_index in (0..8).map(Index) {
                let read = Read { min_index, ..Read::new(query.clone()) };
                assert_eq!(
                    versions.waits(store.view(), &read),
                    read.waits(store.view()),
                    "{read:?}"
                );
            }
        }
    }
}
