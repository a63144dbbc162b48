//! Process 1 of a container inherits all orphans, and has to collect them. A process that waits for any child would
//! take the exit codes of its own commands. So process 1 does nothing else, and runs the same command line as its child.

use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitStatus};
use std::{env, io};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

use super::signals::Signals;
use super::terminal::Terminal;
use crate::program::exit_code;

/// In process 1, passes signals to the child, and returns its exit code. `None` in other processes.
///
/// `own` has the signals to which the settings of the child give a meaning.
pub fn run(own: impl IntoIterator<Item = Signal>) -> Option<io::Result<u8>> {
    (std::process::id() == 1).then(|| {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async { collect(Signals::new(own)?).await })
    })
}

async fn collect(mut signals: Signals) -> io::Result<u8> {
    let mut endings = signal(SignalKind::child())?;
    let mut args = env::args_os();
    let name = args.next().unwrap_or_default();
    let own = env::current_exe().unwrap_or_else(|_| name.into());
    // In this group, the child would get Ctrl-C twice.
    let child = Pid::from_child(&Command::new(own).args(args).process_group(0).spawn()?);
    let mut terminal = Terminal::open(child, true);
    loop {
        while let Some((ended, status)) = wait(WaitOptions::NOHANG)? {
            if ended == child {
                return Ok(exit_code(ExitStatus::from_raw(status.as_raw())));
            }
        }
        tokio::select! {
            _ = endings.recv() => {}
            never = Terminal::serve(terminal.as_mut()) => never,
            signal = signals.next() => {
                _ = kill_process(child, signal);
            }
        }
    }
}
