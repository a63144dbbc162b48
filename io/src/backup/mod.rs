//! Backups: the replicated state at one index, in a file that operators keep.
//!
//! [`archive`] has the format, and [`file`](mod@file) stores archives on disk. `downloads` writes an archive
//! for an HTTP client, and `http::restore` reads one. [`tribune_state::restore`] decides what a restore
//! changes.

pub mod archive;
pub(crate) mod downloads;
pub mod file;

use std::io;
use std::thread;

/// Runs `work` in a new thread with a low priority, so that a backup does not delay the requests of clients.
///
/// # Errors
///
/// The system cannot start another thread.
pub fn in_background(work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let thread = thread::Builder::new().name("backup".into()).spawn(|| {
        crate::platform::lower_thread_priority();
        work();
    });
    thread.map(drop)
}
