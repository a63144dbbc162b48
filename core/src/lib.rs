//! One agent as a pure state machine that composes all protocols.
//!
//! This crate is a part of the `tribune` binary, and not meant for other programs.
//!
//! [`Agent`] is a server or a client agent. The shell drives both in the same way: it hands the agent one
//! input and executes all consequences, in a fixed order. The agent reads no clock and no source of
//! randomness, uses no file and no socket, starts no thread and never waits.
//!
//! ```text
//!   handle(now, input) ────┐                  ┌─> Persist, Send      (the log, other agents)
//!   handle_timeout(now) ───┼──> [  Agent   ] ─┼─> Reply, Render      (clients)
//!                          │     membership   ├─> RunCheck, Save     (this machine)
//!                          │     local        ├─> SaveSnapshot, ForgetLog
//!                          │     server       ├─> Packet             (the gossip pools)
//!                          │                  └─> Event              (operators)
//! ```
//!
//! # The contract with the caller
//!
//! 1. After any number of inputs, drain [`Agent::poll_output`] until it returns `None`. Inputs that are
//!    passed in together share their consequences: one log batch, and one message to each peer.
//! 2. Outputs are independent of each other: execute them in any order and in parallel.
//! 3. After a drain that changed [`Agent::version`], publish [`Agent::view`] before any reply leaves, so
//!    that a client sees its own write in its next read.
//! 4. `now` never goes back.
//! 5. Report the result of every output that has one as an input. If the result never comes, the shell must
//!    have crashed.
//! 6. After executing the outputs, drain `Agent::poll_job`. `shell.rs` has these jobs, the settings of a start, and
//!    further inputs.
//!
//! # How requests travel
//!
//! Each request has an [`Exchange`](request::Exchange), which the task of its connection drives. It answers most reads
//! from the view that the agent publishes after each step. Everything else is a [`Call`] to the
//! agent's thread: a write is proposed, made durable together with all others that wait, applied, and
//! replied to; a blocking query becomes an entry in a map with a deadline. The exchange makes the response of
//! the agent's [`Reply`].
//!
//! A follower sends writes to the leader, all queued ones in one message, and answers reads
//! itself: it asks the leader for the commit index, once for all waiting reads, and answers when it has
//! applied that entry. A client agent answers DNS and stale reads from its [local views](subscription). It
//! forwards other requests to one server, and to another one if that fails. A request for another datacenter goes to the nearest server there. The
//! receiver answers a forwarded request by the same steps.
//!
//! # Where to start reading
//!
//! [`Agent::handle`] dispatches all inputs. Each component owns its fields: `membership` has the gossip
//! pools, `local` the services and checks of this agent, `server` consensus and the replicated state, and
//! `client` the views of a client agent. What all of them use, such as the clients that wait for a reply, is
//! in `cx`. [`rpc`] has the calls between agents, and [`admission`] decides what happens under overload.

#![forbid(unsafe_code)]

pub mod admission;
mod agent;
mod call;
mod client;
pub mod config;
mod cx;
mod deadlines;
pub mod event;
mod formats;
pub mod identity;
pub mod input;
mod leave;
mod local;
mod membership;
pub mod message;
mod news;
pub mod output;
mod pending;
mod pool_kind;
mod problems;
mod rechecks;
mod render;
mod reply;
pub mod request;
pub mod rpc;
pub mod security;
mod server;
mod setting_tags;
#[doc(hidden)]
pub mod shell;
mod stats;
pub mod subscription;
mod tolerated;
mod tracking;
pub mod view;

pub use agent::{Agent, Restored};
pub use call::Call;
pub use client::{fallback, saved_cache};
pub use config::{Config, Encryption};
pub use event::Event;
pub use input::Input;
pub use membership::server_tags::ORDERS_WRITES_TAG;
pub use membership::{join, recovery};
pub use message::ServerMessage;
pub use output::Output;
pub use pending::RequestId;
pub use pool_kind::PoolKind;
pub use render::{Answer, Answers, Pieces, Question, RenderJob, Rendered, Uncached, digest};
pub use reply::{Reply, Restart};
pub use request::{Arrival, Attempt, Step};
pub use server::{bootstrap, comparison};
pub use tracking::{Tracking, WriteOrder};
pub use view::{Freshness, View, ViewVersion};
