//! Black-box tests of the `tribune` binary, and tests of the project's own rules for its sources.
//!
//! The tests use the binary like its users do: through processes, sockets and files. [`agent`] starts an
//! agent and communicates with it. The tests themselves are in `tests/`.

#![forbid(unsafe_code)]

pub mod agent;
pub mod child;
pub mod client;
pub mod clock;
pub mod cluster;
pub mod datacenter;
pub mod delivery;
pub mod disk;
pub mod dns;
pub mod docker;
pub mod events;
pub mod federation;
pub mod files;
pub mod http2;
pub mod loop_disk;
pub mod network;
pub mod ports;
pub mod proxy;
pub mod secure;
pub mod templates;
pub mod web;
