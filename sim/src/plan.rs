//! A plan: the timed faults and the client scripts of one run, drawn from its seed. Each of them
//! can be left out without a change to the others.
//!
//! # Swarm testing
//!
//! Each plan has a random subset of the faults, with extreme values, and leaves out the others (Groce et
//! al., 2012). Some bugs need a certain combination of faults, or the absence of one. Therefore every fault
//! is on in some runs and off in others.

mod accidents;
mod agents;
mod machines;
mod operations;
mod setup;

use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use tribune_raft::Config;
use tribune_state::kv_history::Rule;

pub use self::accidents::{Accident, LastingFault};
pub(crate) use self::setup::BEGIN;
pub use self::setup::{Errand, Mode, Setup};
use crate::time::SimTime;
use crate::workload::{self, Script};

/// Everything that determines a run, apart from the code.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed of all random decisions.
    pub seed: u64,
    /// The number of servers that form the cluster.
    pub servers: usize,
    /// The number of client agents. In the numbering of agents, they follow the servers.
    pub agents: usize,
    /// Whether the last client agent has the same name as the first.
    pub duplicate_name: bool,
    /// The mode, and the second datacenter.
    pub setup: Setup,
    /// The settings that stay the same during the run.
    pub knobs: Knobs,
    /// The faults, in the order of time.
    pub items: Vec<Item>,
    /// The requests of each client.
    pub scripts: Vec<Script>,
    /// When all faults are healed.
    pub heal_at: SimTime,
    /// Whether only the faults of a quorum of servers are healed at the end.
    pub quorum_only: bool,
}

/// The settings that are drawn once for a run.
#[derive(Clone, Debug)]
pub struct Knobs {
    /// The configuration of Raft.
    pub raft: Config,
    /// How many of a thousand messages are lost.
    pub loss: u64,
    /// How many of a thousand probes are refused in any case, as by a firewall.
    pub false_refusal: u64,
    /// How many of a thousand messages arrive twice.
    pub duplicate: u64,
    /// The maximum delay between the two copies.
    pub duplicate_delay_max: Duration,
    /// The maximum latency of a message.
    pub latency_max: Duration,
    /// How many of a thousand messages may take twenty times as long.
    pub tail: u64,
    /// Whether the messages on one link arrive in order.
    pub fifo: bool,
    /// The maximum number of messages in flight on one link. Further ones are dropped.
    pub in_flight_max: u32,
    /// The resolution of arrival times. Messages that arrive together share a log batch.
    pub quantum: Duration,
    /// The maximum duration of a log write.
    pub disk_max: Duration,
    /// How many of a thousand log writes may take fifty times as long.
    pub disk_tail: u64,
    /// The maximum time to render a response.
    pub render_max: Duration,
    /// The speed of each server's clock, in thousandths.
    pub rates: Vec<u64>,
    /// No clock is ever faster than this.
    pub rate_max: u32,
    /// Whether the clocks differ by more than leases allow for. Then only consistent reads, which
    /// ask a quorum, are guaranteed to be fresh.
    pub drift_exceeded: bool,
    /// How often agents compare their services with the catalog, and how soon they retry.
    pub sync: (Duration, Duration),
    /// How often members of the pool try to reach failed members.
    pub reconnect: Duration,
    /// The keys that have a history.
    pub history: Option<Rule>,
    /// Whether messages are encoded and decoded.
    pub through_bytes: bool,
    /// Whether disks confirm batches that are not durable. Plans never have this fault: a test sets
    /// it, and the oracles must detect it.
    pub lying_disks: bool,
}

/// A fault and its time.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Item {
    /// When the fault begins.
    pub at: SimTime,
    /// The fault.
    pub what: Fault,
}

/// A kind of fault.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// The agents whose bits are set in `side` cannot reach the others.
    Split {
        /// A bit for each agent.
        side: u64,
        /// How long the fault lasts.
        length: Duration,
    },
    /// One agent cannot exchange messages with the others.
    Isolate {
        /// The agent.
        target: Target,
        /// Which of its messages are lost.
        direction: Direction,
        /// How long the fault lasts.
        length: Duration,
    },
    /// The servers are split into two halves, and only one server can reach both.
    Bridge {
        /// The server that can reach both halves.
        middle: usize,
        /// How long the fault lasts.
        length: Duration,
    },
    /// A link delivers nothing for a while, and then all messages at once.
    Clog {
        /// The sender.
        from: usize,
        /// The receiver.
        to: usize,
        /// How long the fault lasts.
        length: Duration,
    },
    /// An agent crashes. It loses its memory, and may lose the writes that its disk had not
    /// confirmed.
    Crash {
        /// The agent.
        target: Target,
        /// How long the agent stays down. [`FOREVER`] means until the faults are healed.
        down: Duration,
    },
    /// A server crashes, and the last write that its disk has confirmed is damaged. If that could destroy the
    /// last copy of an entry, the server only finds a torn write.
    Damage {
        /// The server.
        target: Target,
        /// How long the server stays down.
        down: Duration,
    },
    /// Some servers crash, and each of them returns at the address of the next one.
    Rotate {
        /// A bit for each server.
        servers: u64,
        /// How long the servers stay down at most.
        down: Duration,
    },
    /// The wall clock of an agent is set. Its monotonic clock goes on.
    Step {
        /// The number of the agent.
        host: usize,
        /// How many milliseconds the clock is ahead from now on, or behind if this is negative.
        ahead_ms: i64,
    },
    /// An agent stops for a while. Then it processes all messages and timers late.
    Pause {
        /// The agent.
        target: Target,
        /// How long the fault lasts.
        length: Duration,
    },
    /// Like a [pause](Self::Pause) of the whole process, which then answers no probes either.
    Freeze {
        /// The agent.
        target: Target,
        /// How long the fault lasts.
        length: Duration,
    },
    /// The clock of a server changes its speed.
    Rate {
        /// The server.
        server: usize,
        /// The new speed of the clock, in thousandths.
        rate: u64,
    },
    /// A disk confirms nothing for a while.
    Stall {
        /// The agent with the disk.
        target: Target,
        /// How long the fault lasts.
        length: Duration,
    },
    /// A disk is full for a while.
    Full {
        /// The agent with the disk.
        target: Target,
        /// How long the fault lasts.
        length: Duration,
    },
    /// An operator asks the leader to transfer its leadership.
    Transfer {
        /// The new leader. With `None`, the current leader selects the best server.
        to: Option<usize>,
    },
    /// An operator changes the members of the Raft group.
    Change {
        /// The kind of change.
        change: Change,
        /// The server to add, promote, demote or remove.
        server: usize,
    },
    /// An operator stops an agent in order.
    Stop {
        /// The agent.
        target: Target,
        /// How long the agent stays down after it has stopped.
        down: Duration,
    },
    /// A server leaves the cluster. Later it starts with its data, and joins again.
    Leave {
        /// The server.
        target: Target,
        /// How long the server stays down after it has left.
        down: Duration,
    },
    /// All servers crash, and return at addresses that no agent knows.
    Move {
        /// How long the servers stay down at most.
        down: Duration,
    },
    /// A server crashes, and returns with an empty disk. Nothing happens if the others need it for a quorum.
    Wipe {
        /// The server.
        target: Target,
        /// Whether its configuration has its id. Otherwise it draws a new one.
        keeps_id: bool,
        /// How long the server stays down.
        down: Duration,
    },
    /// An operator restores a backup of this cluster.
    Restore {
        /// The number of the agent that gets the request.
        host: usize,
        /// How many entries were committed since the backup.
        age: usize,
        /// Whether the checksums of the archive are wrong.
        is_damaged: bool,
    },
    /// All servers crash. One or two survive and get a `peers.json`, and the others return with empty disks.
    Recover {
        /// The survivors, which may be the same server.
        survivors: [Target; 2],
        /// How long the servers stay down at most.
        down: Duration,
    },
    /// A user, an adversary or the operator of a secure cluster acts.
    Errand(Errand),
    /// An operator makes a mistake, or a disaster strikes.
    Accident(Accident),
}

impl Fault {
    /// Whether the fault takes servers out of the Raft group, which then have to join it again.
    pub const fn replaces_members(&self) -> bool {
        matches!(self, Self::Leave { .. } | Self::Wipe { .. } | Self::Recover { .. })
    }
}

/// The agent that a fault affects.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Target {
    /// The agent with this number. Client agents follow the servers.
    Host(usize),
    /// The leader at that time, or the server with this number if there is no leader.
    Leader(usize),
}

/// The messages that are lost.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Direction {
    /// Those from and to the agent.
    Both,
    /// Those from the agent.
    From,
    /// Those to the agent.
    To,
}

/// A change of the members of the Raft group.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Change {
    /// Makes the server a voter, whether or not it is a member. A group of one admits it as a non-voter.
    AddVoter,
    /// Makes a non-voter a voter.
    Promote,
    /// Makes a voter a non-voter.
    Demote,
    /// Removes the server.
    Remove,
}

impl Plan {
    /// Whether the plan has [`LastingFault::BrokenCheck`]. Only its servers detect mass failures.
    pub(crate) fn breaks_check(&self) -> bool {
        self.has(|it| {
            matches!(
                it,
                Fault::Accident(Accident::Lasting { fault: LastingFault::BrokenCheck, .. })
            )
        })
    }

    /// Returns the plan of `seed`.
    pub fn new(seed: u64) -> Self {
        Self::of(seed, None, None)
    }

    /// Returns the plan of `seed`. `servers` and `agents` replace the numbers that the seed would
    /// give.
    pub fn of(seed: u64, servers: Option<usize>, agents: Option<usize>) -> Self {
        Self::in_mode(Mode::of(seed), seed, servers, agents)
    }

    /// Returns the plan of `seed` with this number of servers.
    pub fn with_servers(seed: u64, servers: usize) -> Self {
        Self::of(seed, Some(servers), None)
    }

    /// Returns the plan of `seed` with these numbers of servers and client agents.
    pub fn with(seed: u64, servers: usize, agents: usize) -> Self {
        Self::of(seed, Some(servers), Some(agents))
    }

    /// Like [`Plan::of`], in any mode. A plan without client agents does not depend on how the faults of client agents
    /// are drawn.
    pub fn in_mode(mode: Mode, seed: u64, servers: Option<usize>, agents: Option<usize>) -> Self {
        let shape = &mut Rng::stream(seed, "plan");
        let (server_counts, agent_counts): (&[usize], &[usize]) = match mode {
            Mode::Open => (&[1, 3, 3, 5, 5, 5, 5, 5], &[0, 0, 0, 0, 0, 1, 2, 3, 4, 5]),
            Mode::Tokens | Mode::Secure => (&[1, 3, 3, 3, 3, 3, 5, 5], &[0, 1, 1, 2, 2, 3]),
        };
        let drawn = (pick(shape, server_counts), pick(shape, agent_counts));
        let (servers, agents) = (servers.unwrap_or(drawn.0), agents.unwrap_or(drawn.1));
        let is_gentle = shape.chance(1, if mode == Mode::Open { 8 } else { 3 });
        let rng = &mut Rng::stream(seed, "plan items");
        let seconds = pick(rng, if is_gentle { &[3, 4, 4, 5] } else { &[8, 12, 20, 60] });
        let length = Duration::from_secs(seconds);
        let heal_at = SimTime::default() + length;
        let mut knobs = if is_gentle { Knobs::gentle } else { Knobs::draw }(rng, servers);
        // The longest time lets the state change while a response is rendered.
        knobs.render_max = millis(shape, if is_gentle { &[1, 10] } else { &[2, 2, 30] });
        knobs.history = draw_history(&mut Rng::stream(seed, "history"));
        let failover = &mut Rng::stream(seed, "failover");
        if !is_gentle && failover.chance(1, 3) {
            knobs.raft = knobs.raft.with_fast_failover();
            knobs.false_refusal = pick(failover, &[0, 100, 1_000]);
        }
        let mut items = Vec::new();
        draw_network(rng, servers, heal_at, &mut items);
        draw_process(rng, servers, heal_at, &mut items);
        draw_clocks(rng, servers, heal_at, &knobs, &mut items);
        let changes = draw_operators(rng, servers, heal_at, &mut items);
        let has_twin =
            agents != 0 && agents::draw(seed, (servers, agents), heal_at, &mut knobs, &mut items);
        machines::draw(seed, servers, heal_at, changes, &mut items);
        operations::draw(seed, (servers, agents), heal_at, &mut items);
        if is_gentle {
            let calm_until = BEGIN + shape.up_to(length);
            items.retain(|it| calm_until <= it.at);
        }
        // A secure cluster admits each name once, and its rotations wait for all servers.
        let duplicate_name = has_twin && mode != Mode::Secure;
        let needs_all = mode == Mode::Secure || items.iter().any(|it| it.what.replaces_members());
        let quorum_only = !changes && !needs_all && rng.chance(1, 2);
        let calm = Self::calm_with(seed, servers, agents, length);
        let setup = Setup { mode, is_gentle, ..calm.setup };
        let mut plan = Self { duplicate_name, setup, knobs, items, quorum_only, ..calm };
        setup::draw(&mut plan);
        accidents::draw(&mut plan);
        plan.items.sort_by_key(|it| it.at);
        freeze_some(failover, &mut plan.items);
        if plan.setup.has_users {
            // With any history, each entry names its client, from which the oracles know its request.
            let unused = Rule { prefix: "unused/".into(), versions_max: 1, age_max: length };
            plan.knobs.history.get_or_insert(unused);
        }
        plan
    }

    /// Returns the number of all agents in both datacenters.
    pub const fn hosts(&self) -> usize {
        self.servers + self.agents + self.setup.secondary
    }

    /// Returns whether the plan has a fault of this kind.
    pub fn has(&self, kind: impl Fn(&Fault) -> bool) -> bool {
        self.items.iter().any(|it| kind(&it.what))
    }

    /// Returns a plan without faults.
    pub fn calm(seed: u64, servers: usize, length: Duration) -> Self {
        Self::calm_with(seed, servers, 0, length)
    }

    /// Returns a plan without faults that has client agents.
    pub fn calm_with(seed: u64, servers: usize, agents: usize, length: Duration) -> Self {
        Self {
            seed,
            servers,
            agents,
            duplicate_name: false,
            setup: Setup::default(),
            knobs: Knobs::calm(servers),
            items: Vec::new(),
            scripts: workload::draw(seed, length, servers, agents),
            heal_at: SimTime::default() + length,
            quorum_only: false,
        }
    }
}

/// Turns half of the pauses into freezes.
fn freeze_some(rng: &mut Rng, items: &mut [Item]) {
    for item in items {
        if let Fault::Pause { target, length } = item.what
            && rng.chance(1, 2)
        {
            item.what = Fault::Freeze { target, length };
        }
    }
}

impl Knobs {
    pub(crate) fn calm(servers: usize) -> Self {
        Self {
            raft: Config::lan(1),
            loss: 0,
            false_refusal: 0,
            duplicate: 0,
            duplicate_delay_max: Duration::ZERO,
            latency_max: Duration::from_millis(2),
            tail: 0,
            fifo: true,
            in_flight_max: u32::MAX,
            quantum: Duration::from_nanos(1),
            disk_max: Duration::from_millis(2),
            disk_tail: 0,
            render_max: Duration::from_millis(2),
            rates: vec![1_000; servers],
            rate_max: 1_000,
            drift_exceeded: false,
            history: None,
            sync: (Duration::from_secs(60), Duration::from_secs(15)),
            reconnect: Duration::from_secs(30),
            through_bytes: false,
            lying_disks: false,
        }
    }

    /// Returns how much longer than by the slowest clock a time may really be.
    pub(crate) const fn stretch(&self) -> u32 {
        if self.rate_max == 1_000 { 1 } else { 2 }
    }

    /// Draws settings under which a cluster elects a leader within a second, and answers each request.
    fn gentle(rng: &mut Rng, servers: usize) -> Self {
        let raft = Config {
            election_timeout: Duration::from_millis(400),
            lease: Duration::from_millis(200),
            snapshot_entries_min: pick(rng, &[16, 1_000, 1_000, 1_000]),
            trailing_entries_max: 2,
            ..Config::lan(1)
        };
        let (latency_max, disk_max) = (millis(rng, &[1, 5, 15]), millis(rng, &[1, 5, 20]));
        Self { raft, latency_max, disk_max, ..Self::calm(servers) }
    }

    fn draw(rng: &mut Rng, servers: usize) -> Self {
        let (rates, rate_max) = draw_rates(rng, servers);
        let millis = Duration::from_millis;
        Self {
            raft: draw_raft(rng),
            loss: pick(rng, &[0, 0, 20, 100, 300]),
            duplicate: pick(rng, &[0, 0, 10, 100, 300]),
            duplicate_delay_max: pick(rng, &[millis(10), millis(500), millis(20_000)]),
            latency_max: pick(rng, &[millis(1), millis(20), millis(20), millis(100)]),
            tail: pick(rng, &[0, 0, 20, 200]),
            fifo: rng.chance(1, 3),
            in_flight_max: pick(rng, &[u32::MAX, u32::MAX, 20, 4]),
            quantum: pick(rng, &[Duration::from_nanos(1), millis(1), millis(10)]),
            disk_max: pick(rng, &[millis(1), millis(5), millis(30), millis(200)]),
            disk_tail: pick(rng, &[0, 0, 20]),
            rates,
            rate_max,
            drift_exceeded: 1_300 < rate_max,
            through_bytes: rng.chance(1, 8),
            ..Self::calm(servers)
        }
    }
}

/// Draws the configuration of Raft. Its limits are often small, so that runs reach each of them.
pub(crate) fn draw_raft(rng: &mut Rng) -> Config {
    let chunk_len_max = pick(rng, &[512, 4_096, 1 << 20]);
    Config {
        append_entries_max: pick(rng, &[1, 2, 16, 256]),
        append_bytes_max: pick(rng, &[100, 10_000, 1 << 20]),
        window_messages_max: pick(rng, &[1, 2, 64]),
        window_bytes_max: pick(rng, &[1_000, 8 << 20]),
        uncommitted_entries_max: pick(rng, &[4, 64, 65_536, 65_536]),
        reads_max: pick(rng, &[2, 65_536, 65_536]),
        snapshot_entries_min: pick(rng, &[5, 20, 100, 16_384]),
        trailing_entries_max: pick(rng, &[0, 0, 10, 1_000]),
        chunk_len_max,
        chunk_window_max: chunk_len_max * pick(rng, &[1, 4]),
        ..Config::lan(1)
    }
}

pub(crate) fn draw_history(rng: &mut Rng) -> Option<Rule> {
    let rule = Rule {
        prefix: pick(rng, &["", "x", "x", "x", "x"]).into(),
        versions_max: pick(rng, &[1, 3, 10]),
        age_max: millis(rng, &[2_000, 6_000, 600_000]),
    };
    rng.chance(1, 2).then_some(rule)
}

/// Draws the speeds of the clocks, and the limit for later changes.
fn draw_rates(rng: &mut Rng, servers: usize) -> (Vec<u64>, u32) {
    match rng.below(8) {
        // A lease lasts half as long as the promises of the followers, so no clock may run twice as fast as another.
        0 => ((0..servers).map(|_| 800 + rng.below(500)).collect(), 1_300),
        // The largest difference that leases allow for, such as a slow leader and fast followers.
        1 => ((0..servers).map(|_| pick(rng, &[800, 1_299])).collect(), 1_300),
        2 => ((0..servers).map(|_| pick(rng, &[500, 1_000, 2_000])).collect(), 2_000),
        _ => (vec![1_000; servers], 1_000),
    }
}

fn draw_network(rng: &mut Rng, servers: usize, end: SimTime, items: &mut Vec<Item>) {
    if servers < 2 || rng.chance(1, 3) {
        return;
    }
    let shape = rng.below(7);
    let length = millis(rng, &[50, 500, 3_000]);
    let gap = millis(rng, &[300, 1_000, 5_000]);
    for at in draw_times(rng, gap + length, end) {
        let length = length / 2 + rng.up_to(length);
        let target = draw_target(rng, servers);
        let server = rng.below(servers as u64) as usize;
        let direction = pick(rng, &[Direction::Both, Direction::From, Direction::To]);
        let what = match shape {
            0 => Fault::Split { side: rng.draw(), length },
            1 => {
                Fault::Isolate { target: Target::Host(server), direction: Direction::Both, length }
            }
            2 => Fault::Isolate {
                target: Target::Leader(server),
                direction: Direction::Both,
                length,
            },
            3 => Fault::Isolate { target, direction, length },
            4 => Fault::Bridge { middle: server, length },
            5 => {
                swizzle(rng, servers, at, length, items);
                continue;
            }
            _ => match rng.below(3) {
                0 => Fault::Split { side: rng.draw(), length },
                1 => Fault::Isolate { target, direction, length },
                _ => Fault::Bridge { middle: server, length },
            },
        };
        items.push(Item { at, what });
    }
}

/// Clogs some links one after another, and unclogs them in a different order (known as "swizzle
/// clogging").
fn swizzle(rng: &mut Rng, servers: usize, at: SimTime, length: Duration, items: &mut Vec<Item>) {
    for from in 0..servers {
        for to in 0..servers {
            if from != to && rng.chance(1, 2) {
                let at = at + rng.up_to(length);
                let length = rng.up_to(length * 2);
                items.push(Item { at, what: Fault::Clog { from, to, length } });
            }
        }
    }
}

fn draw_process(rng: &mut Rng, servers: usize, end: SimTime, items: &mut Vec<Item>) {
    if rng.chance(2, 3) {
        let gap = millis(rng, &[300, 1_000, 5_000, 20_000]);
        let down = pick(rng, &[1, 50, 500, 5_000]);
        let forever = rng.chance(1, 8);
        for at in draw_times(rng, gap, end) {
            let target = draw_target(rng, servers);
            let down = if forever && rng.chance(1, 4) {
                FOREVER
            } else {
                Duration::from_millis(1) + rng.up_to(Duration::from_millis(down * 2))
            };
            items.push(Item { at, what: Fault::Crash { target, down } });
        }
    }
    if rng.chance(1, 4) {
        let (gap, length) = (millis(rng, &[1_000, 5_000]), millis(rng, &[100, 1_500, 10_000]));
        for at in draw_times(rng, gap + length, end) {
            let (target, length) = (draw_target(rng, servers), rng.jitter(length / 2));
            items.push(Item { at, what: Fault::Pause { target, length } });
        }
    }
    if rng.chance(1, 4) {
        let (gap, length) = (millis(rng, &[500, 5_000]), millis(rng, &[100, 1_000, 5_000]));
        let full = rng.chance(1, 3);
        for at in draw_times(rng, gap + length, end) {
            let (target, length) = (draw_target(rng, servers), rng.jitter(length / 2));
            let what = if full && rng.chance(1, 2) {
                Fault::Full { target, length }
            } else {
                Fault::Stall { target, length }
            };
            items.push(Item { at, what });
        }
    }
}

fn draw_clocks(rng: &mut Rng, servers: usize, end: SimTime, knobs: &Knobs, items: &mut Vec<Item>) {
    if knobs.rates.iter().all(|it| *it == 1_000) || rng.chance(1, 2) {
        return;
    }
    let gap = millis(rng, &[1_000, 5_000]);
    for at in draw_times(rng, gap, end) {
        let server = rng.below(servers as u64) as usize;
        let rate =
            if knobs.drift_exceeded { pick(rng, &[500, 2_000]) } else { 800 + rng.below(500) };
        items.push(Item { at, what: Fault::Rate { server, rate } });
    }
}

/// Draws leadership transfers and changes of the Raft group. Returns whether the group changes.
fn draw_operators(rng: &mut Rng, servers: usize, end: SimTime, items: &mut Vec<Item>) -> bool {
    if servers < 2 {
        return false;
    }
    if rng.chance(1, 4) {
        let gap = millis(rng, &[1_000, 5_000]);
        for at in draw_times(rng, gap, end) {
            let to = rng.chance(1, 2).then(|| rng.below(servers as u64) as usize);
            items.push(Item { at, what: Fault::Transfer { to } });
        }
    }
    if !rng.chance(1, 4) {
        return false;
    }
    let gap = millis(rng, &[500, 2_000, 5_000]);
    for at in draw_times(rng, gap, end) {
        let server = rng.below(servers as u64) as usize;
        let changes = [
            Change::AddVoter,
            Change::AddVoter,
            Change::Promote,
            Change::Promote,
            Change::Demote,
            Change::Remove,
        ];
        let change = pick(rng, &changes);
        items.push(Item { at, what: Fault::Change { change, server } });
    }
    true
}

fn draw_target(rng: &mut Rng, servers: usize) -> Target {
    let server = rng.below(servers as u64) as usize;
    if rng.chance(1, 2) { Target::Leader(server) } else { Target::Host(server) }
}

/// Draws times about `gap` apart, from soon after the beginning until `end`.
fn draw_times(rng: &mut Rng, gap: Duration, end: SimTime) -> Vec<SimTime> {
    let mut at = SimTime::default() + rng.up_to(gap * 2);
    let mut times = Vec::new();
    while at < end {
        times.push(at);
        at = at + gap / 2 + rng.up_to(gap);
    }
    times
}

pub(crate) fn millis(rng: &mut Rng, choices: &[u64]) -> Duration {
    Duration::from_millis(pick(rng, choices))
}

pub(crate) fn pick<T: Clone>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize].clone()
}

/// The down time of an agent that does not restart before the faults are healed.
pub const FOREVER: Duration = Duration::MAX;

#[test]
fn a_seed_always_gives_the_same_plan() {
    let plan = |seed| format!("{:?}", Plan::new(seed));
    assert_eq!(plan(3), plan(3));
    assert_ne!(plan(3), plan(4));
}

#[test]
fn in_each_mode_every_kind_of_fault_is_in_some_plans_and_not_in_others() {
    for mode in Mode::ALL {
        let mut counts = std::collections::BTreeMap::<String, usize>::new();
        for seed in 0..300 {
            let name = |it: &Item| format!("{:?}", it.what).split([' ', '(']).take(1).collect();
            let plan = Plan::in_mode(mode, seed, None, None);
            for kind in plan.items.iter().map(name).collect::<std::collections::BTreeSet<_>>() {
                *counts.entry(kind).or_default() += 1;
            }
        }
        assert!(counts.remove("Errand").is_some(), "{mode}");
        assert_eq!(counts.len(), 22, "{mode}: {counts:?}");
        assert!(counts.values().all(|it| (5..285).contains(it)), "{mode}: {counts:?}");
    }
}
