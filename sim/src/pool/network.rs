//! A simulated network of gossip members, with lost packets, broken streams, and members that crash,
//! stall and restart. One queue holds all events.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use tribune_base::id::{NodeId, Uuid};
use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant};
use tribune_gossip::{Config, ExchangeId, Identity, MemberTable, Output, Pool, Tags};

use super::oracle::Oracle;
use crate::time::SimTime;
use crate::world::heap::Heap;

/// The latency and the error rates of the network.
#[derive(Clone, Debug)]
pub struct PacketFaults {
    /// The minimum latency.
    pub latency: Duration,
    /// The maximum additional latency.
    pub jitter: Duration,
    /// How many of 1,000 packets are lost.
    pub loss: u64,
    /// How many of 1,000 packets are duplicated. The copy is up to ten seconds late.
    pub duplication: u64,
    /// How many of 1,000 packets are delivered to a random host, which may belong to another pool.
    pub misrouting: u64,
}

impl Default for PacketFaults {
    fn default() -> Self {
        Self {
            latency: Duration::from_micros(500),
            jitter: Duration::from_micros(500),
            loss: 0,
            duplication: 0,
            misrouting: 0,
        }
    }
}

/// A simulated member with its environment. The order of the fields keeps those together that are used
/// for sending it a packet and for delivering the packet.
#[derive(Debug)]
#[repr(C)]
pub struct Host {
    /// Hosts in different groups cannot reach each other.
    pub group: u32,
    /// Whether all packets from and to it are lost. Streams still work.
    pub packets_blocked: bool,
    /// The number of its starts.
    life: u64,
    /// `None` while it is down.
    pub pool: Option<Pool>,
    /// Its identity in the pool.
    pub identity: Identity,
    config: Arc<Config>,
    /// Events that arrived while it was stalled.
    inbox: Vec<Event>,
    /// How it stalls repeatedly, if it does.
    pub slow: Option<Slow>,
}

/// The timers of a host. They are stored apart from [`Host`], because most timer events only read them
/// and find nothing to do.
#[derive(Clone, Copy, Debug)]
struct Timing {
    /// The time of its earliest timer event in the queue.
    armed: Instant,
    /// When the member's next timeout is due.
    due: Instant,
    /// The end of its current stall.
    stalled_until: Instant,
}

/// How a member stalls repeatedly.
#[derive(Clone, Copy, Debug)]
pub struct Slow {
    /// The maximum length of a stall.
    pub stall_max: Duration,
    /// The maximum time between two stalls.
    pub gap_max: Duration,
}

/// An event at a host.
#[derive(Debug)]
enum Event {
    Timer,
    Packet {
        from: usize,
        bytes: Bytes,
    },
    /// Boxed to keep the other events small. Requests are rare.
    Request(Box<Request>),
    Answer {
        life: u64,
        id: ExchangeId,
        answer: Option<Bytes>,
    },
    Stall,
    Resume,
}

/// A request over a stream.
#[derive(Debug)]
struct Request {
    from: usize,
    life: u64,
    id: ExchangeId,
    bytes: Bytes,
    until: Instant,
}

/// A simulated network with its members. The seed determines the whole run.
#[derive(Debug)]
pub struct Network {
    /// The latency and the error rates.
    pub faults: PacketFaults,
    /// All members, by number.
    pub hosts: Vec<Host>,
    /// The timers of all members, by number.
    timings: Vec<Timing>,
    /// The checks of the invariants.
    pub oracle: Oracle,
    /// Broken one-way links, as pairs of sender and receiver.
    pub blocked: BTreeSet<(usize, usize)>,
    /// The hosts from this number on reach only those before it.
    separated_from: usize,
    /// The oracle gets the outputs only of the hosts before this number.
    observed: usize,
    /// The events, each with the number of its host.
    heap: Heap<(usize, Event)>,
    now: Instant,
    rng: Rng,
    seed: u64,
    events: u64,
}

impl Network {
    /// Creates a network without members.
    pub fn new(seed: u64) -> Self {
        Self {
            faults: PacketFaults::default(),
            hosts: Vec::new(),
            timings: Vec::new(),
            oracle: Oracle::default(),
            blocked: BTreeSet::new(),
            separated_from: usize::MAX,
            observed: usize::MAX,
            heap: Heap::new(),
            now: Instant::START,
            rng: Rng::stream(seed, "network"),
            seed,
            events: 0,
        }
    }

    /// Creates a network with `count` members that know each other.
    pub fn formed(seed: u64, config: &Config, count: usize) -> Self {
        let mut network = Self::new(seed);
        let identities: Vec<_> = (0..count).map(identity).collect();
        let members: MemberTable = identities.iter().cloned().collect();
        let config = Arc::new(config.clone());
        for identity in identities {
            network.add(config.clone(), identity, members.clone());
        }
        network
    }

    /// Adds a member that already knows `members`. Returns its number.
    pub fn add(
        &mut self,
        config: impl Into<Arc<Config>>,
        identity: Identity,
        members: MemberTable,
    ) -> usize {
        let host = self.hosts.len();
        self.hosts.push(Host {
            pool: None,
            identity,
            config: config.into(),
            life: 0,
            inbox: Vec::new(),
            group: 0,
            packets_blocked: false,
            slow: None,
        });
        let (armed, due) = (Instant::NEVER, Instant::NEVER);
        self.timings.push(Timing { armed, due, stalled_until: Instant::START });
        self.start(host, members);
        host
    }

    pub(super) const fn separate_from(&mut self, host: usize) {
        self.separated_from = host;
    }

    /// The oracle's memory grows with the square of the observed hosts.
    pub(super) const fn observe_only(&mut self, hosts: usize) {
        self.observed = hosts;
    }

    /// Returns the simulated time.
    pub const fn now(&self) -> Instant {
        self.now
    }

    /// Returns the number of processed events.
    pub const fn events(&self) -> u64 {
        self.events
    }

    /// Returns the random numbers, for drawing faults.
    pub const fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    /// Returns the running members, with their numbers.
    pub fn up(&self) -> impl Iterator<Item = (usize, &Pool)> {
        self.hosts.iter().enumerate().filter_map(|(n, it)| it.pool.as_ref().map(|it| (n, it)))
    }

    /// Calls `act` with the pool of a member, if it runs, and processes the outputs.
    pub fn with<T>(&mut self, host: usize, act: impl FnOnce(&mut Pool, Instant) -> T) -> Option<T> {
        let now = self.now;
        let result = self.hosts[host].pool.as_mut().map(|it| act(it, now));
        self.drain_outputs(host);
        result
    }

    /// Stops a member without a leave message.
    pub fn crash(&mut self, host: usize) {
        self.hosts[host].pool = None;
        self.hosts[host].inbox.clear();
        self.oracle.down(host, self.now);
    }

    /// Starts a member again, without any state.
    pub fn restart(&mut self, host: usize) {
        self.start(host, MemberTable::default());
    }

    pub(super) fn start(&mut self, host: usize, members: MemberTable) {
        let now = self.now;
        let it = &mut self.hosts[host];
        assert!(it.pool.is_none(), "the member already runs");
        it.life += 1;
        let timing = &mut self.timings[host];
        (timing.stalled_until, timing.armed) = (now, Instant::NEVER);
        let seed = self.seed ^ (host as u64) << 20 ^ it.life;
        let pool = Pool::with_members(it.config.clone(), it.identity.clone(), seed, now, members);
        self.oracle.up(host, &pool, now);
        it.pool = Some(pool);
        self.drain_outputs(host);
    }

    /// Stalls a member for `duration`, like a long pause of a runtime or a virtual machine.
    pub fn stall(&mut self, host: usize, duration: Duration) {
        let until = self.now + duration;
        if self.timings[host].stalled_until < until {
            self.timings[host].stalled_until = until;
            self.push(until, host, Event::Resume);
        }
        self.oracle.stalled(host, until);
    }

    /// Makes a member stall repeatedly from now on.
    pub fn slow_down(&mut self, host: usize, slow: Slow) {
        self.hosts[host].slow = Some(slow);
        let at = self.now + self.rng.up_to(slow.gap_max);
        self.push(at, host, Event::Stall);
    }

    /// Runs the simulation for `duration`.
    pub fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        self.run_until(end, |_| false);
        self.now = end;
    }

    /// Runs the simulation until `done` returns true, `end` is reached or an invariant is violated.
    /// Returns whether `done` returned true.
    pub fn run_until(&mut self, end: Instant, mut done: impl FnMut(&Self) -> bool) -> bool {
        while self.oracle.violation.is_none() {
            if done(self) {
                return true;
            }
            let Some((at, (host, event))) = self.heap.pop_until(sim_time(end)) else { break };
            self.now = Instant::from_start(Duration::from_nanos(at.0));
            self.events += 1;
            self.dispatch(host, event);
        }
        self.now = self.now.max(end);
        false
    }

    fn dispatch(&mut self, host: usize, event: Event) {
        let is_stalled = self.now < self.timings[host].stalled_until;
        match event {
            Event::Stall => self.begin_stall(host),
            Event::Resume => self.resume(host),
            _ if !is_stalled => self.deliver(host, event),
            // Timeouts are handled when the member resumes.
            Event::Timer => self.timings[host].armed = Instant::NEVER,
            Event::Packet { .. } | Event::Request(_) | Event::Answer { .. } => {
                if self.hosts[host].inbox.len() < INBOX_MAX {
                    self.hosts[host].inbox.push(event);
                }
            }
        }
    }

    fn deliver(&mut self, host: usize, event: Event) {
        let now = self.now;
        if let Event::Timer = event {
            let timing = &mut self.timings[host];
            if timing.armed <= now {
                timing.armed = Instant::NEVER;
            }
            // The timeout was moved to a later time since the event was queued.
            if now < timing.due {
                return self.arm(host);
            }
        }
        let it = &mut self.hosts[host];
        let life = it.life;
        match event {
            Event::Timer => {
                if let Some(pool) = &mut it.pool {
                    pool.handle_timeout(now);
                }
            }
            Event::Packet { from, bytes } => {
                if let Some(pool) = &mut it.pool {
                    pool.handle_packet(now, addr(from), bytes);
                }
            }
            Event::Request(request) => {
                let Request { from, life, id, bytes, until } = *request;
                let pool = it.pool.as_mut().filter(|_| now < until);
                let answer =
                    pool.and_then(|it| it.handle_exchange(now, addr(from), bytes, |_| false));
                let at = now + self.delay();
                self.push(at, from, Event::Answer { life, id, answer });
            }
            Event::Answer { life: caller_life, id, answer } => {
                if let Some(pool) = it.pool.as_mut().filter(|_| caller_life == life) {
                    pool.exchanged(now, id, answer);
                }
            }
            Event::Stall | Event::Resume => {}
        }
        self.drain_outputs(host);
    }

    fn begin_stall(&mut self, host: usize) {
        let Some(slow) = self.hosts[host].slow else { return };
        let stall = self.rng.up_to(slow.stall_max);
        self.stall(host, stall);
        let next = self.now + stall + self.rng.up_to(slow.gap_max);
        self.push(next, host, Event::Stall);
    }

    /// Continues after a stall: first the timeouts, as in the production driver, and then the queued
    /// events.
    fn resume(&mut self, host: usize) {
        if self.now < self.timings[host].stalled_until || self.hosts[host].pool.is_none() {
            return;
        }
        self.deliver(host, Event::Timer);
        for event in std::mem::take(&mut self.hosts[host].inbox) {
            self.deliver(host, event);
        }
    }

    /// Processes the outputs of a member, and queues its next timer event.
    fn drain_outputs(&mut self, host: usize) {
        let Some(config) = self.hosts[host].pool.as_ref().map(Pool::config) else { return };
        let budget = config.packet_len_max - config.packet_overhead;
        while let Some(output) = self.hosts[host].pool.as_mut().and_then(Pool::poll_output) {
            match output {
                Output::Packet { to, bytes } => {
                    if budget < bytes.len() {
                        self.oracle.too_long(host, bytes.len(), self.now);
                    }
                    self.send(host, to, bytes);
                }
                Output::Exchange { id, to, request, timeout } => {
                    self.exchange(host, id, to, request, timeout);
                }
                other @ (Output::Joined { .. }
                | Output::Left
                | Output::Member(_)
                | Output::Event(_)
                | Output::Conflict { .. }
                | Output::Query(_)
                | Output::Answer { .. }
                | Output::QueryEnded { .. }) => {
                    if host < self.observed {
                        self.oracle.observe(host, &self.hosts, &other, self.now);
                    }
                }
            }
        }
        let Some(pool) = &self.hosts[host].pool else { return };
        if self.oracle.thorough {
            self.oracle.check(host, pool, self.now);
        }
        let due = pool.poll_timeout().unwrap_or(Instant::NEVER);
        self.timings[host].due = due.max(self.now);
        self.arm(host);
    }

    fn arm(&mut self, host: usize) {
        let it = &mut self.timings[host];
        if it.due < it.armed {
            it.armed = it.due;
            let at = it.due;
            self.push(at, host, Event::Timer);
        }
    }

    fn send(&mut self, from: usize, to: SocketAddr, bytes: Bytes) {
        let Some(mut to) = self.number(to) else { return };
        let lost = self.rng.chance(self.faults.loss, 1_000);
        let blocked = self.hosts[from].packets_blocked || self.hosts[to].packets_blocked;
        if lost || blocked || !self.reachable(from, to) {
            return;
        }
        if self.faults.misrouting != 0 && self.rng.chance(self.faults.misrouting, 1_000) {
            to = self.rng.below(self.hosts.len() as u64) as usize;
        }
        if self.faults.duplication != 0 && self.rng.chance(self.faults.duplication, 1_000) {
            let at = self.now + self.delay() + self.rng.up_to(DUPLICATE_DELAY_MAX);
            self.push(at, to, Event::Packet { from, bytes: bytes.clone() });
        }
        let at = self.now + self.delay();
        self.push(at, to, Event::Packet { from, bytes });
    }

    fn exchange(
        &mut self,
        from: usize,
        id: ExchangeId,
        to: SocketAddr,
        request: Bytes,
        timeout: Duration,
    ) {
        let life = self.hosts[from].life;
        let target = self.number(to);
        let reached = target.filter(|it| self.reachable(from, *it) && self.reachable(*it, from));
        // Three one-way delays: two for connecting, and one for the request.
        let request_delay = self.delay() + self.delay() + self.delay();
        let (at, host, event) = match reached {
            Some(to) if self.hosts[to].pool.is_some() => {
                let until = self.now + timeout;
                let request = Request { from, life, id, bytes: request, until };
                (request_delay, to, Event::Request(Box::new(request)))
            }
            // The host is reachable, but refuses the connection.
            Some(_) => (request_delay, from, Event::Answer { life, id, answer: None }),
            None => (timeout, from, Event::Answer { life, id, answer: None }),
        };
        self.push(self.now + at, host, event);
    }

    fn reachable(&self, from: usize, to: usize) -> bool {
        self.hosts[from].group == self.hosts[to].group
            && from.min(to) < self.separated_from
            && (self.blocked.is_empty() || !self.blocked.contains(&(from, to)))
    }

    fn delay(&mut self) -> Duration {
        self.faults.latency + self.rng.up_to(self.faults.jitter)
    }

    fn push(&mut self, at: Instant, host: usize, event: Event) {
        self.heap.push(sim_time(at), (host, event));
    }

    /// Returns the number of the member with this address.
    pub fn number(&self, addr: SocketAddr) -> Option<usize> {
        let SocketAddr::V4(addr) = addr else { return None };
        let number = u32::from(*addr.ip()).checked_sub(u32::from(FIRST_ADDR))? as usize;
        (number < self.hosts.len()).then_some(number)
    }
}

/// Returns the address of a member.
fn addr(number: usize) -> SocketAddr {
    let ip = Ipv4Addr::from(u32::from(FIRST_ADDR) + number as u32);
    SocketAddr::new(ip.into(), 8301)
}

/// Returns the identity of a member.
pub fn identity(number: usize) -> Identity {
    let id = NodeId(Uuid::from_entropy(number as u128 + 1));
    let tags: Tags = [("role", "node"), ("dc", "dc1"), ("build", "0.1.0")]
        .into_iter()
        .map(|(key, value)| (Arc::from(key), Arc::from(value)))
        .collect();
    Identity::new(format!("node-{number:05}"), id, addr(number), tags)
}

fn sim_time(at: Instant) -> SimTime {
    SimTime(u64::try_from(at.since_start().as_nanos()).unwrap_or(u64::MAX))
}

const FIRST_ADDR: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
/// The maximum additional delay of a duplicate packet.
const DUPLICATE_DELAY_MAX: Duration = Duration::from_secs(10);
/// How many events the socket buffers of a stalled member hold.
const INBOX_MAX: usize = 1_024;
