//! The files of an agent: its data directory, and files that rotate.

pub mod damage;
pub mod format0;
pub mod lock;
pub(crate) mod private;
pub mod raft_log;
pub mod rotate;
pub mod scrub;
pub mod snapshot;
pub mod storage;
mod uncached;
pub mod wal;
