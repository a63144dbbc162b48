//! Tests of durability: no acknowledged write is lost, and an agent refuses a damaged or locked data
//! directory.

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use tribune_tests::agent::{Agent, eventually};

/// Kills the agent repeatedly during concurrent writes. `TRIBUNE_KILLS` sets the number of times.
#[test]
#[ignore = "use .ci/run processes"]
fn acknowledged_writes_survive_kill_nine_and_are_applied_once() {
    let kills = env::var("TRIBUNE_KILLS").ok().and_then(|it| it.parse().ok()).unwrap_or(8);
    let mut agent = Agent::durable();
    let acknowledged = Mutex::new(Vec::new());
    for round in 0..kills {
        write_until_killed(&mut agent, round, &acknowledged);
        agent.spawn();
        agent.wait_until_ready();
        check(&agent, &acknowledged.lock().unwrap());
    }
    assert!(!acknowledged.lock().unwrap().is_empty());
}

/// Lets eight clients write different keys, each key once, and kills the agent in the meantime.
fn write_until_killed(agent: &mut Agent, round: u64, acknowledged: &Mutex<Vec<String>>) {
    let (stop, written) = (AtomicBool::new(false), AtomicU64::new(0));
    // Vary the moment by the number of writes, which is independent of the machine's speed.
    let written_min = 20 + round * 37 % 200;
    let http = agent.http;
    thread::scope(|scope| {
        for client in 0..8 {
            let (stop, written) = (&stop, &written);
            scope.spawn(move || {
                for n in 0.. {
                    if stop.load(Ordering::SeqCst) {
                        return;
                    }
                    let key = format!("{round}/{client}/{n}");
                    match Agent::call_at(http, "PUT", &format!("/v1/kv/{key}"), key.as_bytes()) {
                        Ok(answer) if answer.text() == "true" => {
                            acknowledged.lock().unwrap().push(key);
                            written.fetch_add(1, Ordering::SeqCst);
                        }
                        _ => return,
                    }
                }
            });
        }
        while written.load(Ordering::SeqCst) < written_min {
            thread::sleep(Duration::from_millis(1));
        }
        agent.kill();
        stop.store(true, Ordering::SeqCst);
    });
}

fn check(agent: &Agent, acknowledged: &[String]) {
    let rows = agent.get("/v1/kv/?recurse");
    let rows: Vec<serde_json::Value> = serde_json::from_slice(&rows.body).unwrap();
    let rows: BTreeMap<_, _> = rows.iter().map(|it| (it["Key"].as_str().unwrap(), it)).collect();
    for key in acknowledged {
        let row = rows.get(key.as_str()).unwrap_or_else(|| panic!("{key} is lost"));
        assert_eq!(row["CreateIndex"], row["ModifyIndex"], "{key} was applied twice");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_log_stays_whole_when_the_size_of_its_segments_changes() {
    let (mut agent, mut keys) = (Agent::durable(), Vec::new());
    for mib in [1, 4, 3] {
        agent.add_argument(format!("-hcl=raft_logstore {{ wal {{ segment_size_mb = {mib} }} }}"));
        agent.kill();
        agent.spawn();
        agent.wait_until_ready();
        eventually("a segment has the new size", || {
            let key = keys.len().to_string();
            assert_eq!(agent.put(&format!("/v1/kv/{key}"), vec![7; 400_000]).text(), "true");
            keys.push(key);
            let files = fs::read_dir(agent.data().join("raft/wal")).unwrap().flatten();
            let mut segments = files.filter(|it| it.path().extension() == Some("wal".as_ref()));
            segments.any(|it| it.metadata().is_ok_and(|it| it.len() == mib << 20))
        });
    }
    agent.kill();
    agent.spawn();
    agent.wait_until_ready();
    check(&agent, &keys);
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_agent_refuses_a_damaged_log_instead_of_truncating_it() {
    let mut agent = Agent::durable();
    for n in 0..20 {
        assert_eq!(agent.put(&format!("/v1/kv/{n}"), "value").text(), "true");
    }
    agent.kill();
    let log = agent.data().join("raft/wal");
    let mut segments: Vec<_> = fs::read_dir(log).unwrap().map(|it| it.unwrap().path()).collect();
    segments.retain(|it| it.extension().is_some_and(|it| it == "wal"));
    segments.sort();
    let mut bytes = fs::read(&segments[0]).unwrap();
    bytes[700] ^= 1;
    fs::write(&segments[0], bytes).unwrap();

    agent.spawn();
    assert_eq!(agent.wait(), Some(1));
    let log = agent.log();
    assert!(log.contains("the write-ahead log is damaged"), "{log}");
    assert!(log.contains("move the content of the data directory aside"), "{log}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_server_that_has_lost_its_log_advises_an_empty_directory() {
    let often = r#"-hcl=raft_snapshot_threshold = 10 raft_snapshot_interval = "100ms""#;
    let mut agent = Agent::start(&["-server", "-bootstrap-expect=1", "-bind=127.0.0.1", often]);
    for n in 0..30 {
        agent.put(&format!("/v1/kv/{n}"), "value");
    }
    agent.expect_log("snapshot saved");
    agent.kill();
    fs::remove_dir_all(agent.data().join("raft/wal")).unwrap();
    agent.spawn();
    assert_eq!(agent.wait(), Some(1));
    agent.expect_log("raft/wal is missing");
    agent.expect_log("move the content of the data directory aside");
}

#[test]
fn a_second_agent_refuses_a_data_directory_that_is_in_use() {
    let agent = Agent::durable();
    let data = format!("-data-dir={}", agent.data().display());
    let mut second = Agent::prepare(&["-server", "-bootstrap-expect=1", "-bind=127.0.0.1", &data]);
    second.spawn();
    assert_eq!(second.wait(), Some(1));
    assert!(second.log().contains("is in use by another agent"), "{}", second.log());
    assert_eq!(agent.put("/v1/kv/still", "here").text(), "true");
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_agent_stops_with_success_after_a_signal() {
    for signal in ["TERM", "INT"] {
        let mut agent = Agent::durable();
        agent.put("/v1/kv/a", "1");
        agent.signal(signal);
        assert_eq!(agent.wait(), Some(0), "{signal}: {}", agent.log());
        agent.spawn();
        agent.wait_until_ready();
        assert_eq!(agent.get("/v1/kv/a?raw").text(), "1");
    }
}
