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

mod agent;
pub mod background;
mod client;
mod common;
mod contract;
mod cx;
pub mod request;
mod server;
pub mod view;
mod wire;

pub use agent::{Agent, Restored};
pub use contract::call::Call;
pub use contract::config::{Config, Encryption};
pub use contract::event::Event;
pub use contract::input::Input;
pub use contract::output::Output;
pub use contract::reply::{Reply, Restart};
pub use contract::{call, config, event, input, output, saved_cache, security, start};
pub use request::{Arrival, Attempt, Step, admission, fallback};
pub use view::render::{
    Answer, Answers, Pieces, Question, RenderJob, Rendered, RequestId, Uncached, digest,
};
pub use view::{Freshness, View, ViewVersion};
pub use wire::message::ServerMessage;
pub use wire::pool_kind::PoolKind;
pub use wire::server_tags::ORDERS_WRITES_TAG;
pub use wire::tracking::{Tracking, WriteOrder};
pub use wire::{identity, message, rpc, subscription};
