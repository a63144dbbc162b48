//! Asks the kernel about a connection that hyper owns.
#![allow(unsafe_code, reason = "no library reads `TCP_INFO`, or takes a bare descriptor")]

use std::os::fd::RawFd;
use std::time::Duration;

use nix::libc;

/// Whether bytes, the end of the input or an error wait to be read.
pub(crate) fn is_readable(socket: RawFd) -> bool {
    let mut request = libc::pollfd { fd: socket, events: libc::POLLIN, revents: 0 };
    // SAFETY: the kernel writes only this one entry, for any descriptor.
    unsafe { libc::poll(&raw mut request, 1, 0) != 0 }
}

/// The time since the last bytes have arrived, whether or not they are read. Only Linux tells it, and only for TCP.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub(crate) fn input_age(socket: RawFd) -> Option<Duration> {
    #[cfg(target_os = "linux")]
    if super::IS_LINUX {
        use libc::{IPPROTO_TCP, TCP_INFO, getsockopt, socklen_t, tcp_info};

        let mut len = size_of::<tcp_info>() as socklen_t;
        // SAFETY: zero is valid for each field, and the kernel writes at most `len` bytes, for any descriptor.
        let (status, info) = unsafe {
            let mut info: tcp_info = std::mem::zeroed();
            (getsockopt(socket, IPPROTO_TCP, TCP_INFO, (&raw mut info).cast(), &raw mut len), info)
        };
        return (status == 0).then(|| Duration::from_millis(info.tcpi_last_data_recv.into()));
    }
    None
}

/// The kernel counts that age in ticks, which last up to 10 ms. This has room for a tick that is late.
pub(crate) const AGE_ERROR_MAX: Duration = Duration::from_millis(20);
