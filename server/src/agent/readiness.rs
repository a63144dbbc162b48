//! Logs when the agent has no leader and cannot answer requests: what is missing, and what the operator can
//! do. The first report comes at once, and further ones at growing intervals.

use std::net::SocketAddr;

use tokio::time::{Instant, sleep};
use tracing::{info, warn};
use tribune_api::agent::{Member, MemberStatus};
use tribune_base::time::Duration;
use tribune_core::{Call, PoolKind, Reply};
use tribune_io::handle::AgentHandle;

use super::watches;
use crate::client::ApiClient;
use crate::config::Config;

/// Checks periodically whether the agent can answer requests about its datacenter.
#[derive(Debug)]
pub(super) struct Readiness {
    agent: AgentHandle,
    server: bool,
    bootstrap_expect: u32,
    /// Sends requests to this agent over HTTP, as its clients do. `None` if it has no HTTP listener.
    api: Option<ApiClient>,
}

/// A server that is alive according to the gossip pool.
#[derive(Debug)]
struct Server {
    name: String,
    /// The address for RPC from other servers.
    address: String,
    /// Its `bootstrap_expect`. 0 if it has none.
    expect: u32,
}

impl Readiness {
    pub(super) fn new(config: &Config, agent: AgentHandle) -> Self {
        let (server, bootstrap_expect) = (config.server, config.bootstrap_expect);
        Self { agent, server, bootstrap_expect, api: watches::api_client(config) }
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
                warn!("{}", self.missing().await);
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

    /// Describes what this agent waits for.
    async fn missing(&self) -> String {
        let members = self.agent.submit(Call::Members { pool: PoolKind::Lan }).await;
        let alive = if let Ok(Reply::Members(it)) = members { servers(it) } else { Vec::new() };
        if self.server {
            let voters = self.agent.view().peers.clone();
            missing_at_server(self.bootstrap_expect, &voters, &alive)
        } else {
            missing_at_client(&alive)
        }
    }
}

/// Describes what a server without a leader waits for. `voters` are the addresses of the voters in its
/// cluster.
fn missing_at_server(bootstrap_expect: u32, voters: &[String], alive: &[Server]) -> String {
    if voters.is_empty() && 0 < bootstrap_expect {
        let (equal, others): (Vec<_>, Vec<_>) =
            alive.iter().partition(|it| it.expect == bootstrap_expect);
        let (count, equal) = (equal.len(), names(equal));
        if bootstrap_expect as usize <= count {
            return format!(
                "no leader yet: {count} servers can be reached ({equal}). Waiting until they start a \
                 cluster, or admit this server to theirs"
            );
        }
        let advice = if others.is_empty() {
            "Start the others with the same bootstrap_expect, and name one of their addresses with \
             retry_join"
                .to_owned()
        } else {
            let others = names(others);
            format!(
                "These do not count, because their bootstrap_expect is different or missing: {others}. \
                 Set the same value on all servers, and restart them"
            )
        };
        return format!(
            "waiting for {bootstrap_expect} servers to begin a cluster (bootstrap_expect), and \
             {count} can be reached: {equal}. {advice}"
        );
    }
    if voters.is_empty() {
        let names = names(alive);
        return format!(
            "waiting for a cluster to join. Servers that can be reached: {names}. Name a server of \
             the cluster with retry_join. To begin a new cluster, set bootstrap_expect"
        );
    }
    let is_dead = |it: &&String| !alive.iter().any(|server| server.address == **it);
    let dead: Vec<_> = voters.iter().filter(is_dead).map(String::as_str).collect();
    let (total, needed) = (voters.len(), voters.len() / 2 + 1);
    let left = total - dead.len();
    if left < needed {
        let dead = dead.join(", ");
        return format!(
            "no leader: {left} of {total} servers can be reached, and {needed} are needed to elect one. \
             Reads and writes fail until then. Start the servers at {dead}, or check the network"
        );
    }
    format!("no leader yet: {left} of {total} servers can be reached and elect one. Requests wait")
}

#[allow(single_use_lifetimes, reason = "`impl Trait` needs a name for it")]
fn names<'a>(servers: impl IntoIterator<Item = &'a Server>) -> String {
    servers.into_iter().map(|it| it.name.as_str()).collect::<Vec<_>>().join(", ")
}

/// Describes what a client agent without a leader waits for.
fn missing_at_client(alive: &[Server]) -> String {
    if alive.is_empty() {
        return "no server can be reached, so this agent cannot answer questions about the datacenter. \
                Start a server, or name the address of one with retry_join"
            .to_owned();
    }
    let known: Vec<_> = alive.iter().map(|it| format!("{} at {}", it.name, it.address)).collect();
    let known = known.join(", ");
    format!(
        "no server reports a leader, so requests fail. Known servers: {known}. Their logs say what is \
         missing. If one of them has a leader, this machine cannot reach that server at its address"
    )
}

/// Returns the servers among `members` that are alive.
fn servers(members: Vec<Member>) -> Vec<Server> {
    let server = |it: Member| {
        let tag = |name: &str| it.tags.get(name).map(String::as_str);
        let port: u16 = tag("port")?.parse().ok()?;
        let counts = it.status == MemberStatus::Alive && tag("role") == Some("consul");
        let expect = tag("expect").and_then(|it| it.parse().ok()).unwrap_or_default();
        let address = SocketAddr::new(it.address, port).to_string();
        counts.then_some(Server { name: it.name, address, expect })
    };
    members.into_iter().filter_map(server).collect()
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

    #[test]
    fn a_report_names_what_is_missing() {
        let member = |name: &str, last, status, tags: &[(&str, &str)]| Member {
            name: name.to_owned(),
            address: [10, 0, 0, last].into(),
            port: 8_301,
            tags: tags.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect(),
            status,
        };
        let server = [("role", "consul"), ("port", "8300"), ("expect", "3")];
        let alive = servers(vec![
            member("n1", 1, MemberStatus::Alive, &server),
            member("n2", 2, MemberStatus::Failed, &server[..2]),
            member("c1", 9, MemberStatus::Alive, &[("role", "node")]),
        ]);
        let voters = ["10.0.0.1:8300", "10.0.0.2:8300", "10.0.0.3:8300"].map(str::to_owned);
        let cases = [
            (missing_at_server(3, &[], &alive), "1 can be reached: n1."),
            (missing_at_server(5, &[], &alive), "is different or missing: n1."),
            (missing_at_server(0, &[], &alive), "Name a server of the cluster with retry_join"),
            (
                missing_at_server(3, &voters, &alive),
                "1 of 3 servers can be reached, and 2 are needed",
            ),
            (missing_at_server(3, &voters, &alive), "the servers at 10.0.0.2:8300, 10.0.0.3:8300"),
            (
                missing_at_server(1, &voters[..1], &alive),
                "1 of 1 servers can be reached and elect one",
            ),
            (missing_at_client(&[]), "no server can be reached"),
            (missing_at_client(&alive), "Known servers: n1 at 10.0.0.1:8300."),
        ];
        for (text, part) in cases {
            assert!(text.contains(part), "{part:?} in {text}");
        }
    }
}
