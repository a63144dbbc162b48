//! Another program deletes or replaces the files that a running server has open.

use std::time::Duration;

use tribune_tests::child::clean_command;

use super::*;

/// Runs `script` in the log of a single server, whose next scrub is an hour away. The server must keep the writes
/// from before and after that. Returns its log.
fn survive(script: &str) -> String {
    let mut cluster = start(1, &["-hcl=raft_snapshot_threshold = 10000"]);
    let server = &mut cluster.servers[0];
    write_marker(server);
    eventually("the spare segment exists", || files(server, "wal").len() == 2);
    // A second after its last flush, the server writes once more.
    std::thread::sleep(Duration::from_secs(2));
    let log = server.data().join("raft/wal");
    assert!(
        clean_command("sh").args(["-ec", script]).current_dir(&log).status().unwrap().success()
    );
    let is_lost = !log.join(FIRST_SEGMENT).exists();

    // These need the segment in use, the spare one, and another.
    for n in 0..24 {
        assert_eq!(server.put(&format!("/v1/kv/later/{n}"), vec![7; 100_000]).status, 200);
    }
    if is_lost {
        server.expect_log("snapshot saved");
    }
    eventually("there is a witness", || log.join("witness").exists());
    server.kill();
    server.spawn();
    wait_for_marker(server);
    server.wait_until_ready();
    assert_eq!(server.get("/v1/kv/later/?keys").json().as_array().unwrap().len(), 24);
    server.log()
}

#[test]
#[ignore = "use .ci/run processes"]
fn copies_in_place_of_the_open_files_lose_no_write() {
    survive("for file in *; do cp $file copy; mv copy $file; done");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_deleted_spare_segment_or_witness_is_no_damage() {
    let log = survive("rm witness 0000000000000002.wal");
    assert!(!log.contains("the disk has lost data"), "{log}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_deleted_log_is_replaced_from_memory() {
    let log = survive("rm -r ../wal");
    assert!(log.contains("the disk has lost data"), "{log}");
}
