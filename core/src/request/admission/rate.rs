//! Limits on requests per second, by the generic cell rate algorithm (GCRA).
//!
//! A counter is one word: the time at which all requests so far would have been due at the permitted rate.
//! Counters are in a table of fixed size, so clients cannot make it grow. Two clients may share one by chance.

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use tribune_api::admission::Sender;
use tribune_api::endpoint::{Kind, Priority};
use tribune_api::error::{Error, Outcome};
use tribune_api::http::{Request, Response};
use tribune_base::id::ServerId;
use tribune_base::time::Instant;

use crate::view::View;

/// The configured limits. By default, there are none.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Rates {
    /// All requests that a server receives: `limits.request_limits`.
    pub server: Limit,
    /// `limits.per_address`.
    pub per_address: Limit,
    /// `limits.per_token`.
    pub per_token: Limit,
    /// The requests that a client agent forwards: `limits.rpc_rate`.
    pub forwarded: Option<Rate>,
}

/// The rates for one kind of counter.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Limit {
    /// Whether excess requests are refused. Otherwise they are only logged and counted.
    pub is_enforced: bool,
    /// `None`: no limit.
    pub reads: Option<Rate>,
    /// `None`: no limit.
    pub writes: Option<Rate>,
}

/// A number of requests per second, and how many of them may arrive at once.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Rate {
    interval_ns: u64,
    burst_ns: u64,
}

/// The counters of an agent. All threads use them without a lock.
#[derive(Debug)]
pub struct RateCounters {
    /// Keeps clients from choosing another client's counter.
    salt: u64,
    counters: OnceLock<Box<[AtomicU64]>>,
}

/// Where a request comes from.
#[derive(Clone, Copy, Debug)]
pub enum Origin<'a> {
    /// A client of this agent.
    Client(SocketAddr, &'a Sender<'a>),
    /// A client agent.
    ClientAgent(ServerId),
    /// A server of another datacenter.
    OtherDatacenter,
    /// A server of this datacenter or a form of the web interface, which has counted the request already.
    Counted,
}

#[derive(Clone, Copy, Hash)]
enum Key<'a> {
    All,
    Network(IpAddr),
    Agent(u128),
    Refused(IpAddr),
    Token(&'a str),
}

impl Rate {
    /// A rate of zero permits no request.
    pub const fn new(per_second: f64, burst: f64) -> Self {
        if per_second <= 0.0 {
            return Self { interval_ns: SECOND_NS, burst_ns: 0 };
        }
        let interval_ns = (SECOND_NS as f64 / per_second) as u64;
        Self { interval_ns, burst_ns: interval_ns.saturating_mul(burst.max(1.0) as u64) }
    }

    /// Returns a counter after one more request, and the nanoseconds by which that request is too early.
    fn next(self, now: Instant, counter: u64) -> (u64, u64) {
        let now = now.since_start().as_nanos() as u64;
        let next = counter.max(now).saturating_add(self.interval_ns);
        (next, (next - now).saturating_sub(self.burst_ns))
    }
}

impl Origin<'_> {
    /// The [`network`] of a client.
    pub fn network(self) -> Option<IpAddr> {
        if let Self::Client(address, _) = self { network(address.ip()) } else { None }
    }
}

impl RateCounters {
    /// `salt` must be unpredictable.
    pub const fn new(salt: u64) -> Self {
        Self { salt, counters: OnceLock::new() }
    }

    /// Whether anything was ever counted.
    pub fn is_used(&self) -> bool {
        self.counters.get().is_some()
    }

    /// Forgets all requests, because the limits have changed.
    pub fn reset(&self) {
        self.counters.get().into_iter().flatten().for_each(|it| it.store(0, Relaxed));
    }

    /// Counts a request. `tolerate` gets the errors of the limits that are not enforced.
    ///
    /// # Errors
    ///
    /// The request exceeds another limit.
    pub fn admit(
        &self,
        now: Instant,
        rates: &Rates,
        view: &View,
        request: &Request<'_>,
        origin: Origin<'_>,
        tolerate: impl Fn(&Error),
    ) -> Result<(), Error> {
        let route = request.route();
        let address = match origin {
            Origin::Counted => return Ok(()),
            Origin::Client(..) => origin.network().map(Key::Network),
            // Otherwise a client could use up a limit to keep agents from learning that its token is revoked.
            _ if matches!(route.kind, Kind::TokenRules | Kind::TokenChanges) => return Ok(()),
            Origin::ClientAgent(id) => Some(Key::Agent(id.0)),
            Origin::OtherDatacenter => None,
        };
        let is_write = route.changes(request.method);
        let is_at_server = view.is_server && route.priority == Priority::Normal;
        // The server's limit comes last, so that a refused client does not use it up.
        for (name, limit, key) in [
            ("limits.per_address", rates.per_address, address),
            ("limits.per_token", rates.per_token, request.token.map(|it| Key::Token(it.0))),
            ("limits.request_limits", rates.server, is_at_server.then_some(Key::All)),
        ] {
            let rate = if is_write { limit.writes } else { limit.reads };
            if let Some((key, rate)) = key.zip(rate)
                && let Err(wait) = self.take(now, (key, is_write), rate)
            {
                let error = exceeded(
                    name,
                    wait,
                    matches!(key, Key::All) && is_write && view.freshness.leads,
                );
                if limit.is_enforced {
                    return Err(error);
                }
                tolerate(&error);
            }
        }
        Ok(())
    }

    /// Checks a login or an unknown token, before it causes requests to the leader or to an issuer.
    ///
    /// # Errors
    ///
    /// Its network has sent too many invalid ones.
    pub fn admit_credential(
        &self,
        now: Instant,
        view: &View,
        request: &Request<'_>,
        network: IpAddr,
    ) -> Result<(), Error> {
        let (_, wait) = REFUSALS.next(now, self.counter(Key::Refused(network)).load(Relaxed));
        let is_unknown =
            || view.is_server && view.caller(request.token.map(|it| it.digest()), now).is_none();
        let is_refused = wait != 0 && (request.route().is_login || is_unknown());
        if is_refused { Err(exceeded(REFUSALS_NAME, wait, false)) } else { Ok(()) }
    }

    /// Whether a request has had an unknown token, or is a login that has not succeeded. Without a `result`, its client
    /// has disconnected, and the issuer may have been asked already.
    pub fn has_invalid_credential(
        request: &Request<'_>,
        result: Option<Result<&Response, &Error>>,
    ) -> bool {
        match result {
            Some(Ok(response)) if response.status < 400 => false,
            Some(Ok(response)) => {
                response.outcome() == Outcome::Denied && response.accessor.is_none()
                    || request.route().is_login
            }
            Some(Err(Error::UnknownToken | Error::Denied(_))) => true,
            Some(Err(_)) | None => request.route().is_login,
        }
    }

    /// Counts such a request.
    ///
    /// # Errors
    ///
    /// Its network has sent too many.
    pub fn count_invalid_credential(&self, now: Instant, network: IpAddr) -> Result<(), Error> {
        self.take(now, Key::Refused(network), REFUSALS)
            .map_err(|it| exceeded(REFUSALS_NAME, it, false))
    }

    /// Counts a request that this agent forwards, if it is a client agent.
    ///
    /// # Errors
    ///
    /// It has forwarded too many.
    pub fn admit_forward(&self, now: Instant, rates: &Rates, view: &View) -> Result<(), Error> {
        let Some(rate) = rates.forwarded.filter(|_| !view.is_server) else { return Ok(()) };
        self.take(now, Key::All, rate).map_err(|it| exceeded("limits.rpc_rate", it, false))
    }

    /// Counts a request if the rate permits it. Otherwise returns the nanoseconds until it does.
    fn take(&self, now: Instant, key: impl Hash, rate: Rate) -> Result<(), u64> {
        let next = |due| Some(rate.next(now, due)).filter(|it| it.1 == 0).map(|it| it.0);
        self.counter(key)
            .try_update(Relaxed, Relaxed, next)
            .map(drop)
            .map_err(|due| rate.next(now, due).1)
    }

    fn counter(&self, key: impl Hash) -> &AtomicU64 {
        let mut hasher = DefaultHasher::new();
        (self.salt, key).hash(&mut hasher);
        let counters =
            self.counters.get_or_init(|| (0..COUNTER_COUNT).map(|_| AtomicU64::new(0)).collect());
        &counters[hasher.finish() as usize % COUNTER_COUNT]
    }
}

const fn exceeded(limit: &'static str, wait_ns: u64, is_last_resort: bool) -> Error {
    Error::Limited { limit, retry_after_secs: wait_ns.div_ceil(SECOND_NS), is_last_resort }
}

/// Returns the address under which a client is counted. One host has a whole /64 of IPv6. Clients on
/// this machine are not counted, because all of them have the same address.
pub fn network(address: IpAddr) -> Option<IpAddr> {
    match address.to_canonical() {
        it if it.is_loopback() || it.is_unspecified() => None,
        it @ IpAddr::V4(_) => Some(it),
        IpAddr::V6(it) => Some(Ipv6Addr::from_bits(it.to_bits() >> 64 << 64).into()),
    }
}

/// For unknown tokens and failed logins of one address.
const REFUSALS: Rate = Rate::new(20.0, 20.0);
const REFUSALS_NAME: &str = "20 invalid credentials per second from one address";

const COUNTER_COUNT: usize = 65_536;

const SECOND_NS: u64 = 1_000_000_000;
