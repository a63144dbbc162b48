//! One agent as a pure state machine that composes all protocols.
//!
//! [`Agent`] is a server or a client agent, and the shell drives both in the same way. The agent reads no clock and no
//! source of randomness, uses no file and no socket, starts no thread and never waits.
//!
//! # The contract
//!
//! After [`Agent::start`], three methods change an agent:
//!
//! 1. [`Agent::handle`] takes an [`Input`]. `now` never goes back.
//! 2. [`Agent::handle_timeout`] is due at [`Agent::poll_timeout`].
//! 3. After any number of these, drain [`Agent::poll_output`]. Inputs that are passed in together share their
//!    consequences: one log batch, and one message to each peer.
//!
//! If the drain has changed [`Agent::version`], publish [`Agent::view`] before any reply leaves, so that a client sees
//! its own write in its next read. Then execute each [`Output`], in any order and in parallel. Report its result as an
//! input. If the result never comes, the shell must have crashed.
//!
//! # The layers
//!
//! | Folder | Its job | Imports |
//! | --- | --- | --- |
//! | `wire` | what agents say to each other | nothing |
//! | [`view`] | what other threads read | `wire` |
//! | `contract` | what the shell and the agent exchange | those two |
//! | [`request`] | carries one request, outside the agent | the first three |
//! | [`background`] | joins, keys and certificates, outside the agent | the first three |
//! | `cx` | the context of a step: time, outputs, waiting clients and calls | the first three |
//! | `common` | the components of both roles | the first three, `cx` |
//! | `server` | consensus and the replicated state | the first three, `cx`, `common` |
//! | `client` | the views, tokens and saved cache of a client agent | the same |
//! | `agent` | passes events between the components | all but `request` and `background` |
//!
//! Start reading at [`Agent::handle`], or at [`request`] for the way of a request.
//!
//! # Terms
//!
//! | Term | Meaning |
//! | --- | --- |
//! | shell | the code around the core that waits and moves bytes: `io/`, or its model in the simulator |
//! | edge | the part of the shell that serves clients |
//! | view | an immutable snapshot of an agent's state, which all threads read. A client agent's *local views* are its lookup cache |
//! | plan | what a request asks for, such as a query or a log entry |
//! | attempt, step | one evaluation of a request, and its result |
//! | task, call | work that the view cannot do. Most tasks are calls to the agent's thread |
//! | restart | a new evaluation of a request, for example after the leader has confirmed the tokens |
//! | claim | memory that a request asks for. Once granted, it is a *reservation*. To *hold* an answer is to count it until it is sent |
//! | piece | a chunk of a long answer |
//! | tracking | the id with which an agent asks what became of a write, in an *inquiry* |
//! | survey | one question of a server to all agents, about their callers |
//! | row | a record of a table, or an element of a list |
//! | the original | Consul |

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

pub use agent::{Agent, Restored, Started};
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
pub use wire::tracking::{Reception, Tracking, WriteOrder};
pub use wire::{identity, message, rpc, subscription};
