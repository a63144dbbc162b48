//! Script checks, which run a program that the operator configured.

use std::io::{self, ErrorKind};
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::time;
use tribune_base::duration;
use tribune_base::time::Duration;
use tribune_local::CheckOutcome;

use super::{critical, status_of};
use crate::tail::Tail;
use crate::tls::reason;

/// Runs a program until it ends, and kills it after the timeout.
pub(super) async fn run(args: &[String], output_max: usize, timeout: Duration) -> CheckOutcome {
    let Some(program) = args.first() else { return critical("no program to run".into()) };
    let (mut child, pipe) = match start(args) {
        Ok(started) => started,
        Err(error) => return critical(start_error(program, &error)),
    };
    let group = Group(child.id());
    let mut tail = Tail::new(output_max);
    let result = time::timeout(timeout, tail.follow(&mut child, pipe)).await;
    match result {
        Ok(Ok(status)) => {
            group.disarm();
            CheckOutcome {
                status: status_of(status.code().map(i64::from)),
                output: tail.into_output(),
            }
        }
        Ok(Err(error)) => critical(start_error(program, &error)),
        Err(_) => {
            drop(group);
            // Wait for the killed program, so that it does not remain as a zombie process.
            _ = time::timeout(REAP_MAX, child.wait()).await;
            let after = duration::format(timeout);
            critical(format!("Timed out ({after}) running check\n\n{}", tail.into_output()))
        }
    }
}

/// Starts a program in its own process group, so that its child processes can be killed with it.
fn start(args: &[String]) -> io::Result<(Child, pipe::Receiver)> {
    // Use one pipe for stdout and stderr, so that the lines keep their order.
    let (reader, writer) = crate::tail::pipe()?;
    let mut command = Command::new(&args[0]);
    command.args(&args[1..]).stdin(Stdio::null()).process_group(0).kill_on_drop(true);
    command.stdout(writer.try_clone()?).stderr(writer);
    // Dropping the command closes the writers of this process. Otherwise the reader would never reach the
    // end.
    Ok((command.spawn()?, reader))
}

/// A process group. Dropping it kills all its processes, unless it was disarmed.
struct Group(Option<u32>);

impl Group {
    /// Does not kill the group. Its leader has ended, so another process may soon have the same id.
    fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(id) = self.0.and_then(|it| Pid::from_raw(it.cast_signed())) {
            // The group may have ended already.
            _ = kill_process_group(id, Signal::KILL);
        }
    }
}

/// Returns the output for a program that cannot be started or read.
fn start_error(program: &str, error: &io::Error) -> String {
    if error.kind() == ErrorKind::NotFound && !program.contains('/') {
        return format!("exec: {program:?}: executable file not found in $PATH");
    }
    format!("fork/exec {program}: {}", reason(error))
}

/// The maximum time to wait for the end of a killed program.
const REAP_MAX: Duration = Duration::from_secs(1);
