//! Lasting faults that the diagnosis names, each with the remedy that it prints.

use std::fs;

use tribune_tests::agent::{Agent, eventually};

use super::keys::rotate_cluster_key;
use super::{
    FAILED, copy_directory, expect_no_problem, finding, has_key, recover_from, recovery_token,
    start, start_secondary, status, write_keys,
};

fn has_finding(agent: &Agent, kind: &str) -> bool {
    agent.get("/v1/operator/diagnose").text().contains(kind)
}

#[test]
#[ignore = "use .ci/run processes"]
fn two_emptied_servers_are_a_lost_quorum_and_the_recovery_loses_nothing() {
    let mut all = start();
    all.servers[1..].iter_mut().for_each(Agent::kill);
    for n in 1..3 {
        all.wipe(n);
        all.servers[n].spawn();
    }
    for agent in all.agents() {
        eventually("the finding has the cause and the remedy", || {
            let found = finding(agent, "no_quorum");
            found.contains("lost their logs")
                && found.contains("may be on n1")
                && found.contains("peers.json")
        });
    }
    recover_from(&mut all.servers[0]);
    all.wait_until_ready();
    all.wait_for_voters(3);
    assert!(has_key(&all.client));
    expect_no_problem(&all.client);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_client_agent_that_stays_off_after_a_power_failure_is_listed_and_can_be_removed() {
    let mut all = start();
    let mut other = all.add_client("c2");
    for agent in all.cluster.servers.iter_mut().chain([&mut all.client, &mut other]) {
        agent.kill();
    }
    all.servers.iter_mut().chain([&mut other]).for_each(Agent::spawn);
    other.wait_until_ready();
    assert!(finding(&other, "clients_failed").contains("c1"));
    assert_eq!(status(&other, "c1"), FAILED);
    eventually("its service is gone", || {
        other.get("/v1/health/service/web?passing").text() == "[]"
    });

    other.run(&["force-leave", "c1"]);
    eventually("the catalog lacks the node", || other.get("/v1/catalog/node/c1").text() == "null");
    assert!(!has_finding(&other, "clients_failed"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_server_with_a_low_max_format_is_named_until_that_is_removed() {
    let mut all = start();
    let new = all.prepare_server();
    all.servers[new].add_argument("-hcl=max_format = 1");
    all.servers[new].spawn();
    assert!(finding(&all.client, "server_refused").contains("does not add n4"));
    eventually("its own diagnosis has the remedy", || {
        finding(&all.servers[new], "no_cluster").contains("max_format")
    });

    all.servers[new].kill();
    all.servers[new].arguments.pop();
    all.servers[new].spawn();
    all.wait_until_ready();
    assert!(!has_finding(&all.client, "server_refused"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_disk_from_before_a_rotation_needs_the_current_cluster_key() {
    let mut all = start();
    let late = (1..3).find(|it| *it != all.leader()).unwrap();
    let (disk, data) = (all.servers[late].dir().join("disk"), all.servers[late].data());
    all.servers[late].signal("STOP");
    copy_directory(&data, &disk);
    all.servers[late].signal("CONT");
    rotate_cluster_key(&all);
    let key = || fs::read_to_string(data.join("cluster.key")).unwrap();
    eventually("it has only the new key", || {
        key() == fs::read_to_string(all.client.dir().join("key")).unwrap()
    });
    all.servers[late].kill();
    copy_directory(&disk, &data);
    all.servers[late].spawn();
    assert!(finding(&all.servers[late], "cluster_key").contains("copy cluster.key"));
    assert!(!has_finding(&all.servers[late], "peers.json"));

    all.servers[late].kill();
    fs::copy(all.servers[0].data().join("cluster.key"), data.join("cluster.key")).unwrap();
    all.servers[late].spawn();
    all.wait_until_ready();
    expect_no_problem(&all.servers[late]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_lost_datacenter_is_reported_before_gossip_fails_it_and_can_be_removed() {
    let all = start();
    let mut secondary = start_secondary(&all);
    let server = &all.servers[0];
    let is_listed_as = |status: &str| {
        let members = server.run(&["members", "-wan"]);
        members.lines().any(|it| it.contains("r1.dc2") && it.contains(status))
    };
    eventually("dc2 is known", || is_listed_as("alive"));
    secondary.kill();
    assert!(finding(server, "datacenter_down").contains("force-leave -wan -prune"));
    assert!(is_listed_as("alive"));

    server.run(&["force-leave", "-wan", "-prune", "r1.dc2"]);
    eventually("the finding has ended", || !has_finding(server, "datacenter_down"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn servers_that_have_left_do_not_hide_a_lost_quorum() {
    let mut all = start();
    // Its log has all three as voters.
    all.servers[0].kill();
    let address = format!("-address={}", all.servers[0].server);
    eventually("n1 is removed", || {
        all.client.cli(&["operator", "raft", "remove-peer", &address]).status.success()
    });
    write_keys(&all.client, "later");
    all.servers[2].kill();
    all.servers[0].spawn();
    for agent in [&all.servers[0], &all.client] {
        eventually("the finding names the missing server and the newest log", || {
            let found = finding(agent, "no_quorum");
            found.contains("Missing: n3") && found.contains("newest log: n2.")
        });
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_removed_server_says_so() {
    let all = start();
    let server = &all.servers[all.follower()];
    all.client.run(&["operator", "raft", "remove-peer", &format!("-address={}", server.server)]);
    eventually("the finding has the cause", || {
        finding(server, "no_leader").contains("have removed it")
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_emptied_server_names_its_outdated_cluster_key_file() {
    let mut all = start();
    let file = all.client.dir().join("key");
    let first = fs::read(&file).unwrap();
    rotate_cluster_key(&all);
    let current = fs::read(&file).unwrap();
    let server = all.follower();
    for key in [&first, &current] {
        all.servers[server].kill();
        all.wipe(server);
        fs::write(&file, key).unwrap();
        all.servers[server].spawn();
        if *key == first {
            let token = all.servers[server].data().join("recovery.token");
            eventually("the server has started", || token.exists());
            let diagnose = ["operator", "diagnose", &recovery_token(&all.servers[server])];
            eventually("the diagnosis names the file", || {
                let text = String::from_utf8(all.servers[server].cli(&diagnose).stdout).unwrap();
                text.contains("cluster_key_file") && !text.contains("peers.json")
            });
        }
    }
    all.wait_until_ready();
    all.wait_for_voters(3);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_server_without_its_node_id_names_the_remedy() {
    let mut all = start();
    let server = all.follower();
    let server = &mut all.servers[server];
    let file = server.data().join("node-id");
    let id = fs::read(&file).unwrap();
    server.kill();
    fs::remove_file(&file).unwrap();
    fs::remove_file(server.data().join("raft/node-id")).unwrap();
    server.spawn();
    assert_eq!(server.wait(), Some(1));
    server.expect_log("If only the file node-id was lost");

    fs::write(&file, id).unwrap();
    server.spawn();
    all.wait_until_ready();
    all.wait_for_voters(3);
}
