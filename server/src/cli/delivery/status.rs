//! `tribune delivery status`.

use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;
use tokio::time::sleep;
use tribune_base::duration;
use tribune_client::ApiClient;
use tribune_client::blocking::block_on;
use tribune_delivery::deployment::Soak;
use tribune_delivery::report::{self, Instance, Reports, State};

use crate::cli::client::Client;
use crate::cli::format::{Format, print_json};
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal, Usage};

/// List the instances that run with -report, or wait until all have the current keys
#[derive(Args, Debug)]
pub(crate) struct Status {
    /// Wait until all have applied the current keys, and have shown for 17s that they live. The exit code is 2 if one fails with them, or if the time is up.
    #[arg(long)]
    wait: bool,
    /// How long to wait, besides those 17s.
    #[arg(long, requires = "wait", value_name = "duration", default_value = "5m", value_parser = duration::parse)]
    timeout: Duration,
    /// The fewest instances to wait for.
    #[arg(long, requires = "wait", value_name = "number", default_value_t = 1)]
    instances: usize,
    #[command(flatten)]
    format: Format,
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
        let mut reports = Reports::new(&client.api, &self.name);
        let outcome = if self.wait {
            block_on(&client.runtime, self.wait_for(&mut reports, &client.api, terminal))
        } else {
            block_on(&client.runtime, reports.update(true)).map(Ok)
        };
        let outcome = outcome.map_err(|error| format!("Error reading the reports: {error}"))?;
        if self.format.is_json() {
            let instance = |it: &Instance| {
                let ((state, reason), report) = (state(it), &it.report);
                json!({ "Instance": it.id, "State": state, "Index": report.index, "Version": report.version, "Reason": reason })
            };
            print_json(&Vec::from_iter(reports.all().map(instance)), terminal);
        } else {
            let row = |it: &Instance| {
                let ((state, reason), index) = (state(it), it.report.index.to_string());
                [&it.id, state, &index, &it.report.version, reason].map(str::to_owned).to_vec()
            };
            terminal.table(
                &["Instance", "State", "Index", "Version", "Reason"],
                reports.all().map(row),
            );
        }
        outcome.map_err(|it| Failure { code: 2, ..it.into() })
    }

    /// The inner error says why the instances do not have the keys.
    async fn wait_for(
        &self,
        reports: &mut Reports,
        api: &ApiClient,
        terminal: &mut Terminal<'_>,
    ) -> Result<Result<(), String>, report::Failure> {
        let (start, mut soak) = (Instant::now(), Soak::new(Duration::ZERO, report::EXPIRY));
        let (mut is_whole, mut has_explained) = (true, false);
        loop {
            let read = async { reports.update(is_whole).await.and(report::leader(api).await) };
            is_whole = match read.await {
                Ok(leader) => match self.outcome(reports, &mut soak, &leader, start.elapsed()) {
                    Some(outcome) if is_whole => return Ok(outcome),
                    outcome => outcome.is_some(),
                },
                Err(report::Failure::Outage(_)) if start.elapsed() < self.timeout => {
                    soak.reset();
                    true
                }
                Err(error) => return Err(error),
            };
            if soak.since().is_some() && !std::mem::replace(&mut has_explained, true) {
                let time = duration::format(report::EXPIRY);
                terminal.note(format!("All have the keys. Watching for {time} whether they live"));
            }
            sleep(Duration::from_millis(200).max(api.retry_after().min(self.timeout))).await;
        }
    }

    /// `None` while waiting can change it.
    fn outcome(
        &self,
        reports: &Reports,
        soak: &mut Soak,
        leader: &str,
        now: Duration,
    ) -> Option<Result<(), String>> {
        if let Some(failed) = reports.all().find(|it| it.failure().is_some()) {
            return Some(Err(format!("{} has failed with the current keys", failed.id)));
        }
        let done = reports.all().filter(|it| it.has_applied()).count();
        let wanted = self.instances.max(reports.all().count());
        if done < wanted {
            soak.reset();
        } else if soak.observe(reports.sessions(), leader, now) {
            return Some(Ok(()));
        }
        match soak.since() {
            Some(since) => (self.timeout.max(FIRST_READING_MAX) < since)
                .then(|| Err("The time is up: instances keep ending".to_owned())),
            None => (self.timeout <= now)
                .then(|| Err(format!("The time is up: {done} of {wanted} have the current keys"))),
        }
    }
}

/// Also with a shorter timeout, instances that have the keys from the start get their soak.
const FIRST_READING_MAX: Duration = Duration::from_secs(10);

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
