//! Auto-join and the sync of Kubernetes, against stand-ins. The scripts are in Python, because the stand-in for AWS is.

use std::process::Command;

use tribune_tests::agent::{binary, root};

/// Runs a script of `tests/clouds` in a network that has only loopback.
fn run(script: &str) {
    let output = Command::new("unshare")
        .args(["--net", "--mount", "python3", "-Bu"])
        .arg(root().join("tests/clouds").join(script))
        .env("TRIBUNE_BINARY", binary())
        .env("PYTHONPATH", root().join("target/moto"))
        .output()
        .unwrap();
    let printed = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&printed));
}

#[test]
#[cfg_attr(any(lacks = "root", lacks = "moto"), ignore = "needs root, and moto in target/moto")]
fn agents_join_by_tags_pods_and_srv_records() {
    run("join.py");
}

#[test]
#[cfg_attr(any(lacks = "root", lacks = "python3"), ignore = "needs root and Python")]
fn the_sync_follows_kubernetes_through_failures() {
    run("sync.py");
}
