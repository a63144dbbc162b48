//! Requests with which applications coordinate: sessions, locks, transactions, keys with a TTL, and the
//! history of keys.

use tribune_api::http::Method;
use tribune_base::rng::Rng;
use tribune_base::time::Duration;

use super::{
    Action, KEYS, Key, OUTSIDE, PREFIXES, Script, WaitTime, draw_wait_time, key_name, script,
};
use crate::oracle::{ClientRequest, base64};
use crate::plan::{millis, pick};

/// The keys of these requests. Their numbers follow those of [`KEYS`]. The first two are locks.
pub(super) const SHARED_KEYS: [&str; 5] = ["x/l1", "x/l2", "x/t/1", "x/t/2", "x/u"];

/// The position of their prefix in [`PREFIXES`].
pub(crate) const SHARED_PREFIX: Key = 5;

/// A kind of request. A client that needs a session for it and has none creates one instead.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Coordination {
    /// Creates a session. The client abandons its previous one, as after a crash.
    Create(SessionOptions),
    /// Renews the session.
    Renew,
    /// Destroys the session.
    Destroy,
    /// Acquires a lock. With a wait time, the request joins the queue of the lock.
    Lock(Key, Option<WaitTime>),
    /// Releases a lock.
    Unlock(Key),
    /// Executes a transaction with these verbs. At least one of them writes a value.
    Txn([(&'static str, Key); 3]),
    /// Sets a key with a TTL.
    SetTtl(Key, Duration),
    /// Reads the shared keys as they were this many entries ago.
    AsOf(u8),
    /// Gives the shared keys the values that they had this many entries ago.
    Rollback(u8),
}

/// The options of a client's sessions.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct SessionOptions {
    /// The TTL, or zero. One below ten seconds is exact.
    pub ttl: Duration,
    /// The lock delay.
    pub lock_delay: Duration,
    /// Whether the end of the session deletes its keys.
    pub deletes: bool,
    /// Whether the session depends on `serfHealth`.
    pub has_check: bool,
    /// Whether the session belongs to the node [`OUTSIDE`], and not to that of the agent.
    pub is_outside: bool,
}

impl Coordination {
    /// Returns the name of the request in a trace.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Create(_) => "create-session",
            Self::Renew => "renew",
            Self::Destroy => "destroy",
            Self::Lock(_, None) => "try-lock",
            Self::Lock(_, Some(_)) => "lock",
            Self::Unlock(_) => "unlock",
            Self::Txn(_) => "txn",
            Self::SetTtl(..) => "set-ttl",
            Self::AsOf(_) => "as-of",
            Self::Rollback(_) => "rollback",
        }
    }

    /// Returns the key or the prefix that the request is about. For a transaction, it is the first key.
    pub const fn subject(self) -> &'static str {
        match self {
            Self::Create(_) | Self::Renew | Self::Destroy => "",
            Self::Lock(key, _)
            | Self::Unlock(key)
            | Self::Txn([(_, key), ..])
            | Self::SetTtl(key, _) => key_name(key),
            Self::AsOf(_) | Self::Rollback(_) => PREFIXES[SHARED_PREFIX as usize],
        }
    }

    pub(crate) const fn needs_session(self) -> bool {
        matches!(self, Self::Renew | Self::Destroy | Self::Lock(..) | Self::Unlock(_))
    }

    /// Returns the method, the path after `/v1/` with the query, and the body.
    pub(crate) fn http(self, request: &ClientRequest) -> (Method, String, String) {
        let (key, session, known) = (self.subject(), request.session, request.known);
        let value = String::from_utf8_lossy(&request.value).into_owned();
        let (target, body) = match self {
            Self::Create(options) => ("session/create".to_owned(), options.json(&value)),
            Self::Renew => (format!("session/renew/{session}"), String::new()),
            Self::Destroy => (format!("session/destroy/{session}"), String::new()),
            Self::Lock(_, None) => (format!("kv/{key}?acquire={session}"), value),
            Self::Lock(_, Some(it)) => {
                (format!("kv/{key}?acquire={session}&queue={:?}", it.wait), value)
            }
            Self::Unlock(_) => (format!("kv/{key}?release={session}"), value),
            Self::Txn(operations) => {
                let value = base64(&request.value);
                let operations = operations.map(|(verb, key)| {
                    let key =
                        if verb.ends_with("-tree") { &key_name(key)[..3] } else { key_name(key) };
                    let operands =
                        format!(r#""Value":"{value}","Index":{known},"Session":"{session}""#);
                    format!(r#"{{"KV":{{"Verb":"{verb}","Key":"{key}",{operands}}}}}"#)
                });
                ("txn".to_owned(), format!("[{}]", operations.join(",")))
            }
            Self::SetTtl(_, ttl) => (format!("kv/{key}?ttl={ttl:?}"), value),
            Self::AsOf(_) => {
                (format!("history/kv/{key}?recurse&consistent&at={known}"), String::new())
            }
            Self::Rollback(_) => {
                (format!("history/rollback/{key}?recurse&to={known}"), String::new())
            }
        };
        (if matches!(self, Self::AsOf(_)) { Method::Get } else { Method::Put }, target, body)
    }
}

impl SessionOptions {
    pub(crate) fn draw(rng: &mut Rng, has_outside: bool) -> Self {
        let is_outside = has_outside && rng.chance(1, 6);
        Self {
            ttl: millis(rng, &[0, 1_000, 2_000, 4_000, 8_000, 10_000]),
            lock_delay: millis(rng, &[0, 300, 3_000]),
            deletes: rng.chance(1, 3),
            has_check: !is_outside && rng.chance(1, 2),
            is_outside,
        }
    }

    fn json(self, name: &str) -> String {
        let fields = [
            ("Name", name),
            ("Node", if self.is_outside { OUTSIDE } else { "" }),
            ("TTL", &format!("{}s", self.ttl.as_secs())),
            ("TTLPrecision", if self.ttl.as_secs() < 10 { "exact" } else { "compat" }),
            ("LockDelay", &format!("{}ms", self.lock_delay.as_millis())),
            ("Behavior", if self.deletes { "delete" } else { "release" }),
        ];
        let fields = fields.map(|(name, value)| format!(r#""{name}":"{value}""#)).join(",");
        let checks = if self.has_check { r#""serfHealth""# } else { "" };
        format!(r#"{{{fields},"NodeChecks":[{checks}]}}"#)
    }
}

/// Draws the scripts of clients that contend for locks, of one that writes the shared keys, and of one that
/// watches them. Two of three plans have none.
pub(super) fn draw(seed: u64, length: Duration, has_outside: bool) -> Vec<Script> {
    let rng = &mut Rng::stream(seed, "coordination workload");
    if !rng.chance(1, 3) {
        return Vec::new();
    }
    let (gap, lock_count) = (millis(rng, &[150, 400, 1_000]), 1 + rng.below(2));
    let mut scripts = Vec::new();
    for _ in 0..2 + rng.below(3) {
        let (session, quiet) = (SessionOptions::draw(rng, has_outside), rng.chance(1, 2));
        let mut round = Vec::new();
        let draw = |rng: &mut Rng| {
            if round.is_empty() {
                round = draw_round(rng, lock_count, session);
            }
            Action::Coordination(round.remove(0))
        };
        scripts.push(Script { session, ..script(rng, length, gap, quiet, draw) });
    }
    if rng.chance(2, 3) {
        scripts.push(script(rng, length, gap, true, draw_write));
    }
    if rng.chance(1, 2) {
        scripts.push(script(rng, length, gap, false, draw_watch));
    }
    scripts
}

/// Draws the requests with which a client locks a key, works, and gives up the lock in some way.
pub(super) fn draw_round(
    rng: &mut Rng,
    lock_count: u64,
    session: SessionOptions,
) -> Vec<Coordination> {
    use Coordination::{Create, Destroy, Lock, Renew, Txn, Unlock};
    let lock = draw_key(rng, 0, lock_count);
    let mut round = vec![Renew];
    // A client may repeat its request, as it does after an error.
    for _ in 0..pick(rng, &[1, 1, 2]) {
        let wait = millis(rng, &[300, 1_500, 5_000]);
        let disconnects = rng.chance(1, 3).then(|| rng.up_to(wait) / pick(rng, &[1, 20]));
        round.push(Lock(lock, rng.chance(2, 3).then_some(WaitTime { wait, disconnects })));
    }
    let verb = pick(rng, &["check-session", "check-session", "lock", "unlock"]);
    round.push(Txn([(verb, lock), ("set", draw_key(rng, 2, 3)), draw_operation(rng)]));
    round.extend(rng.chance(1, 2).then_some(Renew));
    round.push(pick(rng, &[Unlock(lock), Unlock(lock), Unlock(lock), Destroy, Create(session)]));
    round
}

pub(super) fn draw_write(rng: &mut Rng) -> Action {
    let (key, age) = (draw_key(rng, 1, 4), rng.below(30) as u8);
    Action::Coordination(match rng.below(10) {
        0..4 => Coordination::Txn([draw_operation(rng), ("set", key), draw_operation(rng)]),
        4..7 => Coordination::SetTtl(key, millis(rng, &[1_000, 3_000])),
        7 => Coordination::AsOf(age),
        8 => Coordination::Rollback(age),
        _ => return Action::Set(key),
    })
}

fn draw_operation(rng: &mut Rng) -> (&'static str, Key) {
    let writes = ["set", "cas", "delete", "delete-cas", "delete-tree"];
    let reads = ["get", "get-or-empty", "get-tree", "check-index", "check-not-exists"];
    let verbs = pick(rng, &[writes, reads]);
    (pick(rng, &verbs), draw_key(rng, 1, 4))
}

pub(super) fn draw_watch(rng: &mut Rng) -> Action {
    let ((mode, time), key) = (draw_wait_time(rng), draw_key(rng, 0, 5));
    pick(rng, &[Action::Watch(key, mode, time), Action::WatchTree(SHARED_PREFIX, mode, time)])
}

/// Draws one of `count` shared keys, from the position `first` on.
fn draw_key(rng: &mut Rng, first: u64, count: u64) -> Key {
    (KEYS.len() as u64 + first + rng.below(count)) as Key
}
