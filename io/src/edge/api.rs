//! What the listeners of an agent share.

use std::ops::RangeInclusive;

use tokio::sync::{mpsc, oneshot};

use crate::handle::AgentHandle;
use crate::http_server::Timeouts;
use crate::limit::Connections;
use crate::observe::monitor::Monitor;

/// The settings and the other components that HTTP connections need.
#[derive(Debug)]
pub struct Api {
    /// The agent that answers requests.
    pub agent: AgentHandle,
    /// Additional headers of every response: `http_config.response_headers`.
    pub headers: Vec<(String, String)>,
    /// The limits on open connections, which all listeners share. A client that exceeds a limit gets an error
    /// and is disconnected.
    pub connections: Connections,
    /// The maximum length of a request's head in bytes, within [`HEAD_LEN`].
    pub head_len_max: usize,
    /// The time limits of each connection.
    pub timeouts: Timeouts,
    /// The channel to the task that reloads the configuration, if there is one.
    pub reloads: Option<Reloads>,
    /// The log of the process, if clients may read it.
    pub log: Option<Monitor>,
    /// The default port of agents in the LAN pool, for requests to join one.
    pub join_port: u16,
    /// The default port of servers in the WAN pool, for requests to join one.
    pub join_port_wan: u16,
    /// Whether responses have a `Date` header. Simulations turn it off, because it shows the real clock.
    pub date: bool,
}

/// A channel for requests to reload the configuration. The receiver replies when the new
/// configuration is in use, or with its error. A request fails if the channel is full.
pub type Reloads = mpsc::Sender<oneshot::Sender<Result<(), String>>>;

/// The allowed values of [`Api::head_len_max`].
pub const HEAD_LEN: RangeInclusive<usize> = 8 << 10..=400 << 10;
