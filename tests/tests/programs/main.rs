//! Runs unmodified programs against a client agent of a secure cluster.
//!
//! `tests/run-programs` installs the programs and runs these tests. `docs/works-with.md` describes them.

#![allow(clippy::unwrap_used)]

mod generated;
mod nomad;
mod openfeature;
mod opentofu;
mod sandbox;
mod site;
mod templates;
mod traefik;
mod vault;
