//! Tests of the binary as a process. They are one program, so that they wait for their agents concurrently.
//!
//! Plain `cargo test` runs only a few of them. `docs/testing.md` says how to mark a new one.

#![allow(clippy::unwrap_used)]

mod accidents;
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
mod exactly_once;
mod fields;
mod files;
mod first_steps;
mod flags;
mod frameworks;
mod frozen;
mod functions;
mod harness;
mod healing;
mod http2;
mod http_edge;
mod identity;
mod images;
mod import;
mod keyring;
mod limits;
mod lists;
mod lock;
mod login;
mod memory;
mod mesh;
mod monitoring;
mod operator;
mod output;
mod pool;
mod portable;
mod promises;
mod query;
mod quota;
mod released;
mod reload;
mod replication;
mod reverse_proxy;
mod scripts;
mod secure;
mod sequences;
mod servers;
mod sign_on;
mod stalls;
mod tls;
mod tokens;
mod unguarded;
mod upgrade;
mod views;
mod wan;
mod watch;
