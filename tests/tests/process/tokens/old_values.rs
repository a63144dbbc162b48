//! The changes of keys have deleted and overwritten values, which only some clients may get.

use serde_json::json;
use tribune_tests::agent::Agent;
use tribune_tests::datacenter::{Datacenter, Mode};

const READER: &str = r#"key_prefix "app/" { policy = "read" }"#;

#[test]
#[ignore = "use .ci/run processes"]
fn a_token_gets_no_change_from_before_its_permissions() {
    let all = Datacenter::start_with(Mode::Secure, |it| it.add_argument("-ui"));
    let agent = &all.client;
    let get = |path: &str, token: &str| agent.get(&format!("{path}&token={token}"));
    let changes =
        |index: u64, token: &str| get(&format!("/v1/changes/kv/app/?index={index}"), token);
    let early = agent.new_token("early", READER);
    let widened = agent.new_token("widened", r#"key_prefix "other/" { policy = "read" }"#);
    agent.put("/v1/kv/app/pw", "hunter2");
    agent.put("/v1/kv/app/pw", "new");
    let listed = agent.get("/v1/kv/app/?recurse").index();

    let late = agent.new_token("late", r#"key_prefix "app/" { policy = "write" }"#);
    let policy = &get("/v1/acl/token/self?", &widened).json()["Policies"][0];
    let path = format!("/v1/acl/policy/{}", policy["ID"].as_str().unwrap());
    assert_eq!(
        agent.put(&path, json!({ "Name": policy["Name"], "Rules": READER }).to_string()).status,
        200
    );
    for token in [&late, &widened] {
        assert_eq!(changes(1, token).status, 410);
    }
    assert!(changes(1, &early).text().contains("aHVudGVyMg=="));

    // The web interface offers to undo a change, with the old value in a form.
    let page = format!("/ui/dc1/kv/app/pw?done=saved&at={listed}");
    assert!(!get(&page, &late).text().contains("aHVudGVyMg=="));
    assert!(agent.get(&page).text().contains("aHVudGVyMg=="));

    // A list of quiet keys has an index from before the token.
    agent.put("/v1/kv/app/pw", "newer");
    for token in [&late, &widened] {
        assert_eq!(changes(listed, token).json()[0]["Old"]["Value"], "bmV3");
    }
}

#[test]
#[ignore = "needs faketime: use .ci/run processes"]
fn no_client_gets_a_change_after_some_minutes() {
    let mut agent = Agent::durable();
    agent.put("/v1/kv/app/pw", "hunter2");
    let listed = agent.get("/v1/kv/app/?recurse").index();
    for (minutes, status) in [(4, 200), (6, 410)] {
        agent.kill();
        agent.clock_offset = minutes * 60;
        agent.spawn();
        agent.wait_until_ready();
        assert_eq!(agent.get("/v1/changes/kv/app/?index=1").status, status);
    }
    agent.put("/v1/kv/app/pw", "new");
    assert_eq!(agent.get(&format!("/v1/changes/kv/app/?index={listed}")).status, 200);
}
