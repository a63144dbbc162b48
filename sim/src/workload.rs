//! The scripts of clients. They are drawn before the run, so that each request can be left out.

mod catalog;
mod coordination;

use tribune_base::rng::Rng;
use tribune_base::time::Duration;

pub use self::catalog::{
    Local, Lookup, NODES, Name, OUTSIDE, SERVICES, STATES, ServiceChecks, TTL,
};
use self::coordination::SHARED_KEYS;
pub(crate) use self::coordination::SHARED_PREFIX;
pub use self::coordination::{Coordination, SessionOptions};
use crate::plan::{millis, pick};

/// The requests of one client.
#[derive(Clone, Debug, Default)]
pub struct Script {
    /// The requests, in the order in which the client sends them.
    pub ops: Vec<Op>,
    /// The options of the sessions that the client creates when it needs one.
    pub session: SessionOptions,
}

/// One request.
#[derive(Clone, Copy, Debug)]
pub struct Op {
    /// The number of the request in the script as drawn. The value that it writes contains this
    /// number, so it stays the same when other requests are left out.
    pub serial: u32,
    /// How long the client waits before it sends the request.
    pub gap: Duration,
    /// The agent that receives the request. `None` stands for the leader at that time.
    pub server: Option<u32>,
    /// The request itself.
    pub action: Action,
}

/// A kind of request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Action {
    /// Sets a key to a value that no other request writes.
    Set(Key),
    /// Sets a key if it has not changed since this client last saw it.
    Cas(Key),
    /// Sets a key if it does not exist.
    Create(Key),
    /// Deletes a key.
    Delete(Key),
    /// Deletes a key if it has not changed since this client last saw it.
    DeleteCas(Key),
    /// Deletes all keys under a prefix.
    DeleteTree(Key),
    /// Reads a key.
    Get(Key, Mode),
    /// Reads all keys and values under a prefix.
    List(Key, Mode),
    /// Reads the names of all keys under a prefix.
    Keys(Key, Mode),
    /// Waits until a key changes.
    Watch(Key, Mode, WaitTime),
    /// Waits until any key under a prefix changes.
    WatchTree(Key, Mode, WaitTime),
    /// Waits until the names under a prefix change.
    WatchKeys(Key, Mode, WaitTime),
    /// A request about the agent that receives it, or about its services.
    Local(Local),
    /// Reads a part of the catalog, or waits until it changes.
    Lookup(Lookup, Mode, Option<WaitTime>),
    /// A request about sessions, locks, transactions, TTLs or history.
    Coordination(Coordination),
}

/// The position of a key in [`KEYS`], or of a prefix in [`PREFIXES`].
pub type Key = u8;

/// The consistency mode of a read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Mode {
    /// The leader responds, under its lease.
    Default,
    /// The leader responds after a quorum has confirmed it.
    Consistent,
    /// Any server responds.
    Stale,
}

/// How long a client waits for a blocking query.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct WaitTime {
    /// The `wait` parameter of the request.
    pub wait: Duration,
    /// When the client disconnects without waiting for the response, if it does.
    pub disconnects: Option<Duration>,
}

/// The keys that only plain writes change.
pub const KEYS: [&str; 8] = ["a", "a/b", "a/b/c", "a/d", "b", "b/e", "c", "d/f/g"];

/// All prefixes that requests use.
pub const PREFIXES: [&str; 6] = ["", "a", "a/", "a/b", "d/", "x"];

const fn key_name(key: Key) -> &'static str {
    match (key as usize).checked_sub(KEYS.len()) {
        Some(shared) => SHARED_KEYS[shared],
        None => KEYS[key as usize],
    }
}

impl Action {
    /// Returns the name of the request in a trace.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Set(_) => "set",
            Self::Cas(_) => "cas",
            Self::Create(_) => "create",
            Self::Delete(_) => "delete",
            Self::DeleteCas(_) => "delete-cas",
            Self::DeleteTree(_) => "delete-tree",
            Self::Get(..) => "get",
            Self::List(..) => "list",
            Self::Keys(..) => "keys",
            Self::Watch(..) => "watch",
            Self::WatchTree(..) => "watch-tree",
            Self::WatchKeys(..) => "watch-keys",
            Self::Local(it) => it.name(),
            Self::Coordination(it) => it.name(),
            Self::Lookup(it, ..) => it.name(),
        }
    }

    /// Returns the key, the prefix, the service or the node that the request is about.
    pub const fn subject(self) -> &'static str {
        match self {
            Self::Set(key)
            | Self::Cas(key)
            | Self::Create(key)
            | Self::Delete(key)
            | Self::DeleteCas(key)
            | Self::Get(key, _)
            | Self::Watch(key, ..) => key_name(key),
            Self::DeleteTree(key)
            | Self::List(key, _)
            | Self::Keys(key, _)
            | Self::WatchTree(key, ..)
            | Self::WatchKeys(key, ..) => PREFIXES[key as usize % PREFIXES.len()],
            Self::Local(it) => it.subject(),
            Self::Coordination(it) => it.subject(),
            Self::Lookup(it, ..) => it.subject(),
        }
    }

    /// Returns a number that distinguishes requests about the same subject. Each kind of blocking
    /// query has its own index to wait on.
    pub const fn kind(self) -> u8 {
        match self {
            Self::Set(_)
            | Self::Cas(_)
            | Self::Create(_)
            | Self::Delete(_)
            | Self::DeleteCas(_)
            | Self::DeleteTree(_)
            | Self::Local(_)
            | Self::Get(..)
            | Self::Watch(..) => 0,
            Self::List(..) | Self::Keys(..) | Self::WatchTree(..) | Self::WatchKeys(..) => 1,
            Self::Lookup(it, ..) => it.kind(),
            Self::Coordination(_) => u8::MAX,
        }
    }

    /// Returns whether the request is a plain read or write of keys.
    pub const fn is_about_keys(self) -> bool {
        !matches!(self, Self::Local(_) | Self::Lookup(..) | Self::Coordination(_))
    }

    /// Returns how long the request waits for a change or a lock.
    pub const fn wait_time(self) -> Option<WaitTime> {
        if let Self::Watch(.., it)
        | Self::WatchTree(.., it)
        | Self::WatchKeys(.., it)
        | Self::Lookup(.., Some(it))
        | Self::Coordination(Coordination::Lock(_, Some(it))) = self
        {
            Some(it)
        } else {
            None
        }
    }

    /// Returns the consistency mode of a read, or `None` for a write.
    pub const fn mode(self) -> Option<Mode> {
        match self {
            Self::Get(_, mode)
            | Self::List(_, mode)
            | Self::Keys(_, mode)
            | Self::Watch(_, mode, _)
            | Self::WatchTree(_, mode, _)
            | Self::WatchKeys(_, mode, _)
            | Self::Lookup(_, mode, _) => Some(mode),
            Self::Set(_)
            | Self::Cas(_)
            | Self::Create(_)
            | Self::Delete(_)
            | Self::DeleteCas(_)
            | Self::DeleteTree(_)
            | Self::Coordination(_)
            | Self::Local(_) => None,
        }
    }
}

/// Draws the scripts of a run of this length, with these numbers of servers and client agents.
pub fn draw(seed: u64, length: Duration, servers: usize, agents: usize) -> Vec<Script> {
    let rng = &mut Rng::stream(seed, "workload");
    let clients = 1 + rng.below(4);
    let gap = millis(rng, &[30, 200, 600, 2_000]);
    let quiet = rng.chance(1, 4);
    let keys = pick(rng, &[1, 3, 8]);
    let writes = pick(rng, &[20, 50, 80]);
    let draw = |rng: &mut Rng| {
        if rng.chance(writes, 100) { draw_write(rng, keys) } else { draw_read(rng, keys) }
    };
    let mut scripts: Vec<_> = (0..clients).map(|_| script(rng, length, gap, quiet, draw)).collect();
    for _ in 0..rng.below(3) {
        scripts.push(script(rng, length, gap / 2, false, |rng| draw_watch(rng, keys)));
    }
    // Most writes do not change the names, so they must not end a blocking query for names.
    let rng = &mut Rng::stream(seed, "watchers of names");
    if rng.chance(1, 4) {
        let draw = |rng: &mut Rng| {
            let (mode, wait_time) = draw_wait_time(rng);
            Action::WatchKeys(rng.below(PREFIXES.len() as u64) as Key, mode, wait_time)
        };
        scripts.push(script(rng, length, gap / 2, false, draw));
        // The first write changes no names. The second one may, and arrives while servers still compare the names.
        let pair = |n: u32| {
            [
                Action::Set(0),
                if n.is_multiple_of(2) { Action::Create(3) } else { Action::Delete(3) },
            ]
        };
        scripts.push(bursts(length, None, pair));
    }
    if agents != 0 {
        scripts.extend(catalog::draw(seed, length, servers, agents));
        let rng = &mut Rng::stream(seed, "own writes");
        if rng.chance(1, 3) {
            // The last server, or a client agent.
            let agent = servers - 1 + rng.below(agents as u64 + 1) as usize;
            let [stale, default] = [Mode::Stale, Mode::Default].map(|it| Action::Get(0, it));
            let round = |_| [Action::Set(0), stale, default, stale, default, stale];
            scripts.push(bursts(length, Some(agent as u32), round));
        }
    }
    scripts.extend(coordination::draw(seed, length, agents != 0));
    scripts
}

/// Draws one request of a family, such as the writes of keys, or those of one turn at a lock. Only plans with client agents
/// use the catalog.
pub(crate) fn draw_any(
    rng: &mut Rng,
    family: usize,
    session: SessionOptions,
    has_agents: bool,
) -> Vec<Action> {
    let action = match family % 14 {
        0 | 1 => draw_read(rng, 3),
        2 => draw_watch(rng, 3),
        3 | 4 => {
            let round = coordination::draw_round(rng, 1, session);
            return round.into_iter().map(Action::Coordination).collect();
        }
        5 => {
            let round = coordination::draw_round(rng, 2, session);
            Action::Coordination(pick(rng, &round))
        }
        6 => coordination::draw_write(rng),
        7 => coordination::draw_watch(rng),
        8 | 9 if has_agents => catalog::draw_local(rng, true),
        10 if has_agents => {
            let blocks = rng.chance(1, 3);
            catalog::draw_catalog_read(rng, blocks)
        }
        _ => draw_write(rng, 3),
    };
    vec![action]
}

/// Draws the requests of a client until `length`. `gap` is the average time between them, and `quiet` says
/// whether there are long pauses.
fn script(
    rng: &mut Rng,
    length: Duration,
    gap: Duration,
    quiet: bool,
    mut draw: impl FnMut(&mut Rng) -> Action,
) -> Script {
    let mut ops = Vec::new();
    let mut at = Duration::ZERO;
    while at < length && ops.len() < OPS_MAX {
        // Some bugs appear only after a quiet period.
        let pause = quiet && rng.chance(1, 20);
        let gap = if pause { Duration::from_secs(4) } else { rng.up_to(gap * 2) };
        at += gap;
        let server = rng.chance(1, 4).then(|| rng.below(64) as u32);
        let action = draw(rng);
        let any_server = action.mode() == Some(Mode::Stale) && rng.chance(3, 4);
        let server = if any_server { Some(rng.below(64) as u32) } else { server };
        ops.push(Op { serial: ops.len() as u32, gap, server, action });
    }
    Script { ops, ..Script::default() }
}

/// Returns a script for one agent, with pauses between its rounds and none within them.
fn bursts<const N: usize>(
    length: Duration,
    server: Option<u32>,
    round: impl Fn(u32) -> [Action; N],
) -> Script {
    let count = u32::try_from(length.as_millis() / BURST_GAP.as_millis()).unwrap_or(u32::MAX);
    let op = |(n, action): (usize, Action)| {
        let gap = if n.is_multiple_of(N) { BURST_GAP } else { Duration::ZERO };
        Op { serial: n as u32, gap, server, action }
    };
    Script { ops: (0..count).flat_map(round).enumerate().map(op).collect(), ..Script::default() }
}

fn draw_write(rng: &mut Rng, keys: u64) -> Action {
    let key = rng.below(keys) as Key;
    match rng.below(20) {
        0..9 => Action::Set(key),
        9..13 => Action::Cas(key),
        13..15 => Action::Create(key),
        15..17 => Action::Delete(key),
        17 => Action::DeleteCas(key),
        18 => Action::DeleteTree(rng.below(PREFIXES.len() as u64) as Key),
        _ => Action::Set(key),
    }
}

fn draw_read(rng: &mut Rng, keys: u64) -> Action {
    let mode = pick(rng, &[Mode::Default, Mode::Consistent, Mode::Stale]);
    let prefix = rng.below(PREFIXES.len() as u64) as Key;
    match rng.below(6) {
        0 => Action::List(prefix, mode),
        1 => Action::Keys(prefix, mode),
        _ => Action::Get(rng.below(keys) as Key, mode),
    }
}

fn draw_wait_time(rng: &mut Rng) -> (Mode, WaitTime) {
    let mode = pick(rng, &[Mode::Default, Mode::Consistent, Mode::Stale]);
    let wait = millis(rng, &[500, 3_000, 10_000]);
    let disconnects = rng.chance(1, 5).then(|| rng.up_to(wait));
    (mode, WaitTime { wait, disconnects })
}

fn draw_watch(rng: &mut Rng, keys: u64) -> Action {
    let (mode, wait_time) = draw_wait_time(rng);
    if rng.chance(1, 3) {
        Action::WatchTree(rng.below(PREFIXES.len() as u64) as Key, mode, wait_time)
    } else {
        Action::Watch(rng.below(keys) as Key, mode, wait_time)
    }
}

/// The pause between two bursts of requests.
const BURST_GAP: Duration = Duration::from_millis(1_500);

/// The maximum number of requests in a script.
const OPS_MAX: usize = 2_000;
