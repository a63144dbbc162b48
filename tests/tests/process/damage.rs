//! Servers whose files are damaged: while they are stopped, and [while they run](scrub).

mod displaced;
mod enumeration;
mod scrub;

use std::fs;
use std::path::{Path, PathBuf};

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::cluster::Cluster;
use tribune_tests::files::files_below;

/// Starts servers that soon have several segments and snapshots.
fn start(count: usize, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster { servers: Vec::new() };
    let expect = format!("-bootstrap-expect={count}");
    for _ in 0..count {
        let n = cluster.prepare(&[&[&expect, SMALL], flags].concat());
        cluster.servers[n].spawn();
    }
    cluster.wait_until_ready();
    cluster.wait_for_voters(count);
    cluster
}

/// Writes until each server has two snapshots, and a log that no longer begins with the first entry.
fn fill(cluster: &Cluster) {
    let leader = &cluster.servers[cluster.leader()];
    let is_filled = |it: &Agent| {
        let segments = files(it, "wal");
        files(it, "snap").len() == 2 && 3 <= segments.len() && !segments[0].ends_with(FIRST_SEGMENT)
    };
    eventually("the servers have compacted their logs", || {
        assert_eq!(leader.put("/v1/kv/large", vec![7; 100_000]).status, 200);
        cluster.servers.iter().all(is_filled)
    });
}

/// The segments or the snapshots of a server, the oldest first.
fn files(server: &Agent, extension: &str) -> Vec<PathBuf> {
    let folder = if extension == "wal" { "raft/wal" } else { "raft/snapshots" };
    files_below(&server.data().join(folder), extension)
}

/// Flips a bit near the start of a file, which is in use also in a new segment.
fn flip_bit(path: &Path) {
    use std::os::unix::fs::FileExt as _;
    let file = fs::File::options().read(true).write(true).open(path).unwrap();
    let (mut byte, at) = ([0], (file.metadata().unwrap().len() / 2).min(100));
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at).unwrap();
}

fn write_marker(server: &Agent) {
    assert_eq!(server.put("/v1/kv/m", MARKER).status, 200);
}

/// Waits until the server's own copy of the state has the marker.
#[track_caller]
fn wait_for_marker(server: &Agent) {
    eventually(&format!("{} has the marker", server.dir().display()), || {
        server.try_call("GET", "/v1/kv/m?stale&raw", b"").is_ok_and(|it| it.body == MARKER)
    });
}

#[track_caller]
fn wait_for_finding(server: &Agent, text: &str) {
    eventually(&format!("the diagnosis has {text:?}"), || {
        let diagnosis = server.try_call("GET", "/v1/operator/diagnose", b"");
        diagnosis.is_ok_and(|it| it.text().contains("disk_damaged") && it.text().contains(text))
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn servers_that_are_all_damaged_begin_no_cluster_and_continue_when_the_files_are_back() {
    let mut cluster = start(3, &[]);
    write_marker(&cluster.servers[0]);
    cluster.servers.iter().for_each(wait_for_marker);
    // This flush proves the earlier ones.
    assert_eq!(cluster.servers[0].put("/v1/kv/later", "").status, 200);
    cluster.servers.iter_mut().for_each(Agent::kill);
    for server in &mut cluster.servers {
        flip_bit(&files(server, "wal")[0]);
        server.spawn();
    }
    for server in &cluster.servers {
        wait_for_finding(server, "cannot use its data");
        server.expect_log(FIRST_SEGMENT);
        wait_for_finding(server, "has damaged data, so it begins no cluster");
    }
    for path in ["/v1/kv/m", "/v1/kv/m", "/v1/kv/m?stale"] {
        assert_eq!(cluster.servers[0].get(path).text(), "No cluster leader", "{path}");
    }

    for server in &mut cluster.servers[..2] {
        server.kill();
        flip_bit(&files(server, "wal")[0]);
        server.spawn();
    }
    cluster.servers.iter().for_each(wait_for_marker);
    let kept = cluster.servers.iter().map(|it| it.data().join("raft/damaged/wal").exists());
    assert_eq!(Vec::from_iter(kept), [false, false, true]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_write_that_all_its_servers_have_lost_stops_the_cluster_until_it_is_recovered() {
    let mut cluster = start(3, &[]);
    fill(&cluster);
    let behind = cluster.follower();
    cluster.servers[behind].kill();
    let holders = [(behind + 1) % 3, (behind + 2) % 3];
    let older = holders.map(|n| {
        let segments = files(&cluster.servers[n], "wal").into_iter();
        Vec::from_iter(segments.filter_map(|it| Some((fs::read(&it).ok()?, it))))
    });
    write_marker(&cluster.servers[holders[0]]);
    cluster.servers.iter_mut().for_each(Agent::kill);
    for (bytes, path) in older.concat().iter().filter(|it| it.1.exists()) {
        fs::write(path, bytes).unwrap();
    }
    cluster.servers.iter_mut().for_each(Agent::spawn);
    wait_for_finding(&cluster.servers[behind], "has lost its end");
    for _ in 0..3 {
        assert_eq!(cluster.servers[behind].get("/v1/kv/m").text(), "No cluster leader");
    }

    cluster.servers.iter_mut().for_each(Agent::kill);
    let peers = cluster.servers.iter().map(|it| {
        let id = fs::read_to_string(it.data().join("node-id")).unwrap();
        serde_json::json!({ "id": id, "address": it.server })
    });
    let peers = serde_json::Value::from_iter(peers).to_string();
    for server in &mut cluster.servers {
        fs::write(server.data().join("raft/peers.json"), &peers).unwrap();
        server.spawn();
    }
    cluster.wait_until_ready();
    let statuses =
        ["large", "m"].map(|it| cluster.servers[behind].get(&format!("/v1/kv/{it}")).status);
    assert_eq!(statuses, [200, 404]);
}

#[test]
#[ignore = "needs strace: use .ci/run processes"]
fn a_server_replaces_files_that_its_disk_cannot_read() {
    // The log is read through a mapping, and the kernel reports a failed read of that as a bad address.
    for (extension, fault) in [("wal", "madvise:error=EFAULT"), ("snap", "read,pread64:error=EIO")]
    {
        let mut cluster = start(3, &[]);
        write_marker(&cluster.servers[0]);
        fill(&cluster);
        let victim = cluster.follower();
        let server = &mut cluster.servers[victim];
        server.kill();
        let mut options = format!("--inject={fault}");
        if extension == "snap" {
            options.extend(
                files(server, extension).iter().map(|it| format!(" -P '{}'", it.display())),
            );
        }
        server.use_strace(&format!("--trace=madvise,read,pread64 {options}"));
        server.spawn();
        wait_for_finding(server, "Input/output error");
        wait_for_marker(server);
        assert!(server.data().join("raft/damaged/wal").exists(), "{extension}");
        cluster.wait_for_voters(3);
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_server_keeps_its_id_if_that_file_is_damaged_but_its_clone_does_not() {
    let mut cluster = start(3, &[]);
    let victim = cluster.follower();
    let server = &mut cluster.servers[victim];
    let file = server.data().join("node-id");
    let id = fs::read_to_string(&file).unwrap();
    for content in [None, Some("x"), Some("00000000-0000-4000-8000-000000000001")] {
        server.kill();
        content.map_or_else(|| fs::remove_file(&file), |it| fs::write(&file, it)).unwrap();
        server.spawn();
        server.wait_until_ready();
        wait_for_finding(server, "did not have the id");
        assert_eq!(fs::read_to_string(&file).unwrap(), id);
    }

    server.kill();
    fs::remove_file(&file).unwrap();
    server.arguments[1] = "-node=clone".to_owned();
    server.spawn();
    eventually("the clone has an id of its own", || {
        fs::read_to_string(&file).is_ok_and(|it| it != id)
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_server_stops_for_an_operator_if_its_damage_keeps_coming_back() {
    let mut cluster = start(3, &[]);
    write_marker(&cluster.servers[0]);
    let damage = |server: &mut Agent| {
        wait_for_marker(server);
        server.kill();
        fs::remove_dir_all(server.data().join("raft/wal")).unwrap();
        server.spawn();
    };
    let server = &mut cluster.servers[2];
    for _ in 0..4 {
        damage(server);
    }
    assert_eq!(server.wait(), Some(1));
    server.expect_log("has replaced damaged files 3 times within a day");

    fs::remove_dir_all(server.data().join("raft/damaged")).unwrap();
    server.spawn();
    wait_for_marker(server);
    cluster.wait_for_voters(3);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_leader_replaces_a_snapshot_that_it_cannot_send() {
    let damages: [fn(&Path); 2] = [flip_bit, |it| fs::remove_file(it).unwrap()];
    for damage in damages {
        let mut cluster = start(1, &[]);
        write_marker(&cluster.servers[0]);
        fill(&cluster);
        // No further snapshot becomes due.
        let leader = &mut cluster.servers[0];
        leader.kill();
        leader.add_argument("-hcl=raft_snapshot_threshold = 10000");
        leader.spawn();
        leader.wait_until_ready();
        let mut snapshots = files(leader, "snap");
        damage(&snapshots.pop().unwrap());

        let new = cluster.prepare(&[]);
        cluster.servers[new].spawn();
        wait_for_marker(&cluster.servers[new]);
        wait_for_finding(&cluster.servers[new], "The disk of n1 has lost data");
        assert!(cluster.servers[new].log().matches("is damaged; waiting").count() <= 1);
        assert!(snapshots[0].exists(), "the sound snapshot stays");
    }
}

const MARKER: &[u8] = b"MARKER";

const FIRST_SEGMENT: &str = "0000000000000001.wal";

const SMALL: &str = r#"-hcl=raft_logstore { wal { segment_size_mb = 1 } }
    raft_snapshot_threshold = 20
    raft_snapshot_interval = "100ms"
    raft_trailing_logs = 5
    autopilot { server_stabilization_time = "1s" }
    performance { rpc_hold_timeout = "3s" }"#;
