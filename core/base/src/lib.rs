//! Types that all state machines of Tribune share: identifiers, time, random numbers, encodings and a
//! persistent map.
//!
//! This crate is a part of the `tribune` binary. Other programs need only [`id`] and [`time`], for the libraries
//! `tribune-raft`, `tribune-gossip` and `tribune-wal`.
//!
//! This crate uses no clock, no file and no socket. The caller passes in the time as an
//! [`Instant`](time::Instant), and the seed of each [`Rng`](rng::Rng).

#![forbid(unsafe_code)]

pub mod backoff;
pub mod bug;
pub mod cbor;
pub mod codec;
pub mod coordinate;
pub mod duration;
pub mod hash;
pub mod hcl;
pub mod id;
pub mod id_map;
pub mod json;
pub mod rng;
pub mod secret;
pub mod text;
pub mod time;
pub mod tree;
pub mod visits;
