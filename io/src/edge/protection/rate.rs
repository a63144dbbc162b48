//! Runs the [`RateCounters`] with the current limits, and reports the requests that exceed them.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use arc_swap::ArcSwap;
use tracing::warn;
use tribune_api::agent::Counter;
use tribune_api::error::Error;
use tribune_api::http::{Request, Response};
use tribune_core::admission::{Origin, RateCounters, Rates};

use crate::handle::AgentHandle;
use crate::throttle::LogThrottle;

/// The limits and the counters of an agent.
#[derive(Debug)]
pub struct RateLimiter {
    rates: ArcSwap<Rates>,
    /// Whether there has ever been a limit.
    is_used: AtomicBool,
    counters: RateCounters,
    throttle: LogThrottle,
}

/// Counts an invalid credential at the end of its request, also if the client disconnects.
pub(super) struct CredentialCheck<'a> {
    pub(super) agent: &'a AgentHandle,
    pub(super) request: &'a Request<'a>,
    /// `None`: the request is not counted, or has ended.
    pub(super) network: Option<IpAddr>,
}

impl RateLimiter {
    /// `salt` must be unpredictable.
    pub fn new(rates: Rates, salt: u64) -> Self {
        let (is_used, rates) =
            (AtomicBool::new(rates != Rates::default()), ArcSwap::from_pointee(rates));
        Self { rates, is_used, counters: RateCounters::new(salt), throttle: LogThrottle::default() }
    }

    /// Changes the limits.
    pub fn set(&self, rates: Rates) {
        self.is_used.fetch_or(rates != Rates::default(), Relaxed);
        if *self.rates.swap(Arc::new(rates)) != rates {
            self.counters.reset();
        }
    }

    pub(super) fn admit(
        &self,
        agent: &AgentHandle,
        request: &Request<'_>,
        origin: Origin<'_>,
    ) -> Result<(), Error> {
        if !self.is_used.load(Relaxed) && !self.counters.is_used() {
            return Ok(());
        }
        let (now, view, report) =
            (agent.now(), agent.view(), |it: &Error| self.report(agent, request, it));
        if let Some(network) = origin.network() {
            self.counters.admit_credential(now, &view, request, network).inspect_err(report)?;
        }
        self.counters
            .admit(now, &self.rates.load(), &view, request, origin, report)
            .inspect_err(report)
    }

    pub(crate) fn admit_forward(
        &self,
        agent: &AgentHandle,
        request: &Request<'_>,
    ) -> Result<(), Error> {
        if !self.is_used.load(Relaxed) {
            return Ok(());
        }
        let admitted = self.counters.admit_forward(agent.now(), &self.rates.load(), &agent.view());
        admitted.inspect_err(|it| self.report(agent, request, it))
    }

    fn report(&self, agent: &AgentHandle, request: &Request<'_>, error: &Error) {
        agent.meter().count(Counter::RateLimited, 1);
        if let Error::Limited { limit, .. } = error
            && self.throttle.is_due(limit)
        {
            let client = request.remote.map(tracing::field::display);
            warn!(client, agent = request.agent, "requests exceed {limit}");
        }
    }
}

impl CredentialCheck<'_> {
    pub(super) fn finish(
        &mut self,
        result: Option<Result<&Response, &Error>>,
    ) -> Result<(), Error> {
        let (agent, request, limiter) = (self.agent, self.request, &self.agent.protection().rates);
        let network =
            self.network.take().filter(|_| RateCounters::has_invalid_credential(request, result));
        let counted =
            network.map_or(Ok(()), |it| limiter.counters.count_invalid_credential(agent.now(), it));
        counted.inspect_err(|it| limiter.report(agent, request, it))
    }
}

impl Drop for CredentialCheck<'_> {
    fn drop(&mut self) {
        _ = self.finish(None);
    }
}
