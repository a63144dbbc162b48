//! Agents that have missed a change of keys, or the renewal of their certificates.

use serde_json::json;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::secure::secret;

use super::{ALIVE, FAILED, has_key, has_service, start, status};
use crate::clocks::fake_clock;

/// Replaces the keys of both pools, through the leader. Returns the new one.
pub(crate) fn replace_gossip_key(all: &Datacenter) -> String {
    let leader = &all.servers[all.leader()];
    let new = leader.run(&["keygen"]).trim().to_owned();
    let mut commands = vec![format!("-install={new}"), format!("-use={new}")];
    commands.extend(keys(leader).iter().map(|it| format!("-remove={it}")));
    commands.iter().for_each(|it| _ = leader.run(&["keyring", it]));
    new
}

/// Rotates the cluster key, and with it the CA. Later servers start with the new key, and the agents get their
/// management token back.
pub(crate) fn rotate_cluster_key(all: &Datacenter) {
    let read = || std::fs::read_to_string(all.servers[0].data().join("cluster.key")).unwrap();
    let first = read();
    all.client.run(&["cluster-key", "rotate"]);
    eventually("the rotation has ended", || !read().contains(first.trim()));
    std::fs::write(all.client.dir().join("key"), read()).unwrap();
    let admin = all.servers[0].caller().with_token(&secret(&all.servers[0], "management.token"));
    let token =
        json!({ "SecretID": all.client.token, "Policies": [{ "Name": "global-management" }] });
    assert_eq!(
        admin.call("PUT", "/v1/acl/token", token.to_string().as_bytes()).unwrap().status,
        200
    );
    eventually("the token works again", || {
        all.agents().all(|it| it.get("/v1/acl/token/self").status == 200)
    });
}

/// The keys in the files of both pools.
fn keys(server: &Agent) -> Vec<String> {
    let read = |name| std::fs::read(server.data().join(format!("serf/{name}.keyring"))).unwrap();
    ["local", "remote"]
        .iter()
        .flat_map(|it| serde_json::from_slice::<Vec<String>>(&read(it)).unwrap())
        .collect()
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_server_fetches_the_gossip_key_that_it_has_missed() {
    let mut all = start();
    let (leader, late) = (all.leader(), all.follower());
    let name = format!("n{}", late + 1);
    all.servers[late].kill();
    eventually("the server has failed", || status(&all.servers[leader], &name) == FAILED);
    eventually("also in the WAN pool", || {
        all.servers[leader].run(&["members", "-wan"]).contains("failed")
    });
    let new = replace_gossip_key(&all);

    all.servers[late].spawn();
    eventually("it has the new key", || keys(&all.servers[late]) == [&*new; 2]);
    let id = std::fs::read_to_string(all.servers[late].data().join("node-id")).unwrap();
    eventually("it leads", || {
        all.client.put(&format!("/v1/operator/raft/transfer-leader?id={id}"), "");
        all.leader() == late
    });
    eventually("it sees the client agent", || status(&all.servers[late], "c1") == ALIVE);
    eventually("no node is critical", || {
        all.client.get("/v1/health/state/critical").text() == "[]"
    });
    assert!(all.servers.iter().all(|it| keys(it) == [&*new; 2]));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_new_server_joins_with_the_current_cluster_key_after_rotations() {
    let mut all = start();
    let gossip = replace_gossip_key(&all);
    rotate_cluster_key(&all);

    let new = all.prepare_server();
    all.servers[new].spawn();
    all.wait_until_ready();
    all.wait_for_voters(4);
    assert!(has_key(&all.servers[new]));
    eventually("it has the keys of both pools", || keys(&all.servers[new]) == [&*gossip; 2]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_rotation_waits_for_a_new_key_in_its_file() {
    let all = Datacenter::start_with(Mode::Secure, |it| {
        it.add_argument(format!("-hcl=next_cluster_key_file = {:?}", it.dir().join("next.key")));
    });
    for reason in ["no such file", "it has the current one"] {
        all.client.run(&[
            "cluster-key",
            "rotate",
            "-token",
            &secret(&all.servers[0], "management.token"),
        ]);
        let is_warning = |it: &str| it.contains("the rotation waits") && it.contains(reason);
        eventually("the leader warns", || {
            all.servers.iter().any(|it| it.log().lines().any(is_warning))
        });
        let new = all.client.run(&["keygen"]);
        all.servers.iter().for_each(|it| std::fs::write(it.dir().join("next.key"), &new).unwrap());
        let read = |it: &Agent| std::fs::read_to_string(it.data().join("cluster.key")).unwrap();
        eventually("all have only that key", || {
            all.servers.iter().all(|it| read(it).trim() == new.trim())
        });
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn after_a_long_power_off_a_new_join_token_admits_an_agent_with_its_services() {
    let mut all = start();
    for agent in all.cluster.servers.iter_mut().chain([&mut all.client]) {
        agent.kill();
        fake_clock(agent, "+40d");
    }
    all.servers.iter_mut().for_each(Agent::spawn);
    all.wait_until_ready();
    let mut caller = Agent::prepare(&[]);
    (caller.http, caller.token) = (all.servers[0].http, all.client.token.clone());
    let token = format!("-join-token={}", caller.run(&["join-token", "create"]).trim());

    // The token alone does not give the name away.
    let join = format!("-retry-join={}", all.servers[0].lan);
    let mut stranger = Agent::prepare_as("c1", &["-bind=127.0.0.1", &token, &join]);
    let id = std::fs::read_to_string(all.client.data().join("node-id")).unwrap();
    stranger.add_argument(format!("-node-id={id}"));
    fake_clock(&mut stranger, "+40d");
    stranger.spawn();
    assert_eq!(stranger.wait(), Some(1));
    stranger.expect_log("is in use");

    all.client.arguments.retain(|it| !it.starts_with("-join-token"));
    all.client.add_argument(token);
    all.client.spawn();
    all.client.wait_until_ready();
    eventually("the catalog has the service", || has_service(&all.client));
}
