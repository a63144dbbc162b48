//! The `tribune` program: command line, configuration and the start of an agent.
//!
//! Commands are clients of the HTTP API and belong to [`cli`]. The exception is `tribune agent`: it reads a
//! [`config::Config`] and runs an [`agent`].
//!
//! # Where to start reading
//!
//! [`cli::run`] dispatches the commands. [`config::Sources::build`] turns files and flags into a
//! configuration, or returns all problems in them at once.

#![forbid(unsafe_code)]

pub mod agent;
pub mod cli;
mod client;
pub mod config;
pub mod log;
pub mod pid;
mod program;
#[cfg(test)]
mod reference;
mod remote_exec;
pub mod signal;
mod text;
mod watch;
