//! What differs between Linux and macOS. See [`tribune_io::platform`].
//!
//! On macOS with `ca_cert_bytes`, a new client certificate needs a reload.

use std::io::{self, Write as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::thread;

use tribune_io::platform::IS_LINUX;

/// A text that has a path in this process, and is on no disk. On macOS it is a pipe, which can be read only once.
#[derive(Debug)]
pub(crate) struct MemoryFile(OwnedFd);

impl MemoryFile {
    pub(crate) fn new(text: String) -> io::Result<Self> {
        #[cfg(target_os = "linux")]
        if IS_LINUX {
            use rustix::fs::{MemfdFlags, memfd_create};

            let mut file = std::fs::File::from(memfd_create("tribune", MemfdFlags::CLOEXEC)?);
            file.write_all(text.as_bytes())?;
            return Ok(Self(file.into()));
        }
        let (reader, mut writer) = io::pipe()?;
        // The text may be longer than the pipe's buffer.
        thread::Builder::new().spawn(move || writer.write_all(text.as_bytes()))?;
        Ok(Self(reader.into()))
    }

    pub(crate) fn path(&self) -> String {
        format!("{}/{}", if IS_LINUX { "/proc/self/fd" } else { "/dev/fd" }, self.0.as_raw_fd())
    }
}
