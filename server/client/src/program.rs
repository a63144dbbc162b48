//! Programs that users name: the handlers of watches, and the commands of `lock`, `elect` and `exec`.

use std::env;
use std::io::{self, ErrorKind, PipeWriter, Write as _};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::process::{Child, Command};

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
        format!("fork/exec {program}: {}", describe(error))
    }
}

/// A running program with all processes that it starts. They are killed if the value is dropped before the
/// program has ended, and also if this process is killed.
#[derive(Debug)]
pub struct ProcessGroup {
    id: Pid,
    /// A shell that reads the id of the group, and kills the group at the end of its standard input.
    guard: Child,
    _guard_input: PipeWriter,
    child: Child,
}

impl ProcessGroup {
    pub fn spawn(mut command: Command) -> io::Result<Self> {
        let (reader, mut writer) = io::pipe()?;
        let script = "trap '' HUP INT TERM; read id || exit; read end; kill -KILL -$id";
        let mut guard = Command::new("/bin/sh");
        guard.args(["-c", script]).process_group(0);
        let guard = guard.stdin(reader).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        // The program leads the group, so it stays there if it starts a group of its own, as `timeout` does.
        let child = command.process_group(0).spawn()?;
        let id = child.id().and_then(|it| Pid::from_raw(it.cast_signed()));
        let id = id.expect("a new process has an id");
        writeln!(writer, "{}", id.as_raw_pid())?;
        Ok(Self { id, guard, _guard_input: writer, child })
    }

    /// Waits for the end of the program. The daemons that it has started continue. Cancel safe.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        let status = self.child.wait().await?;
        self.guard.start_kill()?;
        Ok(status)
    }

    /// Sends SIGTERM to all processes, and SIGKILL to those that still run when `grace` completes.
    pub async fn stop(mut self, grace: impl Future) -> io::Result<ExitStatus> {
        // Signals fail if their processes have already ended.
        _ = kill_process_group(self.id, Signal::TERM);
        let all_ended = async {
            _ = self.child.wait().await;
            while test_kill_process_group(self.id).is_ok() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = all_ended => {}
            _ = grace => {
                _ = kill_process_group(self.id, Signal::KILL);
            }
        }
        // The program may have left the group.
        _ = self.child.start_kill();
        self.wait().await
    }
}

/// How often a group is tested for processes. No event reports the end of its last one.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Describes how a program ended, in the words of the original.
pub fn ending(status: ExitStatus) -> String {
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

#[tokio::test]
async fn the_children_of_a_stopped_program_get_sigterm_and_time_to_clean_up() {
    use std::io::Read as _;

    let job = "sh -c 'trap \"sleep 0.1; echo done; exit\" TERM; echo; for i in 1 2 3 4 5; do sleep 1; done'";
    for line in [format!("{job}; true"), format!("exec timeout 60 {job}")] {
        let (mut output, writer) = io::pipe().unwrap();
        let mut command = Command::new("/bin/sh");
        command.args(["-c", &line]).stdout(writer).stderr(Stdio::null());
        let group = ProcessGroup::spawn(command).unwrap();
        output.read_exact(&mut [0]).unwrap();
        group.stop(tokio::time::sleep(Duration::from_secs(10))).await.unwrap();
        assert!(io::read_to_string(output).unwrap().starts_with("done"), "{line}");
    }
}
