//! Lends the terminal to a program, as a shell does. Only the group in its foreground may read it.
//!
//! Ctrl-C ends `env` and `template` with the exit code 12, after which a loop in bash goes on.
//! Ctrl-Z does not suspend a program under a lock.

use std::fs::File;
use std::future::pending;
use std::time::Duration;

use nix::sys::signal::{SIGTTOU, SigSet, SigmaskHow};
use nix::unistd::{self, getpgrp, tcgetpgrp, tcsetpgrp};
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, kill_current_process_group, kill_process_group, waitid,
};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::sleep;

/// The terminal returns to this process when the value is dropped.
#[derive(Debug)]
pub(super) struct Terminal {
    file: File,
    program: Pid,
    /// Whether the program gets it as soon as this process is in the foreground.
    is_wanted: bool,
    children: unix::Signal,
}

pub(super) fn controlling() -> Option<File> {
    File::open("/dev/tty").ok()
}

/// Writes to the terminal or changes it, also while a program has it.
pub fn from_background(action: impl FnOnce()) {
    let before = SigSet::from(SIGTTOU).thread_swap_mask(SigmaskHow::SIG_BLOCK);
    action();
    _ = before.and_then(|it| it.thread_set_mask());
}

impl Terminal {
    /// `None` if this process has no terminal.
    pub(super) fn open(program: Pid, is_wanted: bool) -> Option<Self> {
        let (file, children) = (controlling()?, unix::signal(SignalKind::child()).ok()?);
        let mut terminal = Self { file, program, is_wanted, children };
        terminal.lend();
        Some(terminal)
    }

    pub(super) fn is_lent(&self) -> bool {
        tcgetpgrp(&self.file).is_ok_and(|it| it.as_raw() == self.program.as_raw_pid())
    }

    /// Helps the program each time that the terminal stops it. Cancel safe.
    pub(super) async fn serve(terminal: Option<&mut Self>) -> ! {
        let Some(terminal) = terminal else { pending().await };
        loop {
            let stop = waitid(
                WaitId::Pid(terminal.program),
                WaitIdOptions::STOPPED | WaitIdOptions::NOHANG,
            );
            match stop.ok().flatten().and_then(|it| Signal::from_named_raw(it.stopping_signal()?)) {
                Some(Signal::TTIN | Signal::TTOU) => terminal.is_wanted = true,
                Some(Signal::TSTP) if terminal.is_lent() => terminal.suspend(),
                _ => {}
            }
            terminal.lend();
            tokio::select! {
                _ = terminal.children.recv() => {}
                // No signal reports `fg` to a job that runs.
                () = sleep(Duration::from_millis(200)), if terminal.is_wanted => {}
            }
        }
    }

    /// Follows the program after Ctrl-Z. Both go on at once if this process holds a lock, or has no shell to resume it.
    fn suspend(&mut self) {
        self.give_to(getpgrp());
        _ = kill_current_process_group(Signal::TSTP);
        self.is_wanted = true;
        self.lend();
        if self.is_wanted {
            _ = kill_process_group(self.program, Signal::CONT);
        }
    }

    fn lend(&mut self) {
        if self.is_wanted && (self.is_lent() || tcgetpgrp(&self.file) == Ok(getpgrp())) {
            self.is_wanted = false;
            self.give_to(unistd::Pid::from_raw(self.program.as_raw_pid()));
            _ = kill_process_group(self.program, Signal::CONT);
        }
    }

    fn give_to(&self, group: unistd::Pid) {
        from_background(|| _ = tcsetpgrp(&self.file, group));
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if self.is_lent() {
            self.give_to(getpgrp());
        }
    }
}
