//! The processes that users name: checks, commands and the program.

use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use tokio::time::timeout;
use tribune_client::program::{Program, ending};
use tribune_client::supervisor::{ProcessGroup, Terms, input};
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
    pub(crate) fn is_line(&self) -> bool {
        matches!(&self.words[..], [line] if line.contains(char::is_whitespace))
    }

    fn program(&self) -> &str {
        if self.is_line() { "/bin/sh" } else { &self.words[0] }
    }

    /// `file` replaces `{}`. The shell gets it as an argument, so that it needs no quoting.
    pub(crate) fn prepare(&self, file: Option<&Path>) -> std::process::Command {
        // A program is found by our own `PATH`, also if it gets none.
        let has_path = self.environment.contains_key(OsStr::new("PATH"));
        let found = if has_path { None } else { find(self.program()) };
        let mut command =
            std::process::Command::new(found.unwrap_or_else(|| self.program().into()));
        if self.is_line() {
            let line = match file {
                Some(_) => self.words[0]
                    .replace("\"{}\"", "{}")
                    .replace("'{}'", "{}")
                    .replace("{}", "\"$1\""),
                None => self.words[0].clone(),
            };
            command.args(["-c", &line, "sh"]).args(file);
        } else {
            let file = file.map_or_else(|| "{}".into(), Path::to_string_lossy);
            command.args(self.words[1..].iter().map(|it| it.replace("{}", &file)));
        }
        command.env_clear().envs(&self.environment);
        command
    }

    pub(crate) fn explain(&self, error: &io::Error) -> String {
        Program::Words(vec![self.program().to_owned()]).explain(error)
    }

    /// Runs a command to its end, with our own output.
    pub(crate) async fn run(&self) -> Result<(), String> {
        let mut child = self.spawn(self.prepare(None))?;
        self.finish(child.wait()).await
    }

    /// Runs a check of `file`. The error has the end of its output.
    pub(crate) async fn check(&self, file: &Path) -> Result<(), String> {
        let (pipe, writer) = tail::pipe().map_err(|it| self.explain(&it))?;
        let mut command = self.prepare(Some(file));
        command.stdout(writer.try_clone().map_err(|it| self.explain(&it))?).stderr(writer);
        let (mut child, mut output) = (self.spawn(command)?, Tail::new(2 << 10));
        let end = async {
            output.follow(child.leader(), pipe).await?;
            child.wait().await
        };
        let ended = self.finish(end).await;
        ended.map_err(|it| format!("{it}\n{}", output.into_output()).trim_end().to_owned())
    }

    fn spawn(&self, mut command: std::process::Command) -> Result<ProcessGroup, String> {
        command.stdin(Stdio::null());
        ProcessGroup::start(command.into(), Terms::default()).map_err(|it| self.explain(&it))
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

    /// Starts the program. What it leaves behind has `grace` to end.
    pub(crate) fn start(&self, grace: Duration) -> Result<ProcessGroup, String> {
        let terms = Terms { has_input: true, leftover_grace: Some(grace) };
        let mut command = self.prepare(None);
        command.stdin(input(true).map_err(|it| self.explain(&it))?);
        ProcessGroup::start(command.into(), terms).map_err(|it| self.explain(&it))
    }
}

fn find(program: &str) -> Option<PathBuf> {
    let folders = std::env::var_os("PATH").filter(|_| !program.contains('/'))?;
    std::env::split_paths(&folders).map(|it| it.join(program)).find(|it| it.is_file())
}
