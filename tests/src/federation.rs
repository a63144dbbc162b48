//! Starts three secure datacenters with one server each, which share a cluster key. dc1 is the primary.

use std::{array, fs};

use crate::agent::{Agent, Place, eventually};

/// The management token.
pub const ROOT: &str = "5ec2e700-0000-4000-8000-000000000000";

/// The replication token of dc2 and dc3.
const REPLICATION: &str = "5ec2e700-0000-4000-8000-000000000001";

/// Starts the servers, and waits until each reaches all datacenters. `configure` gets each before its start, with its position.
pub fn start_with(configure: impl FnMut(usize, &mut Agent)) -> [Agent; 3] {
    start_at(&[const { Place::here() }; 3], configure)
}

/// Like [`start_with`], at three places.
pub fn start_at(places: &[Place], mut configure: impl FnMut(usize, &mut Agent)) -> [Agent; 3] {
    let mut all: [_; 3] = array::from_fn(|n| prepare(n + 1, &places[n]));
    let key = all[0].dir().join("key");
    fs::write(&key, all[0].run(&["keygen"])).expect("the directory is writable");
    for (position, server) in all.iter_mut().enumerate() {
        configure(position, server);
    }
    let joins: Vec<_> = all.iter().map(|it| format!("-retry-join-wan={}", it.wan)).collect();
    for server in &mut all {
        server.arguments.extend(joins.clone());
        server.add_argument(format!("-cluster-key-file={}", key.display()));
        server.spawn();
    }
    wait_for_tokens(&all[0]);
    all[0].run(&["acl", "policy", "create", "-name=replication", r#"-rules=acl = "read""#]);
    let secret = format!("-secret={REPLICATION}");
    all[0].run(&["acl", "token", "create", "-policy-name=replication", &secret]);
    all.iter().for_each(wait_for_tokens);
    for server in &all {
        for n in 1..=3 {
            eventually("all datacenters answer", || {
                server.get(&format!("/v1/acl/tokens?dc=dc{n}")).status == 200
            });
        }
    }
    all
}

fn prepare(number: usize, place: &Place) -> Agent {
    let token = if number == 1 {
        format!("initial_management = {ROOT:?}")
    } else {
        format!("replication = {REPLICATION:?}")
    };
    let settings = format!(
        r#"-hcl=datacenter = "dc{number}" primary_datacenter = "dc1" retry_interval_wan = "1s"
           performance {{ raft_multiplier = 1 }} acl {{ tokens {{ {token} }} }}"#
    );
    let bind = format!("-bind={}", place.ip);
    let arguments = ["-server", "-bootstrap", "-secure", &bind, &settings];
    let mut server = Agent::prepare_at(place.clone(), &format!("n{number}"), &arguments);
    server.use_https();
    server.token = Some(ROOT.to_owned());
    server
}

/// Waits until a server has a leader, and accepts requests and commands with the management token.
pub fn wait_for_tokens(server: &Agent) {
    eventually("the server has a leader and the token", || {
        server.try_call("GET", "/v1/acl/tokens", b"").is_ok_and(|it| it.status == 200)
    });
    // A new server gets its certificate only after its election.
    eventually("commands reach the server", || server.cli(&["members"]).status.success());
}

/// Whether a server knows the token with this secret.
pub fn accepts(server: &Agent, secret: &str) -> bool {
    let response = server.caller().with_token(secret).call("GET", "/v1/acl/token/self", b"");
    response.expect("the server runs").status == 200
}

/// Creates a global token. Returns the accessor and the secret.
pub fn create_token(server: &Agent, description: &str) -> (String, String) {
    let token =
        server.put("/v1/acl/token", format!(r#"{{"Description": "{description}"}}"#)).json();
    let field = |name: &str| token[name].as_str().expect("a token has this field").to_owned();
    (field("AccessorID"), field("SecretID"))
}
