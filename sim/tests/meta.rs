//! A seed determines the whole run, also in another process with another memory layout.

#![allow(clippy::unwrap_used)]

use std::process::Command;

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn a_seed_gives_the_same_run_in_two_processes() {
    let sim = std::env::var_os("CARGO_BIN_EXE_sim").unwrap();
    let seeds = tribune_sim::depth::seeds(10).to_string();
    let output = Command::new(sim).args(["meta", "--seeds", &seeds]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
