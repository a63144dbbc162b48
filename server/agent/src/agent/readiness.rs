//! Logs when the agent has no leader and cannot answer requests: what is missing, and what the operator can
//! do. The first report comes at once, and further ones at growing intervals.

use tokio::time::{Instant, sleep};
use tracing::{info, warn};
use tribune_base::time::Duration;
use tribune_core::{Call, PoolKind, Reply};
use tribune_io::edge::observation;
use tribune_io::handle::AgentHandle;

use super::{diagnosis, watches};
use crate::client::ApiClient;
use crate::config::Config;

/// Checks periodically whether the agent can answer requests about its datacenter.
#[derive(Debug)]
pub(super) struct Readiness {
    agent: AgentHandle,
    server: bool,
    /// Sends requests to this agent over HTTP, as its clients do. `None` if it has no HTTP listener.
    api: Option<ApiClient>,
}

impl Readiness {
    pub(super) fn new(config: &Config, agent: AgentHandle) -> Self {
        Self { agent, server: config.server, api: watches::api_client(config) }
    }

    /// Checks for a leader and reports what is missing, as long as the future is polled.
    pub(super) async fn report(self) {
        let mut outage: Option<Outage> = None;
        let mut checks = 0_u32;
        loop {
            sleep(CHECK_INTERVAL).await;
            checks = checks.wrapping_add(1);
            if self.is_ready(outage.is_some() || checks.is_multiple_of(LEADER_CHECKS)).await {
                if outage.take().is_some() {
                    info!("the servers have a leader: this agent answers");
                }
                continue;
            }
            let now = Instant::now();
            if outage.get_or_insert_with(|| Outage::new(now)).is_due(now) {
                self.explain().await;
            }
        }
    }

    /// Returns whether the datacenter has a leader. If `ask_server` is not set, a client agent sends no
    /// request and only checks whether it can reach a server.
    async fn is_ready(&self, ask_server: bool) -> bool {
        if self.server {
            let view = self.agent.view();
            return view.freshness.leads || view.leader_addr.is_some();
        }
        let needs_rejoin = self.agent.submit(Call::NeedsRejoin { pool: PoolKind::Lan }).await;
        if matches!(needs_rejoin, Ok(Reply::NeedsRejoin(true))) {
            return false;
        }
        let Some(api) = self.api.as_ref().filter(|_| ask_server) else { return true };
        let path = "/v1/status/leader";
        let leader = api.request(&hyper::Method::GET, path, &[], bytes::Bytes::new()).await;
        leader.is_ok_and(|it| it.status == 200 && it.body.trim_ascii() != b"\"\"")
    }

    /// Logs what this agent waits for.
    async fn explain(&self) {
        let findings = observation::diagnose(&self.agent).await.unwrap_or_default().findings;
        match findings.iter().find(|it| it.is_exclusion() || it.is_outage() || it.is_closed_port())
        {
            Some(finding) => diagnosis::log(finding),
            None => warn!("this agent knows no leader, so requests wait or fail"),
        }
    }
}

/// A period without a leader, and the time of the next report.
#[derive(Debug)]
struct Outage {
    due: Instant,
    pause: Duration,
}

impl Outage {
    const fn new(now: Instant) -> Self {
        Self { due: now, pause: PAUSE_MIN }
    }

    /// Returns whether a report is due at `now`. The pause doubles after each report.
    fn is_due(&mut self, now: Instant) -> bool {
        let due = self.due <= now;
        if due {
            self.due = now + self.pause;
            self.pause = (self.pause * 2).min(PAUSE_MAX);
        }
        due
    }
}

/// The interval between checks. It is longer than an election between healthy servers takes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A client agent that can reach servers asks them for their leader only once in this many checks, because
/// thousands of client agents send such requests to the same few servers.
const LEADER_CHECKS: u32 = 30;

/// The pause after the first report, and the longest pause between two reports.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(600);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_reported_at_once_and_then_at_growing_intervals() {
        let start = Instant::now();
        let mut outage = Outage::new(start);
        let reported = (0..3_000).filter(|it| outage.is_due(start + Duration::from_secs(*it)));
        let want = [0, 5, 15, 35, 75, 155, 315, 635, 1_235, 1_835, 2_435];
        assert_eq!(reported.collect::<Vec<_>>(), want);
    }
}
