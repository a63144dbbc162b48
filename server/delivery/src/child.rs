//! The processes that users name: checks, commands and the program.

use std::ffi::OsStr;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group};
use tokio::time::{sleep, timeout};
use tribune_client::program::{Program, ending};
use tribune_io::tail::{self, Tail};

use crate::template::Environment;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Command {
    /// Not empty. A single one with spaces is a line for `sh`.
    pub(crate) words: Vec<String>,
    /// Zero: none.
    pub(crate) timeout: Duration,
    pub(crate) environment: Environment,
}

impl Command {
    fn is_line(&self) -> bool {
        matches!(&self.words[..], [line] if line.contains(char::is_whitespace))
    }

    /// `file` replaces `{}`. The shell gets it as an argument, so that it needs no quoting.
    pub(crate) fn prepare(&self, file: Option<&Path>) -> std::process::Command {
        let mut command;
        if self.is_line() {
            let line = match file {
                Some(_) => self.words[0]
                    .replace("\"{}\"", "{}")
                    .replace("'{}'", "{}")
                    .replace("{}", "\"$1\""),
                None => self.words[0].clone(),
            };
            command = std::process::Command::new("/bin/sh");
            command.args(["-c", &line, "sh"]).args(file);
        } else {
            let file = file.map_or_else(|| "{}".into(), Path::to_string_lossy);
            command = std::process::Command::new(&self.words[0]);
            command.args(self.words[1..].iter().map(|it| it.replace("{}", &file)));
        }
        // A program is found by our own `PATH`, also if it gets none.
        if !self.environment.contains_key(OsStr::new("PATH"))
            && let Some(found) = find(command.get_program())
        {
            let mut direct = std::process::Command::new(found);
            direct.args(command.get_args());
            command = direct;
        }
        command.env_clear().envs(&self.environment);
        command
    }

    pub(crate) fn explain(&self, error: &io::Error) -> String {
        let program = if self.is_line() { "/bin/sh" } else { &self.words[0] };
        Program::Words(vec![program.to_owned()]).explain(error)
    }

    /// Runs a command to its end, with our own output.
    pub(crate) async fn run(&self) -> Result<(), String> {
        let mut child = self.spawn(self.prepare(None))?;
        self.finish(child.process.wait()).await
    }

    /// Runs a check of `file`. The error has the end of its output.
    pub(crate) async fn check(&self, file: &Path) -> Result<(), String> {
        let (pipe, writer) = tail::pipe().map_err(|it| self.explain(&it))?;
        let mut command = self.prepare(Some(file));
        command.stdout(writer.try_clone().map_err(|it| self.explain(&it))?).stderr(writer);
        let (mut child, mut output) = (self.spawn(command)?, Tail::new(2 << 10));
        let ended = self.finish(output.follow(&mut child.process, pipe)).await;
        ended.map_err(|it| format!("{it}\n{}", output.into_output()).trim_end().to_owned())
    }

    fn spawn(&self, mut command: std::process::Command) -> Result<Child, String> {
        command.stdin(Stdio::null());
        Child::spawn(command, true, true).map_err(|it| self.explain(&it))
    }

    async fn finish(
        &self,
        end: impl Future<Output = io::Result<ExitStatus>>,
    ) -> Result<(), String> {
        let limit = if self.timeout.is_zero() { Duration::MAX } else { self.timeout };
        let why = match timeout(limit, end).await {
            Ok(Ok(status)) if status.success() => return Ok(()),
            Ok(Ok(status)) => ending(status),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("not finished after {}", tribune_base::duration::format(limit)),
        };
        Err(format!("`{}`: {why}", self.words.join(" ")))
    }

    /// Starts the program. It leads a process group, unless that would cut it off from the terminal.
    pub(crate) fn start(&self) -> Result<Child, String> {
        let has_group = !io::stdin().is_terminal() || self.is_line();
        Child::spawn(self.prepare(None), has_group, self.is_line()).map_err(|it| self.explain(&it))
    }
}

fn find(program: &OsStr) -> Option<std::path::PathBuf> {
    let folders =
        std::env::var_os("PATH").filter(|_| !program.as_encoded_bytes().contains(&b'/'))?;
    std::env::split_paths(&folders).map(|it| it.join(program)).find(|it| it.is_file())
}

/// A process. If it still runs when the value is dropped, it is killed with its group.
#[derive(Debug)]
pub(crate) struct Child {
    process: tokio::process::Child,
    id: Pid,
    has_group: bool,
    /// Whether it passes no signal on to the processes that do the work.
    is_shell: bool,
}

impl Child {
    fn spawn(command: std::process::Command, has_group: bool, is_shell: bool) -> io::Result<Self> {
        let mut command = tokio::process::Command::from(command);
        if has_group {
            command.process_group(0);
        }
        let process = command.spawn()?;
        let id = process.id().and_then(|it| Pid::from_raw(it.cast_signed()));
        Ok(Self { process, id: id.expect("a new process has an id"), has_group, is_shell })
    }

    /// Cancel safe.
    pub(crate) async fn wait(&mut self) -> ExitStatus {
        self.process.wait().await.expect("only this value waits for the process")
    }

    /// Waits until the group is empty too, so that its ports are free. No event reports that. Cancel safe.
    pub(crate) async fn wait_for_all(&mut self) {
        self.wait().await;
        while self.has_group && test_kill_process_group(self.id).is_ok() {
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// A server tells its own workers, so only a shell's group gets the signal.
    pub(crate) fn signal(&self, signal: Signal) {
        if self.is_shell {
            self.signal_all(signal);
        } else if self.process.id().is_some() {
            _ = kill_process(self.id, signal);
        }
    }

    /// The signal fails if the processes have ended.
    pub(crate) fn signal_all(&self, signal: Signal) {
        if self.has_group {
            _ = kill_process_group(self.id, signal);
        } else if self.process.id().is_some() {
            _ = kill_process(self.id, signal);
        }
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        if self.process.id().is_some() {
            self.signal_all(Signal::KILL);
        }
    }
}

/// The exit code that a shell would report.
pub(crate) fn code(status: ExitStatus) -> u8 {
    status.code().or_else(|| status.signal().map(|it| 128 + it)).unwrap_or(1) as u8
}
