//! `tribune delivery status`.

use std::time::{Duration, Instant};

use clap::Args;
use tribune_base::duration;
use tribune_client::blocking::block_on;
use tribune_delivery::report::{self, Instance, Reports, State};

use crate::cli::client::Client;
use crate::cli::table;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal, Usage};

/// List the instances that run with -report, or wait until all have the current keys
#[derive(Args, Debug)]
pub(crate) struct Status {
    /// Wait until all have applied the current keys. The exit code is 2 if one fails with them, or if the time is up.
    #[arg(long)]
    wait: bool,
    /// How long to wait.
    #[arg(long, value_name = "duration", default_value = "5m", value_parser = duration::parse)]
    timeout: Duration,
    /// The fewest instances to wait for.
    #[arg(long, value_name = "number", default_value_t = 1)]
    instances: usize,
    #[command(flatten)]
    target: Target,
    /// The name of the application.
    #[arg(value_name = "name", default_value = "", hide_default_value = true)]
    name: String,
}

impl Status {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if self.name.is_empty() {
            return Err(Failure::new("Application name must be specified").with_usage(Usage::Err));
        }
        let client = Client::new(&self.target, terminal)
            .map_err(|error| format!("Error connecting to Consul agent: {error}"))?;
        let (start, mut reports, mut is_whole) =
            (Instant::now(), Reports::new(&client.api, &self.name), true);
        loop {
            let is_last = !self.wait || self.timeout <= start.elapsed();
            let read = block_on(&client.runtime, reports.update(is_whole || is_last));
            let all: Vec<_> = reports.all().collect();
            is_whole = match read.map(|()| self.verdict(&all).is_some()) {
                Ok(has_verdict) if is_last || has_verdict && is_whole => {
                    return self.show(&all, terminal);
                }
                Ok(has_verdict) => has_verdict,
                Err(error) if is_last || matches!(error, report::Failure::Refusal(_)) => {
                    return Err(format!("Error reading the reports: {error}").into());
                }
                Err(_) => true,
            };
            std::thread::sleep(
                Duration::from_millis(200).max(client.api.retry_after().min(self.timeout)),
            );
        }
    }

    /// `None` while waiting can change it.
    fn verdict(&self, all: &[&Instance]) -> Option<Result<(), String>> {
        if let Some(failed) = all.iter().find(|it| it.failure().is_some()) {
            return Some(Err(format!("{} has failed with the current keys", failed.id)));
        }
        let is_done = self.instances <= all.len() && all.iter().all(|it| it.has_applied());
        is_done.then_some(Ok(()))
    }

    fn show(&self, all: &[&Instance], terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let row = |it: &&Instance| {
            let ((state, reason), index) = (state(it), it.report.index.to_string());
            [&it.id, state, &index, &it.report.version, reason].map(str::to_owned).to_vec()
        };
        let titles = ["Instance", "State", "Index", "Version", "Reason"];
        terminal.line(table::titled(&titles, all.iter().map(row)));
        if !self.wait {
            return Ok(());
        }
        let (done, wanted) =
            (all.iter().filter(|it| it.has_applied()), self.instances.max(all.len()));
        let late =
            || Err(format!("The time is up: {} of {wanted} have the current keys", done.count()));
        self.verdict(all).unwrap_or_else(late).map_err(|it| Failure { code: 2, ..it.into() })
    }
}

/// The word for the state, and its reason.
fn state(instance: &Instance) -> (&'static str, &str) {
    match &instance.report.state {
        _ if !instance.is_current => ("behind", ""),
        State::Applied => ("applied", ""),
        State::Pending => ("pending", ""),
        State::Waiting(reason) => ("waiting", reason),
        State::Failed(reason) => ("failed", reason),
    }
}
