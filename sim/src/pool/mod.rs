//! Simulated gossip pools, driven by one queue of events and checked by oracles that know the real
//! state of each member.
//!
//! Members are real [`Pool`](tribune_gossip::Pool)s that exchange real packets. Only sockets and clocks
//! are simulated. Data that all members share is stored once (see [`MemberTable`](tribune_gossip::MemberTable)),
//! so ten thousand members fit into a process.
//!
//! [`network`] delivers packets and advances the time, [`oracle`] checks the invariants, [`swarm`]
//! draws faults from a seed, and [`measure`] measures detection time, false detections and traffic.
//! `fleet` and `storm` do the same for pools with servers.

pub mod fleet;
pub mod measure;
pub mod network;
pub mod oracle;
pub mod storm;
pub mod swarm;

pub use network::{Network, PacketFaults, Slow, identity};
pub use oracle::{Observation, Oracle, Violation};
