//! Programs that users name: the handlers of watches, and the commands of `lock`, `elect` and `exec`.
//!
//! A program inherits `CONSUL_HTTP_TOKEN` like any other variable. Only `template` also passes on a token from its
//! options or settings.

use std::env;
use std::io::{self, ErrorKind};
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use nix::errno::Errno;
use tokio::process::Command;

use crate::describe;

/// A program and its arguments.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Program {
    /// The program and its arguments. The list is not empty.
    Words(Vec<String>),
    /// A command line for the shell.
    Shell(String),
}

impl Program {
    /// The program in the arguments of a command, if there are any.
    pub fn from_args(args: &[String], uses_shell: bool) -> Option<Self> {
        args.first()?;
        Some(if uses_shell { Self::Shell(args.join(" ")) } else { Self::Words(args.to_vec()) })
    }

    /// Returns the command that runs the program.
    pub fn command(&self) -> Command {
        match self {
            Self::Words(words) => {
                let mut command = Command::new(&words[0]);
                command.args(&words[1..]);
                command
            }
            Self::Shell(line) => {
                let own = env::var_os("SHELL").filter(|it| !it.is_empty());
                let mut command = Command::new(own.unwrap_or_else(|| "/bin/sh".into()));
                command.arg("-c").arg(line);
                command
            }
        }
    }

    /// Describes why the program did not start, in the words of the original, because people search for
    /// these.
    pub fn explain(&self, error: &io::Error) -> String {
        let program = match self {
            Self::Words(words) => words[0].as_str(),
            Self::Shell(_) => "the shell",
        };
        if error.kind() == ErrorKind::NotFound && !program.contains('/') {
            return format!("exec: {program:?}: executable file not found in $PATH");
        }
        let failure = format!("fork/exec {program}: {}", describe(error));
        if error.raw_os_error() == Some(Errno::ENOEXEC as i32) {
            return format!("{failure}. A script needs a first line such as #!/bin/sh");
        }
        failure
    }
}

/// The exit code that a shell would report.
pub fn exit_code(status: ExitStatus) -> u8 {
    status.code().or_else(|| status.signal().map(|it| 128 + it)).unwrap_or(1) as u8
}

/// Describes how a program ended, in the words of the original.
pub fn ending(status: ExitStatus) -> String {
    if let Some(code) = status.code() {
        return format!("exit status {code}");
    }
    let signal = status.signal().unwrap_or_default();
    let name = SIGNALS.iter().find(|it| it.0 == signal).map(|it| it.1);
    name.map_or_else(|| format!("signal: {signal}"), |name| format!("signal: {name}"))
}

/// The numbers of signals that end programs, with their names in the original.
const SIGNALS: &[(i32, &str)] = &[
    (1, "hangup"),
    (2, "interrupt"),
    (3, "quit"),
    (6, "aborted"),
    (9, "killed"),
    (11, "segmentation fault"),
    (13, "broken pipe"),
    (15, "terminated"),
];
