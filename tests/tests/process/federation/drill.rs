//! The drill for the loss of the primary, with the commands of the book. `sim/scenarios/primary-loss.hcl` simulates it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, thread};

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::client::Client;
use tribune_tests::federation::{self, accepts, create_token};
use tribune_tests::network::Network;

use super::run;
use crate::accidents::finding;
use crate::login::{JWT, KEY};

#[test]
#[ignore = "use .ci/run processes"]
fn the_primary_is_lost_under_load_and_all_its_changes_are_recovered() {
    let network = Network::create(3);
    let [mut one, two, three] = federation::start_at(&network.places, |_, _| {});
    run(&one, "datacenter share config/");
    run(&one, "kv put config/size large");
    create_auth_method(&one);
    let (accessor, revoked) = create_token(&one, "revoked");
    eventually("all have the token", || accepts(&two, &revoked) && accepts(&three, &revoked));
    let deployer = Load::start(&one, "PUT", |n| format!("config/releases/{n}"));
    let remote = Load::start(&three, "PUT", |n| format!("config/remote/{n}"));
    let reader = Load::start(&three, "GET", |_| "config/size".to_owned());
    for load in [&deployer, &remote, &reader] {
        load.wait_for(Result::is_ok);
    }

    network.isolate(0);
    deployer.wait_for(Result::is_ok);
    run(&one, &format!("acl token delete -id={accessor}"));
    let (_, late) = create_token(&one, "late");
    remote.wait_for(Result::is_err);
    one.kill();
    deployer.wait_for(Result::is_err);
    log_in(&three);

    let output = run(&two, "datacenter promote -force dc2");
    assert!(output.contains("may be lost") && output.contains("Success! dc2"), "{output}");
    remote.wait_for(Result::is_ok);
    log_in(&two);
    log_in(&three);
    assert!(accepts(&two, &revoked) && !accepts(&two, &late));

    network.heal();
    one.spawn();
    finding(&one, "changes_lost");
    deployer.wait_for(Result::is_ok);
    let acknowledged: Vec<_> =
        [deployer, remote].into_iter().flat_map(Load::finish).flatten().collect();
    assert_eq!(reader.finish().into_iter().find(Result::is_err), None);
    eventually("the list is complete", || two.cli(&["datacenter", "lost"]).status.success());
    expect_list(&two, &accessor, &acknowledged);

    run(&two, "datacenter lost -apply");
    for server in [&one, &two, &three] {
        eventually("each acknowledged write is back", || missing(server, &acknowledged).is_empty());
        eventually("the tokens are right", || !accepts(server, &revoked) && accepts(server, &late));
    }
    eventually("the list is empty", || run(&two, "datacenter lost") == "No change is lost\n");
    log_in(&one);
}

/// The list begins with the revocation, and has the new token and each acknowledged key that the primary lacks.
fn expect_list(primary: &Agent, revoked: &str, acknowledged: &[String]) {
    let lost: Vec<Value> =
        serde_json::from_str(&run(primary, "datacenter lost -format=json")).unwrap();
    assert!(lost[0]["Name"] == revoked && lost[0]["IsRevocation"] == true, "{lost:?}");
    let names = |kind: &str| -> BTreeSet<_> {
        let changes = lost.iter().filter(|it| it["Kind"] == kind);
        changes.map(|it| it["Name"].as_str().unwrap().to_owned()).collect()
    };
    let undone = missing(primary, acknowledged);
    assert!(!undone.is_empty() && undone.is_subset(&names("key")), "{undone:?} {lost:?}");
    assert_eq!(names("token").len(), 2, "{lost:?}");
}

fn missing(server: &Agent, keys: &[String]) -> BTreeSet<String> {
    let found: BTreeSet<String> =
        serde_json::from_value(server.get("/v1/kv/config/?keys").json()).unwrap();
    keys.iter().filter(|it| !found.contains(*it)).cloned().collect()
}

fn create_auth_method(primary: &Agent) {
    let pem = format!("-----BEGIN PUBLIC KEY-----\n{KEY}\n-----END PUBLIC KEY-----");
    let config = format!("-config={}", json!({ "JWTValidationPubKeys": [pem] }));
    primary.run(&["acl", "auth-method", "create", "-global", "-name=ci", "-type=jwt", &config]);
    run(
        primary,
        r#"acl policy create -name=ci -rules={"key_prefix":{"config/":{"policy":"read"}}}"#,
    );
    run(primary, "acl binding-rule create -method=ci -bind-type=policy -bind-name=ci");
}

/// Logs in, and reads a shared key with the new token.
fn log_in(server: &Agent) {
    let [jwt, sink] = ["ci.jwt", "ci.token"].map(|it| server.dir().join(it).display().to_string());
    fs::write(&jwt, JWT).unwrap();
    server.run(&["login", "-method=ci", "-bearer-token-file", &jwt, "-token-sink-file", &sink]);
    let token = fs::read_to_string(sink).unwrap();
    assert_eq!(server.run(&["kv", "get", "-token", token.trim(), "config/size"]), "large\n");
}

/// The key of a request that has succeeded, or its failure.
type Outcome = Result<String, String>;

/// A client that sends one request for a key after the other, without retries, until it is dropped.
struct Load {
    outcomes: Arc<Mutex<Vec<Outcome>>>,
    thread: thread::JoinHandle<()>,
}

impl Load {
    fn start(agent: &Agent, method: &'static str, key_of: fn(usize) -> String) -> Self {
        // Only the writers are meant to give up.
        let timeout = Duration::from_secs(if method == "GET" { 30 } else { 2 });
        let mut client = Client::of(&agent.caller(), timeout);
        let outcomes = Arc::<Mutex<Vec<Outcome>>>::default();
        let shared = Arc::clone(&outcomes);
        let thread = thread::spawn(move || {
            for key in (0..).map(key_of).take_while(|_| 1 < Arc::strong_count(&shared)) {
                let outcome = match client.call(method, &format!("/v1/kv/{key}"), b"") {
                    Ok(response) if response.status == 200 => Ok(key),
                    other => Err(format!("{key}: {other:?}")),
                };
                shared.lock().unwrap().push(outcome);
                thread::sleep(Duration::from_millis(50));
            }
        });
        Self { outcomes, thread }
    }

    /// Waits for such an outcome of a request that is not sent yet.
    fn wait_for(&self, is_wanted: fn(&Outcome) -> bool) {
        let sent = self.outcomes.lock().unwrap().len() + 1;
        eventually("the client has this outcome", || {
            self.outcomes.lock().unwrap().iter().skip(sent).any(is_wanted)
        });
    }

    fn finish(self) -> Vec<Outcome> {
        let outcomes = self.outcomes.lock().unwrap().clone();
        drop(self.outcomes);
        self.thread.join().unwrap();
        outcomes
    }
}
