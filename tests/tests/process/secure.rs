//! Clusters that are their own certificate authority.

mod disaster;
mod outage;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use serde_json::json;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::dns;

use crate::tls::text;

/// The first server of a secure cluster.
struct Founder {
    server: Agent,
    /// The flags in the line that it has printed.
    join: Vec<String>,
    token: String,
}

impl Founder {
    fn start() -> Self {
        Self::start_with(&[])
    }

    fn start_with(flags: &[&str]) -> Self {
        let server = spawn("n1", &[&["-server", "-secure"], flags].concat());
        eventually("the server prints how to join", || server.log().contains("export CONSUL_"));
        let is_flag = |it: &&str| it.starts_with("-join-token=") || it.starts_with("-retry-join=");
        let join = server.log().split_whitespace().filter(is_flag).map(str::to_owned).collect();
        Self { token: secret(&server, "management.token"), server, join }
    }

    /// Returns the secret of a new token with these rules.
    fn new_token(&self, rules: &str) -> String {
        let create = |kind: &str, row: serde_json::Value| -> serde_json::Value {
            let path = format!("/v1/acl/{kind}?token={}", self.token);
            self.server.put(&path, row.to_string()).text().parse().unwrap()
        };
        let name = self.server.get(&format!("/v1/acl/policies?token={}", self.token)).index();
        create("policy", json!({ "Name": name.to_string(), "Rules": rules }));
        let token = create("token", json!({ "Policies": [{ "Name": name.to_string() }] }));
        token["SecretID"].as_str().unwrap().to_owned()
    }

    /// Runs a command with the management token.
    fn cli(&self, command: &str, arguments: &[&str]) -> String {
        let words: Vec<_> = command.split(' ').chain(["-token", &self.token]).collect();
        text(self.server.cli(&[&words, arguments].concat()))
    }

    fn join_client(&self, name: &str) -> Agent {
        let client = spawn(name, &[&self.join[0], &self.join[1]]);
        self.wait_for(&client);
        client
    }

    /// Waits until an agent accepts writes.
    fn wait_for(&self, agent: &Agent) {
        let path = format!("/v1/kv/a?token={}", self.token);
        eventually("the agent writes", || {
            agent.try_call("PUT", &path, b"").is_ok_and(|it| it.status == 200)
        });
    }
}

fn prepare(name: &str, flags: &[&str]) -> Agent {
    let quick = r#"-hcl=gossip_lan { probe_interval = "500ms", probe_timeout = "250ms" }"#;
    let mut agent =
        Agent::prepare_as(name, &[&["-bind=127.0.0.1", "-https-port=-1", quick], flags].concat());
    agent.limit_memory(512 << 20);
    agent
}

fn spawn(name: &str, flags: &[&str]) -> Agent {
    let mut agent = prepare(name, flags);
    agent.spawn();
    agent
}

/// Reads a token from the data directory.
fn secret(agent: &Agent, file: &str) -> String {
    fs::read_to_string(agent.data().join(file)).unwrap().trim().to_owned()
}

#[test]
fn the_printed_line_joins_a_machine_and_other_machines_get_in_at_no_port() {
    let mut founder = Founder::start();
    let mut client = founder.join_client("c1");
    eventually("c1 is in the catalog", || founder.cli("catalog nodes", &[]).contains("c1"));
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
    assert!(stranger.log().contains("does not use TLS"));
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

#[test]
fn the_cluster_key_is_replaced_without_a_failed_request_or_a_lost_secret() {
    let founder = Founder::start();
    let invited = founder.cli("join-token create", &["-server", "-uses=1"]);
    let second = spawn("n2", &["-server", "-join-token", invited.trim(), &founder.join[1]]);
    let client = founder.join_client("c1");
    founder.wait_for(&second);
    let path = |path: &str| format!("/v1/{path}?token={}", founder.token);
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
