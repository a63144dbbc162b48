//! The scrub finds damage while a server runs, and the server replaces the files from its memory.

use super::*;

const OFTEN: &str = r#"-hcl=raft_scrub_interval = "1s""#;

/// Waits for a whole pass that has begun after this call.
fn wait_for_pass(server: &Agent) {
    let age = || {
        let metrics = server.get("/v1/agent/metrics").json();
        let mut gauges = metrics["Gauges"].as_array()?.iter();
        gauges.find(|it| it["Name"] == "consul.raft.scrub.age")?["Value"].as_f64()
    };
    let began = std::time::Instant::now();
    eventually("a pass has ended", || {
        age().is_some_and(|it| it + 4.0 < began.elapsed().as_secs_f64())
    });
}

/// Starts a single server, which has no other copy, and lets the scrub repair its `damage`.
fn repair(damage: impl FnOnce(&Agent) -> PathBuf) {
    let mut cluster = start(1, &[OFTEN]);
    write_marker(&cluster.servers[0]);
    fill(&cluster);
    let server = &mut cluster.servers[0];
    wait_for_pass(server);
    assert!(!server.log().contains("the disk has lost data"), "{}", server.log());

    let saves = server.log().matches("snapshot saved").count();
    let path = damage(server);
    wait_for_finding(server, path.file_name().unwrap().to_str().unwrap());
    eventually("a new snapshot is saved", || {
        saves < server.log().matches("snapshot saved").count()
    });
    if path.extension().is_some_and(|it| it == "wal") {
        eventually("the segment is removed", || !path.exists());
    }
    let status = String::from_utf8(server.cli(&["status"]).stdout).unwrap();
    assert!(status.contains("1 of 1 disks read within"), "{status}");

    server.kill();
    let reports = server.log().matches("the disk has lost data").count();
    server.spawn();
    wait_for_marker(server);
    assert_eq!(server.log().matches("the disk has lost data").count(), reports, "{}", server.log());
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_scrub_replaces_the_segment_in_use() {
    repair(|server| {
        let mut used = files(server, "wal");
        used.retain(|it| fs::read(it).unwrap()[..16] != [0; 16]);
        let path = used.pop().unwrap();
        flip_bit(&path);
        path
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_scrub_replaces_a_missing_segment() {
    repair(|server| {
        let path = files(server, "wal").remove(0);
        fs::remove_file(&path).unwrap();
        path
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_scrub_replaces_damaged_and_missing_snapshots() {
    repair(|server| {
        let mut snapshots = files(server, "snap");
        snapshots.iter().for_each(|it| flip_bit(it));
        snapshots.remove(0)
    });
    repair(|server| {
        let folder = server.data().join("raft/snapshots");
        fs::remove_dir_all(&folder).unwrap();
        folder
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_scrub_takes_no_compaction_for_damage() {
    let cluster = start(3, &[OFTEN]);
    let leader = &cluster.servers[cluster.leader()];
    let began = std::time::Instant::now();
    while began.elapsed().as_secs() < 6 {
        assert_eq!(leader.put("/v1/kv/large", vec![7; 100_000]).status, 200);
    }
    wait_for_pass(leader);
    for server in &cluster.servers {
        assert!(!server.log().contains("the disk has lost data"), "{}", server.log());
    }
}
