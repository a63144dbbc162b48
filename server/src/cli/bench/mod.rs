//! `tribune bench`: a load generator. But for `fleet`, it uses only what Consul's API has too.
//!
//! `run` owns the test data, `load` and `watch` send the requests, and `report` counts and formats the results.

mod dns;
mod fleet;
mod load;
mod report;
mod run;
mod watch;

use std::num::{NonZeroU16, NonZeroU32};
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde::Serialize;
use tokio::runtime::Builder;
use tribune_base::duration;
use tribune_client::blocking::block_on;

use super::client::Client;
use super::format::Format;
use super::target::Target;
use super::terminal::{Failure, Terminal};
use crate::agent::files::OpenFiles;
use crate::signal::StopSignals;
use report::Row;
use run::Run;

/// Measure the rates and latencies of an agent under load
#[derive(Args, Clone, Debug)]
pub(crate) struct Bench {
    /// Any of write, read, list, health, dns, watch and fleet. The default is all but fleet.
    #[arg(value_name = "workload")]
    workloads: Vec<String>,
    /// How long each workload runs.
    #[arg(long, value_name = "duration", default_value = "5s", value_parser = duration::parse)]
    duration: Duration,
    /// The number of connections or DNS sockets. Each has one request at a time.
    #[arg(long, value_name = "int", default_value = "32")]
    connections: NonZeroU16,
    /// Requests per second, for all connections together. The default is as many as possible, and for fleet, 100 changes.
    #[arg(long, value_name = "int")]
    rate: Option<NonZeroU32>,
    /// The number of keys to write and read.
    #[arg(long, value_name = "int", default_value = "1000")]
    keys: NonZeroU32,
    /// The bytes of each value, at least 8.
    #[arg(long, value_name = "int", default_value = "128")]
    value_size: usize,
    /// The number of instances of the service, for health and dns. For fleet, those of each agent.
    #[arg(long, value_name = "int", default_value = "10")]
    instances: NonZeroU16,
    /// The number of blocking queries, for watch.
    #[arg(long, value_name = "int", default_value = "100")]
    watchers: NonZeroU16,
    /// The number of agents, for fleet.
    #[arg(long, value_name = "int", default_value_t = AGENTS)]
    agents: NonZeroU16,
    /// The number of services, for fleet. The default is that of the agents.
    #[arg(long, value_name = "int")]
    services: Option<NonZeroU16>,
    /// The number of services that each agent subscribes to, for fleet.
    #[arg(long, value_name = "int", default_value_t = VIEWS)]
    views: NonZeroU16,
    /// For fleet: each agent has its cache confirmed each second, as one with steady lookups over HTTP does.
    #[arg(long)]
    confirm: bool,
    /// Read in the consistent mode.
    #[arg(long)]
    consistent: bool,
    /// The agent's DNS address. The default is port 8600 at the host of -http-addr.
    #[arg(long, value_name = "address")]
    dns_addr: Option<String>,
    /// The agent's DNS domain.
    #[arg(long, value_name = "name", default_value = "consul")]
    domain: String,
    /// After this time, a request counts as an error.
    #[arg(long, value_name = "duration", default_value = "10s", value_parser = duration::parse)]
    timeout: Duration,
    /// The number of threads that send requests.
    #[arg(long, value_name = "int", default_value = "1")]
    threads: NonZeroU16,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

const AGENTS: NonZeroU16 = NonZeroU16::new(1_000).unwrap();
const VIEWS: NonZeroU16 = NonZeroU16::new(20).unwrap();

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
enum Workload {
    Write,
    Read,
    List,
    Health,
    Dns,
    Watch,
    Fleet,
    // The steps of `Fleet`.
    #[value(skip)]
    Register,
    #[value(skip)]
    Subscribe,
    #[value(skip)]
    Commit,
    #[value(skip)]
    Deliver,
    #[value(skip)]
    Reconnect,
}

impl Bench {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let workloads = self.validate()?;
        let Client { api, .. } =
            Client::new(&self.target, terminal).map_err(|it| it.to_string())?;
        let run = Arc::new(Run::new(api, self.clone()));
        OpenFiles::raise();
        let failed = |error| format!("Error starting: {error}");
        let runtime = Builder::new_multi_thread()
            .worker_threads(self.threads.get().into())
            .enable_all()
            .build();
        block_on(&runtime.map_err(failed)?, async {
            run.connect(1)
                .await
                .map_err(|error| format!("Error connecting to the agent: {error}"))?;
            let (mut signals, shared) = (StopSignals::new().map_err(failed)?, Arc::clone(&run));
            tokio::spawn(async move {
                signals.next().await;
                shared.interrupt();
            });
            terminal.note(format!("The key prefix, node and service of this run: {}", run.name));
            let (rows, is_complete) = measure(&run, &workloads, terminal).await;
            terminal.line(if self.format.is_json() {
                report::json(&rows)
            } else {
                report::table(&rows)
            });
            run.clean_up()
                .await
                .map_err(|error| format!("Error removing the data of {}: {error}", run.name))?;
            if is_complete && !run.is_interrupted() && rows.iter().all(|it| it.errors == 0) {
                Ok(())
            } else {
                Err(Failure::silent(2))
            }
        })
    }

    fn has_options_of_fleet(&self) -> bool {
        self.agents != AGENTS || self.views != VIEWS || self.services.is_some() || self.confirm
    }

    /// Checks the arguments, and returns the selected workloads.
    fn validate(&self) -> Result<Vec<Workload>, String> {
        let problems = [
            (
                self.duration.is_zero() || self.timeout.is_zero(),
                "-duration and -timeout must be positive",
            ),
            (
                !(8..=64 << 20).contains(&self.value_size),
                "-value-size must be between 8 bytes and 64 MiB",
            ),
            (1_024 < self.threads.get(), "-threads must be at most 1024"),
            (
                self.has_options_of_fleet() && !self.workloads.iter().any(|it| it == "fleet"),
                "-agents, -services, -views and -confirm need the workload fleet, which runs only if it is named",
            ),
            (self.consistent && self.target.stale, "-consistent and -stale exclude each other"),
        ];
        if let Some((_, problem)) = problems.into_iter().find(|it| it.0) {
            return Err(problem.to_owned());
        }
        let all = Workload::value_variants();
        if self.workloads.is_empty() {
            return Ok(all.iter().copied().filter(|it| *it != Workload::Fleet).collect());
        }
        let names = all.iter().map(|it| it.name()).collect::<Vec<_>>().join(", ");
        let unknown =
            |name| format!("Unknown workload {name:?}. After the flags, name any of: {names}");
        self.workloads
            .iter()
            .map(|it| Workload::from_str(it, false).map_err(|_| unknown(it)))
            .collect()
    }
}

impl Workload {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// Runs one workload after the other. One that cannot start has no row. Also returns whether all have ended.
async fn measure(
    run: &Arc<Run>,
    workloads: &[Workload],
    terminal: &mut Terminal<'_>,
) -> (Vec<Row>, bool) {
    let (mut rows, mut is_complete) = (Vec::new(), true);
    for &workload in workloads.iter().take_while(|_| !run.is_interrupted()) {
        terminal.note(format!("Measuring {}", workload.name()));
        let count = rows.len();
        let measured = if workload == Workload::Fleet {
            fleet::measure(run, &mut rows).await
        } else if workload == Workload::Watch {
            watch::measure(run).await.map(|it| rows.push(it))
        } else {
            load::measure(run, workload).await.map(|it| rows.push(it))
        };
        for row in &rows[count..] {
            if let Some(error) = &row.first_error {
                terminal.note(format!("  The first of {} errors: {error}", row.errors));
            }
        }
        if let Err(error) = measured {
            let step = if count == rows.len() { "start" } else { "finish" };
            terminal.note(format!("  Cannot {step}: {error}"));
            is_complete = false;
        }
    }
    (rows, is_complete)
}
