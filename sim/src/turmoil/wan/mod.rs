//! A simulation of three datacenters that are connected over the WAN. Each has servers, client agents
//! with services, and clients. The clients write, read, wait for changes and look up services, in their
//! own datacenter and in others, during faults of the links or of a datacenter.
//!
//! ```text
//!   file ─────────> [ World ] steps turmoil, causes faults, and records them in the [ FaultForecast ]
//!                       |                                              |
//!                  [ Journal ] <── events of agents, requests ── [ SimClients ] check responses by it
//!                                                                      |
//!                                                                 [ Verdicts ]
//! ```
//!
//! # Where to start reading
//!
//! [`scenario`] lists the scenarios, `client` the clients and the responses that they expect, and
//! [`verdict`] the invariants.

pub(crate) mod agent_log;
mod client;
pub mod forecast;
pub mod journal;
pub mod key_oracle;
mod local_latency;
pub(crate) mod random_clients;
pub mod scenario;
pub mod verdict;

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

/// The number of datacenters in each of [`WAN_SCENARIOS`].
pub const DATACENTERS: usize = 3;

/// The name in the journal for events that concern all datacenters.
pub(crate) const WORLD: &str = "world";

impl Run {
    /// A run whose datacenters did not start, for this reason.
    fn not_started(cause: String) -> Self {
        let verdicts = Verdicts::default();
        verdicts.check("LV-2", false, || cause);
        let (journal, places, messages) = Default::default();
        Self { verdicts, journal, places, messages, elapsed: Duration::ZERO, acknowledged: 0 }
    }

    /// Returns the run from the beginning of its timeline on, with times that count from there. The last earlier
    /// changes of leaders are at time zero.
    #[must_use]
    pub fn of_timeline(mut self) -> Self {
        let events = std::mem::take(&mut self.journal).events(0);
        let origin = events.iter().find(|it| it.kind == "ready").map_or(Duration::ZERO, |it| it.at);
        let relative = |at: Duration| at.saturating_sub(origin);
        for Event { at, since, place, kind, text } in events {
            if origin <= at || ["leads", "follows"].contains(&kind) {
                self.journal.note(relative(at), since.map(relative), &place, kind, text);
            }
        }
        self.messages.retain(|it| origin <= it.sent);
        for message in &mut self.messages {
            (message.sent, message.arrived) =
                (relative(message.sent), message.arrived.map(relative));
        }
        Self { elapsed: relative(self.elapsed), ..self }
    }
}

/// Returns the name of the place for the clients of a datacenter.
pub(crate) fn clients_name(datacenter: &str) -> String {
    format!("{datacenter}-c")
}

/// Returns the port of the service of a client agent.
const fn port(dc: Dc, agent: usize) -> u16 {
    (1_000 * (dc + 1) + agent) as u16
}
