//! The tests that are written in Python, because the stand-in for AWS and the client of gRPC are.

use tribune_tests::agent::{binary, root};
use tribune_tests::child::clean_command;

/// Runs a script below `tests`, which arguments may follow, in a network that has only loopback. `packages` is a folder in `target`.
fn run(script: &str, packages: &str) {
    let mut words = script.split(' ');
    let output = clean_command("unshare")
        .args(["--net", "--mount", "python3", "-Bu"])
        .arg(root().join("tests").join(words.next().unwrap()))
        .args(words)
        .env("TRIBUNE_BINARY", binary())
        .env("PYTHONPATH", root().join("target").join(packages))
        .output()
        .unwrap();
    let printed = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&printed));
}

#[test]
#[ignore = "needs root, and moto in target/moto: use .ci/run processes"]
fn agents_join_by_tags_pods_and_srv_records() {
    run("clouds/join.py", "moto");
}

#[test]
#[ignore = "needs root, and moto in target/moto: use .ci/run processes"]
fn credentials_and_endpoints_of_aws_are_those_of_boto3() {
    run("clouds/sdk.py", "moto");
}

#[test]
#[ignore = "needs root and Python: use .ci/run processes"]
fn the_sync_follows_kubernetes_through_failures() {
    run("clouds/sync.py", "moto");
}

#[test]
#[ignore = "needs root, and grpcio in target/grpcio: use .ci/run processes"]
fn grpc_follows_services_through_a_client_agent() {
    run("xds/grpcio.py", "grpcio");
}

#[test]
#[ignore = "needs root, HAProxy, dnsmasq, and grpcio in target/grpcio: use .ci/run processes"]
fn clients_in_three_zones_outlast_crashes_that_no_check_has_noticed() {
    run("xds/crashes.py", "grpcio");
}

#[test]
#[ignore = "needs Envoy: use tests/check-release envoy"]
fn envoy_follows_zones_and_splits_through_a_crash() {
    run("xds/crashes.py envoy", "grpcio");
}

#[test]
#[ignore = "needs Envoy: use tests/check-release envoy"]
fn envoy_follows_endpoints_through_a_client_agent() {
    run("xds/envoy.py", "grpcio");
}
