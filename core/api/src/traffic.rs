//! Who asks an agent for what: the heaviest callers and targets, and the consumers of services and keys.
//!
//! ```text
//!   requests ──> Traffic ──> Report ──┐   each agent, in memory of a fixed size
//!   Reports of the other agents ──────┴──> Survey ──> Top, Consumers, Refusals   a server, when it is asked
//! ```
//!
//! Nothing is replicated or saved. A restart and a full table both lose counts, so each answer has a [`Coverage`].
//!
//! Requests count also if the agent's cache answers them, or if they fail. Reads in transactions, in templates, of
//! feature flags and from other datacenters count too, but the conditions of writes do not. A template that reads more
//! than 64 folders or services counts for all that its streams cover.
//!
//! An agent counts as missing if it has failed, has left or does not answer within two seconds. It remembers 8,192
//! pairs of a caller and a service or folder, besides open watches. Beyond that, it forgets those that have been idle
//! for an hour, then those that came only once, then the oldest.
//!
//! # What holds
//!
//! If a caller has read a service or a key, the answer about its consumers lists that caller, or names the agent as
//! missing, or says that it is complete only since a later time, or that it is truncated. The caller of a prepared query
//! counts for the service that the query selects now.

mod answer;
mod call;
mod counter;
mod report;
mod survey;
mod table;
mod target;
#[cfg(test)]
mod tests;
mod text;

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::net::IpAddr;

use tribune_base::id::Uuid;
use tribune_base::secret::Secret;
use tribune_base::time::Instant;

pub use self::answer::{
    CallerIdentity, CallerRow, ConsumerRow, Consumers, Coverage, Load, MissingAgent, Refusals,
    TargetName, TargetRow, Top,
};
pub use self::call::TrafficCall;
pub(crate) use self::call::{plan_agent, plan_page, plan_survey};
use self::counter::Counter;
use self::report::{Client, Consumer};
pub use self::report::{Protocol, Question, Refusal, Report};
pub use self::survey::Survey;
use self::table::Table;
pub use self::target::{Target, TargetKind};
pub(crate) use self::target::{Targets, of_key, of_service};
pub use self::text::{bytes_text, period_text, rate_text};

/// The requests that an agent has had.
#[derive(Debug)]
pub struct Traffic {
    /// Keeps clients from choosing names with equal hashes.
    seed: u64,
    /// The requests that no other agent of this datacenter counts.
    own: LoadTables,
    /// The requests that client agents have forwarded to this server.
    forwarded: LoadTables,
    /// The reads among the own requests.
    consumers: Table<Consumer>,
    /// `consumers` has all reads of services after this time.
    services_since: Instant,
    /// The same for keys.
    keys_since: Instant,
}

#[derive(Debug)]
struct LoadTables {
    total: Counter,
    callers: Table<Client>,
    targets: Table<Target<'static>>,
}

/// A request, as far as it is counted.
#[derive(Clone, Copy, Debug)]
pub struct RequestInfo<'a> {
    /// Which agent has received it first.
    pub origin: Origin<'a>,
    /// How it has arrived there.
    pub protocol: Protocol,
    /// The address of the client. `None`: it uses a Unix socket, or is an agent.
    pub address: Option<IpAddr>,
    /// Its token, while access control is on.
    pub token: Option<Secret<&'a str>>,
    /// The public id of that token, if it is known.
    pub accessor: Option<Uuid>,
    /// The name that the program gives itself.
    pub program: &'a str,
    /// What it asks for.
    pub targets: &'a [Target<'a>],
}

/// The agent that has received a request from its client.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Origin<'a> {
    /// This one.
    Local,
    /// The client agent with this name, which counts the request too.
    ClientAgent(&'a str),
    /// The agent with this name in another datacenter.
    OtherDatacenter(&'a str),
}

/// A blocking query or a stream that is open. Its counters stay until it is [closed](Traffic::close).
#[derive(Debug, Default)]
pub struct Watch {
    is_forwarded: bool,
    slots: Vec<Slot>,
    target_count: usize,
}

/// Where a counter is: its table, and the hash of its key.
#[derive(Clone, Copy, Debug)]
enum Slot {
    Total,
    Caller(u64),
    Target(u64),
    Consumer(u64),
}

impl Traffic {
    /// An agent that has just started. `seed` must be unpredictable.
    pub fn new(seed: u64) -> Self {
        let load = || LoadTables {
            total: Counter::new(Instant::START),
            callers: Table::new(CALLERS_MAX),
            targets: Table::new(TARGETS_MAX),
        };
        Self {
            seed,
            own: load(),
            forwarded: load(),
            consumers: Table::new(CONSUMERS_MAX),
            services_since: Instant::START,
            keys_since: Instant::START,
        }
    }

    /// Counts a request that has ended. `len` is the length of its body and of its answer.
    pub fn record(&mut self, now: Instant, info: &RequestInfo<'_>, len: usize) {
        self.visit(now, info, |slot, counter| {
            counter.add(now, 1, slot.share_of(len, info.targets.len()));
        });
    }

    /// Counts a request as open.
    pub fn open(&mut self, now: Instant, info: &RequestInfo<'_>) -> Watch {
        let mut slots = Vec::with_capacity(2 + 2 * info.targets.len());
        self.visit(now, info, |slot, counter| {
            counter.open(now);
            slots.push(slot);
        });
        Watch { is_forwarded: info.is_forwarded(), slots, target_count: info.targets.len() }
    }

    /// Counts a further part of the answer to an open request.
    pub fn add_bytes(&mut self, now: Instant, watch: &Watch, len: usize) {
        for &slot in &watch.slots {
            self.counter_of(watch, slot).add(now, 0, slot.share_of(len, watch.target_count));
        }
    }

    /// An open request has ended.
    pub fn close(&mut self, now: Instant, watch: Watch) {
        for &slot in &watch.slots {
            self.counter_of(&watch, slot).close(now);
        }
    }

    fn counter_of(&mut self, watch: &Watch, slot: Slot) -> &mut Counter {
        let load = if watch.is_forwarded { &mut self.forwarded } else { &mut self.own };
        let counter = match slot {
            Slot::Total => Some(&mut load.total),
            Slot::Caller(hash) => load.callers.counter(hash),
            Slot::Target(hash) => load.targets.counter(hash),
            Slot::Consumer(hash) => self.consumers.counter(hash),
        };
        counter.expect("a table keeps the entries of open requests")
    }

    /// Finds or adds each counter of a request.
    fn visit(
        &mut self,
        now: Instant,
        info: &RequestInfo<'_>,
        mut visit: impl FnMut(Slot, &mut Counter),
    ) {
        let Self { seed, consumers, services_since, keys_since, .. } = self;
        let load = if info.is_forwarded() { &mut self.forwarded } else { &mut self.own };
        visit(Slot::Total, &mut load.total);

        let RequestInfo { origin, protocol, address, token, accessor, .. } = *info;
        let caller =
            hash(*seed, (origin, protocol, address, token.map(|it| it.0), info.short_program()));
        load.callers.make_room(now, |_| {});
        let entry = load.callers.entry(now, caller, || Client::of(info));
        entry.key.accessor = accessor.or(entry.key.accessor);
        visit(Slot::Caller(caller), &mut entry.counter);

        for target in info.targets {
            let of_target = hash(*seed, target);
            load.targets.make_room(now, |_| {});
            let entry = load.targets.entry(now, of_target, || target.owned());
            visit(Slot::Target(of_target), &mut entry.counter);
            if info.is_forwarded() || !target.kind.is_read() {
                continue;
            }
            consumers.make_room(now, |dropped| {
                let is_service = dropped.key.target.kind.is_service();
                let since = if is_service { &mut *services_since } else { &mut *keys_since };
                *since = dropped.counter.last().max(*since);
            });
            let of_both = caller ^ of_target;
            let new = || Consumer { client: Client::of(info), target: target.owned() };
            let entry = consumers.entry(now, of_both, new);
            entry.key.client.accessor = accessor.or(entry.key.client.accessor);
            visit(Slot::Consumer(of_both), &mut entry.counter);
        }
    }
}

impl RequestInfo<'_> {
    const fn is_forwarded(&self) -> bool {
        matches!(self.origin, Origin::ClientAgent(_))
    }

    fn short_program(&self) -> &str {
        &self.program[..self.program.floor_char_boundary(PROGRAM_LEN_MAX)]
    }
}

impl<'a> Origin<'a> {
    /// The name of the agent, unless it is this one.
    pub const fn node(self) -> Option<&'a str> {
        match self {
            Self::Local => None,
            Self::ClientAgent(node) | Self::OtherDatacenter(node) => Some(node),
        }
    }
}

impl Slot {
    /// The targets of one request share its bytes.
    fn share_of(self, len: usize, target_count: usize) -> u64 {
        match self {
            Self::Total | Self::Caller(_) => len as u64,
            Self::Target(_) | Self::Consumer(_) => (len / target_count.max(1)) as u64,
        }
    }
}

fn hash(seed: u64, value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    (seed, value).hash(&mut hasher);
    hasher.finish()
}

/// The sizes of the tables, apart from the entries of open requests.
const CALLERS_MAX: usize = 2_048;
const TARGETS_MAX: usize = 2_048;
const CONSUMERS_MAX: usize = 8_192;

const PROGRAM_LEN_MAX: usize = 64;
