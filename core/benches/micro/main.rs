//! Benchmarks of the pure core. `docs/benchmarks.md` explains how to run them.

#![allow(clippy::unwrap_used)]

mod codec;
mod data;
mod filter;
mod raft;
mod render;
mod state;

fn main() {
    divan::main();
}
