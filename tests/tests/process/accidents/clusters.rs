//! Second clusters, and rebuilt ones.

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::Datacenter;

use super::{
    FAILED, finding, has_key, has_service, prepare_lone_server, start, start_secondary, status,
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
    assert!(finding(&all.client, "split_cluster").contains("other at"));

    all.servers.iter_mut().filter(|it| it.is_running()).for_each(Agent::kill);
    assert_eq!(all.client.put("/v1/kv/stray", "").status, 500);
    all.client.kill();
    all.client.spawn();
    eventually("the agent runs", || all.client.try_call("GET", "/", b"").is_ok());
    assert_eq!(all.client.put("/v1/kv/stray", "").status, 500);
    (0..3).filter(|it| *it != used).for_each(|it| all.servers[it].spawn());
    eventually("the agent reads its own key", || has_key(&all.client));
    assert_eq!(other.get("/v1/kv/stray").status, 404);
    assert_eq!(other.get("/v1/agent/members").json().as_array().unwrap().len(), 1);
}

#[test]
#[ignore = "use .ci/run processes"]
fn empty_servers_wait_for_a_stopped_one_and_nothing_advises_to_wipe_it() {
    let mut all = start();
    all.servers.iter_mut().for_each(Agent::kill);
    (1..3).for_each(|it| all.wipe(it));
    all.prepare_server();
    all.servers[1..].iter_mut().for_each(Agent::spawn);
    assert!(finding(&all.servers[3], "bootstrap_delayed").contains("n1 is down"));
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
