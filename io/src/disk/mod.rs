//! The files of an agent: its data directory, and files that rotate.

pub mod format0;
pub mod lock;
pub(crate) mod private;
pub mod raft_log;
pub mod rotate;
pub mod snapshot;
pub mod storage;
pub mod wal;
