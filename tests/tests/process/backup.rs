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
    let refusal = client.put("/v1/snapshot?dc=dc1", &bytes);
    assert!(refusal.text().contains("datacenter dc2, and would replace the keys of dc1"));
    client.run(&["snapshot", "restore", "-datacenter=dc1", "-force", file]);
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
fn an_empty_backup_or_one_of_another_datacenter_replaces_data_only_with_force() {
    let [own, staging] = ["dc1", "staging"].map(|it| Agent::start(&["-dev", "-datacenter", it]));
    for agent in [&own, &staging] {
        agent.call("DELETE", "/v1/kv/?recurse", b"");
        lock(agent, "leader?flags=0");
        agent.put("/v1/kv/delivery/shop/.rollout/failures", "");
    }
    let empty = save(&own, "empty");
    staging.put("/v1/kv/colour", "green");
    let foreign = save(&staging, "foreign");
    // Locks and reports are not the data of a cluster.
    for file in [&empty, &foreign] {
        own.run(&["snapshot", "restore", file]);
    }
    own.put("/v1/kv/colour", "blue");
    let full = save(&own, "full");

    for (file, reason) in [(&empty, "has no keys"), (&foreign, "of the datacenter staging")] {
        let (is_done, refusal) = restore(&own, &[file]);
        assert!(!is_done && refusal.contains(reason) && refusal.contains("-force"), "{refusal}");
        assert!(restore(&own, &["-dry-run", file]).1.contains(reason));
        assert_eq!(own.put("/v1/snapshot?force=false", fs::read(file).unwrap()).status, 400);
        own.run(&["snapshot", "restore", "-only=autopilot", file]);
        assert_eq!(own.get("/v1/kv/colour?raw").text(), "blue");
        own.run(&["snapshot", "restore", "-force", file]);
        assert_ne!(own.get("/v1/kv/colour?raw").text(), "blue");
        own.run(&["snapshot", "restore", &full]);
    }
    let query = br#"{"Name": "web", "Service": {"Service": "web"}}"#;
    assert_eq!(own.call("POST", "/v1/query", query).status, 200);
    assert!(restore(&own, &["-only=query", &foreign]).1.contains("the prepared queries of dc1"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_backup_of_another_cluster_needs_force_unless_this_one_has_succeeded_it() {
    let old = Agent::dev();
    old.put("/v1/kv/colour", "green");
    let before = save(&old, "before");
    let new = Agent::dev();
    // The times of entries have steps of a second.
    std::thread::sleep(std::time::Duration::from_secs(1));
    old.put("/v1/kv/colour", "red");
    let beside = save(&old, "beside");
    new.put("/v1/kv/colour", "blue");

    let (is_done, refusal) = restore(&new, &[&beside]);
    assert!(!is_done && refusal.contains("another cluster"), "{refusal}");
    for (arguments, colour) in [(&[&*before][..], "green"), (&["-force", &beside], "red")] {
        assert!(restore(&new, arguments).0);
        assert_eq!(new.get("/v1/kv/colour?raw").text(), colour);
    }
}

/// Saves a backup, and returns its path.
fn save(agent: &Agent, name: &str) -> String {
    let file = agent.dir().join(name).display().to_string();
    agent.run(&["snapshot", "save", &file]);
    file
}

/// Whether a restore succeeds, and all that the command prints.
fn restore(agent: &Agent, arguments: &[&str]) -> (bool, String) {
    let output = agent.cli(&[&["snapshot", "restore"], arguments].concat());
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_restore_leaves_out_the_tokens_that_this_cluster_has_deleted() {
    let start = || {
        let settings = r#"-hcl=acl { enabled = true default_policy = "deny" tokens { initial_management = "root" } }"#;
        let mut agent = Agent::prepare(&["-dev", settings]);
        agent.token = Some("root".to_owned());
        agent.spawn();
        agent.wait_until_ready();
        agent
    };
    let own = |agent: &Agent, token: &str| agent.get(&format!("/v1/acl/token/self?token={token}"));
    let works = |agent: &Agent, token: &str| own(agent, token).status == 200;
    let delete = |agent: &Agent, token: &str| {
        let path =
            format!("/v1/acl/token/{}", own(agent, token).json()["AccessorID"].as_str().unwrap());
        assert_eq!(agent.call("DELETE", &path, b"").status, 200);
    };
    let mut old = start();
    let leaked = old.new_token("leaked", "");
    let monday = save(&old, "monday");
    let later = old.new_token("later", "");
    let tuesday = save(&old, "tuesday");

    // A new cluster takes all tokens, also if it is given the wrong day first.
    let new = start();
    for file in [&monday, &tuesday] {
        assert_eq!(restore(&new, &[file]), (true, "Restored snapshot\n".to_owned()));
    }
    assert!(works(&new, &leaked) && works(&new, &later));

    for agent in [&old, &new] {
        delete(agent, &leaked);
        let preview = restore(agent, &["-dry-run", &tuesday]).1;
        assert!(preview.contains("deleted them: 1.") && !preview.contains("leaked"), "{preview}");
        for _ in 0..2 {
            let (is_done, text) = restore(agent, &[&tuesday]);
            assert!(is_done && text.contains("deleted them: 1."), "{text}");
            assert!(!works(agent, &leaked) && works(agent, &later));
        }
        agent.run(&["snapshot", "restore", "-deleted-tokens", &tuesday]);
        assert!(works(agent, &leaked));
    }

    // The only management token is newer than the backup.
    let successor = old.put("/v1/acl/token", r#"{"Policies": [{"Name": "global-management"}]}"#);
    old.token = successor.json()["SecretID"].as_str().map(str::to_owned);
    delete(&old, "root");
    old.run(&["snapshot", "restore", &tuesday]);
    assert!(!works(&old, "root"));
    assert_eq!(old.put("/v1/kv/a", "").status, 200);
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

#[test]
#[ignore = "use .ci/run processes"]
fn the_last_backup_of_a_lost_cluster_stays_although_the_next_one_is_ahead() {
    let (lost, new) = (Agent::start(&["-dev"]), Agent::start(&["-dev"]));
    let directory = lost.dir().join("backups");
    let path = format!("-local-path={}", directory.display());
    (0..50).for_each(|it| _ = new.put("/v1/kv/a", it.to_string()));
    for agent in [&lost, &new, &new, &new] {
        agent.run(&["snapshot", "agent", "-interval=0", "-retain=1", &path]);
    }
    let mut files = Vec::from_iter(fs::read_dir(directory).unwrap().map(|it| it.unwrap().path()));
    files.sort();
    assert_eq!(Vec::from_iter(files.iter().map(|it| it.extension().unwrap())), ["kept", "snap"]);
}
