//! The second day of a cluster: every token is replaced, every key rotated and every agent restarted.

use serde_json::json;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::Datacenter;
use tribune_tests::docker::{Docker, docker};

use super::commands::Commands;
use super::{REPLICATION, SERVICES, Token, expect_no_refusal, in_dns};
use crate::accidents::keys::{replace_gossip_key, rotate_cluster_key};
use crate::accidents::{finding, start, start_secondary_with};

fn restart(agent: &mut Agent) {
    agent.signal("TERM");
    agent.wait();
    agent.spawn();
    agent.wait_until_ready();
}

/// Replaces a token in the arguments of an agent.
fn replace(agent: &mut Agent, old: &str, new: &str) {
    agent.arguments.iter_mut().for_each(|it| *it = it.replace(old, new));
}

fn replace_management_token(all: &mut Datacenter, secondary: &mut Agent) {
    let old = all.client.get("/v1/acl/token/self").json();
    let new =
        all.client.put("/v1/acl/token", r#"{"Policies": [{"Name": "global-management"}]}"#).json();
    for agent in all.cluster.servers.iter_mut().chain([&mut all.client, secondary]) {
        agent.token = new["SecretID"].as_str().map(str::to_owned);
    }
    all.client.run(&["acl", "token", "delete", "-id", old["AccessorID"].as_str().unwrap()]);
}

#[test]
#[ignore = "needs a Docker engine and busybox-static: use tests/check-release ageing"]
fn after_all_credentials_have_changed_each_answer_is_right_or_in_the_diagnosis() {
    let (mut all, engine) = (start(), Docker::start());
    let [old, new] =
        [(); 2].map(|()| Token::new(&all.client, &format!("{SERVICES} {REPLICATION}")));
    all.client.add_argument("-containers");
    all.client.add_argument(format!(
        "-hcl=acl {{ tokens {{ dns = {0:?} container_registration = {0:?} }} }}",
        old.secret
    ));
    restart(&mut all.client);
    let container = engine.run(
        "web",
        &["-p", "80", "-l", &format!("SERVICE_NAME={}", engine.name)],
        &["httpd", "-f"],
    );
    let mut commands = Commands::start(&all.client, || None);
    // Datacenters that share this key refuse to rotate it.
    rotate_cluster_key(&all);
    let mut secondary = start_secondary_with(&all, &old.secret, Some(replace_gossip_key(&all)));
    let check = |all: &Datacenter, secondary: &Agent, commands: &mut Commands, step: &str| {
        ["app/v", "config/v"]
            .into_iter()
            .for_each(|key| _ = all.client.run(&["kv", "put", key, step]));
        commands.expect(&all.client, step);
        eventually(&format!("dc2 follows after: {step}"), || {
            secondary.get("/v1/kv/config/v?raw").text() == step
        });
        for (verb, count) in [("pause", 0), ("unpause", 1)] {
            docker(&[verb, &container]);
            eventually(&format!("DNS follows after: {step}"), || {
                in_dns(&all.client, &engine.name) == count
            });
        }
    };
    check(&all, &secondary, &mut commands, "a new cluster key");

    commands.replace_token(&all.client);
    replace_management_token(&mut all, &mut secondary);
    eventually("dc2 has the token", || secondary.is_ready());
    old.delete(&all.client);
    assert!(finding(&all.servers[0], "token_refused").contains("dns, container_registration"));
    finding(&secondary, "kv_replication_failed");
    finding(&secondary, "acl_replication_failed");
    for agent in [&mut all.client, &mut secondary] {
        replace(agent, &old.secret, &new.secret);
        restart(agent);
    }
    check(&all, &secondary, &mut commands, "new tokens");

    replace_gossip_key(&all);
    check(&all, &secondary, &mut commands, "a new gossip key");
    for n in 0..3 {
        restart(&mut all.servers[n]);
        all.wait_for_voters(3);
    }
    [&mut all.client, &mut secondary].into_iter().for_each(restart);
    check(&all, &secondary, &mut commands, "restarts");

    // The agent has left the catalog, and cannot bring this service back with the first management token.
    assert_eq!(in_dns(&all.client, "web"), 0);
    assert!(finding(&all.servers[0], "registration_refused").contains("web"));
    new.register(&all.client, &json!({ "Name": "web" }));
    eventually("DNS has the service", || in_dns(&all.client, "web") == 1);
    [&all.client, &secondary].into_iter().for_each(expect_no_refusal);
    commands.finish(&all.client);
}
