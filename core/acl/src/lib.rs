//! Access control: parses policies into rules, and decides by them who has access. This crate knows neither
//! tokens nor rows.
//!
//! This crate is a part of the `tribune` binary, and not meant for other programs.
//!
//! ```text
//!   text of a policy ──parse──┐
//!                             ├─> Rules ──merge──> Rules ──compile───> Permissions ──> access(name)
//!   service, node ──identity──┘                                             │
//!                                                                           └──> Visibility
//! ```
//!
//! # Which rule decides
//!
//! 1. Two rules for the same resource, the same name and the same kind (exact or prefix) are merged: `deny`
//!    wins, otherwise the one that permits more. So the order of rules and policies does not matter.
//! 2. A rule for exactly the name decides, regardless of rules for prefixes.
//! 3. Otherwise the rule with the longest prefix of the name decides.
//! 4. Otherwise the default policy decides. It never permits access to the rules themselves.
//!
//! # Where to start reading
//!
//! [`Rules`] has the rules, and `policy` their text. [`Permissions`] decides, with one `trie` for each
//! resource. Each request has a [`Caller`], and lists what it [`Needs`].

#![forbid(unsafe_code)]

mod caller;
mod cluster_key;
mod permissions;
mod policy;
mod rules;
mod shared;
mod template;
mod trie;
mod visibility;

#[cfg(test)]
mod tests;

pub use caller::{Caller, Denied, Needs};
pub use cluster_key::{ClusterKey, ClusterKeys, Sealed};
pub use permissions::Permissions;
pub use policy::PolicyError;
pub use rules::{Access, Resource, Rule, Rules, Scope};
pub use template::Template;
pub use visibility::Visibility;
