//! A simulation of three datacenters that are connected over the WAN. Each has servers, client agents
//! with services, and clients. The clients write, read, wait for changes and look up services, in their
//! own datacenter and in others, during faults of the links or of a datacenter.
//!
//! ```text
//!   scenario ─────> [ World ] steps turmoil, causes faults, and records them in the [ FaultForecast ]
//!                       |                                              |
//!                  [ Journal ] <── events of agents, requests ── [ SimClients ] check responses by it
//!                                                                      |
//!                                                                 [ Verdicts ]
//! ```
//!
//! # Where to start reading
//!
//! [`scenario`] defines the scenarios, `client` the clients and the responses that they expect, and
//! [`verdict`] the invariants.

mod agent_log;
mod client;
pub mod forecast;
pub mod journal;
pub mod key_oracle;
mod local_latency;
pub mod scenario;
pub mod verdict;
mod world;

use tribune_base::time::Duration;

use forecast::Dc;
pub use journal::{Event, Journal};
pub use scenario::{WAN_SCENARIOS, WanScenario};
pub use verdict::{Verdicts, Violation};

/// The size of each datacenter.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Size {
    /// The number of servers.
    pub servers: usize,
    /// The number of client agents. Each has a service.
    pub agents: usize,
}

impl Default for Size {
    fn default() -> Self {
        Self { servers: 3, agents: 2 }
    }
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Run {
    /// The results of all checks.
    pub verdicts: Verdicts,
    /// The events of the run.
    pub journal: Journal,
    /// The names of the agents and clients, by datacenter.
    pub places: Vec<(String, Vec<String>)>,
    /// The messages between agents, if they were recorded.
    pub messages: Vec<AgentMessage>,
    /// Simulated time.
    pub elapsed: Duration,
    /// The number of acknowledged writes.
    pub acknowledged: u64,
}

/// A message between two agents.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct AgentMessage {
    /// The sender. Agents and clients are numbered across all datacenters.
    pub from: usize,
    /// The receiver.
    pub to: usize,
    /// When it was sent.
    pub sent: Duration,
    /// When it arrived, if it did.
    pub arrived: Option<Duration>,
    /// The kind of traffic, as an index into [`CHANNELS`].
    pub channel: usize,
}

/// The kinds of traffic between agents: consensus and requests within a datacenter, requests between
/// datacenters, gossip within a datacenter, and gossip between datacenters.
pub const CHANNELS: [&str; 4] = ["rpc", "across", "gossip", "wan"];

/// The progress of a run.
#[derive(Debug)]
pub struct Progress<'a> {
    /// Simulated time.
    pub elapsed: Duration,
    /// The expected length of the run, in simulated time.
    pub expected: Duration,
    /// The events since the last report.
    pub events: &'a [Event],
}

/// The number of datacenters.
pub const DATACENTERS: usize = 3;

fn dc_name(dc: Dc) -> String {
    format!("dc{}", dc + 1)
}

fn server_name(dc: Dc, server: usize) -> String {
    format!("{}-n{}", dc_name(dc), server + 1)
}

fn agent_name(dc: Dc, agent: usize) -> String {
    format!("{}-a{}", dc_name(dc), agent + 1)
}

/// Returns the name of the host that runs the clients of a datacenter.
fn clients_name(dc: Dc) -> String {
    format!("{}-c", dc_name(dc))
}

/// Returns the port of the service of a client agent.
const fn port(dc: Dc, agent: usize) -> u16 {
    (1_000 * (dc + 1) + agent) as u16
}
