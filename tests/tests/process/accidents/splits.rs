//! Which side accepts writes, when a recovery has split a cluster and both sides have leaders.

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::network::Network;

use super::{
    expect_keys, expect_no_problem, fill, finding, peers_file, recover_from, replace, restart,
    start_recovery, write_keys,
};

/// Starts a datacenter, and creates a session that both sides will have.
fn start(network: &Network) -> (Datacenter, String) {
    let all = Datacenter::start_at(Mode::Secure, &network.places, |_| {});
    let session = create_session(&all.client);
    fill(&all);
    write_keys(&all.client, "shared");
    for server in &all.servers {
        expect_keys(server, "shared");
    }
    (all, session)
}

fn create_session(agent: &Agent) -> String {
    let created = agent.put("/v1/session/create", SESSION);
    created.json()["ID"].as_str().unwrap().to_owned()
}

/// A write, a new session, a renewal, and both kinds of requests for a lock.
fn writes(session: &str) -> [(String, &'static str); 5] {
    [
        ("/v1/kv/probe".to_owned(), ""),
        ("/v1/session/create".to_owned(), SESSION),
        (format!("/v1/session/renew/{session}"), ""),
        (format!("/v1/kv/leader?acquire={session}"), ""),
        (format!("/v1/kv/queued?acquire={session}&queue=1s"), ""),
    ]
}

#[track_caller]
fn expect_writable(agent: &Agent, session: &str) {
    for (path, body) in writes(session) {
        eventually(&format!("{path} succeeds"), || agent.put(&path, body).status == 200);
    }
}

/// Waits until the agent has a leader, and checks that it then refuses all writes.
#[track_caller]
fn expect_read_only(agent: &Agent, session: &str) {
    expect_keys(agent, "shared");
    for (path, body) in writes(session) {
        let response = agent.put(&path, body);
        let is_explained =
            ["has split the cluster", "raft abandon"].map(|it| response.text().contains(it));
        assert_eq!(
            (response.status, is_explained),
            (500, [true; 2]),
            "{path}: {}",
            response.text()
        );
    }
}

fn await_refusal(server: &Agent) {
    eventually("the server has decided", || {
        server.put("/v1/kv/probe", "").text().contains("has split the cluster")
    });
    eventually("the finding has the refusal", || {
        finding(server, "split_cluster").contains("refuses writes")
    });
}

/// Abandons the side of a server, and returns the names of the keys that the command lists.
fn abandon(server: &Agent) -> Vec<String> {
    let backup = server.dir().join("abandoned.snap").display().to_string();
    let mut output = None;
    eventually("the side is abandoned", || {
        _ = std::fs::remove_file(&backup);
        output = Some(server.cli(&["operator", "raft", "abandon", &backup]));
        output.as_ref().is_some_and(|it| it.status.success())
    });
    let output = String::from_utf8(output.unwrap().stdout).unwrap();
    let keys = output.lines().filter(|it| it.split(' ').nth(1) == Some("key"));
    keys.filter(|it| !it.ends_with(" probe")).map(str::to_owned).collect()
}

/// Recovers `n1` after the loss of all servers. The others return, change keys, and then meet it.
fn return_after_recovery(network: &Network) -> (Datacenter, String) {
    let (mut all, session) = start(network);
    all.servers.iter_mut().for_each(Agent::kill);
    recover_from(&mut all.servers[0]);
    write_keys(&all.client, "recovered");
    (1..3).for_each(|it| network.partition(0, it));
    all.servers[1..].iter_mut().for_each(Agent::spawn);
    all.wait_until_ready();
    all.servers[1].run(&["kv", "put", "returned", "1"]);
    all.servers[1].run(&["kv", "put", "config/colour", "red"]);
    all.servers[1].run(&["kv", "delete", "shared/0"]);
    all.servers[1].run(&["kv", "put", "shared/20", ""]);
    network.heal();
    all.servers[1..].iter().for_each(await_refusal);
    (all, session)
}

#[test]
#[ignore = "use .ci/run processes"]
fn servers_that_return_after_a_recovery_grant_no_lock_and_abandon_lists_their_writes() {
    let network = Network::create(4);
    let (mut all, session) = return_after_recovery(&network);
    expect_writable(&all.client, &session);
    for server in &all.servers[1..] {
        expect_read_only(server, &session);
    }

    network.isolate(0);
    all.servers[1..].iter_mut().for_each(Agent::kill);
    all.servers[1..].iter_mut().for_each(Agent::spawn);
    expect_read_only(&all.servers[2], &session);
    network.heal();

    let expected = [
        "update key config/colour",
        "create key returned",
        "create key shared/20",
        "delete key shared/0",
    ];
    assert_eq!(abandon(&all.servers[1]), expected);
    expect_writable(&all.client, &session);
    replace(&mut all, &[1, 2]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn servers_that_have_returned_accept_writes_after_a_recovery_if_the_other_side_is_lost() {
    let network = Network::create(4);
    let (mut all, session) = return_after_recovery(&network);
    all.servers[0].kill();
    eventually("the finding has the remedy", || {
        finding(&all.servers[1], "split_cluster").contains("If it is gone for good")
    });
    expect_read_only(&all.servers[1], &session);

    all.servers[1..].iter_mut().for_each(Agent::kill);
    let peers = peers_file(&all.servers[1..]);
    all.servers[1..].iter_mut().for_each(|it| start_recovery(it, &peers));
    expect_keys(&all.servers[1], "shared");
    expect_writable(&all.servers[1], &session);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_needless_recovery_yields_to_a_majority_that_has_restarted_until_that_is_abandoned() {
    let network = Network::create(4);
    let (mut all, session) = start(&network);
    network.isolate(0);
    recover_from(&mut all.servers[0]);
    write_keys(&all.servers[0], "lone");
    let saved = all.servers[1].data().join("raft/status/available");
    let before = std::fs::read(&saved).ok();
    eventually("a server has saved a later time", || std::fs::read(&saved).ok() != before);
    for server in &mut all.servers[1..3] {
        restart(server);
        server.wait_until_ready();
    }
    all.client.run(&["kv", "put", "majority", "1"]);
    network.heal();
    await_refusal(&all.servers[0]);
    expect_writable(&all.client, &session);
    expect_read_only(&all.servers[0], &session);

    network.isolate(0);
    restart(&mut all.servers[0]);
    expect_read_only(&all.servers[0], &session);
    network.heal();

    let expected = ["create key leader", "create key majority", "create key queued"];
    assert_eq!(abandon(&all.servers[1]), expected);
    expect_writable(&all.servers[0], &session);
    expect_keys(&all.client, "lone");
    replace(&mut all, &[1, 2]);
    expect_no_problem(&all.servers[0]);
}

const SESSION: &str = r#"{"TTL":"1h","NodeChecks":[]}"#;
