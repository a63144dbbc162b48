//! Servers whose data differs from that of the others.

use std::fs;

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};

use super::{
    copy_directory, expect_keys, expect_no_problem, failure, fill, finding, has_key, recover_from,
    recovery_token, replace, restart, start, write_keys,
};

/// Sets two servers back to disks from before the keys in `lost/`, while the third is frozen or down. They then get the
/// keys in `later/`, and the third returns. Returns its position.
fn revert_majority(all: &mut Datacenter, kills_third: bool) -> usize {
    let third = all.follower();
    let others = [(third + 1) % 3, (third + 2) % 3];
    for server in others.map(|it| &all.servers[it]) {
        server.signal("STOP");
        copy_directory(&server.data(), &server.dir().join("disk"));
        server.signal("CONT");
    }
    write_keys(&all.client, "lost");
    expect_keys(&all.servers[third], "lost");
    std::thread::sleep(std::time::Duration::from_secs(3));
    if kills_third {
        all.servers[third].kill();
    } else {
        all.servers[third].signal("STOP");
    }
    for n in others {
        all.servers[n].kill();
        copy_directory(&all.servers[n].dir().join("disk"), &all.servers[n].data());
    }
    for n in others {
        all.servers[n].spawn();
    }
    all.servers[others[0]].wait_until_ready();
    for _ in 0..4 {
        write_keys(&all.servers[others[0]], "later");
    }
    if kills_third {
        all.servers[third].spawn();
    } else {
        all.servers[third].signal("CONT");
    }
    third
}

/// Checks that a server has halted, that the diagnosis and its metric name it, and that a restart changes nothing.
#[track_caller]
fn expect_halt(all: &mut Datacenter, server: usize) -> String {
    let subject = format!(r#"subject="n{}""#, server + 1);
    let found = finding(&all.client, "server_diverged");
    assert!(found.contains(&format!("n{} does not vote", server + 1)), "{found}");
    eventually("the metrics name the server", || {
        let metrics = all.servers[server].get("/v1/agent/metrics?format=prometheus");
        metrics.text().lines().any(|it| it.contains("server_diverged") && it.contains(&subject))
    });
    restart(&mut all.servers[server]);
    finding(&all.servers[server], "server_diverged");
    let refusal = all.servers[server].get("/v1/kv/config/colour?stale");
    assert_eq!(refusal.status, 500);
    assert!(refusal.text().contains("has halted"), "{}", refusal.text());
    assert!(all.servers[server].put("/v1/kv/refused", "").text().contains("has halted"));
    eventually("`ready` names the halt", || {
        failure(&all.servers[server], &["ready"]).contains("has halted")
    });
    eventually("its services are not healthy", || {
        let passing = all.client.get("/v1/health/service/consul?passing");
        passing.status == 200 && !passing.text().contains(&format!(r#""Node":"n{}""#, server + 1))
    });
    assert_eq!(all.client.put("/v1/kv/goes-on", "").status, 200);
    found
}

#[test]
#[ignore = "use .ci/run processes"]
fn after_a_reverted_majority_the_third_server_halts_and_a_recovery_brings_its_writes_back() {
    let mut all = start();
    let third = revert_majority(&mut all, false);
    assert!(expect_halt(&mut all, third).contains("raft/peers.json"));

    for n in (0..3).filter(|it| *it != third) {
        all.servers[n].kill();
        all.wipe(n);
    }
    recover_from(&mut all.servers[third]);
    all.servers.iter_mut().filter(|it| !it.is_running()).for_each(Agent::spawn);
    all.wait_until_ready();
    all.wait_for_voters(3);
    expect_keys(&all.client, "lost");
    expect_no_problem(&all.client);
}

/// Each start of all servers needs an election, so both histories would get the same term.
#[test]
#[ignore = "use .ci/run processes"]
fn servers_with_disks_from_before_a_restart_do_not_continue_the_log_of_the_third() {
    let mut all = start();
    all.servers.iter_mut().for_each(Agent::kill);
    for server in &all.servers[1..] {
        copy_directory(&server.data(), &server.dir().join("disk"));
    }
    all.servers.iter_mut().for_each(Agent::spawn);
    write_keys(&all.client, "lost");
    expect_keys(&all.servers[0], "lost");
    std::thread::sleep(std::time::Duration::from_secs(3));
    all.servers.iter_mut().for_each(Agent::kill);
    for server in &mut all.servers[1..] {
        copy_directory(&server.dir().join("disk"), &server.data());
        server.spawn();
    }
    for _ in 0..4 {
        write_keys(&all.client, "later");
    }
    all.servers[0].spawn();
    assert!(expect_halt(&mut all, 0).contains("last copy"));

    all.servers.iter_mut().for_each(Agent::kill);
    recover_from(&mut all.servers[0]);
    expect_keys(&all.servers[0], "lost");
    assert_eq!(all.servers[0].get("/v1/kv/later/?keys").status, 404);
}

#[test]
#[ignore = "use .ci/run processes"]
fn no_snapshot_replaces_the_last_copy_of_writes_on_a_server_that_was_down() {
    let mut all = Datacenter::start_with(Mode::Secure, |it| {
        it.add_argument(r#"-hcl=raft_snapshot_threshold = 10 raft_snapshot_interval = "100ms" raft_trailing_logs = 5"#);
    });
    fill(&all);
    let third = revert_majority(&mut all, true);
    expect_halt(&mut all, third);
    assert!(!all.servers[third].log().contains("snapshot from the leader installed"));

    replace(&mut all, &[third]);
    expect_keys(&all.servers[third], "later");
}

const VALUE: &str = "a value that occurs only once";

/// Writes a key, and waits until it is in the log of this server.
fn write_value(all: &Datacenter, server: usize) {
    all.client.put("/v1/kv/wrong", VALUE);
    eventually("the server has it", || all.servers[server].get("/v1/kv/wrong?stale").status == 200);
    std::thread::sleep(std::time::Duration::from_secs(1));
}

/// Restarts a server with another value in its log.
fn change_value(server: &mut Agent) {
    // The polynomial of CRC-32. Adding it to some bytes leaves each checksum as it is.
    const UNNOTICED: [u8; 5] = [0x41, 0x06, 0x71, 0xdb, 0x01];

    server.kill();
    let mut changed = 0;
    for file in fs::read_dir(server.data().join("raft/wal")).unwrap() {
        let path = file.unwrap().path();
        let mut bytes = fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(VALUE.len()).position(|it| it == VALUE.as_bytes()) {
            bytes[at..].iter_mut().zip(UNNOTICED).for_each(|(byte, change)| *byte ^= change);
            fs::write(&path, bytes).unwrap();
            changed += 1;
        }
    }
    assert_eq!(changed, 1);
    server.spawn();
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_server_with_one_wrong_value_halts_and_an_empty_disk_restores_it() {
    let mut all = start();
    let server = all.follower();
    write_value(&all, server);
    change_value(&mut all.servers[server]);
    assert!(expect_halt(&mut all, server).contains("another state"));

    replace(&mut all, &[server]);
    assert_eq!(all.servers[server].get("/v1/kv/wrong?raw&stale").text(), VALUE);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_copy_of_a_wrong_state_does_not_outvote_the_right_one() {
    let mut all = Datacenter::start_with(Mode::Secure, |it| {
        it.add_argument(r#"-hcl=raft_snapshot_threshold = 100 raft_snapshot_interval = "100ms" raft_trailing_logs = 5"#);
        // The leader must not change by itself.
        it.add_argument("-hcl=performance { raft_multiplier = 3 }");
    });
    fill(&all);
    let (wrong, right, lost) = (0, 1, 2);
    write_value(&all, wrong);
    all.servers[lost].kill();
    change_value(&mut all.servers[wrong]);
    lead_with(&all, wrong);
    for _ in 0..12 {
        write_keys(&all.client, "later");
    }
    finding(&all.client, "states_differ");

    all.wipe(lost);
    all.servers[lost].spawn();
    all.servers[lost].expect_log("snapshot from the leader installed");
    eventually("the copy is named", || {
        finding(&all.client, "states_differ").contains("do not count: n3")
    });
    assert_eq!(all.servers[right].get("/v1/kv/wrong?raw&stale").text(), VALUE);

    all.wait_for_voters(3);
    lead_with(&all, right);
    for server in [wrong, lost] {
        all.servers[server].kill();
        all.wipe(server);
        all.servers[server].spawn();
        eventually("the server votes", || {
            all.servers[server]
                .cli(&["ready", "-voter", &recovery_token(&all.servers[server])])
                .status
                .success()
        });
        assert_eq!(all.servers[server].get("/v1/kv/wrong?raw&stale").text(), VALUE);
    }
    expect_no_problem(&all.client);
    assert!(has_key(&all.client));
}

fn lead_with(all: &Datacenter, server: usize) {
    let id = fs::read_to_string(all.servers[server].data().join("node-id")).unwrap();
    eventually("the server leads", || {
        _ = all.client.try_call(
            "PUT",
            &format!("/v1/operator/raft/transfer-leader?id={}", id.trim()),
            b"",
        );
        all.client.get("/v1/status/leader").text().contains(&all.servers[server].server.to_string())
    });
}
