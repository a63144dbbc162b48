//! The catalog as a DNS zone: from a question and a snapshot of the state to an answer as plain
//! data.
//!
//! ```text
//!   Question ──name──> Lookup ──lookup──> instances ──service, host, alias──> Answer
//!                                 ^
//!                              Snapshot
//! ```
//!
//! Prepared queries are executed as for HTTP. Their instances are shown like those of a service.
//!
//! This module does not encode packets. It limits the number of records, because the additional
//! section depends on the remaining ones. The encoder in `io` limits the number of bytes.
//!
//! # Where to start reading
//!
//! [`answer()`] decides which records an answer has. [`name`] is the grammar of names.

mod alias;
mod answer;
mod config;
mod explain;
mod forward;
mod host;
mod lookup;
pub mod name;
mod own;
mod record;
mod reverse;
mod service;
mod soa;
mod txt;
mod zone;

#[cfg(test)]
mod tests;

pub use answer::{Source, answer, answer_in, source, unavailable, unless_forbidden};
pub use config::{Config, Recursors, ServiceTtl, Soa};
pub(crate) use explain::{Explanation, Omission};
pub use forward::ForwardedQuestion;
pub use own::{Destination, OwnRecords};
pub use record::{
    Answer, Elsewhere, Owner, Question, Rcode, Record, RecordData, RecordKind, SoaData,
};
