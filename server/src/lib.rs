//! The `tribune` program and its commands.
//!
//! This crate is a part of the `tribune` binary, and not meant for other programs.
//!
//! Commands are clients of the HTTP API and belong to [`cli`]. The exception is `tribune agent`: it reads a
//! [`config::Config`] and runs an [`agent`]. Both are in the crate `tribune-agent`, which knows no command.
//!
//! # Where to start reading
//!
//! [`cli::run`] dispatches the commands.

#![forbid(unsafe_code)]

pub mod cli;
#[cfg(test)]
mod reference;

use tribune_agent::{agent, config, log, remote_exec, signal, watch};
use tribune_client::{self as client, program, text};
