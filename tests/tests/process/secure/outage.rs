//! What operators see while servers are down or an agent is refused, and what strangers do not see.

use super::*;

/// Runs `operator diagnose` with a token.
fn diagnose(agent: &Agent, token: &str) -> String {
    text(agent.cli(&["operator", "diagnose", "-token", token]))
}

fn status(agent: &Agent, method: &str, path: &str, token: &str) -> u16 {
    let separator = if path.contains('?') { '&' } else { '?' };
    agent.call(method, &format!("/v1/{path}{separator}token={token}"), br#"{"Name":"web"}"#).status
}

fn restart(agent: &mut Agent) {
    agent.kill();
    agent.spawn();
    eventually("the agent listens", || agent.try_call("GET", "/", b"").is_ok());
}

/// The server names the damaged file, and not a lost quorum.
fn damage_and_repair_key(server: &mut Agent, root: &str, key_file: &std::path::Path) {
    let path = server.data().join("cluster.key");
    let mut key = fs::read(&path).unwrap();
    key[0] = if key[0] == b'B' { b'C' } else { b'B' };
    fs::write(&path, key).unwrap();
    restart(server);
    let found = diagnose(server, root);
    assert!(
        found.contains("cluster.key of n1 is damaged") && !found.contains("no_quorum"),
        "{found}"
    );
    eventually("the log names the file", || server.log().contains("cluster.key of n1 is damaged"));
    fs::copy(key_file, path).unwrap();
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_first_server_that_is_back_names_the_missing_ones_to_operators_only() {
    let flags = ["-server", "-secure", "-bootstrap-expect=3", IMPATIENT];
    let [mut first, mut second, mut third] = ["n1", "n2", "n3"].map(|it| prepare(it, &flags));
    let key_file = first.dir().join("key");
    fs::write(&key_file, text(first.cli(&["keygen"]))).unwrap();
    let join = format!("-retry-join={}", first.lan);
    for server in [&mut first, &mut second, &mut third] {
        server
            .arguments
            .extend([format!("-cluster-key-file={}", key_file.display()), join.clone()]);
    }
    restart(&mut first);
    let root = secret(&first, "management.token");
    let waiting = diagnose(&first, &root);
    assert!(waiting.contains("n1 is waiting for 3 servers"), "{waiting}");

    [&mut second, &mut third].into_iter().for_each(Agent::spawn);
    let mut founder = Founder { server: first, join: Vec::new(), token: root.clone() };
    founder.wait_for(&founder.server);
    let mut invitation = String::new();
    eventually("the cluster has its key", || {
        invitation = founder.cli("join-token create", &[]);
        invitation.starts_with("tj1.")
    });
    let mut client = spawn("c1", &["-join-token", invitation.trim(), &join, IMPATIENT]);
    founder.wait_for(&client);
    let rules = r#"operator = "read" agent_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;
    let [watcher, deleted] = [rules; 2].map(|it| founder.new_token(it));
    let own = founder.server.get(&format!("/v1/acl/token/self?token={deleted}"));
    let own: serde_json::Value = own.text().parse().unwrap();
    founder.cli("acl token delete", &["-id", own["AccessorID"].as_str().unwrap()]);
    // A server applies an entry before it is durable on its own disk.
    founder.wait_for(&founder.server);
    eventually("all servers have confirmed their keys", || {
        let status = founder.cli("cluster-key status", &[]);
        status.contains("n2") && status.contains("n3")
    });

    let server = &mut founder.server;
    [&mut *server, &mut second, &mut third].into_iter().for_each(Agent::kill);
    restart(server);
    let recovery = secret(server, "recovery.token");
    for token in [&root, &watcher, &recovery] {
        let found = diagnose(server, token);
        let names = [format!("n2 at {}", second.server), format!("n3 at {}", third.server)];
        assert!(
            found.contains("no_quorum") && names.iter().all(|it| found.contains(it)),
            "{found}"
        );
        for path in
            ["agent/members", "agent/metrics", "agent/self", "operator/raft/configuration?stale"]
        {
            assert_eq!(status(server, "GET", path, token), 200, "{path}");
        }
    }
    eventually("the client agent asks the server", || {
        diagnose(&client, &root).contains("no_quorum")
    });
    for agent in [&*server, &client] {
        let statuses =
            ["", "guessed", &deleted].map(|it| status(agent, "GET", "operator/diagnose", it));
        assert_eq!(statuses, [403, 500, 500]);
        // A token that may not be committed serves only for the outage.
        assert_eq!(status(agent, "PUT", "agent/service/register", &root), 500);
    }

    server.kill();
    let refusal = diagnose(&client, &watcher);
    assert!(refusal.contains("recovery.token"), "{refusal}");
    let found = diagnose(&client, &secret(&client, "recovery.token"));
    assert!(found.contains("no_servers") && found.contains("n1 at"), "{found}");
    assert_eq!(status(&client, "GET", "agent/self", &recovery), 500);
    client.kill();

    damage_and_repair_key(server, &root, &key_file);
    [&mut *server, &mut second].into_iter().for_each(restart);
    founder.wait_for(&founder.server);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_client_agent_shows_no_more_than_its_caller_may_see_and_names_its_own_faults() {
    let founder = Founder::start_with(&[r#"-hcl=backup { directory = "/proc/backups" }"#]);
    let recovery = r#"-hcl=acl { tokens { agent_recovery = "help" } }"#;
    let [kept, evicted] =
        ["c1", "c2"].map(|it| spawn(it, &[&founder.join[0], &founder.join[1], recovery]));
    founder.wait_for(&kept);
    founder.wait_for(&evicted);
    assert!(!kept.data().join("recovery.token").exists());
    eventually("an operator sees the server's problem", || {
        diagnose(&kept, &founder.token).contains("backup_failed")
    });
    let forwarded = founder.cli("operator diagnose", &["-node=c1"]);
    assert!(forwarded.contains("backup_failed") && !forwarded.contains("withheld"), "{forwarded}");
    let found = diagnose(&kept, "help");
    assert!(found.contains("withheld") && !found.contains("backup_failed"), "{found}");

    let folder = kept.data().join("services");
    fs::remove_dir(&folder).unwrap();
    fs::write(&folder, "").unwrap();
    let path = format!("/v1/agent/service/register?token={}", founder.token);
    let unsaved = kept.put(&path, r#"{"Name":"web"}"#);
    assert!(
        unsaved.status == 500 && unsaved.text().contains("cannot write to its data_dir"),
        "{unsaved:?}"
    );
    eventually("the reason is that of the system", || {
        kept.put(&path, r#"{"Name":"web"}"#).text().contains("os error")
    });

    let join = || status(&evicted, "PUT", &format!("agent/join/{}", kept.lan), "help");
    assert_eq!(join(), 200);
    assert!(founder.cli("evict", &["c2"]).starts_with("Evicted c2."));
    eventually("c1 refuses c2", || join() == 500 && kept.log().contains("the peer was evicted"));
    let answer = evicted.get(&format!("/v1/kv/a?token={}", founder.token));
    assert!(answer.text().starts_with("this agent was evicted"), "{}", answer.text());
    let found = diagnose(&evicted, "help");
    assert!(found.contains("c2 was evicted") && !found.contains("no_servers"), "{found}");
}

/// Requests wait only briefly for a leader.
const IMPATIENT: &str = r#"-hcl=performance { raft_multiplier = 1, rpc_hold_timeout = "500ms" }"#;
