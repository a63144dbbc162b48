//! Tests of backups and of the history of keys, with agents as processes.

use std::fs;
use std::hash::{BuildHasher as _, RandomState};

use serde_json::Value;
use tribune_tests::agent::{Agent, eventually, scratch};
use tribune_tests::cluster::Cluster;

#[track_caller]
fn run(agent: &Agent, arguments: &[&str]) -> String {
    let output = agent.cli(arguments);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Locks a key with a new session, and returns the fencing token.
fn lock(agent: &Agent, key_and_parameters: &str) -> u64 {
    let session: Value = serde_json::from_slice(&agent.put("/v1/session/create", "").body).unwrap();
    let id = session["ID"].as_str().unwrap();
    let response = agent.put(&format!("/v1/kv/{key_and_parameters}&acquire={id}"), "");
    response.header("x-fencing-token").unwrap().parse().unwrap()
}

#[test]
fn a_backup_travels_through_a_client_agent_and_between_datacenters() {
    let mut cluster = Cluster::start(3);
    let join = format!("-retry-join-wan={}", cluster.servers[0].wan);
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
    run(&client, &["snapshot", "save", file]);
    (0..50).for_each(|it| _ = other.put("/v1/kv/later", it.to_string()));
    let token = lock(&other, "lock?");

    let bytes = fs::read(file).unwrap();
    assert_eq!(client.put("/v1/snapshot?dc=dc1", &bytes[..bytes.len() - 1]).status, 400);
    let changes =
        run(&client, &["snapshot", "restore", "-datacenter=dc1", "-only=kv", "-dry-run", file]);
    assert!(
        changes.starts_with("create key a\ncreate key b\ndelete key surplus\nDry run"),
        "{changes}"
    );
    run(&client, &["snapshot", "restore", "-datacenter=dc1", file]);

    let leader = cluster.leader();
    cluster.servers[leader].kill();
    let follower = &cluster.servers[cluster.follower()];
    assert_eq!(follower.get("/v1/kv/b?raw").body, value);
    assert!(follower.get("/v1/health/node/m1").text().contains("critical"));
    assert!(token < lock(follower, "lock?"));
    // These wait for indexes of the state, which are now ahead of those of the log.
    lock(follower, "queue?ttl=1s");
    assert!(token < lock(follower, "queue?wait=20s"));
}

#[test]
fn clients_of_a_lost_cluster_learn_that_their_rows_are_outdated() {
    let (lost, new) = (Agent::start(&["-dev"]), Agent::start(&["-dev"]));
    let file = lost.dir().join("backup.snap");
    let file = file.to_str().unwrap();
    run(&lost, &["snapshot", "save", file]);
    (0..20).for_each(|it| _ = lost.put("/v1/kv/later", it.to_string()));
    lost.put("/v1/agent/service/register", r#"{"Name": "web"}"#);
    let index = |agent: &Agent, parameters: &str| -> u64 {
        let response = agent.get(&format!("/v1/health/service/web?{parameters}"));
        response.header("x-consul-index").unwrap().parse().unwrap()
    };
    let known = index(&lost, "");

    run(&new, &["snapshot", "restore", "-only=kv", file]);
    assert!(known < index(&new, &format!("index={known}&wait=1s")));
    assert_eq!(new.get(&format!("/v1/changes/kv/?index={known}&wait=1s")).status, 410);
}

#[test]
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
fn the_author_of_a_forwarded_write_survives_a_restart() {
    let mut server = Agent::start_server("n1", "dc1", &["-hcl", "kv_history { prefix = \"\" }"]);
    let client =
        Agent::start_as("c1", &["-bind=127.0.0.1", &format!("-retry-join={}", server.lan)]);
    eventually("the key is written", || client.put("/v1/kv/a", "1").status == 200);
    server.kill();
    server.spawn();
    server.wait_until_ready();
    let history = run(&server, &["kv", "history", "a"]);
    assert!(history.contains("127.0.0.1  c1"), "{history}");
}
