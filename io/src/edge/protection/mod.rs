//! What surrounds each HTTP request, whether a client sends it or another agent forwards it: the restrictions
//! of the configuration, limits, and the audit log.

mod audit;
pub(super) mod guard;
mod rate;
mod sink;

use std::net::IpAddr;

use tribune_api::admission::HttpAdmission;
use tribune_api::error::Error;
use tribune_core::Call;
pub use tribune_core::admission::{Limit, Rate, Rates};
use tribune_core::admission::{can_wait, network};

pub use self::audit::AuditLog;
pub use self::rate::RateLimiter;
pub use self::sink::SinkConfig;
use crate::admission::MemoryBudget;
use crate::limit::{Admitted, Connections};
use crate::memory::{self, Gauge};
use crate::rpc::Protect;

/// The protection of one agent.
#[derive(Debug)]
pub struct Protection {
    /// The restrictions of `http_config`.
    pub admission: HttpAdmission,
    /// The limits on requests per second.
    pub rates: RateLimiter,
    /// The audit log.
    pub audit: AuditLog,
    /// Counts the waiting requests of each address.
    parked: Connections,
    budget: MemoryBudget,
}

impl Protection {
    /// `requests_max` is the agent's limit of waiting requests. One address gets a quarter of it.
    pub fn new(
        admission: HttpAdmission,
        rates: RateLimiter,
        audit: AuditLog,
        requests_max: usize,
    ) -> Self {
        let parked = Connections::new(requests_max / 4, 0);
        Self { admission, rates, audit, parked, budget: MemoryBudget::default() }
    }

    /// Limits the memory of all requests together to `max` bytes.
    #[must_use]
    pub fn with_memory(self, max: usize) -> Self {
        Self { budget: MemoryBudget::new(max), ..self }
    }

    /// Also refuses requests when the process as a whole has little memory left, unless their memory has no limit.
    ///
    /// # Errors
    ///
    /// The system cannot start another thread.
    pub fn follow_process(&self) -> std::io::Result<()> {
        let Some(gauge) = Gauge::open() else {
            let assumed_mib = memory::available().map(|it| it >> 20);
            tracing::warn!(
                assumed_mib,
                "this system does not report the memory of a process: the default quota and memory budget follow from an assumed size"
            );
            return Ok(());
        };
        if self.budget.max() == usize::MAX { Ok(()) } else { self.budget.follow(gauge) }
    }

    pub(crate) const fn budget(&self) -> &MemoryBudget {
        &self.budget
    }

    /// Counts `call` as a waiting request of its client until the result is dropped, if it can wait.
    pub(crate) fn park(
        &self,
        call: &Call,
        remote: Option<IpAddr>,
    ) -> Result<Option<Admitted>, Error> {
        let Some(network) = remote.filter(|_| can_wait(call)).and_then(network) else {
            return Ok(None);
        };
        self.parked.admit(network).map(Some).map_err(|_| Error::Limited {
            limit: "the number of blocking queries from one address",
            retry_after_secs: 1,
            is_last_resort: false,
        })
    }
}

impl Protect for Protection {
    fn shared_budget(&self) -> MemoryBudget {
        self.budget.clone()
    }

    fn peer_refused(&self, address: &str, reason: &str) {
        self.audit.peer_refused(address, reason);
    }
}

impl Default for Protection {
    fn default() -> Self {
        let rates = RateLimiter::new(Rates::default(), 0);
        Self::new(HttpAdmission::default(), rates, AuditLog::default(), 0)
    }
}

#[cfg(test)]
mod tests;
