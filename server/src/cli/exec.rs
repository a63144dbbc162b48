//! `tribune exec`. [`crate::remote_exec`] has the protocol.
//!
//! `consul exec` works with Tribune's agents too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use hyper::Method;
use serde_json::json;
use tokio::time::{sleep, timeout};
use tribune_api::event::REMOTE_EXEC;
use tribune_base::{duration, json};
use tribune_client::blocking::block_on;

use super::client::Client;
use super::event::Recipients;
use super::shell::Shell;
use super::target::Target;
use super::terminal::{Failure, Terminal, Usage};
use crate::client::follow::BlockingQuery;
use crate::client::session::{Session, Settings};
use crate::client::{RequestError, kv};
use crate::program::Program;
use crate::remote_exec::{Announcement, Job};
use crate::signal::StopSignals;

/// Run a command on the nodes whose agents allow remote execution
#[derive(Args, Debug)]
pub(crate) struct Exec {
    #[command(flatten)]
    recipients: Recipients,
    /// The prefix of the keys for the command and its output.
    #[arg(long, default_value = "_rexec", value_name = "string")]
    prefix: String,
    #[command(flatten)]
    shell: Shell,
    /// Also print which nodes have received the command.
    #[arg(long)]
    verbose: bool,
    /// Exit when no node has responded for this long.
    #[arg(long, default_value = "2s", value_name = "duration", value_parser = duration::parse)]
    wait: Duration,
    /// A pause between storing the command and announcing it. Tribune's agents need none.
    #[arg(long, default_value = "0s", value_name = "duration", value_parser = duration::parse)]
    wait_repl: Duration,
    #[command(flatten)]
    target: Target,
    /// The command, or "-" for a script on the standard input.
    #[arg(value_name = "command")]
    args: Vec<String>,
}

/// What a node has responded so far.
#[derive(Debug, Default)]
struct Response {
    /// The output after the last complete line.
    rest: Vec<u8>,
    exit_code: Option<String>,
}

impl Exec {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let (job, filters) = (self.job(terminal)?, self.recipients.query()?);
        let (Client { api, runtime, .. }, _) = Client::reach(&self.target, terminal)?;
        let responses = block_on(&runtime, async {
            let (name, lock_delay) = ("Remote Exec".to_owned(), Duration::ZERO);
            let settings = Settings { name, ttl: TTL, lock_delay, deletes_keys: true };
            let session = Session::create(&api, &settings).await.map_err(|it| it.to_string())?;
            let mut signals = StopSignals::new().map_err(|it| it.to_string())?;
            let result = tokio::select! {
                biased;
                _ = signals.next() => Err("interrupted".to_owned()),
                why = session.keep_alive() => Err(why.to_owned()),
                it = self.execute(&session, &job, &filters, terminal) => it.map_err(|it| it.to_string()),
            };
            // If this fails, the session ends after its TTL.
            _ = timeout(TTL, session.destroy()).await;
            result
        });
        let responses = responses.map_err(|why| format!("Remote execution failed: {why}"))?;
        let completed = responses.values().filter(|it| it.exit_code.is_some()).count();
        terminal
            .line(format!("{completed} / {} node(s) completed / acknowledged", responses.len()));
        if responses.is_empty() {
            let why =
                "No node responded. Agents run commands only with disable_remote_exec = false.";
            return Err(Failure { code: 2, ..Failure::new(why) });
        }
        let succeeded = responses.values().all(|it| it.exit_code.as_deref() == Some("0"));
        if succeeded { Ok(()) } else { Err(Failure::silent(2)) }
    }

    fn job(&self, terminal: &mut Terminal<'_>) -> Result<Job, Failure> {
        if self.wait.is_zero() {
            return Err(Failure::new("The wait time must be positive"));
        }
        let mut job = Job { wait: self.wait.as_nanos() as u64, ..Job::default() };
        match self.shell.program(&self.args)? {
            Some(_) if self.args == ["-"] => job.script = Some(json::base64(&terminal.data("-")?)),
            Some(Program::Shell(line)) => job.command = Some(line),
            Some(Program::Words(words)) => job.args = Some(words),
            None => {
                return Err(
                    Failure::new("Must specify a command to execute").with_usage(Usage::Err)
                );
            }
        }
        Ok(job)
    }

    /// Announces the job, and prints the responses until no more arrive. Returns them by node.
    async fn execute(
        &self,
        session: &Session,
        job: &Job,
        filters: &[(&str, &str)],
        terminal: &mut Terminal<'_>,
    ) -> Result<BTreeMap<String, Response>, RequestError> {
        let api = &session.api;
        let announcement =
            Announcement { prefix: self.prefix.clone(), session: session.id.clone() };
        announcement.write(api, "job", json!(job).to_string()).await?;
        sleep(self.wait_repl).await;
        let (fire, payload) =
            (format!("/v1/event/fire/{REMOTE_EXEC}"), json!(announcement).to_string());
        api.request(&Method::PUT, &fire, filters, payload.into()).await?.ok()?;

        let (prefix, mut responses, mut seen) =
            (announcement.key(""), BTreeMap::new(), BTreeSet::new());
        let mut changes = BlockingQuery::new(api, &kv::path(&prefix), &[("keys", "")]);
        changes.wait = self.wait;
        loop {
            let round = async {
                let has_waited = changes.index != 0;
                let mut keys: Vec<String> = changes.next().await?.json()?;
                keys.retain(|it| !seen.contains(it));
                keys.sort_by_key(|it| it.ends_with("/exit"));
                for key in &keys {
                    if let Some((node, name)) =
                        key.strip_prefix(&prefix).and_then(|it| it.split_once('/'))
                    {
                        let response: &mut Response = responses.entry(node.to_owned()).or_default();
                        if name != "ack" {
                            let value =
                                api.read_key(key).await?.map(|it| it.value()).unwrap_or_default();
                            response.print(node, name, &value, terminal);
                        } else if self.verbose {
                            terminal.line(format!("==> {node}: acknowledged"));
                        }
                    }
                    seen.insert(key.clone());
                }
                Ok::<_, RequestError>(has_waited && keys.is_empty())
            };
            match round.await {
                Ok(true) => return Ok(responses),
                Ok(false) => {}
                // A long failure ends the session, and with it the command.
                Err(error) if error.is_transient() => _ = changes.fail(),
                Err(error) => return Err(error),
            }
        }
    }
}

impl Response {
    /// Prints the node's key `name`. A line of output can span several keys.
    fn print(&mut self, node: &str, name: &str, value: &[u8], terminal: &mut Terminal<'_>) {
        let end = if name == "exit" {
            self.exit_code = Some(String::from_utf8_lossy(value).into_owned());
            self.rest.len()
        } else {
            self.rest.extend(value);
            self.rest.iter().rposition(|it| *it == b'\n').map_or(0, |it| it + 1)
        };
        for line in String::from_utf8_lossy(self.rest.drain(..end).as_slice()).lines() {
            terminal.line(format!("    {node}: {line}"));
        }
        if let Some(code) = &self.exit_code {
            terminal.line(format!("==> {node}: finished with exit code {code}"));
        }
    }
}

const TTL: Duration = Duration::from_secs(15);
