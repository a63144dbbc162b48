//! Gives a process a wrong wall clock, with libfaketime.

use std::fs;
use std::process::Command;

/// Lets the wall clock of a program be ahead by `seconds`.
pub(crate) fn shift(command: &mut Command, seconds: i64) {
    let folders = fs::read_dir("/usr/lib").expect("the system is Linux").flatten();
    let mut libraries = folders.map(|it| it.path().join("faketime/libfaketimeMT.so.1"));
    command.env("LD_PRELOAD", libraries.find(|it| it.exists()).expect("libfaketime is installed"));
    command.env("FAKETIME", format!("{seconds:+}")).env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
}

/// Returns whether a process has loaded the library. A static binary ignores it.
pub fn is_shifted(process: u32) -> bool {
    let maps = fs::read_to_string(format!("/proc/{process}/maps"));
    maps.expect("the process runs").contains("libfaketime")
}

/// Deletes the files that the library leaves if its process is killed.
pub(crate) fn clean_up(process: u32) {
    for name in ["faketime_shm", "sem.faketime_sem"] {
        _ = fs::remove_file(format!("/dev/shm/{name}_{process}"));
    }
}
