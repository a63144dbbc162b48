//! Starts clusters that are their own certificate authority.

use std::fs;

use serde_json::json;

use crate::agent::{Agent, eventually};

/// The first server of a secure cluster.
#[derive(Debug)]
pub struct Founder {
    /// The process.
    pub server: Agent,
    /// The flags `-join-token` and `-retry-join`, as it has printed them.
    pub join: Vec<String>,
    /// The management token.
    pub token: String,
}

impl Founder {
    /// Starts the server, and waits until others can join.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Like [`start`](Self::start), with additional flags.
    pub fn start_with(flags: &[&str]) -> Self {
        let server = spawn("n1", &[&["-server", "-secure"], flags].concat());
        eventually("the server prints how to join", || server.log().contains("export CONSUL_"));
        let mut join = vec![format!("-join-token={}", secret(&server, "join.token"))];
        let log = server.log();
        join.extend(
            log.split_whitespace().find(|it| it.starts_with("-retry-join=")).map(str::to_owned),
        );
        Self { token: secret(&server, "management.token"), server, join }
    }

    /// Returns the secret of a new token with these rules.
    pub fn new_token(&self, rules: &str) -> String {
        let create = |kind: &str, row: serde_json::Value| -> serde_json::Value {
            let path = format!("/v1/acl/{kind}?token={}", self.token);
            self.server.put(&path, row.to_string()).text().parse().expect("the server creates it")
        };
        let name = self.server.get(&format!("/v1/acl/policies?token={}", self.token)).index();
        create("policy", json!({ "Name": name.to_string(), "Rules": rules }));
        let token = create("token", json!({ "Policies": [{ "Name": name.to_string() }] }));
        token["SecretID"].as_str().expect("a token has a secret").to_owned()
    }

    /// Runs a command with the management token.
    pub fn cli(&self, command: &str, arguments: &[&str]) -> String {
        let words: Vec<_> = command.split(' ').chain(["-token", &self.token]).collect();
        let output = self.server.cli(&[&words, arguments].concat());
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    /// Starts a client agent with the printed flags, and waits until it accepts writes.
    pub fn join_client(&self, name: &str) -> Agent {
        let client = spawn(name, &[&self.join[0], &self.join[1]]);
        self.wait_for(&client);
        client
    }

    /// Waits until an agent accepts writes.
    pub fn wait_for(&self, agent: &Agent) {
        let path = format!("/v1/kv/a?token={}", self.token);
        eventually("the agent writes", || {
            agent.try_call("PUT", &path, b"").is_ok_and(|it| it.status == 200)
        });
    }
}

/// Prepares an agent that fits into such a cluster.
pub fn prepare(name: &str, flags: &[&str]) -> Agent {
    let quick = r#"-hcl=gossip_lan { probe_interval = "500ms", probe_timeout = "250ms" }"#;
    let mut agent =
        Agent::prepare_as(name, &[&["-bind=127.0.0.1", "-https-port=-1", quick], flags].concat());
    agent.limit_memory(512 << 20);
    agent
}

/// Starts such an agent without waiting for it.
pub fn spawn(name: &str, flags: &[&str]) -> Agent {
    let mut agent = prepare(name, flags);
    agent.spawn();
    agent
}

/// Reads a token from the data directory.
pub fn secret(agent: &Agent, file: &str) -> String {
    fs::read_to_string(agent.data().join(file)).expect("the agent has written it").trim().to_owned()
}
