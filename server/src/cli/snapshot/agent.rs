//! `tribune snapshot agent`

use std::io;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use serde_json::Value;
use tribune_base::duration;
use tribune_io::backup::file::Schedule;
use tribune_io::clock;

use super::{connect, download};
use crate::cli::client::{Client, Reply};
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

/// Save backups in a directory at regular intervals, and delete old ones
#[derive(Args, Debug)]
pub(crate) struct Agent {
    /// The time between two backups. With 0, save one backup and exit.
    #[arg(long, default_value = Schedule::INTERVAL, value_parser = duration::parse, value_name = "duration")]
    interval: Duration,
    /// How many backups to keep. With 0, keep all.
    #[arg(long, default_value_t = Schedule::RETAIN, value_name = "int")]
    retain: usize,
    /// The directory for the backups.
    #[arg(long, default_value = ".", value_name = "path")]
    local_path: PathBuf,
    /// Exit after this many failures in a row. With 0, never.
    #[arg(long, default_value_t = 3, value_name = "int")]
    max_failures: u64,
    #[command(flatten)]
    target: Target,
}

impl Agent {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let (client, mut failures) = (connect(&self.target, terminal)?, 0);
        loop {
            match self.save_when_due(&client, terminal) {
                Ok(()) if self.interval.is_zero() => return Ok(()),
                Ok(()) => failures = 0,
                Err(error) => {
                    terminal.note_with_hint(&format!("Error saving snapshot: {error}"));
                    failures += 1;
                    if self.interval.is_zero() || failures == self.max_failures {
                        return Err(Failure::silent(1));
                    }
                    sleep(self.interval.min(Schedule::RETRY_MAX).max(client.api.retry_after()));
                }
            }
        }
    }

    fn save_when_due(&self, client: &Client, terminal: &mut Terminal<'_>) -> io::Result<()> {
        let (directory, datacenter) = (self.local_path.clone(), self.datacenter(client)?);
        let schedule =
            Schedule { directory, datacenter, interval: self.interval, retain: self.retain };
        let remaining = schedule.remaining(clock::wall());
        if !remaining.is_zero() {
            terminal.line(format!("The next backup is due at {}", clock::wall() + remaining));
            sleep(remaining);
        }
        let warn = |text| terminal.note(format!("Warning: {text}."));
        let query = [("interval", &*duration::format(self.interval))];
        let (path, meta) =
            schedule.save(clock::wall(), |file| download(client, &query, file), warn)?;
        terminal.line(format!("Saved and verified {} to index {}", path.display(), meta.index));
        Ok(())
    }

    fn datacenter(&self, client: &Client) -> io::Result<String> {
        if let Some(name) = &self.target.datacenter {
            return Ok(name.clone());
        }
        let get = |path| client.get(path, &[]).and_then(Reply::json::<Value>);
        let name = match get("/v1/agent/self") {
            // This list needs no permission, and begins with the own datacenter.
            Err(error) if error.is_forbidden() => {
                get("/v1/catalog/datacenters").map(|it| it[0].clone())
            }
            facts => facts.map(|it| it["Config"]["Datacenter"].clone()),
        };
        let name = name.map_err(io::Error::other)?.as_str().map(str::to_owned);
        name.ok_or_else(|| io::Error::other("the agent names no datacenter"))
    }
}
