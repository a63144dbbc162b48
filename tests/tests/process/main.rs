//! Tests of the binary as a process. They are one program, so that they wait for their agents concurrently.

#![allow(clippy::unwrap_used)]

mod acl;
mod addresses;
mod backup;
mod bench;
mod certificates;
mod checks;
mod clocks;
mod cluster;
mod compat;
mod containers;
mod delivery;
mod dns;
mod durability;
mod files;
mod first_steps;
mod flags;
mod frameworks;
mod healing;
mod http_edge;
mod identity;
mod images;
mod import;
mod keyring;
mod limits;
mod lists;
mod lock;
mod login;
mod mesh;
mod monitoring;
mod operator;
mod output;
mod pool;
mod query;
mod quota;
mod released;
mod reload;
mod replication;
mod secure;
mod tls;
mod unguarded;
mod upgrade;
mod views;
mod wan;
mod watch;
