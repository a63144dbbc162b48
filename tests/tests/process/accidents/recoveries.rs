//! Recoveries that were not needed, or are given up.

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::network::Network;

use super::{
    abandon, expect_keys, expect_no_problem, failure, fill, finding, has_service, peers_file,
    recover_from, replace, restart, start, start_recovery, start_secondary, write_keys,
};

#[test]
#[ignore = "use .ci/run processes"]
fn no_recovery_begins_beside_a_leader() {
    let mut all = start();
    for listed in [1, 3] {
        let (peers, folder) = (peers_file(&all.servers[..listed]), format!("beside-{listed}"));
        all.servers[0].kill();
        write_keys(&all.client, &folder);
        start_recovery(&mut all.servers[0], &peers);
        assert!(finding(&all.servers[0], "recovery_refused").contains("has a leader"));
        expect_keys(&all.servers[0], &folder);
        eventually("the file is gone", || !all.servers[0].data().join("raft/peers.json").exists());
        expect_no_problem(&all.client);
    }
    all.wait_for_voters(3);
    let backup = all.client.dir().join("backup.snap").display().to_string();
    assert!(
        failure(&all.client, &["operator", "raft", "abandon", &backup])
            .contains("nothing is abandoned")
    );
    write_keys(&all.client, "afterwards");
}

/// Recovers `n1` while it is cut off. It gets the keys in `lone/`, and the others those in `majority/`.
fn split(network: &Network) -> Datacenter {
    let mut all = Datacenter::start_at(Mode::Secure, &network.places, |_| {});
    fill(&all);
    network.isolate(0);
    recover_from(&mut all.servers[0]);
    write_keys(&all.servers[0], "lone");
    write_keys(&all.client, "majority");
    network.heal();
    for agent in all.agents() {
        eventually("the finding has the remedy", || {
            finding(agent, "split_cluster").contains("raft abandon")
        });
    }
    // Each agent shows the findings of all servers, so the leader itself may not know yet.
    for server in &all.servers[1..] {
        eventually("the server has decided", || {
            server.data().join("raft/status/contested").exists()
        });
    }
    expect_keys(&all.client, "majority");
    all
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_recovery_of_a_server_that_was_cut_off_takes_nothing_from_the_majority() {
    let network = Network::create(4);
    let mut all = split(&network);
    let declined = all.client.data().join("identity/declined-recovery");
    eventually("the client agent has decided", || declined.exists());
    all.servers[1..].iter_mut().for_each(Agent::kill);
    restart(&mut all.client);
    assert_eq!(all.client.put("/v1/kv/stray", "").status, 500);
    all.servers[1..].iter_mut().for_each(Agent::spawn);
    expect_keys(&all.client, "majority");

    let backup = abandon(&all.servers[0]);
    assert!(finding(&all.client, "server_superseded").contains("n1 does not vote"));
    assert!(all.client.run(&["snapshot", "inspect", "-kvdetails", &backup]).contains("lone"));
    replace(&mut all, &[0]);
    expect_keys(&all.servers[0], "majority");
}

#[test]
#[ignore = "use .ci/run processes"]
fn client_agents_follow_the_recovery_when_the_majority_is_abandoned() {
    let network = Network::create(4);
    let mut all = split(&network);
    let backup = abandon(&all.servers[2]);
    expect_keys(&all.client, "lone");
    eventually("the catalog has the service", || has_service(&all.client));
    assert!(all.client.run(&["snapshot", "inspect", "-kvdetails", &backup]).contains("majority"));
    replace(&mut all, &[1, 2]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn lost_servers_halt_with_their_newer_data_and_resume_when_the_recovery_is_abandoned() {
    let mut all = Datacenter::start_with(Mode::Secure, |it| {
        // The lost servers must meet the survivor before their first election, also on a busy machine.
        it.add_argument("-hcl=performance { raft_multiplier = 5 }");
    });
    fill(&all);
    all.servers[0].kill();
    write_keys(&all.client, "newer");
    all.servers[1..].iter_mut().for_each(Agent::kill);
    recover_from(&mut all.servers[0]);
    write_keys(&all.client, "recovered");
    let new = [(); 2].map(|()| all.prepare_server());
    for n in new {
        all.servers[n].spawn();
    }
    all.wait_until_ready();
    all.servers[1..3].iter_mut().for_each(Agent::spawn);
    for lost in &all.servers[1..3] {
        lost.expect_log("a recovery has continued the cluster without it. It has newer data");
    }
    assert!(finding(&all.servers[1], "server_superseded").contains("raft abandon"));
    expect_keys(&all.client, "recovered");

    let backup = all.client.dir().join("recovered.snap").display().to_string();
    all.client.run(&["operator", "raft", "abandon", &backup]);
    expect_keys(&all.client, "newer");
    for n in new {
        all.servers[n].kill();
    }
    replace(&mut all, &[0]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_client_agent_follows_a_second_recovery_after_its_restore() {
    let mut all = start();
    all.servers.iter_mut().for_each(Agent::kill);
    recover_from(&mut all.servers[0]);
    write_keys(&all.client, "first");
    all.servers[0].kill();
    recover_from(&mut all.servers[1]);
    write_keys(&all.servers[1], "second");
    let backup = all.client.dir().join("backup.snap").display().to_string();
    all.servers[1].run(&["snapshot", "save", &backup]);
    all.servers[1].run(&["snapshot", "restore", "-only=autopilot", &backup]);
    expect_keys(&all.client, "second");
}

#[test]
#[ignore = "use .ci/run processes"]
fn another_datacenter_returns_to_the_recovery_although_the_lost_servers_lead() {
    let mut all = start();
    let secondary = start_secondary(&all);
    let has_recovered_key = || secondary.get("/v1/kv/recovered/0?dc=dc1").status == 200;
    all.servers[1..].iter_mut().for_each(Agent::kill);
    recover_from(&mut all.servers[0]);
    write_keys(&all.client, "recovered");
    eventually("dc2 uses the recovery", has_recovered_key);
    eventually("dc2 knows of it", || {
        secondary.get("/v1/agent/members?wan=1").text().contains("recovered_as")
    });

    all.servers[0].kill();
    all.servers[1..].iter_mut().for_each(Agent::spawn);
    all.wait_until_ready();
    all.servers[0].spawn();
    finding(&all.servers[0], "split_cluster");
    eventually("dc2 uses only the recovery", || (0..20).all(|_| has_recovered_key()));
}
