//! `datacenter lost -apply` with folders, with many changes, and with datacenters that disagree.

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};

use super::{federation, refusal, run, status, value, wait_for_tokens};
use crate::compat::assert_described;

fn lost(server: &Agent) -> Vec<Value> {
    let output = server.cli(&["datacenter", "lost", "-format=json"]);
    let list = serde_json::from_slice(&output.stdout).ok().filter(|_| output.status.success());
    list.unwrap_or_default()
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_lost_folder_is_shared_again_with_its_keys() {
    let [mut one, mut two, mut three] = federation();
    run(&one, "datacenter share config/");
    run(&three, "kv put flags/own 3");
    two.kill();
    three.kill();
    run(&one, "kv put flags/a 1");
    assert_eq!(one.put("/v1/federation/folder/flags/", "").status, 200);
    one.kill();
    for server in [&mut two, &mut three] {
        server.spawn();
        wait_for_tokens(server);
    }
    eventually("they have met", || two.get("/v1/federation/status?dc=dc3").status == 200);
    run(&two, "datacenter promote -force dc2");
    one.spawn();
    eventually("the folder is listed", || lost(&one).iter().any(|it| it["Name"] == "flags/"));

    let error = refusal(&one, "datacenter lost -apply");
    assert!(
        error.contains(r#"dc3 has keys that dc1 lacks or has otherwise: "flags/own""#),
        "{error}"
    );
    assert_eq!([value(&two, "flags/a"), value(&three, "flags/own")], ["", "3"]);

    run(&three, "kv delete flags/own");
    let written = one.get("/v1/kv/flags/a").json()[0]["CreateIndex"].clone();
    run(&one, "datacenter lost -apply");
    for server in [&one, &two, &three] {
        eventually("all share the folder", || {
            let status = status(server);
            status["Folders"][1] == "flags/" && status["IsComplete"] == true
        });
        assert_eq!(value(server, "flags/a"), "1");
    }
    assert_eq!(one.get("/v1/kv/flags/a").json()[0]["CreateIndex"], written);
    assert_eq!(run(&one, "datacenter lost"), "No change is lost\n");
}

#[test]
#[ignore = "use .ci/run processes"]
fn more_changes_than_one_page_are_applied_but_not_one_of_two_versions() {
    let [one, two, three] = federation();
    let set = |n| json!({ "KV": { "Verb": "set", "Key": format!("config/{n}"), "Value": "Mg==" } });
    for first in (0..1_024).step_by(64) {
        let operations: Value = (first..first + 64).map(set).collect();
        assert_eq!(two.put("/v1/txn", operations.to_string()).status, 200);
    }
    run(&three, "kv put config/0 3");
    run(&three, "kv put config/1 2");
    let session = three.put("/v1/session/create", "").json();
    let lock = format!("/v1/kv/config/1?acquire={}", session["ID"].as_str().unwrap());
    assert_eq!(three.put(&lock, "2").text(), "true");
    let shared = one.cli(&["datacenter", "share", "-force", "config/"]);
    let warning = String::from_utf8(shared.stderr).unwrap();
    assert!(warning.contains(r#"ends the lock "config/1" in dc3"#), "{warning}");
    eventually("all keys are listed", || lost(&one).len() == 1_026);

    let error = refusal(&one, "datacenter lost -apply");
    assert!(
        error.contains(r#""config/0" stays in the list: it differs between dc2 and dc3"#),
        "{error}"
    );
    assert_eq!((lost(&one).len(), run(&one, "kv get -keys config/").lines().count()), (2, 1_023));
    run(&one, "datacenter lost -apply -datacenter=dc3");
    assert_eq!(value(&one, "config/0"), "3");
    assert!(refusal(&one, "datacenter lost -apply").contains("dc1 has changed it too"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_deletion_of_a_global_auth_method_is_applied_although_two_datacenters_list_it() {
    let [mut one, mut two, mut three] = federation();
    run(&one, "datacenter share config/");
    let method = r#"{"Name":"ci","Type":"jwt","Global":true,"Config":{"JWKSURL":"https://localhost:1/keys"}}"#;
    assert_eq!(one.put("/v1/acl/auth-method", method).status, 200);
    let has_method = |server: &Agent| server.get("/v1/acl/auth-method/ci").status == 200;
    eventually("all have the method", || has_method(&two) && has_method(&three));
    two.kill();
    run(&one, "acl auth-method delete -name=ci");
    eventually("dc3 has the deletion", || !has_method(&three));
    one.kill();
    three.kill();
    two.spawn();
    wait_for_tokens(&two);
    run(&two, "datacenter promote -force dc2");
    one.spawn();
    three.spawn();
    eventually("both list the deletion", || lost(&two).len() == 2);
    assert_eq!(run(&two, "datacenter lost -apply -revocations"), "Applied 1 change\n");
    assert!(!has_method(&two));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_lone_datacenter_without_a_record_is_not_forced() {
    let server = Agent::dev();
    assert!(refusal(&server, "datacenter promote -force dc1").contains("nothing to force"));
    assert_eq!(status(&server)["Epoch"], 0);
    assert!(run(&server, "datacenter promote dc1").contains("in epoch 1"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_repetition_of_a_lost_member_registers_it() {
    let server = Agent::dev();
    run(&server, "datacenter promote dc1");
    // A member without authorities, as the list of lost changes encodes it.
    let response = server.call("PUT", "/v1/federation/member/dc2", &[0x81, 0x80]);
    assert_described(&server, "PUT /v1/federation/member/dc2", response.text());
    assert_eq!(status(&server)["Members"], json!(["dc1", "dc2"]));
}
