//! The parts of access control that need a process: DNS, files, backups and the log.

use serde_json::Value;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::dns::{answer_count, question};

const ACL: &str =
    r#"-hcl=acl { enabled = true, default_policy = "deny", enable_token_persistence = true }"#;

/// A closed server, and its management token.
fn server() -> (Agent, String) {
    let mut agent =
        Agent::prepare(&["-server", "-bootstrap", "-bind=127.0.0.1", "-log-level=trace", ACL]);
    start(&mut agent);
    let root = secret(&agent, "/v1/acl/bootstrap", "");
    (agent, root)
}

fn start(agent: &mut Agent) {
    agent.spawn();
    eventually("a refusal", || {
        agent.try_call("GET", "/v1/kv/a", b"").is_ok_and(|it| it.status == 403)
    });
}

fn secret(agent: &Agent, target: &str, body: &str) -> String {
    let response = agent.put(target, body);
    assert_eq!(response.status, 200, "{}", response.text());
    serde_json::from_slice::<Value>(&response.body).unwrap()["SecretID"]
        .as_str()
        .unwrap()
        .to_owned()
}

#[test]
#[ignore = "use .ci/run processes"]
fn dns_uses_its_own_token_also_after_a_restart() {
    let (mut agent, root) = server();
    let answers = |agent: &Agent| answer_count(&agent.dns(&question("consul.service.consul")));
    eventually("the service", || {
        agent.get(&format!("/v1/catalog/services?token={root}")).text().contains("consul")
    });
    assert_eq!(answers(&agent), 0);
    let token = secret(
        &agent,
        &format!("/v1/acl/token?token={root}"),
        r#"{"TemplatedPolicies":[{"TemplateName":"builtin/dns"}]}"#,
    );
    assert_eq!(
        agent
            .put(&format!("/v1/agent/token/dns?token={root}"), format!(r#"{{"Token":"{token}"}}"#))
            .status,
        200
    );
    assert_eq!(answers(&agent), 1);
    agent.kill();
    start(&mut agent);
    assert_eq!(answers(&agent), 1);
    assert_eq!(agent.get("/v1/catalog/nodes").text(), "[]");
}

#[test]
#[ignore = "use .ci/run processes"]
fn tokens_survive_a_restore_although_no_file_has_their_secrets() {
    let ((old, old_root), (new, new_root)) = (server(), server());
    let file = old.dir().join("backup.snap").display().to_string();
    assert!(old.cli(&["snapshot", "save", &format!("-token={old_root}"), &file]).status.success());
    assert!(!new.cli(&["snapshot", "restore", &file]).status.success());
    assert!(
        new.cli(&["snapshot", "restore", &format!("-token={new_root}"), &file]).status.success()
    );
    assert_eq!(
        [&old_root, &new_root].map(|it| new.get(&format!("/v1/kv/a?token={it}")).status),
        [404, 403]
    );
    assert_eq!(new.put("/v1/acl/bootstrap", "").status, 403);
    let is_stored = |text: &str| {
        clean_command("grep")
            .args(["-rqF", text])
            .args([old.dir(), new.dir()])
            .status()
            .unwrap()
            .success()
    };
    assert!(is_stored("Bootstrap Token") && !is_stored(&old_root));
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_reset_file_permits_one_more_bootstrap() {
    let (agent, _) = server();
    let refusal = agent.put("/v1/acl/bootstrap", "");
    let index = refusal.text().trim_matches(|it: char| !it.is_ascii_digit());
    std::fs::write(agent.data().join("acl-bootstrap-reset"), index).unwrap();
    assert_eq!([(); 2].map(|()| agent.put("/v1/acl/bootstrap", "").status), [200, 403]);
}
