//! A deterministic simulator for clusters of Tribune. One seed decides everything that happens in a run.
//!
//! There are two levels:
//!
//! * [`world`] is level A. Whole clusters of [`tribune_core::Agent`]s share one queue of events, and
//!   [`oracle`]s check every log, disk and message. It simulates thousands of seconds in one second.
//! * [`turmoil`] is level B. It runs the production driver, HTTP server and log format under turmoil,
//!   crashes and restarts them on simulated disks, and observes them through real HTTP clients.
//!
//! `scenario` reads the files in which users describe their datacenters and an outage, and runs them at level B.
//!
//! In addition, [`pool`] simulates gossip alone, with up to tens of thousands of members, [`containers`]
//! the registration of containers, and [`accidents`] sequences of operators' accidents, in which data is lost.
//! [`federation`] moves the primary among three datacenters, with and without the shells of their agents.
//!
//! # Where to start reading
//!
//! [`plan`] turns a seed into a list of faults and requests, and [`world::run`] executes it. `sim --help`
//! lists the commands of the program.

#![forbid(unsafe_code)]

// `cargo fuzz` replaces the flags of the compiler, and runs nothing under turmoil.
#[cfg(not(any(tokio_unstable, fuzzing)))]
compile_error!(
    "turmoil can seed tokio's generator only under `--cfg tokio_unstable`: see .cargo/config.toml"
);

pub mod accidents;
pub mod bugs;
pub mod chart;
pub mod choice;
mod client;
pub mod containers;
pub mod federation;
pub mod fuzz;
pub mod linearize;
pub mod oracle;
pub mod plan;
pub mod pool;
pub mod scenario;
pub mod shrink;
pub mod swarm;
pub mod time;
pub mod trace;
pub mod turmoil;
pub mod workload;
pub mod world;

pub use client::Record;
pub use tribune_golden::depth;
