//! Gossip as a pure state machine: SWIM membership with Lifeguard, Serf's events and queries, and
//! Vivaldi's network coordinates.
//!
//! This crate is a library for other programs too. They also need the ids and times of `tribune-base`.
//! `cargo run -p tribune-gossip --example pool` shows its use.
//!
//! [`Pool`] is one member of one pool of agents. It reads no clock and no source of randomness, and it
//! uses no socket. The caller passes in packets, responses and the time, and takes [`Output`]s until
//! there are none.
//!
//! ```text
//!   handle_packet(now, from, packet) ─────┐                        ┌─> Output::Packet
//!   handle_exchange(now, from, request, …)┤ (returns the response) ├─> Output::Exchange (then: exchanged)
//!   exchanged(now, id, response) ─────────┼──> [ gossip::Pool ] ───┼─> Output::Member, Output::Event
//!   handle_timeout(now) ──────────────────┤                        ├─> Output::Query, Output::Answer
//!   join, leave, force_leave, fire, query ┘                        └─> Output::Joined, Output::Left
//! ```
//!
//! # The contract with the caller
//!
//! 1. After every call that takes `&mut self`, drain [`Pool::poll_output`] until it is `None`.
//! 2. Outputs are independent of each other: execute them in any order. Events about one member come in
//!    order.
//! 3. `now` never goes back.
//! 4. Complete each [`Output::Exchange`] once with [`Pool::exchanged`], soon after its timeout at the
//!    latest. The order does not matter.
//! 5. This crate does not encrypt or authenticate packets. The caller does so, and may add
//!    [`Config::packet_overhead`] bytes to each packet.
//!
//! # States and versions
//!
//! Each member has an *incarnation*, which only the member itself increases. Messages about a member
//! name its incarnation and a state. The greater incarnation holds, and for equal ones the greater
//! state: alive < suspect < dead < left. So messages may arrive in any order and several times, and only
//! the member itself can refute a suspicion.
//!
//! In addition, Lamport times order the intents of members to stay or to leave. A dead member that
//! intended to leave has left, and has not failed.
//!
//! # Servers
//!
//! In the pool of a datacenter, members whose tag `role` is `consul` are servers, and the others are clients. Servers
//! verify the failures of clients, and clients need not reach each other: see `verification` and `blocked`. In a pool
//! without servers, all members are equal.
//!
//! # Packets
//!
//! Messages about members spread in the packets of the failure detector, and in additional packets while
//! such messages are queued. Each packet has a version and the name of its pool: see [`codec`]. At
//! intervals, two members compare all members that they know over a stream: see `push_pull`.
//!
//! # Where to start reading
//!
//! [`Pool::handle_packet`] and [`Pool::handle_timeout`] dispatch all inputs. `probe` has the failure
//! detector, `state` the states of members, `intent` their intents, and `identity` the rule for their names and ids.

#![forbid(unsafe_code)]

mod awareness;
mod blocked;
mod broadcast;
pub mod codec;
mod config;
mod event;
mod exchange;
mod identity;
mod intent;
mod lamport;
mod leave;
mod member;
mod member_table;
pub mod message;
mod newcomer;
mod order;
mod output;
mod pool;
mod probe;
mod push_pull;
mod query;
mod reap;
mod release;
mod state;
mod stream;
mod suspicion;
mod timer;
mod verification;

pub use config::{Config, WAN};
pub use identity::{ORIGIN_TAG, Sighting};
pub use lamport::LTime;
pub use member::{Identity, Member, Status, Tags};
pub use member_table::MemberTable;
pub use output::{
    Change, Counters, EventError, ExchangeId, JoinError, MemberEvent, Output, Query, QueryId,
    Refusal,
};
pub use pool::Pool;
pub use query::QueryOptions;
pub use tribune_base::coordinate::Coordinate;
