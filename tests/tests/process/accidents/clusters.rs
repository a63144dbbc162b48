//! Second clusters, and rebuilt ones.

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::Datacenter;

use super::{
    ALIVE, FAILED, finding, has_key, has_service, prepare_lone_server, restart, start,
    start_secondary, status,
};

/// Replaces all servers by empty ones at the same addresses.
fn rebuild(all: &mut Datacenter) {
    all.servers.iter_mut().for_each(Agent::kill);
    (0..3).for_each(|it| all.wipe(it));
    all.servers.iter_mut().for_each(Agent::spawn);
    all.wait_until_ready();
    all.client.wait_until_ready();
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_client_agent_stays_with_its_cluster_when_another_one_reuses_addresses() {
    let mut all = start();
    let (mut gone, mut other) = (all.add_client("c2"), prepare_lone_server(&all, "other"));
    other.spawn();
    other.wait_until_ready();
    other.kill();
    // The other cluster gets the address of a client agent, and that of a server.
    let used = all.server_of_client();
    gone.kill();
    all.servers[used].kill();
    other.add_argument(format!("-serf-lan-port={}", gone.lan.port()));
    other.add_argument(format!("-server-port={}", all.servers[used].server.port()));
    other.spawn();
    other.wait_until_ready();
    assert!(has_key(&all.client));
    let split = finding(&all.client, "split_cluster");
    assert!(split.contains("but other at"), "{split}");
    assert!(finding(&all.client, "server_down").contains(&format!("n{}", used + 1)));

    all.servers.iter_mut().filter(|it| it.is_running()).for_each(Agent::kill);
    assert_eq!(all.client.put("/v1/kv/stray", "").status, 500);
    restart(&mut all.client);
    assert_eq!(all.client.put("/v1/kv/stray", "").status, 500);
    (0..3).filter(|it| *it != used).for_each(|it| all.servers[it].spawn());
    eventually("the agent reads its own key", || has_key(&all.client));
    assert_eq!(other.get("/v1/kv/stray").status, 404);
    assert_eq!(other.get("/v1/agent/members").json().as_array().unwrap().len(), 1);
}

/// Starts a server of another cluster at the addresses of a server that has stopped.
fn start_at_address_of(old: &Agent, new: &mut Agent) {
    new.add_argument(format!("-serf-lan-port={}", old.lan.port()));
    new.add_argument(format!("-server-port={}", old.server.port()));
    new.spawn();
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_cluster_that_begins_at_the_address_of_a_failed_server_stays_apart() {
    let mut all = start();
    let mut others = ["b1", "b2"].map(|it| prepare_lone_server(&all, it));
    let joins = [all.servers[2].lan, others[1].lan].map(|it| format!("-retry-join={it}"));
    for other in &mut others {
        other.add_argument("-bootstrap-expect=2");
        other.arguments.extend(joins.clone());
    }
    all.servers[2].kill();
    start_at_address_of(&all.servers[2], &mut others[0]);
    eventually("the old server is gone", || status(&all.client, "n3") != ALIVE);
    others[1].spawn();
    others[1].wait_until_ready();
    assert_eq!(others[1].get("/v1/kv/config/colour").status, 404);
    assert_eq!(status(&all.client, "b1"), None);
}

#[test]
#[ignore = "use .ci/run processes"]
fn in_an_outage_only_an_operator_moves_a_client_agent_to_a_cluster_that_ran_beside_its_own() {
    let mut all = start();
    let (mut other, reused) = (prepare_lone_server(&all, "other"), all.servers[2].lan);
    other.spawn();
    other.wait_until_ready();
    other.kill();
    all.client.kill();
    all.client.arguments.retain(|it| !it.starts_with("-retry-join"));
    all.client.add_argument(format!("-retry-join={reused}"));
    all.client.spawn();
    let folder = all.client.data().join("identity");
    eventually("the agent has joined", || {
        std::fs::read_to_string(folder.join("join-addresses"))
            .is_ok_and(|it| it == format!("{reused}\n"))
    });
    all.servers[2].kill();
    start_at_address_of(&all.servers[2], &mut other);
    other.wait_until_ready();
    restart(&mut all.client);
    eventually("it has met both clusters", || folder.join("other-cluster").exists());

    all.servers[..2].iter_mut().for_each(Agent::kill);
    assert_eq!(all.client.put("/v1/kv/stray", "").status, 500);
    restart(&mut all.client);
    assert_eq!(all.client.put("/v1/kv/stray", "").status, 500);
    let token = std::fs::read_to_string(all.client.data().join("recovery.token")).unwrap();
    all.client.run(&["join", &format!("-token={}", token.trim()), &reused.to_string()]);
    all.client.wait_until_ready();
    assert_eq!(all.client.get("/v1/kv/config/colour").status, 404);
}

#[test]
#[ignore = "use .ci/run processes"]
fn after_a_power_failure_a_client_agent_still_waits_for_a_stopped_server() {
    let mut all = start();
    all.servers.iter_mut().for_each(Agent::kill);
    (1..3).for_each(|it| all.wipe(it));
    all.prepare_server();
    restart(&mut all.client);
    all.servers[1..].iter_mut().for_each(Agent::spawn);
    assert!(
        finding(&all.servers[3], "bootstrap_delayed").contains(&all.servers[0].lan.to_string())
    );
    std::thread::sleep(std::time::Duration::from_secs(30));
    all.wait_until_ready();
    all.client.expect_log("a server of another cluster");
    assert_eq!(all.client.get("/v1/kv/config/colour").status, 500);
}

#[test]
#[ignore = "use .ci/run processes"]
fn empty_servers_wait_for_a_stopped_one_and_nothing_advises_to_wipe_it() {
    let mut all = start();
    all.servers.iter_mut().for_each(Agent::kill);
    (1..3).for_each(|it| all.wipe(it));
    all.prepare_server();
    all.servers[1..].iter_mut().for_each(Agent::spawn);
    // Until gossip has the news, the finding names the server by its address.
    eventually("the finding names the stopped server", || {
        finding(&all.servers[3], "bootstrap_delayed").contains("n1 is down")
    });
    assert_eq!(all.servers[3].get("/v1/status/leader").text(), r#""""#);
    assert_eq!(all.client.get("/v1/kv/config/colour").status, 500);

    std::thread::sleep(std::time::Duration::from_secs(30));
    all.wait_until_ready();
    assert_eq!(status(&all.servers[3], "n1"), FAILED);
    all.client.expect_log("a server of another cluster");
    assert_eq!(all.client.get("/v1/kv/config/colour").status, 500);
    all.servers[0].spawn();
    let split = finding(&all.servers[3], "split_cluster");
    assert!(split.matches("founded 20").count() == 2 && split.contains("Back up both"), "{split}");
    assert!(all.agents().all(|it| !it.log().contains("empty data directory")));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_rebuilt_primary_erases_nothing_until_a_restore_or_a_command() {
    let mut all = start();
    let (mut secondary, file) =
        (start_secondary(&all), all.client.dir().join("backup.snap").display().to_string());
    let token = r#"{"Policies": [{"Name": "global-management"}]}"#;
    let token =
        all.client.put("/v1/acl/token", token).json()["SecretID"].as_str().map(str::to_owned);
    secondary.token = token;
    eventually("dc2 has the token", || has_key(&secondary));
    all.client.run(&["snapshot", "save", &file]);
    all.client.run(&["kv", "put", "config/later", "1"]);
    eventually("dc2 has the later key", || secondary.get("/v1/kv/config/later").status == 200);

    // The next leader of dc2 has only its state to go by.
    secondary.kill();
    rebuild(&mut all);
    secondary.spawn();
    secondary.wait_until_ready();
    for path in ["/v1/operator/kv/replication", "/v1/acl/replication"] {
        eventually(path, || {
            assert!(has_key(&secondary));
            secondary.get(path).text().contains("is paused")
        });
    }
    assert!(finding(&secondary, "replication_paused").contains("resume-replication"));
    assert!(finding(&all.client, "cluster_changed").contains("c1 has changed"));
    all.client.expect_log("c1 has changed from cluster");

    all.client.run(&["snapshot", "restore", &file]);
    eventually("dc2 follows the restore", || secondary.get("/v1/kv/config/later").status == 404);
    eventually("nothing is paused", || {
        !secondary.get("/v1/operator/diagnose").text().contains("paused")
    });
    eventually("the catalog has the service", || has_service(&all.client));

    rebuild(&mut all);
    finding(&secondary, "replication_paused");
    assert!(has_key(&secondary));
    secondary.run(&["operator", "resume-replication"]);
    eventually("the token is deleted", || secondary.get("/v1/kv/config/colour").status == 403);
    secondary.token.clone_from(&all.client.token);
    eventually("the key is deleted", || secondary.get("/v1/kv/config/colour").status == 404);
}
