//! The replicated state: key/value pairs, the catalog, and settings. All servers apply the same log
//! entries in the same order, so they have equal states.
//!
//! This crate is a part of the `tribune` binary, and not meant for other programs.
//!
//! ```text
//!   apply(index, entry) ──> [ Store ] ──> Applied { outcomes, touched }
//!                               │                              │
//!                    snapshot() │                              v
//!                               v                         [ Watches ] ──> queries to evaluate again
//!                          [ Snapshot ] ──> (index, rows)
//! ```
//!
//! Readers use a [`Snapshot`], which is taken in constant time and never changes. A [`Reader`] looks up rows
//! in it, and returns only those that its caller may see.
//!
//! # The contract with the caller
//!
//! 1. `apply` never fails, and indexes only grow. A condition that does not hold is an [`Outcome`].
//! 2. The store reads no clock.
//! 3. If the answer to a query changes, its index grows and its [`Topic`] is touched. If the answer
//!    stays the same, no query wakes.
//! 4. The index of a query never goes back, also after deletions, reaping and a restore.
//!
//! # Where to start reading
//!
//! [`Store::apply`] executes log entries. [`table`] has the list of tables and the trait that they
//! implement: [`kv`], [`catalog`], [`session`], [`prepared_query`], [`autopilot`], [`coordinate`],
//! [`mesh`] (configuration entries and intentions), [`mass_failure`], [`acl`], [`trust`], [`source`], [`federation`],
//! [`history`] (of health and leaders) and [`kv_history`] (of keys). [`txn`] has the operations of
//! transactions, and [`restore`] those that restore a backup. [`watch`] parks blocking queries,
//! [`change_log`] keeps the newest changes, and [`snapshot`] describes the format of snapshots.
//!
//! # Adding a table
//!
//! 1. Write its module like [`autopilot`], the smallest one: `Command`, `Change`, `Topic`, `Record`, a
//!    `Table` that implements [`table::Table`], and its look-ups as methods of [`Reader`]. They check each
//!    row with `Reader::sees`. If no resource of the access rules fits, use `Resource::Operator`. For many
//!    rows, use a `Tree` as [`coordinate`] does. A topic for each row needs [`table::Table::index`].
//! 2. Declare the module here, and add a line to `tables!` in `table.rs`. The header of a snapshot has
//!    room for the last changes of the tables up to 15, so a further table implements [`table::Table::index`].
//! 3. If clients write its rows, add a [`restore::Part`] for them. Backups contain all tables, but a restore
//!    writes only those parts.
//! 4. For the tests, add its commands and its topic to `script.rs`, its look-ups to `reader/tests.rs`, and
//!    new cases to `tests/formats/`. `UPDATE_GOLDEN=1 cargo test -p tribune-state --test formats` records
//!    their bytes.
//! 5. Give its commands a new [`mod@format`], so that servers can be upgraded one at a time.
//!
//! A table reads no configuration, because that may differ between servers. The leader commits its settings
//! as a command, in `Leadership::begin` of `tribune-core`. For deadlines, [`table::Table::expiry`] is
//! sufficient. The documentation of `tribune-api` explains how to add endpoints.

#![forbid(unsafe_code)]

pub mod acl;
pub mod autopilot;
pub mod catalog;
pub mod change_log;
pub mod coordinate;
mod difference;
pub mod entry;
pub mod excerpt;
pub mod federation;
pub mod format;
pub mod history;
pub mod kv;
pub mod kv_history;
pub mod limits;
pub mod mass_failure;
pub mod mesh;
pub mod outcome;
mod permit;
pub mod prepared_query;
pub mod quota;
mod reader;
pub mod receipt;
pub mod restore;
pub mod session;
mod shared;
mod size;
pub mod snapshot;
pub mod source;
pub mod store;
pub mod table;
pub mod trust;
pub mod txn;
pub mod watch;

#[cfg(test)]
mod script;

pub use autopilot::Autopilot;
pub use catalog::{
    Check, Definition, Deregistration, HealthInstance, Instance, Locality, Node, NodeServices,
    OwnedInstance, Registration, Service, ServiceAddress, Status, Weights, aggregate,
};
pub use entry::{Author, DecodeError, Entry};
pub use format::Format;
pub use outcome::{Outcome, Reason, Refusal, Reply, combine, has_failed};
pub use permit::Permit;
pub use prepared_query::{PreparedQuery, ServiceQuery};
pub use reader::Reader;
pub use session::Session;
pub use snapshot::RestoreError;
pub use store::{Applied, Store};
pub use table::{Command, Snapshot, Topic};
pub use watch::{ChangedTopic, WatchId, Watches};
