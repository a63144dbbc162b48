//! Clusters that a recovery or a restore has superseded.

use std::fs;

use tribune_tests::agent::{Agent, eventually};

use super::{
    FAILED, abandon, expect_keys, expect_no_problem, failure, finding, has_key, has_service,
    peers_file, prepare_lone_server, recover_from, recovery_token, replace, restart, start,
    start_recovery, status, write_keys,
};

#[test]
#[ignore = "use .ci/run processes"]
fn lost_servers_that_return_after_a_recovery_get_no_writes_until_they_are_abandoned() {
    let mut all = start();
    all.servers[1..].iter_mut().for_each(Agent::kill);
    recover_from(&mut all.servers[0]);
    write_keys(&all.client, "recovered");

    // Without the survivor, the lost servers cannot know of the recovery.
    all.servers[0].kill();
    all.servers[1..].iter_mut().for_each(Agent::spawn);
    all.wait_until_ready();
    assert_eq!(all.client.put("/v1/kv/stray", "").status, 500);
    restart(&mut all.client);
    assert_eq!(all.client.put("/v1/kv/stray", "").status, 500);
    let token = fs::read_to_string(all.client.data().join("recovery.token")).unwrap();
    let usual = all.client.token.replace(token.trim().to_owned());
    assert!(finding(&all.client, "server_superseded").contains("c1 does not call it"));
    all.client.token = usual;

    all.servers[0].spawn();
    expect_keys(&all.client, "recovered");
    abandon(&all.servers[1]);
    for lost in &all.servers[1..] {
        lost.expect_log("an operator has abandoned its side");
    }
    assert_eq!(all.servers[1].get("/v1/kv/config/colour?stale").status, 500);
    eventually("the catalog has the service", || has_service(&all.client));
    replace(&mut all, &[1, 2]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn two_separate_recoveries_are_a_split_cluster_until_one_is_given_up() {
    let mut all = start();
    all.servers.iter_mut().for_each(Agent::kill);
    recover_from(&mut all.servers[0]);
    let generation = all.client.data().join("identity/generation");
    eventually("the client agent has followed the first one", || generation.exists());
    all.servers[0].kill();
    recover_from(&mut all.servers[1]);
    all.servers[0].spawn();
    for agent in [&all.servers[0], &all.servers[1], &all.client] {
        assert!(finding(agent, "split_cluster").contains("separate recoveries"));
    }

    write_keys(&all.servers[1], "second");
    eventually("the first one refuses writes", || {
        all.servers[0].put("/v1/kv/stray", "").text().contains("has split the cluster")
    });
    let (token, address) = (recovery_token(&all.client), all.servers[1].lan.to_string());
    eventually("the client agent reads there", || has_key(&all.client));
    assert!(failure(&all.client, &["join", &token, &address]).contains("have a leader"));
    all.servers[0].kill();
    assert_eq!(all.client.put("/v1/kv/stray", "").status, 500);
    all.client.run(&["join", &token, &address]);
    expect_keys(&all.client, "second");
    expect_no_problem(&all.client);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_recovery_names_the_survivor_that_lacks_its_file() {
    let mut all = start();
    all.servers.iter_mut().for_each(Agent::kill);
    let peers = peers_file(&all.servers[..2]);
    start_recovery(&mut all.servers[0], &peers);
    all.servers[1].spawn();
    assert!(finding(&all.servers[0], "recovery_incomplete").contains("lists n2"));

    start_recovery(&mut all.servers[1], &peers);
    write_keys(&all.client, "recovered");
    assert!(has_key(&all.client));
    expect_no_problem(&all.client);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_recovery_that_lists_two_separately_recovered_servers_is_a_split_cluster() {
    let mut all = start();
    all.servers.iter_mut().for_each(Agent::kill);
    for server in &mut all.servers[..2] {
        recover_from(server);
        write_keys(server, &server.lan.port().to_string());
        server.kill();
    }
    let peers = peers_file(&all.servers[..2]);
    for server in &mut all.servers[..2] {
        start_recovery(server, &peers);
    }
    for server in &all.servers[..2] {
        assert!(finding(server, "split_cluster").contains("separate recoveries"));
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_client_agent_follows_a_planned_move_and_does_not_return() {
    let mut all = start();
    let (lookup, backup) = (all.client.dir().join("servers"), all.client.dir().join("backup.snap"));
    let point_at = |servers: &[Agent]| {
        fs::write(&lookup, servers.iter().map(|it| format!("{}\n", it.lan)).collect::<String>())
            .unwrap();
    };
    point_at(&all.servers);
    all.client.arguments.retain(|it| !it.starts_with("-retry-join"));
    all.client.add_argument(format!("-retry-join=exec=cat {}", lookup.display()));
    all.client.add_argument("-retry-interval=1s");
    restart(&mut all.client);
    all.client.wait_until_ready();
    all.client.run(&["snapshot", "save", &backup.display().to_string()]);

    let mut new = ["m1", "m2", "m3"].map(|it| prepare_lone_server(&all, it));
    let joins = new.each_ref().map(|it| format!("-retry-join={}", it.lan));
    for server in &mut new {
        server.add_argument("-bootstrap-expect=3");
        server.arguments.extend(joins.clone());
        server.spawn();
    }
    new[0].wait_until_ready();
    new[0].run(&["snapshot", "restore", &backup.display().to_string()]);
    write_keys(&new[0], "moved");
    point_at(&new);
    all.servers[..2].iter_mut().for_each(Agent::kill);
    let folder = all.client.data().join("identity");
    eventually("the agent has met both clusters", || folder.join("other-cluster").exists());
    all.servers[2].kill();
    expect_keys(&all.client, "moved");
    eventually("the catalog has the service", || has_service(&new[0]));

    point_at(&all.servers);
    new.iter_mut().for_each(Agent::kill);
    all.servers.iter_mut().for_each(Agent::spawn);
    all.wait_until_ready();
    eventually("the new servers have failed", || status(&all.client, "m1") == FAILED);
    assert_eq!(all.client.put("/v1/kv/stray", "").status, 500);
    assert_eq!(all.servers[0].get("/v1/kv/stray").status, 404);

    // The move is called off.
    assert!(finding(&all.servers[0], "member_refused").contains("tribune join"));
    all.client.run(&["join", &recovery_token(&all.client), &all.servers[0].lan.to_string()]);
    all.client.wait_until_ready();
    assert_eq!(all.client.get("/v1/kv/moved/0").status, 404);
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_first_server_of_a_grown_cluster_joins_it_after_it_has_lost_its_disk() {
    let mut all = start();
    all.servers[0].kill();
    all.wipe(0);
    all.servers[0].add_argument("-bootstrap-expect=1");
    all.servers[0].spawn();
    all.wait_until_ready();
    assert!(has_key(&all.servers[0]));
    all.wait_for_voters(3);
    expect_no_problem(&all.client);
}
