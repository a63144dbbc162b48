//! Limits on requests per second, by the generic cell rate algorithm (GCRA).
//!
//! A counter is one word: the time at which all requests so far would have been due at the permitted rate.
//! Counters are in a table of fixed size, so clients cannot make it grow. Two clients may share one by chance.

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use tracing::warn;
use tribune_api::acl::internal;
use tribune_api::agent::Counter;
use tribune_api::error::Error;
use tribune_api::http::{Request, Response};
use tribune_api::login::is_login;
use tribune_base::time::Instant;

use super::Origin;
use crate::handle::AgentHandle;
use crate::throttle::LogThrottle;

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

/// The counters of an agent.
#[derive(Debug)]
pub struct RateLimiter {
    rates: ArcSwap<Rates>,
    /// Whether there has ever been a limit.
    is_used: AtomicBool,
    /// Keeps clients from choosing another client's counter.
    salt: u64,
    counters: OnceLock<Box<[AtomicU64]>>,
    throttle: LogThrottle,
}

/// What is counted as one address.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Source {
    Network(IpAddr),
    Agent(u128),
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

impl RateLimiter {
    /// `salt` must be unpredictable.
    pub fn new(rates: Rates, salt: u64) -> Self {
        let (is_used, rates) =
            (AtomicBool::new(rates != Rates::default()), ArcSwap::from_pointee(rates));
        Self { rates, is_used, salt, counters: OnceLock::new(), throttle: LogThrottle::default() }
    }

    /// Changes the limits.
    pub fn set(&self, rates: Rates) {
        self.is_used.fetch_or(rates != Rates::default(), Relaxed);
        if *self.rates.swap(Arc::new(rates)) != rates {
            self.counters.get().into_iter().flatten().for_each(|it| it.store(0, Relaxed));
        }
    }

    /// Counts a request. The server's limit comes last, so that a refused client does not use it up.
    pub(super) fn admit(
        &self,
        agent: &AgentHandle,
        request: &Request<'_>,
        origin: Origin<'_>,
    ) -> Result<(), Error> {
        if !self.is_used.load(Relaxed) || matches!(origin, Origin::Counted) {
            return Ok(());
        }
        // Otherwise a client could use up a limit to keep agents from learning that its token is revoked.
        if !matches!(origin, Origin::Client(..))
            && [internal::RULES, internal::CHANGES].contains(&request.path)
        {
            return Ok(());
        }
        let (rates, is_write) = (self.rates.load(), request.changes());
        let check = |name, limit: &Limit, key: Key<'_>, is_last_resort| {
            let Some(rate) = (if is_write { limit.writes } else { limit.reads }) else {
                return Ok(());
            };
            let Some(wait) = self.take(agent, (key, is_write), rate) else { return Ok(()) };
            let error = self.exceeded(agent, request, name, wait, is_last_resort);
            if limit.is_enforced { Err(error) } else { Ok(()) }
        };
        if let Some(source) = origin.source() {
            check("limits.per_address", &rates.per_address, Key::Address(source), false)?;
        }
        if let Some(token) = request.token {
            check("limits.per_token", &rates.per_token, Key::Token(token.0), false)?;
        }
        let view = agent.view();
        if view.is_server && !EXEMPT.iter().any(|it| request.path.starts_with(it)) {
            check(
                "limits.request_limits",
                &rates.server,
                Key::All,
                is_write && view.freshness.leads,
            )?;
        }
        Ok(())
    }

    /// Refuses logins and unknown tokens of an address that has sent too many invalid ones, before they cause
    /// requests to the leader or to an issuer.
    pub(super) fn admit_credential(
        &self,
        agent: &AgentHandle,
        request: &Request<'_>,
        origin: Origin<'_>,
    ) -> Result<(), Error> {
        let (Some(_), Some(Source::Network(from))) = (self.counters.get(), origin.source()) else {
            return Ok(());
        };
        let (now, view) = (agent.now(), agent.view());
        let (_, wait) = REFUSALS.next(now, self.counter(Key::Refused(from)).load(Relaxed));
        let is_unknown =
            || view.is_server && view.caller(request.token.map(|it| it.digest()), now).is_none();
        if wait != 0 && (is_login(request) || is_unknown()) {
            return Err(self.exceeded(agent, request, REFUSALS_NAME, wait, false));
        }
        Ok(())
    }

    /// Returns what counts a login as failed until [`count_refusal`](Self::count_refusal) takes it, if the address of the
    /// request is counted.
    pub(super) fn begin<'a>(
        &'a self,
        agent: &'a AgentHandle,
        request: &Request<'_>,
        origin: Origin<'_>,
    ) -> Option<Unfinished<'a>> {
        let Source::Network(from) = origin.source()? else { return None };
        Some(Unfinished { limiter: self, agent, from, is_login: is_login(request) })
    }

    /// Counts a request if it has an unknown token or is a login that has not succeeded.
    pub(super) fn count_refusal(
        &self,
        mut unfinished: Unfinished<'_>,
        request: &Request<'_>,
        result: &mut Result<impl AsRef<Response>, Error>,
    ) {
        let (agent, from) = (unfinished.agent, unfinished.from);
        let is_login = std::mem::take(&mut unfinished.is_login);
        let is_refused = match result.as_ref().map(AsRef::as_ref) {
            Ok(response) if is_login => response.status != 200,
            Ok(response) => response.status == 403 && response.accessor.is_none(),
            Err(error) => is_login || matches!(error, Error::UnknownToken | Error::Denied(_)),
        };
        if is_refused && let Some(wait) = self.take(agent, Key::Refused(from), REFUSALS) {
            *result = Err(self.exceeded(agent, request, REFUSALS_NAME, wait, false));
        }
    }

    /// Counts a request that this agent forwards, if it is a client agent.
    pub(crate) fn admit_forward(
        &self,
        agent: &AgentHandle,
        request: &Request<'_>,
    ) -> Result<(), Error> {
        let rate = self.rates.load().forwarded.filter(|_| !agent.view().is_server);
        let wait = rate.and_then(|it| self.take(agent, Key::All, it));
        wait.map_or(Ok(()), |it| Err(self.exceeded(agent, request, "limits.rpc_rate", it, false)))
    }

    /// Counts a request if the rate permits it. Otherwise returns the nanoseconds until it does.
    fn take(&self, agent: &AgentHandle, key: impl Hash, rate: Rate) -> Option<u64> {
        let now = agent.now();
        let next = |due| Some(rate.next(now, due)).filter(|it| it.1 == 0).map(|it| it.0);
        self.counter(key).try_update(Relaxed, Relaxed, next).err().map(|due| rate.next(now, due).1)
    }

    fn counter(&self, key: impl Hash) -> &AtomicU64 {
        let mut hasher = DefaultHasher::new();
        (self.salt, key).hash(&mut hasher);
        let counters =
            self.counters.get_or_init(|| (0..COUNTER_COUNT).map(|_| AtomicU64::new(0)).collect());
        &counters[hasher.finish() as usize % COUNTER_COUNT]
    }

    fn exceeded(
        &self,
        agent: &AgentHandle,
        request: &Request<'_>,
        limit: &'static str,
        wait_ns: u64,
        is_last_resort: bool,
    ) -> Error {
        agent.meter().count(Counter::RateLimited, 1);
        if self.throttle.is_due(limit) {
            let client = request.remote.map(tracing::field::display);
            warn!(client, agent = request.agent, "requests exceed {limit}");
        }
        Error::Limited { limit, retry_after_secs: wait_ns.div_ceil(SECOND_NS), is_last_resort }
    }
}

/// Counts a login as failed if its client disconnects, because the issuer may have been asked already.
pub(super) struct Unfinished<'a> {
    limiter: &'a RateLimiter,
    agent: &'a AgentHandle,
    from: IpAddr,
    is_login: bool,
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if self.is_login {
            self.limiter.take(self.agent, Key::Refused(self.from), REFUSALS);
        }
    }
}

#[derive(Clone, Copy, Hash)]
enum Key<'a> {
    All,
    Address(Source),
    Refused(IpAddr),
    Token(&'a str),
}

/// Returns the address under which a client is counted. One host has a whole /64 of IPv6. Clients on
/// this machine are not counted, because all of them have the same address.
pub(super) fn network(address: IpAddr) -> Option<IpAddr> {
    match address.to_canonical() {
        it if it.is_loopback() || it.is_unspecified() => None,
        it @ IpAddr::V4(_) => Some(it),
        IpAddr::V6(it) => Some(Ipv6Addr::from_bits(it.to_bits() >> 64 << 64).into()),
    }
}

/// The paths that operators need even if a server is at its limit.
const EXEMPT: [&str; 3] = ["/v1/agent/", "/v1/status/", "/v1/operator/"];

/// For unknown tokens and failed logins of one address.
const REFUSALS: Rate = Rate::new(20.0, 20.0);
const REFUSALS_NAME: &str = "20 invalid credentials per second from one address";

const COUNTER_COUNT: usize = 65_536;

const SECOND_NS: u64 = 1_000_000_000;
