//! The decisions of `tribune sync kubernetes`, as a pure state machine.
//!
//! This crate is a part of the `tribune` binary, and not meant for other programs.
//!
//! ```text
//!   pages and events of Kubernetes ──> feeds ──> wanted instances ──┐
//!                                                                   ├──> [ Mirror ] ──> transactions
//!   the rows of one node of the catalog ────────────────────────────┘
//! ```
//!
//! # Why no ready pod leaves the catalog
//!
//! * A [`Mirror`] writes nothing until all its lists are complete. A list that is repeated replaces the previous one
//!   only with its last page. So an outage of Kubernetes changes nothing.
//! * Each request goes to the cluster that owns the node, although a kubeconfig can change at any time.
//! * Each transaction checks that a session holds the lock of the node. The shell creates a mirror after it has got
//!   that lock, so the mirror's lists are newer than all that an earlier holder has written.
//! * After a transaction with an unknown outcome, the shell starts again with a new session. So that transaction cannot
//!   take effect later.
//! * A mirror changes only instances with its mark, and only if they have the index that it knows.

#![forbid(unsafe_code)]

mod annotations;
mod feed;
mod mapping;
mod mirror;
mod objects;
mod queue;
mod rows;
mod source;
mod wanted;

pub use feed::{Kind, Request};
pub use mapping::{Mapping, NodePortAddress};
pub use mirror::{Lock, LockLost, Mirror, Step};
pub use source::{Selection, Source};
