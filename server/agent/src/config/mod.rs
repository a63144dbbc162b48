//! Builds a [`Config`] from files, fragments and flags.
//!
//! ```text
//!   files, -hcl, flags ──> source ──> schema ──> merge ──> check ──> Config
//! ```
//!
//! `source` reads the texts, `schema` checks the names and types of the keys in each, `merge` combines the
//! sources, and `check` validates the result.
//!
//! Later sources have priority: scalars are replaced, lists are appended, and maps are merged. All problems
//! are reported at once, each with its origin, so that an operator can fix them before the next restart.
//!
//! A new setting needs a row in `key.rs`, a field in `runtime.rs`, and a line in `check.rs` that fills the
//! field. `agent/settings.rs` passes it on to the core. A key without an effect needs a reason in `effect.rs`.
//! Any other needs a row in `reference.txt`, for the book.

mod acl;
mod address;
mod bypass;
mod catalog;
mod check;
mod containers;
mod definition;
mod effect;
mod history;
mod host;
mod key;
mod merge;
mod protection;
#[cfg(test)]
mod reference;
mod runtime;
mod schema;
mod secret;
mod section;
mod source;
mod telemetry;
mod tls;

pub use address::template::expand_here as expand_address;
pub use catalog::Catalog;
pub use containers::Containers;
pub use definition::services_in;
pub use effect::KeyUse;
pub use host::{Host, InterfaceAddress};
pub use key::{Kind, has_effect, kind_of};
pub(crate) use runtime::BackupCommand;
pub use runtime::{
    Check, Config, Definition, Dns, Encrypt, Gossip, Http, Join, JoinSource, Leave, Limits, Listen,
    Log, Ports, Raft, Ui, UnixSocket, Unsupported,
};
pub(crate) use source::WatchedFiles;
pub use source::{BuildError, Problem, Sources};
pub use telemetry::MetricsSink;
pub(crate) use tls::{FEDERATION, MANAGEMENT_TOKEN, SECURE_MARK};
pub use tls::{Issuance, Tls};
