//! What differs between Linux and macOS. Other modules of this crate use only what both systems have.
//!
//! Each function has a portable branch. A build with the variable `TRIBUNE_PORTABLE` takes those on Linux too, so that
//! they can be tested without a Mac.
//!
//! On macOS, the limit of open files is 10,240, the node id is always random, and the metrics of the process's memory
//! and processor time are missing. The agent can only estimate how long a write has waited in its socket.

pub mod machine;
pub(crate) mod memory;
pub(crate) mod socket;
pub(crate) mod udp;

use std::fs::{self, File};
use std::path::{Path, PathBuf};

/// Whether this build uses the system calls and files that only Linux has.
pub const IS_LINUX: bool = cfg!(target_os = "linux") && option_env!("TRIBUNE_PORTABLE").is_none();

/// The program that shows a URL in the user's browser.
pub const URL_OPENER: &str = if IS_LINUX { "xdg-open" } else { "open" };

/// The command that succeeds if the service with the next argument as its name runs.
pub(crate) const SERVICE_QUERY: Option<[&str; 3]> =
    if IS_LINUX { Some(["systemctl", "is-active", "--"]) } else { None };

/// A path below `/proc`, on a system that has such a folder.
pub fn proc_path(name: impl AsRef<Path>) -> Option<PathBuf> {
    IS_LINUX.then(|| Path::new("/proc").join(name))
}

/// The text of a file below `/proc`, without the line break at its end.
pub fn read_proc(name: impl AsRef<Path>) -> Option<String> {
    Some(String::from_utf8_lossy(&fs::read(proc_path(name)?).ok()?).trim_end().to_owned())
}

/// On btrfs, overwriting needs new blocks unless the empty file gets this flag. Other file systems refuse it.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub(crate) fn disable_copy_on_write(file: &File) {
    #[cfg(target_os = "linux")]
    if IS_LINUX {
        use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
        _ = ioctl_getflags(file).and_then(|it| ioctl_setflags(file, it | IFlags::NOCOW));
    }
}

/// Lets reads of `file` go to the disk. They must then be aligned. File systems that cannot do that refuse it.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub(crate) fn bypass_page_cache(file: &File) {
    #[cfg(target_os = "linux")]
    if IS_LINUX {
        _ = rustix::fs::fcntl_setfl(file, rustix::fs::OFlags::DIRECT);
    }
}

/// Reads all pages of a mapping. A later access to one that the disk cannot read would end the process with a signal.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub(crate) fn load_mapping(map: &memmap2::Mmap) -> std::io::Result<()> {
    #[cfg(target_os = "linux")]
    if IS_LINUX && let Err(error) = map.advise(memmap2::Advice::PopulateRead) {
        use rustix::io::Errno;
        // Kernels before 5.14 refuse the advice, with another error.
        if Errno::from_io_error(&error) == Some(Errno::FAULT) {
            return Err(Errno::IO.into());
        }
    }
    Ok(())
}

/// On a busy processor, this thread then gets about a tenth of the time of another one. On macOS, the call would affect
/// the whole process.
pub(crate) fn lower_thread_priority() {
    if IS_LINUX {
        _ = rustix::process::nice(10);
    }
}
