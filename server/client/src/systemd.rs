//! Tells systemd that this process is ready, and that it still works.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use std::{env, io, process};

/// Does nothing unless the unit has `Type=notify`.
pub fn ready() -> Result<(), String> {
    notify("READY=1")
}

/// Resets the watchdog of the unit.
pub fn alive() -> Result<(), String> {
    notify("WATCHDOG=1")
}

/// The time after which systemd ends this process, unless it calls [`alive`]. `None`: there is no watchdog, or it is that of
/// a parent process.
pub fn watchdog_limit() -> Option<Duration> {
    if env::var("WATCHDOG_PID").is_ok_and(|it| it.parse() != Ok(process::id())) {
        return None;
    }
    let micros = env::var("WATCHDOG_USEC").ok()?.parse().ok()?;
    Some(Duration::from_micros(micros)).filter(|it| !it.is_zero())
}

fn notify(message: &str) -> Result<(), String> {
    let Some(socket) = env::var_os("NOTIFY_SOCKET") else { return Ok(()) };
    send(&socket, message)
        .map_err(|it| format!("cannot write to NOTIFY_SOCKET {}: {it}", socket.display()))
}

fn send(socket: &OsStr, message: &str) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => crate::platform::abstract_socket(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address).map(drop)
}
