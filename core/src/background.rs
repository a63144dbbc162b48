//! Joins, keys and certificates. The shell drives these machines beside the agent.
//!
//! | module | decides |
//! | --- | --- |
//! | [`admission`] | which agent gets a certificate, and with which names |
//! | [`renewal`] | when and where an agent asks for one |
//! | [`duty`], [`keys`] | when a server changes its cluster keys, and in which steps |
//! | [`derived`] | which tokens and gossip keys a rotation replaces |
//! | `federated` | what a rotation needs from the other datacenters |
//! | [`join`], [`recovery`] | when and where an agent joins its pools, and which servers a recovery keeps |

pub mod admission;
pub mod derived;
pub mod duty;
pub mod enroll;
mod federated;
pub mod join;
pub mod keys;
pub mod recovery;
pub mod renewal;
