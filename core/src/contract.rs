//! What the shell and the agent exchange.

pub mod call;
pub mod config;
pub mod event;
pub(crate) mod formats;
pub mod input;
pub mod output;
pub(crate) mod reply;
pub mod saved_cache;
pub mod security;
pub mod start;
