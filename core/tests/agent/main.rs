//! Whole agents: one by one, and in a simulated network without faults.

#![allow(clippy::unwrap_used, unreachable_pub)]

mod client;
mod cluster;
mod coordinates;
mod events;
mod failover;
mod lock;
mod query;
mod replication;
mod server;
mod session;
mod wan;
mod world;
