//! The components that only a client agent has.
//!
//! `lookups` keeps the [local views](crate::wire::subscription) current, and has the lookups that wait for them. `link` sends
//! its polls, `table` stores its views, and `shared_rows` their rows. `amendment` adds what no leader has recorded, and `shown`
//! is what other threads read.
//!
//! `fallback` repeats the answers that no view can give. `shared_query` lets equal blocking queries share a call,
//! and `tokens` knows what tokens permit. `saved_cache` lets the views and the last answers outlive the process.

mod amendment;
pub(crate) mod home;
mod link;
pub(crate) mod lookups;
pub(crate) mod recovery_follower;
pub(crate) mod save_schedule;
pub(crate) mod shared_query;
mod shared_rows;
mod table;
pub(crate) mod tokens;
