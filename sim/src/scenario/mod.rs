//! Scenario files: datacenters, programs and an outage, which production agents live through under turmoil.
//!
//! ```text
//!   file ──> [ Scenario ] ──seed──> [ Timeline ] ──> Conditions ──> [ world ] agents and links
//!                 |                                       |
//!                 `──────> [ Programs ] ask their agents, and judge the answers ──> [ Report ]
//! ```
//!
//! [`Programs`] and [`Timeline`] know nothing of turmoil, so a test can run the same file with real processes.
//!
//! # Where to start reading
//!
//! `docs/scenarios.md` describes the files. [`Scenario::parse`] reads one, and [`run`] runs one seed of it.

mod block;
mod fault;
mod operation;
mod program;
mod report;
mod search;
mod settings;
#[cfg(test)]
mod tests;
mod timeline;
mod topology;
mod workload;
mod world;

use serde_json::json;
use tribune_base::hcl::{self, Format, Nesting, Outline, Replaced};
use tribune_base::time::Duration;

use crate::turmoil::wan::{Size, random_clients};
use block::Block;
pub use block::Mistake;
pub use fault::Role;
use fault::{Effect, Fault};
use operation::{Folder, Operation, read_actions};
pub use program::{Cluster, Endpoint, Programs};
pub use report::{Kind, Period, Report, Row};
pub use search::{WorstCase, shrink};
pub use settings::Settings;
pub use timeline::{Conditions, Timeline};
pub use topology::{Machine, Machines, Topology};
use workload::{Action, Policy, Workload};
pub use world::run;

/// The content of a scenario file.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// Its machines.
    pub topology: Topology,
    /// The settings of their agents.
    pub settings: Settings,
    workload: Workload,
    /// With the actions that have a time.
    faults: Vec<Fault>,
    folders: Vec<Folder>,
    /// `None`: the run ends some time after the last fault.
    duration: Option<Duration>,
    random_clients: Option<RandomClientsBlock>,
}

/// The block `random_clients`, with which a scenario checks Tribune itself.
#[derive(Clone, Copy, Debug)]
struct RandomClientsBlock {
    /// Whether many clients send requests at once after the faults.
    has_burst: bool,
}

impl Scenario {
    /// Reads a file in HCL or JSON.
    ///
    /// # Errors
    ///
    /// The first mistake in it.
    pub fn parse(text: &str) -> Result<Self, Mistake> {
        Self::parse_resized(text, None)
    }

    /// Like [`parse`](Self::parse). With `size`, each datacenter has that size.
    pub(crate) fn parse_resized(text: &str, size: Option<Size>) -> Result<Self, Mistake> {
        // Otherwise a comment would hide the rest of a file whose lines end with carriage returns alone.
        let text = &text.replace("\r\n", "\n").replace('\r', "\n");
        let value = hcl::parse(text, Format::Hcl).map_err(|it| Mistake::of_file(it.to_string()))?;
        let outline = Outline::new(text);
        if let Some(Replaced { path, lines }) = outline.replaced(|_| Nesting::Element).first() {
            return Err(Mistake::at(
                lines[1],
                format!("{path} is already set in line {}", lines[0]),
            ));
        }
        let file = Block::root(&outline, value.as_object().cloned().unwrap_or_default());
        file.allow(BLOCKS)?;
        let topology = Topology::read(&file, size)?;
        let workload = Workload::read(&file, &topology)?;
        let random_clients = RandomClientsBlock::read(&file, &workload)?;
        let defaults = random_clients.map_or_else(|| json!({}), |_| random_clients::settings());
        let mut settings = Settings::read(&file, &topology, defaults)?;
        if settings.configs.iter().all(|it| !it.acl.is_on()) {
            let unused =
                |it: &Policy| (format!("policy {}, without access control", it.name), it.line);
            settings.left_out.extend(workload.policies.iter().map(unused));
            for client in &workload.clients {
                if matches!(client.action, Action::Revoke(_) | Action::Login(_)) {
                    return Err(Mistake::at(client.line, "this client needs access control"));
                }
            }
        }
        let mut faults = Vec::new();
        for block in file.blocks("fault")? {
            let fault = Fault::read(&block, &topology, &workload)?;
            // Our own scenarios also run in sizes in which some of their faults are impossible.
            if size.is_none() {
                fault.check_effect(&topology, &workload)?;
            }
            faults.push(fault);
        }
        let folders = read_actions(&file, &topology, &mut faults)?;
        let duration = file.duration("duration", Duration::from_secs(1))?;
        let this = Self { topology, settings, workload, faults, folders, duration, random_clients };
        Timeline::check(&this).map(|()| this)
    }

    /// In the order of the file.
    pub fn client_names(&self) -> impl Iterator<Item = &str> {
        self.workload.clients.iter().map(|it| it.name.as_str())
    }

    /// Whether a copy or an action can replace what a client has written.
    fn can_undo_writes(&self) -> bool {
        1 < self.topology.datacenters.len() || self.faults.iter().any(Fault::is_action)
    }

    /// Whether an action can let a read of this key miss an acknowledged write.
    fn can_outdate(&self, key: &str) -> bool {
        let affects = |it: &Fault| match &it.effect {
            Effect::Action(Operation::Share(folder)) => key.starts_with(folder),
            Effect::Action(operation) => matches!(operation, Operation::Restore(_)),
            Effect::PowerOff
            | Effect::Crash
            | Effect::Isolate(..)
            | Effect::Slow(..)
            | Effect::FailCheck(_) => false,
        };
        self.folders.iter().any(|it| key.starts_with(&it.name)) || self.faults.iter().any(affects)
    }

    /// How long a run goes on after the last change of a fault, unless the file has a duration.
    fn recovery_time(&self) -> Duration {
        if self.random_clients.is_some() {
            return random_clients::RECOVERY_TIME;
        }
        // A watch fails only when its wait is over.
        let has_watch = self.workload.clients.iter().any(|it| it.watches);
        if has_watch { program::BLOCK_MAX + RECOVERY_TIME / 3 } else { RECOVERY_TIME }
    }
}

impl RandomClientsBlock {
    fn read(file: &Block<'_>, workload: &Workload) -> Result<Option<Self>, Mistake> {
        let Some(block) = file.blocks("random_clients")?.pop() else { return Ok(None) };
        block.allow(&["burst"])?;
        if !workload.services.is_empty() || !workload.clients.is_empty() || file.has("action") {
            return Err(Mistake::at(
                block.line,
                "random_clients needs a file without services, clients and actions",
            ));
        }
        Ok(Some(Self { has_burst: block.flag("burst")? }))
    }
}

const BLOCKS: &[&str] = &[
    "datacenter",
    "latency",
    "settings",
    "service",
    "query",
    "policy",
    "client",
    "fault",
    "action",
    "expect",
    "duration",
    "random_clients",
];

/// Long enough for a lock to change hands with the default TTL and lock delay.
const RECOVERY_TIME: Duration = Duration::from_secs(45);

/// The largest scenario. The cost of a step of turmoil grows with the cube of the machines.
const MACHINES_MAX: usize = 50;
const SERVICES_MAX: usize = 50;
const PROGRAMS_MAX: usize = 100;
const LENGTH_MAX: Duration = Duration::from_mins(30);
