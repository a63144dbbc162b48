//! Runs an [`Agent`](tribune_core::Agent): connects it to sockets, disk, clock, random numbers and
//! processes.
//!
//! This crate is a part of the `tribune` binary, and not meant for other programs.
//!
//! This crate executes the agent's outputs and returns the results as inputs. The agent makes the
//! decisions.
//! The crate is generic over the network and the disk: production uses [`net::TokioNet`]
//! and [`disk::wal::MappedWal`], and tests use simulated ones. All other code is the same in both.
//!
//! ```text
//!   connections ──> [ http ] ──┐   view    ┌── [ dns ] <── packets
//!                              ├──<─────<──┤
//!                              └──> queue ─┴──> [ driver ] ──> Agent
//!                                                  │
//!                     [ wal ] <── batches ─────────┼──> [ check ], [ storage ]
//! ```
//!
//! # Where to start reading
//!
//! [`driver`] runs the event loop of the agent, and other tasks reach the agent through [`handle`].
//! [`edge`] serves clients, [`disk`] has the files, and [`observe`] the log and the metrics. Each module imports only those
//! below it, in the order that `tests/tests/tidy.rs` has. The handle holds the state of the edge, so these two are one layer.

#![deny(unsafe_code)]

mod accept;
pub mod address;
mod admission;
mod affinity;
pub mod backup;
pub mod check;
pub mod clock;
pub mod disk;
pub mod driver;
pub mod edge;
pub mod engine;
pub mod entropy;
pub mod fetch;
pub mod frame;
pub mod gossip;
pub mod handle;
mod http_server;
pub mod join;
pub mod limit;
pub mod memory;
pub mod net;
pub mod observe;
pub mod platform;
mod release;
pub mod resolver;
pub mod rpc;
mod semaphore;
pub mod tail;
mod throttle;
pub mod tls;
