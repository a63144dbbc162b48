//! Secure datacenters that each have their own cluster key.

use std::fs;

use tribune_tests::agent::binary;
use tribune_tests::child::clean_command;
use tribune_tests::secure::{prepare, secret};

use super::*;
use crate::upgrade::old_binary;

const FAST: &str = r#"-hcl=retry_interval_wan = "1s" performance { raft_multiplier = 1 }"#;

/// The first server of dc1, with its management token.
fn primary() -> Agent {
    let mut server = prepare("n1", &["-server", "-secure", FAST]);
    server.spawn();
    server.expect_log("export CONSUL_");
    server.token = Some(secret(&server, "management.token"));
    server
}

fn invite(at: &Agent, datacenter: &str) -> String {
    let token = run(at, &format!("join-token create -new-datacenter={datacenter}"));
    format!("-join-token={}", token.trim())
}

/// A server of a datacenter that knows a server of another one. It does not run yet.
fn server_of(datacenter: &str, other: &Agent, flags: &[&str]) -> Agent {
    let (name, join) =
        (format!("-datacenter={datacenter}"), format!("-retry-join-wan={}", other.wan));
    let arguments = [&["-server", "-secure", FAST, &name, &join], flags].concat();
    let mut server = prepare(&datacenter.replace("dc", "n"), &arguments);
    server.token.clone_from(&other.token);
    server
}

fn started(mut server: Agent) -> Agent {
    server.spawn();
    wait_for_tokens(&server);
    server
}

fn add(datacenter: &str, primary: &Agent) -> Agent {
    started(server_of(datacenter, primary, &[&invite(primary, datacenter)]))
}

fn reaches(from: &Agent, datacenter: &str) {
    eventually(&format!("{datacenter} answers"), || {
        let path = format!("/v1/kv/a?dc={datacenter}");
        from.try_call("PUT", &path, b"").is_ok_and(|it| it.status == 200)
    });
}

/// The log of a server that does not start.
fn failure(mut server: Agent) -> String {
    server.spawn();
    assert_eq!(server.wait(), Some(1), "{}", server.log());
    server.log()
}

fn wan_keys(server: &Agent) -> String {
    secret(server, "serf/remote.keyring")
}

/// A copy of the cluster key, as an option.
fn key_of(server: &Agent) -> String {
    let copy = server.dir().join("copy.key");
    fs::copy(server.data().join("cluster.key"), &copy).unwrap();
    format!("-cluster-key-file={}", copy.display())
}

fn new_key(beside: &Agent) -> String {
    let file = beside.dir().join("new.key");
    fs::write(&file, run(beside, "keygen")).unwrap();
    format!("-cluster-key-file={}", file.display())
}

/// Replaces the token of all servers by one that outlives rotations.
fn use_own_token(all: &mut [Agent]) {
    let body = r#"{"Policies": [{"Name": "global-management"}]}"#;
    let token = all[0].put("/v1/acl/token", body).json()["SecretID"].as_str().map(str::to_owned);
    for server in all {
        server.token.clone_from(&token);
        wait_for_tokens(server);
    }
}

fn await_rotation(server: &Agent) {
    eventually("the rotation has ended", || {
        let status = run(server, "cluster-key status");
        status.contains("stable") && !status.contains("awaited")
    });
}

/// Starts a server with this key under a name, and waits until `target` refuses it.
fn assert_refused(key: &str, datacenter: &str, target: &Agent, reason: &str) {
    let wan_key = serde_json::from_str::<Vec<String>>(&wan_keys(target)).unwrap().remove(0);
    let mut server = server_of(datacenter, target, &[key, &format!("-encrypt={wan_key}")]);
    // It trusts the members as the target does.
    fs::create_dir_all(server.data().join("tls")).unwrap();
    let file = "tls/federation.json";
    fs::copy(target.data().join(file), server.data().join(file)).unwrap();
    server.add_argument("-node=impostor");
    server.spawn();
    target.expect_log(reason);
    assert!(!run(target, "members -wan").contains("impostor"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_new_datacenter_takes_one_token_and_one_command() {
    let mut one = primary();
    let mut two = add("dc2", &one);
    assert_ne!(secret(&one, "cluster.key"), secret(&two, "cluster.key"));
    assert!(!two.data().join("management.token").exists());
    // The command finds the primary.
    let three = started(server_of("dc3", &one, &[&invite(&two, "dc3")]));
    reaches(&three, "dc2");
    reaches(&two, "dc3");
    for path in ["/v1/operator/cluster-key", "/v1/operator/join-tokens"] {
        assert_described(&one, &format!("GET {path}"), one.get(path).text());
    }
    run(&three, "datacenter share config/");
    run(&two, "kv put config/a 1");
    let (_, token) = create_token(&three, "global");
    eventually("all have both", || value(&three, "config/a") == "1" && accepts(&two, &token));

    let join = format!("-retry-join={}", two.lan);
    let [mut second, client] = [("n4", "-server"), ("c1", "-server=false")].map(|(name, role)| {
        let token =
            run(&two, format!("join-token create {}", role.replace("-server=false", "")).trim());
        let mut agent =
            prepare(name, &[role, "-datacenter=dc2", "-join-token", token.trim(), &join]);
        agent.token.clone_from(&two.token);
        started(agent)
    });
    reaches(&second, "dc3");
    reaches(&client, "dc1");
    assert_eq!(second.get("/v1/agent/self").json()["Config"]["PrimaryDatacenter"], "dc1");
    assert!(!client.data().join("tls/federation.json").exists());
    for name in ["dc2", "dc1"] {
        run(&three, &format!("datacenter promote {name}"));
    }

    for server in [&mut one, &mut two, &mut second] {
        server.kill();
    }
    two.arguments.retain(|it| !it.starts_with("-join-token"));
    second.spawn();
    reaches(&started(two), "dc3");
}

#[test]
#[ignore = "use .ci/run processes"]
fn servers_with_one_key_start_together_with_one_token() {
    let one = primary();
    let (token, key) = (invite(&one, "dc2"), new_key(&one));
    let mut all = ["a", "b", "c"].map(|name| {
        server_of("dc2", &one, &[&token, &key, "-bootstrap-expect=3", &format!("-node={name}")])
    });
    let join = format!("-retry-join={}", all[0].lan);
    for server in &mut all {
        server.add_argument(&join);
        server.spawn();
    }
    for server in &all {
        reaches(server, "dc1");
        wait_for_tokens(server);
        assert!(!server.data().join("management.token").exists());
    }
    assert!(failure(server_of("dc2", &one, &[&token])).contains("with another cluster key"));

    // The rotation ends although a server is silent, which therefore must not need another gossip key.
    let first_key =
        |it: &Agent| serde_json::from_str::<Vec<String>>(&wan_keys(it)).unwrap().remove(0);
    let (old_key, old_token) = (first_key(&one), secret(&one, "management.token"));
    all[2].kill();
    run(&one, "cluster-key rotate");
    one.expect_log("the old gossip key of the WAN pool stays");
    eventually("the rotation has ended", || !accepts(&one, &old_token));
    assert_eq!([first_key(&one), first_key(&all[0])], [&*old_key; 2]);
    all[2].token = Some(secret(&one, "management.token"));
    all[2].spawn();
    reaches(&all[2], "dc1");
}

#[test]
#[ignore = "use .ci/run processes"]
fn no_datacenter_poses_as_another() {
    let one = primary();
    let [two, three] = ["dc2", "dc3"].map(|it| add(it, &one));
    for (name, target) in [("dc3", &one), ("dc9", &one), ("dc1", &three)] {
        assert_refused(&key_of(&two), name, target, &format!("not signed by the CA of {name}"));
    }
    assert_refused(&key_of(&one), "dc2", &one, "not signed by the CA of dc2");
}

#[test]
#[ignore = "use .ci/run processes"]
fn each_datacenter_rotates_its_key_without_a_failed_request() {
    let one = primary();
    let [two, three] = ["dc2", "dc3"].map(|it| add(it, &one));
    let (first_token, old_key, first_wan) =
        (secret(&one, "management.token"), key_of(&two), wan_keys(&one));
    let mut all = [one, two, three];
    use_own_token(&mut all);
    run(&all[0], "datacenter share config/");
    reaches(&all[1], "dc3");
    reaches(&all[2], "dc2");
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        for (server, other) in all.iter().zip(["dc2", "dc3", "dc2"]) {
            let (caller, is_over) = (server.caller(), &is_over);
            scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    for path in ["/v1/kv/config/a".to_owned(), format!("/v1/kv/a?dc={other}")] {
                        assert_eq!(caller.call("PUT", &path, b"1").unwrap().text(), "true");
                    }
                    thread::sleep(std::time::Duration::from_millis(10));
                }
            });
        }
        let _stop = Stop(&is_over);
        run(&all[1], "cluster-key rotate");
        await_rotation(&all[1]);
        assert!(wan_keys(&all[1]) == first_wan && accepts(&all[1], &first_token));
        run(&all[0], "cluster-key rotate");
        await_rotation(&all[0]);
    });
    for server in &all {
        assert!(
            !accepts(server, &first_token) && accepts(server, &secret(&all[0], "management.token"))
        );
        assert_eq!(wan_keys(server), wan_keys(&all[0]));
        assert_eq!(wan_keys(server).len(), first_wan.len());
    }
    assert_ne!(wan_keys(&all[0]), first_wan);
    all[2].kill();
    all[2].spawn();
    reaches(&all[2], "dc2");
    assert_refused(&old_key, "dc2", &all[2], "UnknownIssuer");
}

/// Ends the writers, also after a failed assertion.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_former_primary_rotates_its_token_and_waits_for_a_datacenter_that_is_down() {
    let one = primary();
    let [two, three] = ["dc2", "dc3"].map(|it| add(it, &one));
    let first_token = secret(&one, "management.token");
    let mut all = [one, two, three];
    use_own_token(&mut all);
    run(&all[0], "datacenter promote dc2");
    all[2].kill();
    run(&all[0], "cluster-key rotate");
    all[0].expect_log("the rotation waits for dc3");
    let status = run(&all[0], "cluster-key status");
    let has = |words: [&str; 2]| status.lines().any(|it| it.split_whitespace().eq(words));
    assert!(status.contains("distributing") && has(["dc3", "awaited"]), "{status}");
    assert!(has(["dc2", "current"]), "{status}");
    all[2].spawn();
    await_rotation(&all[0]);
    for server in &all {
        assert!(
            !accepts(server, &first_token) && accepts(server, &secret(&all[0], "management.token"))
        );
        reaches(server, "dc1");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_datacenter_that_was_down_follows_a_primary_that_it_has_never_met() {
    let one = primary();
    let mut two = add("dc2", &one);
    two.kill();
    let three = add("dc3", &one);
    run(&three, "datacenter promote dc3");
    two.spawn();
    reaches(&two, "dc3");
    eventually("dc2 follows", || status(&two)["Primary"] == "dc3");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_retired_datacenter_returns_only_with_a_new_token() {
    let one = primary();
    let mut two = add("dc2", &one);
    let rebuilt = server_of("dc2", &one, &[&invite(&one, "dc2")]);
    assert!(failure(rebuilt).contains("tribune datacenter retire dc2"));
    assert_eq!(one.put("/v1/federation/retire/dc2", "").status, 200);
    eventually("dc2 is refused", || two.get("/v1/kv/a?dc=dc1").status == 500);
    let used = two.arguments.iter().find(|it| it.starts_with("-join-token")).unwrap().clone();
    let same_key = server_of("dc2", &one, &[&used, &key_of(&two)]);
    assert!(failure(same_key).contains("needs a new join token"));

    two.kill();
    two.arguments.retain(|it| *it != used);
    two.add_argument(invite(&one, "dc2"));
    two.spawn();
    let (_, token) = create_token(&one, "later");
    eventually("dc2 copies again", || two.is_ready() && accepts(&two, &token));
    reaches(&one, "dc2");
}

#[test]
#[ignore = "use .ci/run processes"]
fn datacenters_that_share_a_key_rotate_apart() {
    let all = federation();
    assert!(refusal(&all[1], "cluster-key rotate").contains("datacenter promote"));
    run(&all[0], "datacenter promote dc1");
    let wan = wan_keys(&all[1]);
    eventually("all have registered", || all[1].cli(&["cluster-key", "rotate"]).status.success());
    await_rotation(&all[1]);
    assert_ne!(secret(&all[1], "cluster.key"), secret(&all[0], "cluster.key"));
    // The old cluster key has given that key too.
    assert_ne!(wan_keys(&all[1]), wan);
    assert!(all.iter().all(|it| wan_keys(it) == wan_keys(&all[1])));
    for name in ["dc1", "dc3"] {
        reaches(&all[1], name);
    }
    reaches(&all[2], "dc2");
}

#[test]
#[ignore = "use .ci/run processes"]
fn each_mistake_is_named_with_its_remedy() {
    let one = primary();
    for (option, reason) in
        [("dc1", "another name"), ("a.b", "use only"), ("dc2 -server", "-server")]
    {
        let text = refusal(&one, &format!("join-token create -new-datacenter={option}"));
        assert!(text.contains(reason), "{text}");
    }
    for rules in [r#"acl = "write" operator = "read""#, r#"operator = "write""#] {
        let token = one.new_token(&rules[..3], rules);
        let text = refusal(&one, &format!("join-token create -new-datacenter=dc2 -token={token}"));
        assert!(text.contains("403"), "{text}");
    }
    assert_eq!(status(&one)["Epoch"], 0);

    let token = invite(&one, "dc2");
    let (wan, lan) = (format!("-retry-join-wan={}", one.wan), format!("-retry-join={}", one.lan));
    let (without_name, key) = (token.strip_suffix(".dc2").unwrap(), key_of(&one));
    let of_nodes = format!("-join-token={}.dc2", run(&one, "join-token create -server").trim());
    let cases: [(&[&str], &str); 7] = [
        (&[&token, "-server", &wan], "add -datacenter=dc2"),
        (&[&token, "-datacenter=dc2"], "Add -server"),
        (&[&token, "-server", "-datacenter=dc2"], "with -retry-join-wan"),
        (&[&token, "-server", "-datacenter=dc2", &wan, "-bootstrap-expect=3"], "-cluster-key-file"),
        (&[&token, "-server", "-datacenter=dc2", &wan, &key], "has the cluster key of dc1"),
        (&[without_name, &lan], "only for the new datacenter dc2"),
        (&[&of_nodes, "-server", "-datacenter=dc2", &wan], "only for nodes"),
    ];
    for (flags, reason) in cases {
        let log = failure(prepare("n2", flags));
        assert!(log.contains(reason), "{flags:?}: {log}");
    }
    let two = started(server_of("dc2", &one, &[&token]));
    let mut three = server_of("dc3", &two, &[&invite(&one, "dc3")]);
    three.spawn();
    three.expect_log("not a server of the primary datacenter");
}

#[test]
#[ignore = "needs an earlier release: use tests/check-release upgrades"]
fn a_federation_of_both_releases_takes_no_token_for_a_datacenter_as_one_for_nodes() {
    let mut one = prepare("n1", &["-server", "-secure", FAST]);
    one.binary = old_binary().unwrap();
    one.spawn();
    one.expect_log("export CONSUL_");
    one.token = Some(secret(&one, "management.token"));
    let replication = one.token.as_deref().unwrap();
    let acl = format!(
        r#"-hcl=primary_datacenter = "dc1" acl {{ tokens {{ replication = "{replication}" }} }}"#
    );
    let two = started(server_of("dc2", &one, &["-bootstrap", &key_of(&one), &acl]));
    reaches(&two, "dc1");
    let before = run(&one, "join-token list");

    for agent in [&one, &two] {
        let mut command = clean_command(binary());
        command.args(["join-token", "create", "-new-datacenter=dc3", "-token", replication]);
        let output = command.arg(format!("-http-addr={}", agent.http)).output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && text.contains("Upgrade all datacenters"), "{text}");
    }
    let path = format!("/v1/operator/join-token/{:064}?new-datacenter=dc3", 1);
    assert_eq!(two.try_call("PUT", &path, b"").unwrap().status, 400);
    let path = format!("{path}&role=datacenter&dc=dc1");
    assert_eq!(two.try_call("PUT", &path, b"").unwrap().status, 400);
    assert_eq!(run(&one, "join-token list"), before);
}
