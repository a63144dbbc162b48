//! What a rotation of the cluster key does to the secrets that follow from that key.

use super::*;

fn keyrings(agent: &Agent) -> Vec<String> {
    let read = |name| fs::read(agent.data().join(format!("serf/{name}.keyring"))).ok();
    let files = ["local", "remote"].into_iter().filter_map(read);
    files.flat_map(|it| serde_json::from_slice::<Vec<String>>(&it).unwrap()).collect()
}

/// Rotates the key, and asks for the status with the token that `token` returns at each moment.
fn rotate(founder: &mut Founder, token: impl Fn(&Founder) -> String) {
    assert!(founder.cli("cluster-key rotate", &[]).starts_with("The rotation has begun"));
    eventually("the rotation has ended", || {
        founder.token = token(founder);
        let status = founder.cli("cluster-key status", &[]);
        assert!(status.starts_with("Stage"), "{status}");
        status.contains("stable")
    });
}

/// The first server of a cluster that has nothing but a copy of this one's key.
fn found_with_key_of(server: &Agent) -> Founder {
    Founder::start_with(&[&format!(
        "-cluster-key-file={}",
        server.data().join("cluster.key").display()
    )])
}

#[test]
#[ignore = "use .ci/run processes"]
fn after_a_rotation_nothing_works_that_follows_from_the_old_key() {
    let mut founder = Founder::start();
    let invited = founder.cli("join-token create", &["-server"]);
    let second = spawn("n2", &["-server", "-join-token", invited.trim(), &founder.join[1]]);
    let client = founder.join_client("c1");
    founder.wait_for(&second);
    let old = found_with_key_of(&founder.server);
    assert_eq!((&old.token, keyrings(&old.server)), (&founder.token, keyrings(&second)));
    let backup = founder.server.dir().join("backup").display().to_string();
    founder.cli("snapshot save", &[&backup]);

    rotate(&mut founder, |it| secret(&it.server, "management.token"));
    for agent in [&founder.server, &second, &client] {
        let put = || agent.put(&format!("/v1/kv/a?token={}", old.token), "");
        eventually("the old token is refused", || put().status == 403);
        founder.wait_for(agent);
    }
    let status = text(client.cli(&["cluster-key", "status", "-token", &old.token]));
    assert!(status.contains("management.token"), "{status}");
    let new = found_with_key_of(&founder.server);
    assert_eq!([&founder.token, &secret(&second, "management.token")], [&new.token; 2]);
    let keys = keyrings(&new.server);
    assert_eq!([keyrings(&founder.server), keyrings(&second)], [&keys[..]; 2]);
    assert_eq!(keyrings(&client), keys[..1]);

    // The backup lacks the new token.
    for arguments in [&[&*backup][..], &["-deleted-tokens", &backup]] {
        assert_eq!(founder.cli("snapshot restore", arguments), "Restored snapshot\n");
        assert_eq!(founder.server.put(&format!("/v1/kv/a?token={}", old.token), "").status, 403);
        founder.wait_for(&second);
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_rotation_keeps_the_secrets_that_an_operator_has_chosen() {
    let key = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";
    let mut founder = Founder::start_with(&[&format!("-encrypt={key}")]);
    let first = founder.token.clone();
    let own =
        founder.new_token(r#"acl = "write" operator = "write" node_prefix "" { policy = "read" }"#);
    let row = founder.server.get(&format!("/v1/acl/token/self?token={first}")).json();
    founder.token.clone_from(&own);
    founder.cli("acl token delete", &["-id", row["AccessorID"].as_str().unwrap()]);
    let tokens = |it: &Founder| it.server.get(&format!("/v1/acl/tokens?token={own}")).json();
    let count = tokens(&founder).as_array().unwrap().len();

    rotate(&mut founder, |_| own.clone());
    assert_eq!(tokens(&founder).as_array().unwrap().len(), count);
    assert_eq!(keyrings(&founder.server), [key; 2]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_rotation_leaves_the_old_token_to_a_program_that_has_created_the_new_one() {
    let next = Founder::start();
    let file = next.server.data().join("cluster.key");
    let mut founder = Founder::start_with(&[&format!("-hcl=next_cluster_key_file = {file:?}")]);
    founder.cli("acl token create", &["-secret", &next.token, "-policy-name=global-management"]);
    rotate(&mut founder, |it| it.token.clone());
    founder.wait_for(&founder.server);
    founder.token = next.token;
    founder.wait_for(&founder.server);
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_first_join_token_is_in_no_log() {
    let founder = Founder::start();
    let log = founder.server.log();
    assert!(!log.contains(&secret(&founder.server, "join.token")), "{log}");
    assert!(log.contains("/data/join.token"), "{log}");

    // A person at a terminal has asked for it.
    let mut agent = prepare("n1", &["-server", "-secure"]);
    let words: Vec<_> = agent.arguments.iter().map(|it| format!("'{it}'")).collect();
    let line = format!("exec '{}' {}", agent.binary.display(), words.join(" "));
    agent.arguments = ["-qec", &line, "/dev/null"].map(str::to_owned).into();
    agent.binary = "script".into();
    agent.spawn();
    agent.expect_log("-join-token=tj1.");
    agent.signal("TERM");
    agent.wait();
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_rotation_needs_a_token_that_shows_the_releases_of_the_servers() {
    let founder = Founder::start();
    let rotate = |rules: &str| {
        let token = founder.new_token(&format!(r#"acl = "write" operator = "read" {rules}"#));
        text(founder.server.cli(&["cluster-key", "rotate", "-token", &token]))
    };
    let refusal = rotate("");
    assert!(refusal.contains("node:read"), "{refusal}");
    assert!(founder.cli("cluster-key status", &[]).contains("stable"));
    let begun = rotate(r#"node_prefix "" { policy = "read" }"#);
    assert!(begun.starts_with("The rotation has begun"), "{begun}");
}
