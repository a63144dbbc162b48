//! Programs that users name: the handlers of watches, and the commands of `lock`, `elect` and `exec`.

use std::env;
use std::io::{self, ErrorKind};
use std::process::{ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};

use crate::client::describe;

/// A program and its arguments.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Program {
    /// The program and its arguments. The list is not empty.
    Words(Vec<String>),
    /// A command line for the shell.
    Shell(String),
}

impl Program {
    /// The program in the arguments of a command, if there are any.
    pub(crate) fn from_args(args: &[String], uses_shell: bool) -> Option<Self> {
        args.first()?;
        Some(if uses_shell { Self::Shell(args.join(" ")) } else { Self::Words(args.to_vec()) })
    }

    /// Returns the command that runs the program.
    pub(crate) fn command(&self) -> Command {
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
    pub(crate) fn explain(&self, error: &io::Error) -> String {
        let program = match self {
            Self::Words(words) => words[0].as_str(),
            Self::Shell(_) => "the shell",
        };
        if error.kind() == ErrorKind::NotFound && !program.contains('/') {
            return format!("exec: {program:?}: executable file not found in $PATH");
        }
        format!("fork/exec {program}: {}", describe(error))
    }
}

/// A running program with all processes that it starts. They are killed if the value is dropped before the
/// program has ended, and also if this process is killed.
#[derive(Debug)]
pub(crate) struct ProcessGroup {
    id: Pid,
    /// A shell that kills the group at the end of its standard input.
    guard: Child,
    child: Child,
}

impl ProcessGroup {
    pub(crate) fn spawn(mut command: Command) -> io::Result<Self> {
        let mut guard = Command::new("/bin/sh");
        guard.args(["-c", "trap '' HUP INT TERM; read line; kill -KILL 0"]).process_group(0);
        let guard =
            guard.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let id = guard.id().and_then(|it| Pid::from_raw(it.cast_signed()));
        let id = id.expect("a new process has an id");
        let child = command.process_group(id.as_raw_pid()).spawn()?;
        Ok(Self { id, guard, child })
    }

    /// Waits for the end of the program. The daemons that it has started continue. Cancel safe.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        let status = self.child.wait().await?;
        self.guard.start_kill()?;
        Ok(status)
    }

    /// Sends SIGTERM to all processes, and SIGKILL when the program has ended or `grace` completes.
    pub(crate) async fn stop(mut self, grace: impl Future) -> io::Result<ExitStatus> {
        kill_process_group(self.id, Signal::TERM)?;
        tokio::select! {
            biased;
            _ = self.child.wait() => {}
            _ = grace => {}
        }
        kill_process_group(self.id, Signal::KILL)?;
        // The program may have left the group. This fails if it has already ended.
        _ = self.child.start_kill();
        self.child.wait().await
    }
}

/// Describes how a program ended, in the words of the original.
pub(crate) fn ending(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt as _;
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
