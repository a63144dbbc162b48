//! `tribune debug`: records an agent for a while, and saves everything in one bundle.

mod bundle;
mod profile;

use std::io::Write as _;
use std::time::Duration;

use bytes::Bytes;
use clap::{ArgAction, Args};
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use tribune_base::duration;
use tribune_client::blocking::block_on;
use tribune_io::clock;

use super::client::{Client, Reply};
use super::target::Target;
use super::terminal::{Failure, Terminal};
use crate::client::ApiClient;
use crate::signal::StopSignals;
use bundle::Bundle;
use profile::Profile;

/// Record the state, metrics, log and CPU profile of an agent in a bundle without secrets
#[derive(Args, Debug)]
pub(crate) struct Capture {
    /// Record only this part. Can be repeated.
    #[arg(long, value_name = "part", value_parser = PARTS)]
    capture: Vec<String>,
    /// How long to record. An interrupt ends the recording earlier.
    #[arg(long, value_name = "duration", default_value = "2m", value_parser = duration::parse)]
    duration: Duration,
    /// The time between two samples of the metrics.
    #[arg(long, value_name = "duration", default_value = "10s", value_parser = duration::parse)]
    interval: Duration,
    /// The name of the bundle, without .tar.gz. The default contains the time.
    #[arg(long, value_name = "path")]
    output: Option<String>,
    /// Compress the bundle. With -archive=false, it stays a directory.
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "true", default_missing_value = "true")]
    archive: bool,
    #[command(flatten)]
    target: Target,
    #[arg(hide = true)]
    args: Vec<String>,
}

impl Capture {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if !self.args.is_empty() {
            return Err(Failure::new("debug: Too many arguments provided, expected 0"));
        }
        if self.interval.min(self.duration).as_secs() == 0 {
            return Err(Failure::new("-duration and -interval must be at least 1s"));
        }
        Client::local(&self.target, terminal)?;
        let (client, node) = Client::connect(&self.target, terminal)?;
        let started = clock::wall();
        let name =
            self.output.clone().unwrap_or_else(|| format!("tribune-debug-{}", started.0 / 1_000));
        let failed = |error| format!("Error writing the bundle {name}: {error}");
        let bundle = Bundle::create(name.as_ref()).map_err(failed)?;
        terminal.line(format!("Recording {node} for {}...", duration::format(self.duration)));
        block_on(&client.runtime, self.record(&client.api, &bundle)).map_err(failed)?;
        let errors = bundle.errors();
        errors.iter().for_each(|it| terminal.note(format!("Missing or incomplete: {it}")));
        let index = json!({
            "Node": node, "Started": started.to_string(), "Ended": clock::wall().to_string(), "Errors": errors,
        });
        bundle.add("index.json", Ok(format!("{index:#}\n").into()));
        let path = bundle.finish(self.archive).map_err(failed)?;
        terminal.line(format!("Saved debug archive: {}", path.display()));
        Ok(())
    }

    /// A part that fails does not end the recording, because bundles are most needed when things fail.
    async fn record(&self, api: &ApiClient, bundle: &Bundle) -> std::io::Result<()> {
        let mut signals = StopSignals::new()?;
        let profile =
            if self.wants("pprof") { Some(start_profile(api, bundle).await) } else { None };
        let endless = async {
            tokio::join!(self.follow_log(api, bundle), self.sample(api, bundle));
        };
        let state = async {
            for (_, file, path, parameter) in STATE.iter().filter(|it| self.wants(it.0)) {
                bundle.add(file, get(api, path, (parameter, "1")).await);
            }
        };
        tokio::select! {
            biased;
            _ = signals.next() => {}
            () = endless => {}
            _ = async { tokio::join!(state, sleep(self.duration)) } => {}
        }
        if let Some(profile) = profile {
            bundle.add("profile.txt", profile.and_then(Profile::finish));
        }
        Ok(())
    }

    async fn follow_log(&self, api: &ApiClient, bundle: &Bundle) {
        if !self.wants("logs") {
            return;
        }
        let following = async {
            let mut file = bundle.create_file(LOG).map_err(|it| it.to_string())?;
            let lines =
                api.follow("/v1/agent/monitor", &[("loglevel", "debug")], |it| file.write_all(it));
            lines.await.map_err(|it| it.to_string())?;
            Err("the log has ended early".to_owned())
        };
        bundle.add(LOG, following.await);
    }

    async fn sample(&self, api: &ApiClient, bundle: &Bundle) {
        loop {
            let (second, next) = (clock::wall().0 / 1_000, sleep(self.interval));
            for format in ["json", "prometheus"].into_iter().filter(|_| self.wants("metrics")) {
                let metrics = get(api, "/v1/agent/metrics", ("format", format)).await;
                bundle.add(&format!("metrics-{second}.{format}"), metrics);
            }
            next.await;
        }
    }

    fn wants(&self, part: &str) -> bool {
        self.capture.is_empty() || self.capture.iter().any(|it| it == part)
    }
}

async fn start_profile(api: &ApiClient, bundle: &Bundle) -> Result<Profile, String> {
    let host = get(api, "/v1/agent/host", ("pretty", "")).await?;
    let host: Value = serde_json::from_slice(&host).map_err(|it| it.to_string())?;
    Profile::start(&host["Process"], bundle.path("perf.data"))
}

async fn get(api: &ApiClient, path: &str, parameter: (&str, &str)) -> Result<Bytes, String> {
    let query = [parameter, ("pretty", "")];
    let reply = timeout(REQUEST_MAX, api.request(&Method::GET, path, &query, Bytes::new())).await;
    let reply = reply.map_err(|_| "the agent did not answer in time")?.and_then(Reply::ok);
    reply.map(|it| it.body).map_err(|it| it.to_string())
}

const PARTS: [&str; 7] = ["agent", "host", "members", "cluster", "metrics", "logs", "pprof"];

/// What is recorded once: the part, the file, the path and a parameter. Only the last one needs a leader.
const STATE: [(&str, &str, &str, &str); 7] = [
    ("agent", "agent.json", "/v1/agent/self", "pretty"),
    ("host", "host.json", "/v1/agent/host", "pretty"),
    ("members", "members.json", "/v1/agent/members", "pretty"),
    ("members", "members-wan.json", "/v1/agent/members", "wan"),
    ("cluster", "diagnosis.json", "/v1/operator/diagnose", "pretty"),
    ("cluster", "raft.json", "/v1/operator/raft/configuration", "stale"),
    ("cluster", "autopilot.json", "/v1/operator/autopilot/state", "pretty"),
];

const LOG: &str = "agent.log";

const REQUEST_MAX: Duration = Duration::from_secs(10);
