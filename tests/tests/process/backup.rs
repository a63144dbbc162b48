//! Tests of backups and of the history of keys, with agents as processes.

use std::fs;
use std::hash::{BuildHasher as _, RandomState};

use tribune_tests::agent::{Agent, eventually, scratch};

use crate::clocks::{fake_clock, set_clock};

/// Locks a key with a new session, and returns the fencing token.
pub(crate) fn lock(agent: &Agent, key_and_parameters: &str) -> u64 {
    let session = agent.put("/v1/session/create", "").json();
    let id = session["ID"].as_str().unwrap();
    let response = agent.put(&format!("/v1/kv/{key_and_parameters}&acquire={id}"), "");
    response.header("x-fencing-token").unwrap().parse().unwrap()
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_backup_travels_through_a_client_agent_and_between_datacenters() {
    let server = Agent::start_server("n1", "dc1", &[]);
    let join = format!("-retry-join-wan={}", server.wan);
    let other = Agent::start_server("m1", "dc2", &[&join]);
    let join = format!("-retry-join={}", other.lan);
    let client = Agent::start_as("c1", &["-bind=127.0.0.1", "-datacenter=dc2", &join]);
    eventually("the datacenters are joined", || {
        client.put("/v1/kv/surplus?dc=dc1", "").status == 200
    });
    // Random values make an archive of several pieces.
    let random = RandomState::new();
    let value: Vec<_> = (0..40_000).flat_map(|it| random.hash_one(it).to_le_bytes()).collect();
    ["a", "b"].into_iter().for_each(|it| _ = other.put(&format!("/v1/kv/{it}"), &value));
    let file = client.dir().join("backup.snap");
    let file = file.to_str().unwrap();
    client.run(&["snapshot", "save", file]);

    let bytes = fs::read(file).unwrap();
    assert_eq!(client.put("/v1/snapshot?dc=dc1", &bytes[..bytes.len() - 1]).status, 400);
    let changes =
        client.run(&["snapshot", "restore", "-datacenter=dc1", "-only=kv", "-dry-run", file]);
    assert!(
        changes.starts_with("create key a\ncreate key b\ndelete key surplus\nDry run"),
        "{changes}"
    );
    client.run(&["snapshot", "restore", "-datacenter=dc1", file]);
    assert_eq!(server.get("/v1/kv/b?raw").body, value);
    assert!(server.get("/v1/health/node/m1").text().contains("critical"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_download_that_breaks_off_begins_again() {
    use std::io::{BufRead as _, BufReader, Write as _};

    let agent = Agent::start(&["-dev"]);
    let file = agent.dir().join("backup.snap");
    let file = file.to_str().unwrap();
    agent.run(&["snapshot", "save", file]);
    let (archive, listener) =
        (fs::read(file).unwrap(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let address = format!("-http-addr={}", listener.local_addr().unwrap());
    let server = std::thread::spawn(move || {
        for len in [archive.len() / 2, archive.len()] {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream).lines().find(|it| it.as_ref().unwrap().is_empty());
            write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", archive.len()).unwrap();
            stream.write_all(&archive[..len]).unwrap();
        }
    });
    assert!(agent.run(&["snapshot", "save", &address, file]).starts_with("Saved and verified"));
    server.join().unwrap();
}

#[test]
#[ignore = "use .ci/run processes"]
fn clients_of_a_lost_cluster_learn_that_their_rows_are_outdated() {
    let (lost, new) = (Agent::start(&["-dev"]), Agent::start(&["-dev"]));
    let file = lost.dir().join("backup.snap");
    let file = file.to_str().unwrap();
    lost.run(&["snapshot", "save", file]);
    (0..20).for_each(|it| _ = lost.put("/v1/kv/later", it.to_string()));
    lost.put("/v1/agent/service/register", r#"{"Name": "web"}"#);
    let index = |agent: &Agent, parameters: &str| -> u64 {
        let response = agent.get(&format!("/v1/health/service/web?{parameters}"));
        response.header("x-consul-index").unwrap().parse().unwrap()
    };
    let known = index(&lost, "");

    new.run(&["snapshot", "restore", "-only=kv", file]);
    assert!(known < index(&new, &format!("index={known}&wait=1s")));
    assert_eq!(new.get(&format!("/v1/changes/kv/?index={known}&wait=1s")).status, 410);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_restore_warns_if_it_deletes_all_keys() {
    let agent = Agent::dev();
    let [empty, full] = ["empty", "full"].map(|it| agent.dir().join(it).display().to_string());
    agent.run(&["snapshot", "save", &full]);
    agent.call("DELETE", "/v1/kv/?recurse", b"");
    agent.run(&["snapshot", "save", &empty]);
    let warns = |file: &String| {
        let output = agent.cli(&["snapshot", "restore", file]);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains("the backup has no keys")
    };
    assert_eq!([&full, &full, &empty, &empty].map(warns), [false, false, true, false]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_leader_saves_backups_and_keeps_the_newest() {
    let dir = scratch();
    let block = format!("backup {{ directory = {dir:?} interval = \"1s\" retain = 2 }}");
    let agent = Agent::start(&["-dev", "-hcl", &block]);
    eventually("three backups are saved", || 3 <= agent.log().matches("saved a backup").count());
    eventually("two are left", || fs::read_dir(&dir).unwrap().count() == 2);
    drop(agent);
    fs::remove_dir_all(dir).unwrap();
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_author_of_a_forwarded_write_survives_a_restart() {
    let mut server = Agent::start_server("n1", "dc1", &["-hcl", "kv_history { prefix = \"\" }"]);
    let client =
        Agent::start_as("c1", &["-bind=127.0.0.1", &format!("-retry-join={}", server.lan)]);
    eventually("the key is written", || client.put("/v1/kv/a", "1").status == 200);
    server.kill();
    server.spawn();
    server.wait_until_ready();
    let history = server.run(&["kv", "history", "a"]);
    assert!(history.contains("127.0.0.1  c1"), "{history}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_failed_command_is_reported_also_after_a_restart_until_it_succeeds() {
    let mut server = Agent::prepare(&["-server", "-bootstrap", "-bind=127.0.0.1"]);
    let [directory, script, copy] = ["a b", "script", "copy"].map(|it| server.dir().join(it));
    let command = format!("PASSWORD=hunter2 sh {}", script.display());
    server.add_argument(format!("-hcl=backup {{ directory = {directory:?}, command = {command:?}, command_timeout = \"3s\" }}"));
    let findings =
        |it: &Agent| String::from_utf8(it.cli(&["operator", "diagnose"]).stdout).unwrap();
    for (text, problem) in
        [("echo no bucket; exit 7", "exit status: 7"), ("sleep 600", "killed after 3s")]
    {
        fs::write(&script, text).unwrap();
        server.spawn();
        server.wait_until_ready();
        eventually(problem, || findings(&server).contains(problem));
        server.expect_log("no bucket");
        server.kill();
    }
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);

    fs::write(&script, "exit 8").unwrap();
    server.add_argument(r#"-hcl=backup { interval = "1s" }"#);
    server.spawn();
    eventually("the command fails", || findings(&server).contains("exit status: 8"));
    fs::write(&script, format!(r#"ln -f "$TRIBUNE_BACKUP_FILE" {copy:?}"#)).unwrap();
    eventually("the finding ends", || copy.exists() && !findings(&server).contains("backup"));
    server.run(&["snapshot", "inspect", copy.to_str().unwrap()]);
    assert!(!(server.log() + server.get("/v1/agent/self").text()).contains("hunter2"));
}

#[test]
#[ignore = "needs libfaketime: use .ci/run processes"]
fn fencing_tokens_do_not_go_back_after_a_clock_was_ahead() {
    for at_backup in ["+0", "+1h"] {
        let mut lost = Agent::prepare(&["-dev"]);
        fake_clock(&mut lost, "+1h");
        lost.spawn();
        lost.wait_until_ready();
        set_clock(&lost, at_backup);
        let backup = lost.get("/v1/snapshot").body;
        let last = (0..20).map(|n| lock(&lost, &format!("{n}?"))).max().unwrap();

        let new = Agent::dev();
        assert_eq!(new.put("/v1/snapshot", backup).status, 200);
        let first = lock(&new, "0?");
        assert!(last < first && first < 1 << 40, "{first} after {last}");
    }
}
