//! Agents that take their secrets from files.

use std::fs;

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::dns::{answer_count, question};

/// Writes a file as an editor on Windows does. Returns its path.
fn save(agent: &Agent, name: &str, secret: &str) -> String {
    let path = agent.dir().join(name);
    fs::write(&path, format!("\u{feff}{secret}\r\n")).unwrap();
    path.display().to_string()
}

#[track_caller]
fn assert_hidden(agent: &Agent, secrets: &[&str]) {
    let shown = agent.get("/v1/agent/self");
    assert!(shown.text().contains("_file"), "{shown:?}");
    for text in [shown.text(), &agent.log()] {
        assert!(secrets.iter().all(|it| !text.contains(it)), "{text}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_client_agent_joins_with_files_and_a_reload_reads_its_token_again() {
    let all = Datacenter::start(Mode::Secure);
    let server = &all.servers[0];
    let rules = r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;
    let reader = server.new_token("reader", rules);
    let blind = server.new_token("blind", r#"key "a" { policy = "read" }"#);
    let invitation = server.run(&["join-token", "create"]);

    let join = format!("-retry-join={}", server.lan);
    let mut client = Agent::prepare_as("c2", &["-bind=127.0.0.1", "-log-level=debug", &join]);
    let file = save(&client, "dns", &reader);
    client.add_argument(format!("-join-token-file={}", save(&client, "join", invitation.trim())));
    client.add_argument(format!("-hcl=acl {{ tokens {{ dns_file = {file:?} }} }}"));
    client.use_https();
    client.token.clone_from(&server.token);
    client.spawn();
    client.wait_until_ready();
    let resolves = || answer_count(&client.dns(&question("consul.service.consul"))) != 0;
    eventually("DNS has the token", resolves);

    fs::write(&file, "\n").unwrap();
    let refused = String::from_utf8(client.cli(&["reload"]).stderr).unwrap();
    assert!(refused.contains(&format!("{file}: the file is empty")), "{refused}");
    assert!(resolves());

    save(&client, "dns", &blind);
    client.run(&["reload"]);
    eventually("DNS has the new token", || !resolves());
    assert_hidden(&client, &[&reader, &blind, invitation.trim()]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_gossip_key_comes_from_a_file_and_a_missing_one_stops_the_start() {
    let mut agent = Agent::prepare(&["-dev"]);
    let (config, file) = (agent.dir().join("a.hcl"), agent.dir().join("gossip"));
    let others = format!("data_dir = {:?}\nbind_addr = \"127.0.0.1\"", agent.data());
    fs::write(&config, format!("encrypt_file = {file:?}\n{others}")).unwrap();
    agent.add_argument(format!("-config-file={}", config.display()));
    agent.spawn();
    assert_eq!(agent.wait(), Some(1));
    assert!(agent.log().contains(&format!("{}: no such file", file.display())), "{}", agent.log());

    let key = agent.run(&["keygen"]);
    let key = key.trim();
    save(&agent, "gossip", key);
    agent.spawn();
    agent.wait_until_ready();
    assert!(agent.run(&["keyring", "-list-primary"]).contains(key));
    assert_hidden(&agent, &[key]);
    let explained = agent.run(&["validate", "-explain", config.to_str().unwrap()]);
    assert!(explained.contains("encrypt = \"hidden\"") && !explained.contains(key), "{explained}");
}
