//! When tokens begin and cease to work.

use serde_json::{Value, json};
use tribune_api::http::FILTERED;
use tribune_api::http::Method::{Delete, Get, Post, Put};

use super::{ROOT, closed, cluster, permissive, text};
use crate::world::secs;

const APP: &str = r#"key_prefix "app/" { policy = "write" } agent_prefix "" { policy = "read" }"#;

#[test]
fn a_new_token_works_at_once_at_every_agent_and_a_deleted_one_does_not() {
    let mut world = cluster();
    for at in world.names() {
        for (method, target) in
            [(Put, "kv/app/a"), (Get, "kv/app/a"), (Get, "kv/app/a?stale"), (Get, "agent/self")]
        {
            let token = world.token(APP);
            assert_eq!(
                world.send(&at, &token.secret, method, target, "").status,
                200,
                "{at} {target}"
            );
            world.revoke(&token);
            if target != "kv/app/a" {
                world.run(secs(1));
            }
            assert_eq!(
                world.send(&at, &token.secret, method, target, "").status,
                403,
                "{at} {target}"
            );
        }
    }
}

#[test]
fn a_parked_reader_is_answered_when_its_own_permissions_change() {
    let mut world = cluster();
    let [deleted, widened, untouched] = [APP; 3].map(|it| world.token(it));
    ["kv/app/a", "kv/other"].iter().for_each(|it| _ = world.manage(Put, it, &Value::Null));
    let target =
        format!("kv/?keys&index={}", world.get("c9", ROOT, "kv/?keys").meta.unwrap().index);
    let [first, second, third] =
        [&deleted, &widened, &untouched].map(|it| world.begin("c9", &it.secret, Get, &target, ""));
    world.run(secs(1));
    world.revoke(&deleted);
    let policy = json!({ "Name": "wide", "Rules": r#"key_prefix "" { policy = "read" }"# });
    world.manage(Put, &format!("acl/policy/{}", widened.policy), &policy);
    world.run(secs(1));
    assert_eq!(text(&world.reply(first)), "ACL not found");
    assert_eq!(text(&world.reply(second)), r#"["app/a","other"]"#);
    assert!(!world.is_answered(&third));
}

#[test]
fn a_client_that_waits_for_a_lock_or_an_event_gets_neither_after_its_revocation() {
    let mut world = cluster();
    let token = world.token(&format!(r#"{APP} event "e" {{ policy = "read" }}"#));
    let [holder, waiter] = [(); 2].map(|()| {
        world.manage(Put, "session/create", &json!({}))["ID"].as_str().unwrap().to_owned()
    });
    world.manage(Put, &format!("kv/app/l?acquire={holder}"), &Value::Null);
    let lock =
        world.begin("c9", &token.secret, Put, &format!("kv/app/l?acquire={waiter}&queue=1m"), "");
    let events = world.begin("c9", &token.secret, Get, "event/list?index=1", "");
    world.run(secs(1));
    world.revoke(&token);
    world.run(secs(1));
    world.manage(Put, &format!("kv/app/l?release={holder}"), &Value::Null);
    world.manage(Put, "event/fire/e", &Value::Null);
    assert_eq!([lock, events].map(|it| world.end(it).status), [403; 2]);
    assert!(!text(&world.get("n1", ROOT, "kv/app/l")).contains("Session"));
}

#[test]
fn the_next_leader_deletes_an_expired_token() {
    let mut world = cluster();
    let token = world.token_with(APP, json!({ "ExpirationTTL": "1m" }));
    world.stop(&world.leader().unwrap());
    world.run(secs(59));
    assert_eq!(world.get("c9", &token.secret, "acl/token/self").status, 200);
    world.run(secs(1));
    assert_eq!(world.get("c9", &token.secret, "acl/token/self").status, 403);
}

#[test]
fn a_change_of_a_role_or_its_policy_reaches_the_tokens() {
    let mut world = cluster();
    let policy = world.token(APP).policy;
    let role = world.manage(Put, "acl/role", &json!({ "Name": "r" }));
    let token = world.manage(Put, "acl/token", &json!({ "Roles": [{ "Name": "r" }] }));
    let [role, secret, accessor] =
        [&role["ID"], &token["SecretID"], &token["AccessorID"]].map(|it| it.as_str().unwrap());
    assert_eq!(world.get("c9", secret, "kv/app/a").status, 403);
    world.manage(
        Put,
        &format!("acl/role/{role}"),
        &json!({ "Name": "r", "Policies": [{ "ID": policy }] }),
    );
    assert_eq!(world.get("c9", secret, "kv/app/a").status, 404);
    let why = world.manage(
        Get,
        &format!("acl/explain?accessor={accessor}&resource=key&access=write&name=app/a"),
        &Value::Null,
    );
    assert_eq!(why["Rule"], r#"key_prefix "app/" { policy = "write" }"#);
    assert!(why["Source"].as_str().unwrap().ends_with(r#"of role "r""#), "{why}");
    world.manage(Delete, &format!("acl/policy/{policy}"), &Value::Null);
    assert_eq!(world.get("c9", secret, "kv/app/a").status, 403);
    assert_eq!(world.manage(Get, "acl/role/name/r", &Value::Null)["Policies"], Value::Null);
}

#[test]
fn a_transaction_omits_forbidden_reads_and_fails_on_forbidden_writes() {
    let mut world = cluster();
    let token = world.token(APP).secret;
    world.manage(Put, "kv/other", &Value::Null);
    let operations = |verb| {
        json!([{ "KV": { "Verb": "set", "Key": "app/a" } }, { "KV": { "Verb": verb, "Key": "other" } }]).to_string()
    };
    let refused = world.send("c9", &token, Put, "txn", &operations("delete"));
    assert!(
        refused.status == 409
            && text(&refused).contains(r#""OpIndex":1,"What":"Permission denied"#)
    );
    assert_eq!(world.get("c9", ROOT, "kv/app/a").status, 404);
    let done = world.send("c9", &token, Put, "txn", &operations("get"));
    assert!(done.status == 200 && !text(&done).contains("other"));
}

#[test]
fn a_follower_omits_no_read_of_a_transaction_that_was_just_permitted() {
    let mut world = cluster();
    let token = world.token(APP);
    world.manage(Put, "kv/other", &Value::Null);
    world.run(secs(1));
    let policy = json!({ "Name": "wide", "Rules": r#"key_prefix "" { policy = "write" }"# });
    world.manage(Put, &format!("acl/policy/{}", token.policy), &policy);
    let operations = r#"[{"KV":{"Verb":"set","Key":"app/a"}},{"KV":{"Verb":"get","Key":"other"}}]"#;
    let response = world.send(&world.follower(), &token.secret, Put, "txn", operations);
    assert!(text(&response).contains("other"), "{}", text(&response));
}

#[test]
fn a_write_that_only_the_leader_refuses_gets_the_usual_reason() {
    let mut world = cluster();
    let ([deleted, narrowed], follower) = ([APP; 2].map(|it| world.token(it)), world.follower());
    world.run(secs(1));
    world.revoke(&deleted);
    assert_eq!(text(&world.send(&follower, &deleted.secret, Put, "kv/app/a", "")), "ACL not found");
    world.manage(Delete, &format!("acl/policy/{}", narrowed.policy), &Value::Null);
    let operations = r#"[{"KV":{"Verb":"set","Key":"app/a"}}]"#;
    assert_eq!(world.send(&follower, &narrowed.secret, Put, "txn", operations).status, 409);
}

#[test]
fn only_a_caller_with_a_token_learns_that_rows_are_hidden() {
    let mut world = cluster();
    let token = world.token(APP).secret;
    let learns = ["", &token, ROOT]
        .map(|it| world.get("c9", it, "catalog/nodes").headers.iter().any(|it| it.0 == FILTERED));
    assert_eq!(learns, [false, true, false]);
}

#[test]
fn pages_do_not_reveal_where_the_hidden_rows_are() {
    let mut world = cluster();
    let token = world.token(APP).secret;
    let [before, after] =
        ["a", "z"].map(|it| world.get("c9", &token, &format!("catalog/nodes?after={it}")).headers);
    assert_eq!(before, after);
}

#[test]
fn a_prepared_query_runs_with_its_own_token_and_the_state_has_no_secret() {
    let mut world = cluster();
    let token =
        world.token_with("", json!({ "TemplatedPolicies": [{ "TemplateName": "builtin/dns" }] }));
    for (name, secret) in [("with", &*token.secret), ("without", "")] {
        world.manage(
            Post,
            "query",
            &json!({ "Name": name, "Token": secret, "Service": { "Service": "consul" } }),
        );
    }
    assert!(text(&world.get("c9", "", "query/with/execute")).contains("n1"));
    assert!(!text(&world.get("c9", "", "query/without/execute")).contains("n1"));
    assert!(text(&world.get("c9", &token.secret, "query/with/explain")).contains("hidden"));
    assert!(!format!("{:?}", world.agent("n1").store()).contains(&token.secret));
    world.revoke(&token);
    assert!(!text(&world.get("c9", "", "query/with/execute")).contains("n1"));
}

#[test]
fn the_permissive_mode_reports_what_it_permits_and_protects_tokens() {
    let mut world = cluster();
    world.configure_all(&permissive());
    assert_eq!(world.send("c9", "unknown", Put, "kv/a", "").status, 200);
    assert_eq!(world.get("c9", "", "agent/self").status, 200);
    assert!(text(&world.get("c9", "", "catalog/nodes")).contains("n1"));
    assert_eq!(world.send("c9", "", Put, "acl/token", "{}").status, 403);
    for lacking in [r#"'key:write' on "a""#, r#"'agent:read' on "c9""#, "'node:read' on some rows"]
    {
        assert!(
            world.tolerated.iter().any(|it| it.contains(lacking)),
            "{lacking}: {:?}",
            world.tolerated
        );
    }
    let parked = world.begin("n2", "", Get, "kv/a?index=999", "");
    world.run(secs(1));
    world.configure("n2", closed());
    assert_eq!(world.end(parked).status, 403);
}

#[test]
fn a_read_that_waits_for_the_leader_does_not_keep_the_permissive_mode() {
    let mut world = cluster();
    let follower = world.follower();
    world.configure_all(&permissive());
    let read = world.begin(&follower, "", Get, "kv/a?index=999&wait=1s", "");
    world.configure(&follower, closed());
    assert_eq!(world.end(read).status, 403);
}

#[test]
fn a_server_that_waits_for_its_former_address_does_not_keep_the_permissive_mode() {
    let mut world = cluster();
    let follower = world.follower();
    world.configure_all(&permissive());
    world.pause(&follower);
    let moved = world.start_copy(&follower);
    world.configure(&moved, permissive());
    let before = world.begin(&moved, "", Get, "kv/a?index=999&wait=10s", "");
    world.configure(&moved, closed());
    assert!(!world.agent(&moved).is_acting());
    let after = world.begin(&moved, "", Get, "kv/a", "");
    assert_eq!([before, after].map(|it| world.end(it).status), [403, 403]);
}

#[test]
fn the_permissive_mode_reports_a_hidden_row_at_the_end_of_a_long_list() {
    let mut world = cluster();
    let token = world.token(r#"key_prefix "a" { policy = "read" }"#).secret;
    for n in 0..6 {
        assert_eq!(
            world.send("n1", ROOT, Put, &format!("kv/a{n}"), &"x".repeat(500_000)).status,
            200
        );
    }
    world.send("n1", ROOT, Put, "kv/z", "");
    world.configure_all(&permissive());
    for (list, want) in
        [("kv/a?recurse", false), ("kv/?recurse&limit=2", false), ("kv/?recurse", true)]
    {
        assert_eq!(world.get("n1", &token, list).status, 200);
        let is_reported = world.tolerated.iter().any(|it| it.contains("'key:read' on some rows"));
        assert_eq!(is_reported, want, "{list}");
    }
}

#[test]
fn a_restore_keeps_a_token_deleted_whose_deletion_is_not_applied_yet() {
    let mut world = cluster();
    let (leader, revoked, kept) = (world.leader_of(1).unwrap(), world.token(APP), world.token(APP));
    let upload = "snapshot?upload=00000000-0000-0000-0000-000000000001";
    let chunks = world.agent(&leader).view().snapshot.to_backup().to_chunks();
    for (number, chunk) in chunks.iter().enumerate() {
        let sent = world.begin(&leader, ROOT, Put, &format!("{upload}&step={number}"), chunk);
        assert_eq!(world.end(sent).status, 200);
    }
    let deletion =
        world.begin(&leader, ROOT, Delete, &format!("acl/token/{}", revoked.accessor), "");
    let restore = world.begin(&leader, ROOT, Put, &format!("{upload}&step=commit&force"), "");
    assert_eq!([world.end(deletion).status, world.end(restore).status], [200, 200]);
    let statuses = [revoked, kept].map(|it| world.get(&leader, &it.secret, "agent/self").status);
    assert_eq!(statuses, [403, 200]);
}
