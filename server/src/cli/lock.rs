//! `tribune lock`

pub(super) mod contender;
pub(super) mod resource;

use std::process::ExitStatus;
use std::time::Duration;

use clap::{ArgAction, Args};
use signal_hook::consts::SIGTERM;
use signal_hook::low_level::emulate_default_handler;
use tribune_base::duration;
use tribune_client::blocking::block_on;

use super::client::Client;
use super::shell::Shell;
use super::target::Target;
use super::terminal::{Failure, Terminal};
use crate::program::{Program, ending, exit_code};
use contender::{Cause, Contender, Timing};
use resource::{LOCK_KEY, Resource, Semaphore};

/// Run a command while holding a lock or a semaphore
#[derive(Args, Debug)]
pub(crate) struct Lock {
    /// If the command fails, exit with 2 instead of its code, or with =false, with 0. A lost lock never gives 0.
    #[arg(long, value_name = "bool", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", action = ArgAction::Set)]
    child_exit_code: Option<bool>,
    /// How often a failed read of the lock is repeated, a second apart, before the lock counts as lost.
    #[arg(long, default_value_t = 3, value_name = "int")]
    monitor_retry: u32,
    /// How many commands may run at the same time. More than one makes the lock a semaphore.
    #[arg(long = "n", default_value_t = 1, value_name = "int")]
    limit: isize,
    /// The name of the session. The default has the name of the program.
    #[arg(long, value_name = "string")]
    name: Option<String>,
    /// Pass the standard input to the command.
    #[arg(long)]
    pass_stdin: bool,
    #[command(flatten)]
    shell: Shell,
    /// How long to wait for the lock. The default, 0, is no limit.
    #[arg(long, value_name = "duration", value_parser = duration::parse)]
    timeout: Option<Duration>,
    /// The former name of -timeout.
    #[arg(long = "try", conflicts_with = "timeout", value_name = "duration", value_parser = duration::parse)]
    try_for: Option<Duration>,
    #[command(flatten)]
    timing: Timing,
    /// Print each step.
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    target: Target,
    /// The prefix of the lock's keys.
    #[arg(value_name = "prefix")]
    prefix: Option<String>,
    /// The command. If the lock is lost, it gets SIGTERM, and SIGKILL up to 5s later.
    #[arg(value_name = "child")]
    args: Vec<String>,
}

impl Lock {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let Ok(limit @ 1..) = usize::try_from(self.limit) else {
            return Err(Failure::new("Lock holder limit must be positive"));
        };
        let (prefix, args) = (
            self.prefix.as_deref().unwrap_or_default().trim_matches('/'),
            after_dashes(&self.args),
        );
        let Some(program) = self.shell.program(args)?.filter(|_| !prefix.is_empty()) else {
            return Err(Failure::new("Key prefix and child command must be specified"));
        };
        let (client, _) = Client::reach(&self.target, terminal)?;
        let resource = if limit == 1 {
            self.trace(terminal, &format!("Setting up lock at path: {prefix}/{LOCK_KEY}"));
            Resource::Lock(format!("{prefix}/{LOCK_KEY}"))
        } else {
            self.trace(
                terminal,
                &format!("Setting up semaphore (limit {limit}) at prefix: {prefix}"),
            );
            Resource::Semaphore(Semaphore { prefix: prefix.to_owned(), limit })
        };
        let default_name = || format!("Tribune lock for '{}' at '{prefix}'", public_name(&args[0]));
        let name = self.name.clone().unwrap_or_else(default_name);
        block_on(&client.runtime, async {
            let mut contender = Contender::new(&client.api, resource, name, self.timing).await?;
            tribune_client::systemd::ready().unwrap_or_else(|it| terminal.note(it));
            let result = self.run_locked(&mut contender, &program, terminal).await;
            let left = contender.leave().await;
            let (cause, status) = result?;
            let outcome = self.outcome(status, terminal).and(left);
            if matches!(cause, Cause::Interrupted)
                && outcome.as_ref().is_err_and(|it| i32::from(it.code) == 128 + SIGTERM)
            {
                // A shell shows the same code, but systemd counts only the signal as a clean stop.
                _ = emulate_default_handler(SIGTERM);
            }
            outcome.inspect(|()| self.trace(terminal, "Cleanup succeeded"))
        })
    }

    async fn run_locked(
        &self,
        contender: &mut Contender,
        program: &Program,
        terminal: &mut Terminal<'_>,
    ) -> Result<(Cause, ExitStatus), Failure> {
        self.trace(terminal, "Attempting lock acquisition");
        let token =
            contender.acquire(self.timeout.or(self.try_for).filter(|it| !it.is_zero())).await?;
        self.trace(terminal, "Starting handler");
        let (cause, status) =
            contender.run(program, self.pass_stdin, token, self.monitor_retry).await?;
        match &cause {
            Cause::Finished => self.trace(terminal, "Child terminated, releasing lock"),
            Cause::Interrupted => self.trace(terminal, "Shutdown triggered, child terminated"),
            Cause::Lost(why) => {
                let code = if self.child_exit_code == Some(true) { 2 } else { 1 };
                return Err(Failure {
                    code,
                    ..format!("Lock lost, child terminated: {why}").into()
                });
            }
        }
        Ok((cause, status))
    }

    /// The result of this command if its program has ended so.
    fn outcome(&self, status: ExitStatus, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if status.success() {
            return Ok(());
        }
        terminal.note(format!("Error running handler: {}", ending(status)));
        match self.child_exit_code {
            None => Err(Failure::silent(exit_code(status))),
            Some(true) => Err(Failure::silent(2)),
            Some(false) => Ok(()),
        }
    }

    fn trace(&self, terminal: &mut Terminal<'_>, step: &str) {
        if self.verbose {
            terminal.line(step);
        }
    }
}

/// The program with which a line begins. Its arguments and variables may be secrets.
fn public_name(line: &str) -> &str {
    let is_path = |word: &&str| word.chars().all(|it| it.is_alphanumeric() || "/._-".contains(it));
    line.split_whitespace().next().filter(is_path).unwrap_or("sh")
}

/// The words of a command, which may follow `--`.
pub(super) fn after_dashes(args: &[String]) -> &[String] {
    args.strip_prefix(&["--".to_owned()]).unwrap_or(args)
}
