//! Secondary datacenters that become the primary one.

use tribune_tests::agent::{Agent, eventually};

use crate::accidents::finding;

const ROOT: &str = "5ec2e700-0000-4000-8000-000000000000";

/// Prepares a server with access control. Only `dc1` and `own` are told the first management token.
fn prepare(node: &str, datacenter: &str, arguments: &[&str]) -> Agent {
    let initial = if ["dc1", "own"].contains(&datacenter) { ROOT } else { "" };
    let settings = format!(
        r#"-hcl=datacenter = "{datacenter}" retry_interval_wan = "1s" performance {{ raft_multiplier = 1 }}
           acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{initial}" replication = "{ROOT}" }} }}"#
    );
    let own = ["-server", "-bind=127.0.0.1", &settings];
    let mut server = Agent::prepare_as(node, &[&own[..], arguments].concat());
    server.token = Some(ROOT.to_owned());
    server
}

/// Starts or restarts a server with this primary datacenter.
fn start(server: &mut Agent, primary: &str) {
    if server.is_running() {
        server.kill();
    }
    server.arguments.retain(|it| !it.contains("primary_datacenter"));
    server.add_argument(format!("-hcl=primary_datacenter = {primary:?}"));
    server.spawn();
    eventually("the server has a leader and the token", || {
        server.assert_runs();
        server.try_call("GET", "/v1/acl/tokens", b"").is_ok_and(|it| it.status == 200)
    });
}

/// One server each for dc1 and the datacenters that follow it.
fn federation<const N: usize>() -> [Agent; N] {
    let mut all: [_; N] = std::array::from_fn(|n| {
        prepare(&format!("n{}", n + 1), &format!("dc{}", n + 1), &["-bootstrap"])
    });
    let joins: Vec<_> = all.iter().map(|it| format!("-retry-join-wan={}", it.wan)).collect();
    for server in &mut all {
        server.arguments.extend(joins.clone());
        start(server, "dc1");
    }
    all
}

/// Creates a token, and returns its path.
fn create(server: &Agent, description: &str) -> String {
    let token = server.put("/v1/acl/token", format!(r#"{{"Description": "{description}"}}"#));
    format!("/v1/acl/token/{}", token.json()["AccessorID"].as_str().unwrap())
}

fn has(server: &Agent, description: &str) -> bool {
    server.get("/v1/acl/tokens").text().contains(description)
}

fn diagnosis(server: &Agent) -> String {
    server.get("/v1/operator/diagnose").text().to_owned()
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_promoted_datacenter_grants_a_bootstrap_only_with_the_reset_file() {
    let [mut one, mut two] = federation();
    one.kill();
    start(&mut two, "dc2");
    let backup = two.get("/v1/snapshot").body;
    two.token = None;
    assert_eq!(two.put("/v1/acl/bootstrap", "").status, 403);
    two.run(&["acl", "bootstrap", "-reset", &format!("-data-dir={}", two.data().display())]);
    assert_eq!(two.put("/v1/acl/bootstrap", "").status, 403);

    // Its backup has tokens too, and no bootstrap.
    let mut rebuilt = Agent::start_server("n2", "dc2", &[]);
    assert_eq!(rebuilt.put("/v1/snapshot?only=acl", backup).status, 200);
    rebuilt.add_argument(r#"-hcl=acl { enabled = true default_policy = "deny" }"#);
    rebuilt.token = Some(ROOT.to_owned());
    start(&mut rebuilt, "dc2");
    assert_eq!(rebuilt.put("/v1/acl/bootstrap", "").status, 403);
}

#[test]
#[ignore = "use .ci/run processes"]
fn one_follower_that_calls_itself_the_primary_changes_no_token_and_is_reported() {
    let [one] = federation();
    let join = format!("-retry-join-wan={}", one.wan);
    let mut leader = prepare("m1", "dc2", &["-bootstrap", &join]);
    start(&mut leader, "dc1");
    let mut follower = prepare("m2", "dc2", &[&format!("-retry-join={}", leader.lan), &join]);
    start(&mut follower, "dc2");

    assert_eq!(follower.put("/v1/acl/bootstrap", "").status, 403);
    let refusal = follower.put("/v1/acl/token", "{}");
    assert!(refusal.text().contains("primary_datacenter"), "{}", refusal.text());
    assert_eq!(follower.put("/v1/acl/token", r#"{"Local": true}"#).status, 200);
    assert!(finding(&leader, "primaries_differ").contains("dc2 is a primary at m2.dc2"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn no_datacenter_follows_a_new_primary_that_has_missed_changes() {
    let [mut one, mut two, mut three] = federation();
    let revoked = create(&one, "revoked");
    eventually("all have the token", || has(&two, "revoked") && has(&three, "revoked"));
    two.kill();
    let late = create(&one, "late");
    one.call("DELETE", &revoked, b"");
    eventually("dc3 has both changes", || has(&three, "late") && !has(&three, "revoked"));
    one.kill();
    start(&mut two, "dc2");
    start(&mut three, "dc2");
    let paused = finding(&three, "replication_paused");
    assert!(paused.contains("late") && paused.contains("revoked"), "{paused}");
    assert!(has(&three, "late") && !has(&three, "revoked"));
    assert!(!three.get("/v1/acl/replication").text().contains("revoked"), "it needs no token");

    // The former primary has the same to lose. A token that would return is enough for a pause.
    start(&mut one, "dc2");
    assert!(finding(&one, "replication_paused").contains("late"));
    let accessor = late.rsplit('/').next().unwrap();
    two.put("/v1/acl/token", format!(r#"{{"AccessorID": "{accessor}", "Description": "again"}}"#));
    eventually("only the deleted token is left", || diagnosis(&three).contains("lacks 0 of"));
    three.run(&["operator", "resume-replication"]);
    eventually("dc3 follows", || has(&three, "revoked"));
    two.call("DELETE", &revoked, b"");
    eventually("dc1 follows by itself", || has(&one, "again") && !has(&one, "revoked"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn two_primaries_and_a_circle_are_reported_on_both_sides() {
    let [mut one, mut two] = federation();
    let mut apart = prepare("o1", "own", &["-bootstrap", &format!("-retry-join-wan={}", one.wan)]);
    start(&mut apart, "own");
    start(&mut two, "dc2");
    for server in [&one, &two] {
        let found = finding(server, "primaries_differ");
        assert!(found.contains("dc1 is a primary; dc2 is a primary."), "{found}");
    }
    assert!(!diagnosis(&apart).contains("primaries_differ"), "it has always had its own tokens");

    // A primary that has missed nothing is followed at once.
    create(&two, "later");
    start(&mut one, "dc2");
    eventually("dc1 follows", || has(&one, "later"));
    for server in [&one, &two] {
        eventually("the finding ends", || !diagnosis(server).contains("primaries_differ"));
    }

    start(&mut two, "dc1");
    for server in [&one, &two] {
        let found = finding(server, "primaries_differ");
        assert!(found.contains("dc1 follows dc2; dc2 follows dc1."), "{found}");
    }
    eventually("a change names the circle", || {
        one.put("/v1/acl/token", "{}").text().contains("dc2 is not the primary datacenter")
    });
}
