//! `tribune watch`: waits for changes and runs a program after each.

mod stream;

use std::time::Duration;

use clap::Args;
use serde_json::{Map, Value};
use tribune_client::blocking::block_on;
use tribune_client::supervisor::Outcome;
use tribune_client::supervisor::signals::{ENDING, STOPPING, Signals};

use super::client::Client;
use super::shell::Shell;
use super::target::Target;
use super::terminal::{Failure, Terminal, Usage};
use crate::log;
use crate::program::ending;
use crate::watch::{self, Plan, PlanError, Step, Watcher};

/// Wait for changes and run a program after each
#[derive(Args, Debug)]
pub(crate) struct Watch {
    /// What to watch: key, keyprefix, services, nodes, service, checks or event.
    #[arg(long = "type", value_name = "string")]
    kind: Option<String>,
    /// For -type=key: the key.
    #[arg(long, value_name = "string")]
    key: Option<String>,
    /// For -type=keyprefix: the prefix of the keys.
    #[arg(long, value_name = "string")]
    prefix: Option<String>,
    /// For -type=service and -type=checks: the name of the service.
    #[arg(long, value_name = "string")]
    service: Option<String>,
    /// For -type=service: only instances with this tag. Can be repeated.
    #[arg(long, value_name = "string")]
    tag: Vec<String>,
    /// For -type=service: only healthy instances.
    #[arg(long, value_name = "bool")]
    passingonly: Option<String>,
    /// For -type=checks: only checks with this status.
    #[arg(long, value_name = "string")]
    state: Option<String>,
    /// For -type=event: only events with this name.
    #[arg(long, value_name = "string")]
    name: Option<String>,
    /// For -type=services, nodes, service and checks: only rows that match this expression.
    #[arg(long, value_name = "filter")]
    filter: Option<String>,
    #[command(flatten)]
    shell: Shell,
    /// Print each change with the old and the new row, as JSON, until interrupted. For all types except
    /// checks and event.
    #[arg(long, conflicts_with_all = ["args", "shell"])]
    stream: bool,
    #[command(flatten)]
    target: Target,
    /// The program. It gets the new state as JSON on its standard input. Without a program, the command
    /// prints the current state and exits.
    #[arg(value_name = "child")]
    args: Vec<String>,
}

impl Watch {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let (plan, program) = (self.plan()?, self.shell.program(&self.args)?);
        if self.kind.as_deref() == Some("event") {
            Client::local(&self.target, terminal)?;
        }
        let (client, node) = Client::reach(&self.target, terminal)?;

        let mut watcher = Watcher::new(client.api.clone(), plan);
        if self.stream {
            // A stream omits what its token may not see.
            if node.is_err()
                && let Step::Failed { error, .. } = block_on(&client.runtime, watcher.step())
            {
                return Err(format!("Error following changes: {error}").into());
            }
            return self.print_changes(&client, terminal);
        }
        block_on(&client.runtime, async {
            let mut signals = Signals::new([]).map_err(|it| format!("Error watching: {it}"))?;
            let mut is_ready = false;
            loop {
                let step = tokio::select! {
                    signal = signals.next_of(&ENDING) => {
                        let killed = Failure::silent(128 + signal.as_raw() as u8);
                        return if STOPPING.contains(&signal) { Ok(()) } else { Err(killed) };
                    }
                    step = watcher.step() => step,
                };
                let change = match step {
                    Step::Changed(change) => change,
                    // A handler waits for its permissions only if the token is known to be valid.
                    Step::Failed { error, .. }
                        if watcher.is_forbidden()
                            && !is_ready
                            && (program.is_none() || node.is_err()) =>
                    {
                        return Err(format!("Error querying Consul agent: {error}").into());
                    }
                    Step::Failed { error, retry } => {
                        let message = watcher.describe_failure(&error, retry);
                        terminal.note(format!("{} [ERROR] watch.watch: {message}", log::now()));
                        continue;
                    }
                };
                if !std::mem::replace(&mut is_ready, true) {
                    tribune_client::systemd::ready().unwrap_or_else(|it| terminal.note(it));
                }
                let Some(program) = &program else {
                    terminal.line(watch::write(&change.value, Some("    ")));
                    return Ok(());
                };
                let failed = |error| format!("Error starting handler: {}", program.explain(&error));
                let mut handler = watch::start(program, &change).map_err(failed)?;
                match handler.attend(&mut signals).await.map_err(failed)? {
                    Outcome::Ended(status) if status.success() => {}
                    Outcome::Ended(status) => {
                        return Err(format!("Error executing handler: {}", ending(status)).into());
                    }
                    Outcome::Interrupted(signal) => {
                        handler.begin_stop(Some(signal), GRACE);
                        // A second request to stop kills the handler.
                        _ = handler.attend(&mut signals).await;
                        return Ok(());
                    }
                }
            }
        })
    }

    fn plan(&self) -> Result<Plan, Failure> {
        let texts = [
            ("type", &self.kind),
            ("key", &self.key),
            ("prefix", &self.prefix),
            ("service", &self.service),
            ("state", &self.state),
            ("name", &self.name),
            ("filter", &self.filter),
        ];
        let mut params = Map::new();
        for (name, text) in texts {
            if let Some(text) = text.as_ref().filter(|it| !it.is_empty()) {
                params.insert(name.to_owned(), text.clone().into());
            }
        }
        if !self.tag.is_empty() {
            params.insert("tag".to_owned(), self.tag.clone().into());
        }
        if let Some(text) = self.passingonly.as_ref().filter(|it| !it.is_empty()) {
            let flag = super::shim::boolean(text).ok_or_else(|| {
                format!(
                    "Failed to parse passingonly flag: strconv.ParseBool: parsing {text:?}: \
                     invalid syntax"
                )
            })?;
            params.insert("passingonly".to_owned(), Value::Bool(flag));
        }
        Plan::parse(params).map_err(|error| match error {
            PlanError::NoType => Failure::new(error.to_string()).with_usage(Usage::Err),
            PlanError::Type(..)
            | PlanError::UnknownType(_)
            | PlanError::Mesh(_)
            | PlanError::Missing(_)
            | PlanError::ServiceAndState
            | PlanError::Stray(_) => Failure::new(error.to_string()),
        })
    }
}

/// How long a handler may run after the watch was stopped.
const GRACE: Duration = Duration::from_secs(30);
