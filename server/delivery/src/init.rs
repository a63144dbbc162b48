//! Process 1 of a container inherits all orphans, and has to collect them. A process that waits for any child would
//! take the exit codes of its own commands. So process 1 does nothing else, and runs the same command line as its child.

use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus};
use std::{env, io};

use rustix::process::{Pid, WaitOptions, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

use crate::child;
use crate::supervise::Signals;

/// Passes signals to the child, and returns its exit code.
pub(crate) async fn run() -> io::Result<u8> {
    let (mut signals, mut endings) = (Signals::new()?, signal(SignalKind::child())?);
    let mut args = env::args_os();
    let name = args.next().unwrap_or_default();
    let own = env::current_exe().unwrap_or_else(|_| name.into());
    let child = Pid::from_child(&Command::new(own).args(args).spawn()?);
    loop {
        while let Some((ended, status)) = wait(WaitOptions::NOHANG)? {
            if ended == child {
                return Ok(child::code(ExitStatus::from_raw(status.as_raw())));
            }
        }
        tokio::select! {
            _ = endings.recv() => {}
            signal = signals.next() => {
                _ = kill_process(child, signal);
            }
        }
    }
}
