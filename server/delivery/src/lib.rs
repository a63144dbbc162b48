//! Delivers keys and services to programs: as files (`tribune template`) and as variables (`tribune env`).
//!
//! This crate is a part of the `tribune` binary, and not meant for other programs.
//!
//! ```text
//!   agent ──► feed ──► data ──► template, variables ──► progress ──► install, commands ──► program
//!              ▲                        │                                    │
//!              └──── sources in use ────┘                                    └──► copy, report
//! ```
//!
//! `template`, `variables`, `progress`, `rollout`, `supervise`, `deployment` and `feed::plan` decide, and have no IO: time,
//! files and the environment are their inputs.
//!
//! A rendering names the sources that it has used. The feed reads them, and the rendering is repeated,
//! because one answer can name the next source.
//!
//! # Where to start reading
//!
//! [`Settings::read`] turns files and flags into settings, and [`run`] delivers by them. This crate serves the commands
//! of `tribune`, and may change in any release.

#![forbid(unsafe_code)]

mod child;
mod copy;
mod data;
mod deliver;
pub mod deployment;
mod feed;
pub mod fuzz;
mod install;
mod instances;
mod kept;
mod log;
mod naming;
mod owed;
mod platform;
mod process;
mod program;
mod progress;
pub mod report;
mod rollout;
mod settings;
mod snapshot;
mod source;
mod supervise;
mod template;
mod turns;
mod variables;

pub use process::{CONFIG_ERROR, run};
pub use settings::{Connection, Kind, Settings, boolean};
pub use template::SOCKADDR;
