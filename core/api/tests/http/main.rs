//! Tests of the HTTP API without sockets.

// A failed `unwrap` fails the test.
#![allow(clippy::unwrap_used, clippy::wildcard_enum_match_arm)]

mod golden;
mod hidden;
mod openapi;
mod properties;
mod reference;
mod server;
