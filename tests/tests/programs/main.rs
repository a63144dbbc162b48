//! Runs unmodified programs against a client agent of a secure cluster.
//!
//! `tests/run-programs` installs the programs and runs these tests. `docs/works-with.md` describes them.

#![allow(clippy::unwrap_used)]

mod backups;
#[allow(dead_code, reason = "the tests of the web interface use the rest")]
#[path = "../ui/browser.rs"]
mod browser;
mod generated;
mod go;
mod nomad;
mod openfeature;
mod opentofu;
mod sandbox;
mod sign_on;
mod site;
mod templates;
mod traefik;
mod vault;
