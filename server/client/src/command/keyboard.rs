//! Single keys, for a command that repeats in a terminal.

use std::io::stdin;
use std::thread::sleep;
use std::time::Duration;

use nix::sys::signal::{Signal, raise};
use nix::sys::termios::{LocalFlags, SetArg, SpecialCharacterIndices, tcgetattr, tcsetattr};
use nix::unistd::{getpgrp, read, tcgetpgrp};

/// Waits for this time or for a key, and returns whether the user has pressed `q`.
pub fn wait_for_quit(time: Duration) -> bool {
    let is_foreground = tcgetpgrp(stdin()).is_ok_and(|it| it == getpgrp());
    let Some(before) = tcgetattr(stdin()).ok().filter(|_| is_foreground) else {
        sleep(time);
        return false;
    };
    let (mut raw, mut key) = (before.clone(), [0]);
    // Ctrl-C must not end the process before the terminal has its settings back.
    raw.local_flags.remove(LocalFlags::ICANON | LocalFlags::ECHO | LocalFlags::ISIG);
    raw.control_chars[SpecialCharacterIndices::VMIN as usize] = 0;
    raw.control_chars[SpecialCharacterIndices::VTIME as usize] =
        (time.as_millis() / 100).clamp(1, 255) as u8;
    let count = tcsetattr(stdin(), SetArg::TCSANOW, &raw).and_then(|()| read(stdin(), &mut key));
    _ = tcsetattr(stdin(), SetArg::TCSANOW, &before);
    let signals = [
        (SpecialCharacterIndices::VINTR, Signal::SIGINT),
        (SpecialCharacterIndices::VQUIT, Signal::SIGQUIT),
        (SpecialCharacterIndices::VSUSP, Signal::SIGTSTP),
    ];
    for (index, signal) in signals {
        if count == Ok(1) && key[0] == before.control_chars[index as usize] {
            _ = raise(signal);
        }
    }
    if count.is_err() {
        sleep(time);
    }
    key == *b"q"
}
