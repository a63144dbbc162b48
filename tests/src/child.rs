//! Starts programs in the same conditions, however the tests themselves were started.

use std::ffi::OsStr;
use std::process::Command;
use std::sync::Once;
use std::{env, fs};

use nix::sys::signal::{SigSet, Signal};
use rustix::fs::Mode;
use rustix::process::umask;
use tokio::signal::unix::{SignalKind, signal};

/// Returns a command for `program` with the default action for each signal, the umask 022, and none of the caller's
/// settings for Consul, clouds or proxies.
pub fn clean_command(program: impl AsRef<OsStr>) -> Command {
    reset_process();
    SigSet::all().thread_unblock().expect("the set is valid");
    let mut command = Command::new(program);
    for (name, _) in env::vars_os() {
        let upper = name.to_string_lossy().to_uppercase();
        if upper.ends_with("_PROXY") || SETTINGS.iter().any(|it| upper.starts_with(it)) {
            command.env_remove(name);
        }
    }
    command
}

/// Resets what files and children inherit from this process.
pub(crate) fn reset_process() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        umask(Mode::from_raw_mode(0o022));
        catch_ignored_signals();
    });
}

/// A child inherits an ignored signal, but not a handler. So a handler that does nothing keeps `nohup` in effect for
/// this process alone.
fn catch_ignored_signals() {
    let status = fs::read_to_string("/proc/self/status").expect("the system is Linux");
    let mask = status.lines().find_map(|it| it.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|it| u64::from_str_radix(it.trim(), 16).ok());
    let mask = mask.expect("the kernel reports the ignored signals");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
    runtime.expect("a runtime can be created").block_on(async {
        // Rust ignores SIGPIPE, and resets it for each child.
        let numbers = Signal::iterator().filter(|it| *it != Signal::SIGPIPE).map(|it| it as i32);
        for number in numbers.filter(|it| mask & 1 << (it - 1) != 0) {
            // The handler outlives the stream and the runtime.
            drop(signal(SignalKind::from_raw(number)).expect("the signal can be caught"));
        }
    });
}

/// The beginnings of the variables that tell a program which servers to use.
const SETTINGS: [&str; 7] =
    ["AWS_", "CONSUL_", "KUBE", "NOMAD_", "NOTIFY_SOCKET", "VAULT_", "WATCHDOG_"];
