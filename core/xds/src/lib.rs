//! Discovery for gRPC programs and Envoy, as a pure state machine: the aggregated stream of xDS, in its variant with
//! whole resources.
//!
//! This crate is a part of the `tribune` binary, and not meant for other programs.
//!
//! ```text
//!   client ── bytes ──> Requests ──> [ Discovery ] ──> Query ──> the agent's own HTTP API
//!          <──────── poll_update ───               <── Reading ──
//! ```
//!
//! A client dials a *name*, such as `web`. Its listener has the timeouts and retries. Its endpoints carry the rest:
//! weights, splits and the shares of zones are the weights of localities, and failover is their priorities. So Envoy
//! needs only the endpoints. `balance` says when gRPC gets a cluster for each split instead.
//!
//! The machine reads instances and configuration entries with ordinary blocking queries. Views, permissions and limits
//! therefore apply as they do to HTTP. All streams with one token share these queries.
//!
//! # What holds
//!
//! * A client gets no listener and no endpoints for a name until they are known. A read that fails changes nothing.
//! * A token that the servers refuse gets empty endpoints, because clients keep the last ones when a stream ends.
//! * A client gets the next update when it has confirmed the last one, and then gets the newest state.
//!
//! # Where to start reading
//!
//! `audience` connects the steps: `name` parses a name, `route` applies the entries to it, a `feed` follows each
//! `source`, and `balance` makes the endpoints. `session` is the protocol of one stream.

#![forbid(unsafe_code)]

mod audience;
mod balance;
pub mod bootstrap;
mod call_policy;
pub mod client;
mod discovery;
mod entries;
mod feed;
mod instances;
mod name;
mod proto;
mod request;
mod resource;
mod route;
mod session;
mod source;
pub mod status;

pub use discovery::{Discovery, Output, StreamId, Subscriber};
pub use entries::ENTRY_KINDS;
pub use request::{Code, End, PATH, Request, Requests};
pub use route::problems_of;
pub use source::{Query, QueryId, Reading};

#[cfg(test)]
mod tests;
