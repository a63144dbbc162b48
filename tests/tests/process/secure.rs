//! Clusters that are their own certificate authority.

mod disaster;
mod outage;
mod rotation;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::dns;
use tribune_tests::secure::{Founder, prepare, secret, spawn};

use crate::tls::text;

/// Whether the output of `catalog nodes` has this node. A name such as `c2` may also be part of a random id.
fn lists(nodes: &str, name: &str) -> bool {
    nodes.lines().any(|it| it.split_whitespace().next() == Some(name))
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_printed_line_joins_a_machine_and_other_machines_get_in_at_no_port() {
    let mut founder = Founder::start();
    let mut client = founder.join_client("c1");
    eventually("c1 is in the catalog", || lists(&founder.cli("catalog nodes", &[]), "c1"));
    let files = [
        (&founder.server, "cluster.key"),
        (&founder.server, "management.token"),
        (&client, "tls/identity.json"),
        (&client, "recovery.token"),
    ];
    for (agent, file) in files {
        assert_eq!(agent.data().join(file).metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
    // The cluster stays closed after restarts without the flags.
    for agent in [&mut founder.server, &mut client] {
        agent.kill();
        agent.arguments.retain(|it| it != "-secure" && !it.starts_with("-join-token"));
        agent.spawn();
    }
    founder.wait_for(&client);

    let (server, stranger) = (&founder.server, Agent::start_as("x", &["-dev"]));
    for agent in [server, &client] {
        assert_eq!([agent.get("/v1/kv/a").status, agent.get("/v1/agent/self").status], [403; 2]);
        assert_eq!(dns::answer_count(&agent.dns(&dns::question("n1.node.consul"))), 0);
        std::net::UdpSocket::bind("127.0.0.1:0").unwrap().send_to(&[1; 64], agent.lan).unwrap();
        eventually("the packet is dropped", || agent.log().contains("dropped a gossip message"));
    }
    for port in [server.server, server.lan, server.wan, client.lan] {
        assert_eq!(stranger.put(&format!("/v1/agent/join/{port}"), "").status, 500);
    }
    stranger.expect_log("does not use TLS");
    let guessed = format!("{}.{:032}", founder.join[0].rsplit_once('.').unwrap().0, 0);
    let attempts = [
        ("c2", &guessed, "-server=false", "unknown"),
        ("n2", &founder.join[0], "-server", "only for client agents"),
    ];
    for (name, token, role, reason) in attempts {
        let mut agent = spawn(name, &[token, &founder.join[1], role]);
        assert_eq!(agent.wait(), Some(1));
        assert!(agent.log().contains(reason), "{}", agent.log());
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_evicted_agent_neither_reaches_the_servers_nor_learns_the_next_gossip_key() {
    let founder = Founder::start();
    let [kept, evicted] = ["c1", "c2"].map(|it| founder.join_client(it));
    assert!(founder.cli("evict", &["c2"]).starts_with("Evicted c2."));
    let key = text(kept.cli(&["keygen"]));
    let installed = founder.cli("keyring", &["-install", key.trim()]);
    let has_key = |it: &Agent| {
        fs::read_to_string(it.data().join("serf/local.keyring")).unwrap().contains(key.trim())
    };
    assert_eq!([&founder.server, &kept, &evicted].map(has_key), [true, true, false], "{installed}");
    assert!(!installed.contains("rror"), "{installed}");
    eventually("the server refuses c2", || founder.server.log().contains("the peer was evicted"));
}

/// `c2` keeps the old key too. So it reads `c1`, and passes on its probes of the servers.
#[test]
#[ignore = "use .ci/run processes"]
fn a_client_agent_that_has_missed_the_use_of_a_gossip_key_gets_it_beside_one_with_both_keys() {
    let all = Datacenter::start(Mode::Secure);
    let (server, first, second) = (&all.servers[0], &all.client, all.add_client("c2"));
    let keys = |it: &Agent| -> Vec<String> {
        serde_json::from_slice(&fs::read(it.data().join("serf/local.keyring")).unwrap()).unwrap()
    };
    let is = |name: &str, status: &str| {
        lists(&text(server.cli(&["members", &format!("-status={status}")])), name)
    };
    let change = |flag: &str, key: &str| {
        eventually(flag, || server.cli(&["keyring", flag, key]).status.success());
    };
    let (old, new) = (keys(first).remove(0), server.run(&["keygen"]).trim().to_owned());
    eventually("both are members", || is("c1", "alive") && is("c2", "alive"));
    change("-install", &new);
    for (agent, name, flag, key) in [(first, "c1", "-use", &new), (&second, "c2", "-remove", &old)]
    {
        agent.signal("STOP");
        eventually("the agent has failed", || is(name, "failed"));
        change(flag, key);
    }
    assert_eq!([keys(first), keys(&second)], [[&*old, &new], [&*new, &old]]);
    [&second, first].iter().for_each(|it| it.signal("CONT"));
    eventually("c1 has only the new key", || keys(first) == [&*new]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_cluster_key_is_replaced_without_a_failed_request_or_a_lost_secret() {
    let founder = Founder::start();
    let invited = founder.cli("join-token create", &["-server", "-uses=1"]);
    let second = spawn("n2", &["-server", "-join-token", invited.trim(), &founder.join[1]]);
    let client = founder.join_client("c1");
    founder.wait_for(&second);
    let own = founder.new_token(r#"acl = "write" key_prefix "" { policy = "write" }"#);
    let path = |path: &str| format!("/v1/{path}?token={own}");
    let created: serde_json::Value =
        serde_json::from_slice(&second.put(&path("acl/token"), "{}").body).unwrap();

    let authorities = |it: &Agent| {
        fs::read_to_string(it.data().join("tls/ca.pem")).unwrap().matches("BEGIN").count()
    };
    let key = || fs::read_to_string(second.data().join("cluster.key")).unwrap();
    let old = key();
    assert!(founder.cli("cluster-key rotate", &[]).starts_with("The rotation has begun"));
    eventually("the old key is gone", || {
        let is_done = !key().contains(&old) && authorities(&client) == 1;
        for agent in [&second, &client] {
            assert_eq!(agent.put(&path("kv/a"), "").text(), "true");
        }
        is_done
    });
    let token =
        second.get(&path(&format!("acl/token/{}", created["AccessorID"].as_str().unwrap())));
    assert!(
        token.text().contains(created["SecretID"].as_str().unwrap())
            && !token.text().contains("hidden")
    );
}
