//! The HTTP API of the agent.
//!
//! ```text
//!   listener ──> hyper ──> handler ──> [ restore | ui | client ] ──> response
//! ```

mod handler;
mod head;
mod listener;
mod response;
mod restore;
#[cfg(test)]
mod tests;
mod ui;
mod uncancelled;

pub use self::listener::listen;
pub use super::api::{Api, HEAD_LEN, Reloads};
pub use crate::http_server::Timeouts;
