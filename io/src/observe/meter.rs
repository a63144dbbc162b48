//! Counts and measures what the process does, for `/v1/agent/metrics`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

use tribune_api::agent::{Counter, Distribution, Measures, ProcessStats, Timer};
use tribune_api::endpoint::{self, Route};
use tribune_api::http::Method;
use tribune_base::id::{Index, ServerId};
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_core::rpc::{self as calls, CallId, Channel, Forward, Request};
use tribune_core::{Call, Event};
use tribune_gossip::Change;
use tribune_raft::Role;
use tribune_state::{Command, catalog};

use crate::rpc::Rpc;

/// The numbers of this process. All threads add to them.
#[derive(Debug)]
pub struct Meter {
    counters: [AtomicU64; Counter::COUNT],
    timers: [OnceLock<Box<Times>>; Timer::COUNT],
    /// The durations of HTTP requests, by the number of the endpoint. Most endpoints are never used.
    requests: Vec<OnceLock<Box<Times>>>,
    intervals: Mutex<Intervals>,
    /// The number of batches of the log that are not durable yet, and when the oldest one was submitted.
    unsaved: Mutex<(u64, Option<Instant>)>,
    /// Its counters are part of the metrics.
    rpc: OnceLock<Rpc>,
}

/// Durations, as a [`Distribution`].
#[derive(Debug)]
struct Times {
    buckets: [AtomicU64; Distribution::BUCKET_COUNT],
    sum: AtomicU64,
}

#[derive(Debug, Default)]
struct Intervals {
    /// The numbers at the end of the last interval.
    at_end: Measures,
    last: Measures,
    ended: WallTime,
}

impl Default for Meter {
    fn default() -> Self {
        Self {
            counters: [const { AtomicU64::new(0) }; Counter::COUNT],
            timers: [const { OnceLock::new() }; Timer::COUNT],
            requests: (0..endpoint::count()).map(|_| OnceLock::new()).collect(),
            intervals: Mutex::default(),
            unsaved: Mutex::default(),
            rpc: OnceLock::new(),
        }
    }
}

impl Times {
    fn new() -> Box<Self> {
        let buckets = [const { AtomicU64::new(0) }; Distribution::BUCKET_COUNT];
        Box::new(Self { buckets, sum: AtomicU64::new(0) })
    }

    fn add(&self, duration: Duration, n: u64) {
        self.buckets[Distribution::bucket(duration)].fetch_add(n, Ordering::Relaxed);
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX >> 32);
        self.sum.fetch_add(micros * n, Ordering::Relaxed);
    }

    fn read(&self) -> Distribution {
        let last = self.buckets.iter().rposition(|it| it.load(Ordering::Relaxed) != 0);
        let used = &self.buckets[..last.map_or(0, |it| it + 1)];
        let buckets = used.iter().map(|it| it.load(Ordering::Relaxed)).collect();
        Distribution { buckets, sum: self.sum.load(Ordering::Relaxed) }
    }
}

impl Meter {
    /// Counts `n` events.
    pub fn count(&self, counter: Counter, n: u64) {
        self.counters[counter as usize].fetch_add(n, Ordering::Relaxed);
    }

    /// Takes the total of events that another component counts.
    pub(crate) fn raise(&self, counter: Counter, total: u64) {
        self.counters[counter as usize].fetch_max(total, Ordering::Relaxed);
    }

    /// Adds a duration.
    pub fn time(&self, timer: Timer, duration: Duration) {
        self.time_all(timer, duration, 1);
    }

    /// Adds `n` durations of this length.
    pub(crate) fn time_all(&self, timer: Timer, duration: Duration, n: u64) {
        self.timers[timer as usize].get_or_init(Times::new).add(duration, n);
    }

    /// Includes the counters of `rpc` from now on.
    pub(crate) fn set_rpc(&self, rpc: Rpc) {
        // A process has only one `Rpc`, so this cannot fail.
        _ = self.rpc.set(rpc);
    }

    /// As [`Rpc::take_refusals`].
    pub(crate) fn take_refusals(&self) -> BTreeMap<String, crate::rpc::Refusal> {
        self.rpc.get().map(Rpc::take_refusals).unwrap_or_default()
    }

    /// Adds the duration of an HTTP request, if it has an endpoint.
    pub(crate) fn time_request(&self, route: &Route, method: Method, duration: Duration) {
        if let Some(number) = route.number(method) {
            self.requests[number].get_or_init(Times::new).add(duration, 1);
        }
    }

    /// Counts an event of the agent.
    pub(crate) fn event(&self, event: &Event) {
        #[allow(clippy::wildcard_enum_match_arm)] // Most events are only for the log.
        let counter = match event {
            Event::RoleChanged { role: Role::Leader, .. } => Counter::RaftLeader,
            Event::RoleChanged { role: Role::Candidate, .. } => Counter::RaftCandidate,
            Event::Member { change, .. } => match change {
                Change::Join => Counter::MemberJoin,
                Change::Leave => Counter::MemberLeft,
                Change::Failed => Counter::MemberFailed,
                Change::Update => Counter::MemberUpdate,
                Change::Reap => return,
            },
            _ => return,
        };
        self.count(counter, 1);
    }

    /// Ends an interval. The caller does so every ten seconds.
    pub fn end_interval(&self, now: WallTime) {
        let measures = self.measures();
        let mut intervals = self.intervals.lock().unwrap_or_else(PoisonError::into_inner);
        intervals.last = measures.since(&intervals.at_end);
        intervals.at_end = measures;
        intervals.ended = now;
    }

    /// Returns the numbers that this meter has.
    pub(crate) fn read(&self, now: Instant) -> ProcessStats {
        let (flush_queue_len, oldest) =
            *self.unsaved.lock().unwrap_or_else(PoisonError::into_inner);
        let intervals = self.intervals.lock().unwrap_or_else(PoisonError::into_inner);
        ProcessStats {
            total: self.measures(),
            interval: intervals.last.clone(),
            ended: intervals.ended,
            flush_queue_len,
            flush_wait: now.since(oldest.unwrap_or(now).min(now)),
            ..ProcessStats::default()
        }
    }

    fn measures(&self) -> Measures {
        let read = |it: &OnceLock<Box<Times>>| it.get().map(|it| it.read()).unwrap_or_default();
        let mut counters: Vec<_> =
            self.counters.iter().map(|it| it.load(Ordering::Relaxed)).collect();
        if let Some(counts) = self.rpc.get().map(Rpc::counts) {
            let of_rpc = [
                (Counter::RpcOverLimit, &counts.over_limit),
                (Counter::RpcDroppedFull, &counts.dropped_full),
                (Counter::RpcDroppedLate, &counts.dropped_late),
                (Counter::RpcDroppedLong, &counts.dropped_long),
                (Counter::RpcMisplaced, &counts.misplaced),
                (Counter::RpcInvalid, &counts.invalid),
                (Counter::RpcUnknown, &counts.unknown),
            ];
            of_rpc.iter().for_each(|(counter, count)| counters[*counter as usize] = count.get());
        }
        Measures {
            counters,
            timers: self.timers.iter().map(read).collect(),
            requests: self.requests.iter().map(read).collect(),
        }
    }
}

/// Returns the timer that measures how long it takes to commit `call`, if it is a write.
#[allow(clippy::wildcard_enum_match_arm)] // A new table needs no timer.
pub(crate) fn write_timer(call: &Call) -> Option<Timer> {
    let (Call::Write(write) | Call::Tracked(write, _)) = call else { return None };
    match write.entry.commands.first()? {
        _ if write.entry.atomic => Some(Timer::TxnApply),
        Command::Session(_) => Some(Timer::SessionApply),
        Command::Kv(_) => Some(Timer::KvsApply),
        Command::Catalog(catalog::Command::Register(_)) => Some(Timer::CatalogRegister),
        Command::Catalog(catalog::Command::Deregister(_)) => Some(Timer::CatalogDeregister),
        _ => None,
    }
}

/// Counts the calls to other agents. Those of gossip and of diagnoses do not count, because they are sent to
/// failed agents on purpose, and operators have alerts on failed calls.
#[derive(Debug, Default)]
pub(crate) struct CallCounts {
    /// The calls in progress that do not count.
    probes: BTreeSet<CallId>,
}

impl CallCounts {
    pub(crate) fn started(&mut self, id: CallId, call: &calls::Call, meter: &Meter) {
        if let calls::Call::Exchange { .. }
        | calls::Call::Forward(Forward {
            request: Request::Report | Request::ReportFor(_) | Request::Survey(_),
            ..
        }) = call
        {
            self.probes.insert(id);
            // A call that was cancelled may never end.
            if PROBES_MAX < self.probes.len() {
                self.probes.pop_first();
            }
            return;
        }
        meter.count(Counter::ClientRpc, 1);
        if call.channel() == Channel::Wan {
            meter.count(Counter::RpcCrossDc, 1);
        }
    }

    pub(crate) fn ended(&mut self, id: CallId, has_failed: bool, meter: &Meter) {
        if !self.probes.remove(&id) && has_failed {
            meter.count(Counter::ClientRpcFailed, 1);
        }
    }
}

/// Measures how long log entries take to become durable and committed, and how often followers send
/// messages. The driver reports each event.
#[derive(Debug, Default)]
pub(crate) struct RaftTimes {
    /// Batches that are not durable yet, each with the time when its write started.
    unsaved: VecDeque<(u64, Instant)>,
    /// The last entry of each batch that this leader has proposed, with the time of the proposal.
    uncommitted: VecDeque<(Index, Instant)>,
    /// The time of the last message of each follower.
    contacts: BTreeMap<ServerId, Instant>,
}

impl RaftTimes {
    /// The log starts to write a batch of entries. `proposed` is the last entry, if this server has proposed
    /// them.
    pub(crate) fn persist(
        &mut self,
        now: Instant,
        seq: u64,
        proposed: Option<Index>,
        meter: &Meter,
    ) {
        self.unsaved.push_back((seq, now));
        self.publish_unsaved(meter);
        // Without a quorum, no entry is committed, and this queue would grow without a limit.
        if self.uncommitted.len() < UNCOMMITTED_MAX {
            self.uncommitted.extend(proposed.map(|last| (last, now)));
        }
    }

    /// All batches up to `seq` are durable.
    pub(crate) fn persisted(&mut self, now: Instant, seq: u64, meter: &Meter) {
        while let Some((_, at)) = self.unsaved.pop_front_if(|it| it.0 <= seq) {
            meter.time(Timer::RaftPersist, now.since(at));
        }
        self.publish_unsaved(meter);
    }

    fn publish_unsaved(&self, meter: &Meter) {
        let unsaved = (self.unsaved.len() as u64, self.unsaved.front().map(|it| it.1));
        *meter.unsaved.lock().unwrap_or_else(PoisonError::into_inner) = unsaved;
    }

    /// The state includes all entries up to `applied`.
    pub(crate) fn applied(&mut self, now: Instant, applied: Index, leads: bool, meter: &Meter) {
        if !leads {
            self.uncommitted.clear();
            self.contacts.clear();
        }
        while let Some((_, at)) = self.uncommitted.pop_front_if(|it| it.0 <= applied) {
            meter.time(Timer::RaftCommit, now.since(at));
        }
    }

    /// A follower has sent a message to this leader. An idle follower does so only after each heartbeat, so
    /// that time does not count.
    pub(crate) fn on_message(
        &mut self,
        now: Instant,
        from: ServerId,
        heartbeat: Duration,
        meter: &Meter,
    ) {
        if let Some(before) = self.contacts.insert(from, now) {
            meter.time(Timer::RaftContact, now.since(before).saturating_sub(heartbeat));
        }
    }
}

const PROBES_MAX: usize = 1_024;

/// The maximum number of batches whose time until the commit is measured at once.
const UNCOMMITTED_MAX: usize = 1_024;

#[test]
fn an_interval_contains_only_the_events_since_the_previous_interval() {
    let meter = Meter::default();
    let add = |times| {
        for _ in 0..times {
            meter.count(Counter::RaftApply, 2);
            meter.time(Timer::KvsApply, Duration::from_millis(3));
            meter.time_request(
                &Route::of(Method::Get, "/v1/kv/a/b"),
                Method::Get,
                Duration::from_millis(1),
            );
            meter.time_request(
                &Route::of(Method::Get, "/none"),
                Method::Get,
                Duration::from_millis(1),
            );
        }
    };
    let counts = |it: &Measures| {
        let requests = it.requests.iter().flat_map(|it| &it.buckets).sum::<u64>();
        let timers = it.timers.iter().flat_map(|it| &it.buckets).sum::<u64>();
        (it.counters.iter().sum::<u64>(), timers, requests)
    };
    add(3);
    meter.end_interval(WallTime(1));
    add(1);
    meter.end_interval(WallTime(2));
    add(5);
    let stats = meter.read(Instant::START);
    assert_eq!(counts(&stats.interval), (2, 1, 1));
    assert_eq!(counts(&stats.total), (18, 9, 9));
    assert_eq!(stats.ended, WallTime(2));
}
