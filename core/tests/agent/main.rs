//! Tests of whole agents: a single server that the test drives, and clusters in a simulated network.

#![allow(clippy::unwrap_used, unreachable_pub)]

mod acl;
mod authorities;
mod client;
mod cluster;
mod coordinates;
mod events;
mod failover;
mod forgery;
mod identity;
mod late_news;
mod leader_route;
mod lock;
mod narrow;
mod own_writes;
mod peer;
mod query;
mod replication;
mod server;
mod session;
mod stalls;
mod suspend;
mod unknown_health;
mod upgrade;
mod views;
mod wait;
mod wan;
mod world;
