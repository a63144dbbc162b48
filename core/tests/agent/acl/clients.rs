//! Details of responses on which client libraries rely.

use serde_json::{Value, json};
use tribune_api::http::Method::{Get, Post, Put};

use super::{ROOT, cluster, text};

const ID: &str = "00000000-DEAD-BEEF-0000-000000000000";

#[test]
fn an_accessor_keeps_its_spelling_and_a_clone_gets_its_own() {
    let mut world = cluster();
    let templates =
        json!([{ "TemplateName": "builtin/service", "TemplateVariables": { "name": "a" } }]);
    world.manage(Put, "acl/token", &json!({ "AccessorID": ID, "TemplatedPolicies": templates }));
    assert_eq!(world.manage(Get, &format!("acl/token/{ID}"), &Value::Null)["AccessorID"], ID);
    let clone = world.manage(Put, &format!("acl/token/{ID}/clone"), &json!({}));
    assert_ne!(clone["AccessorID"], ID);
    assert_eq!(clone["TemplatedPolicies"], templates);
}

#[test]
fn a_list_of_tokens_shows_secrets_only_to_callers_that_may_write_them() {
    let mut world = cluster();
    let reader = world.token(r#"acl = "read""#);
    let secret = format!(r#""SecretID":"{ROOT}""#);
    assert!(text(&world.get("n1", ROOT, "acl/tokens")).contains(&secret));
    assert!(!text(&world.get("n1", &reader.secret, "acl/tokens")).contains(&secret));
}

#[test]
fn old_and_new_clients_recognise_what_is_missing() {
    let mut world = cluster();
    let policy = world.get("n1", ROOT, &format!("acl/policy/{ID}"));
    assert!(policy.status == 404 && text(&policy).ends_with("ACL not found"));
    assert_eq!(text(&world.send("n1", "", Post, "acl/logout", "")), "ACL not found");
}
