//! Joins, keys and certificates. The shell drives these machines beside the agent.

pub mod admission;
pub mod derived;
pub mod duty;
pub mod enroll;
pub mod join;
pub mod keys;
pub mod recovery;
pub mod renewal;
