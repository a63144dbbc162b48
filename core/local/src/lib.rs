//! The services and checks that are registered with an agent, as a pure state machine. It decides when checks
//! run, and keeps the agent's rows in the catalog up to date.
//!
//! This crate is a part of the `tribune` binary, and not meant for other programs.
//!
//! ```text
//!   register, deregister ────┐                         ┌─> Output::RunCheck    (then: checked)
//!   update_check ────────────┤                         ├─> Output::Save        (then: saved)
//!   checked, saved, synced ──┼──> [ LocalServices ] ───┼─> Output::Sync        (then: synced)
//!   catalog_read ────────────┤                         ├─> Output::ReadCatalog (then: catalog_read)
//!   handle_timeout(now) ─────┘                         └─> Output::Event
//! ```
//!
//! The agent is the authority on its own node. If the catalog differs from what is registered here, the
//! agent corrects the catalog (*anti-entropy*). It never changes the rows of other nodes. A registration
//! takes effect here at once, without a server. [`LocalServices::is_settled`] shows whether it is on disk and
//! in the catalog.
//!
//! # The contract with the caller
//!
//! 1. After one or more calls that take `&mut self`, drain [`LocalServices::poll_output`] until it returns
//!    `None`.
//! 2. Outputs are independent of each other. At most one `Save` is in progress at a time, and at most
//!    one of `Sync` and `ReadCatalog`. The next one comes after the completion.
//! 3. `now` never goes back.
//! 4. Report the completion of each `Save`, `Sync`, `ReadCatalog`, `RunCheck` and `Engine`, also if it
//!    has failed. Only a run that a `StopCheck` has stopped needs none.
//!
//! # Where to start reading
//!
//! [`LocalServices`] has the tables. `check` decides when checks run and what their results change, and
//! `sync` decides when the catalog is compared and updated. [`definition`] has the format of services and
//! checks in requests and files, and [`container`] follows the containers of an engine.

#![forbid(unsafe_code)]

pub mod alias;
pub mod container;
pub mod definition;
pub mod external;

mod check;
mod config;
mod maintenance;
mod memory;
mod output;
mod persist;
mod services;
mod sync;
mod table;
mod ttl;

pub use check::truncate;
pub use config::{Config, ScriptChecks};
pub use definition::{CheckDefinition, CheckSpec, ServiceDefinition};
pub use output::{
    CatalogRows, ChangeSeq, CheckOutcome, Event, Output, PersistedFile, RunId, Settled, SyncFailed,
    SyncId,
};
pub use services::{
    LocalServices, MaintenanceError, RegisterError, Reload, ServiceHealth, UpdateCheckError,
};
pub use table::Origin;
