//! An agent as a process: its configuration, its start and its log. The commands in `tribune-server` build on it.
//!
//! This crate is a part of the `tribune` binary, and not meant for other programs.
//!
//! # Where to start reading
//!
//! [`config::Sources::build`] turns files and flags into a configuration, or returns all problems in them at once.
//! [`agent::run`] runs an agent with it.

#![forbid(unsafe_code)]

pub mod agent;
pub mod config;
pub mod log;
mod platform;
pub mod remote_exec;
pub mod signal;
pub mod watch;

use tribune_client::{self as client, pid, program, text};
