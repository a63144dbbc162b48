//! Tokens in several datacenters.

use serde_json::{Value, json};
use tribune_api::acl::{AgentToken, DownPolicy, Settings};
use tribune_api::http::Method::{Get, Post, Put};
use tribune_state::acl::ANONYMOUS;

use super::{ROOT, closed, permissive, text};
use crate::world::{World, secs};

const KEYS: &str = r#"key_prefix "" { policy = "read" }"#;

/// The primary datacenter with `n1`, and a secondary one with `b1`.
fn datacenters(down_policy: DownPolicy) -> World {
    with_primary_servers(1, down_policy)
}

pub(super) fn with_primary_servers(count: u128, down_policy: DownPolicy) -> World {
    let mut world = World::of_datacenters(&[count, 1]);
    (1..=count).for_each(|it| world.configure(&format!("n{it}"), closed()));
    world.join_wan("b1", "n1");
    world.run(secs(3));
    let tokens =
        [(AgentToken::Replication, world.token(r#"acl = "read""#).secret.as_str().into())].into();
    world
        .configure("b1", Settings { primary: Some("dc1".into()), tokens, down_policy, ..closed() });
    world.run(secs(1));
    world
}

#[test]
fn global_tokens_are_copied_within_a_second_and_after_a_partition() {
    let mut world = datacenters(DownPolicy::ExtendCache);
    let [first, second] = [KEYS; 2].map(|it| world.token(it));
    world.run(secs(1));
    assert_eq!(world.get("b1", &first.secret, "kv/a").status, 404);
    world.revoke(&first);
    world.run(secs(1));
    assert_eq!(world.get("b1", &first.secret, "kv/a").status, 403);
    world.isolate(2);
    world.revoke(&second);
    world.run(secs(15));
    assert_eq!(world.get("b1", &second.secret, "kv/a").status, 404);
    assert!(text(&world.get("b1", "", "acl/replication")).contains("LastErrorMessage"));
    world.reconnect(2);
    world.run(secs(10));
    assert_eq!(world.get("b1", &second.secret, "kv/a").status, 403);
}

#[test]
fn global_rows_are_written_in_the_primary_and_local_tokens_stay_at_home() {
    let mut world = datacenters(DownPolicy::ExtendCache);
    let [global, local] = [false, true].map(|is_local| {
        let token = json!({ "Local": is_local, "Policies": [{ "Name": "global-management" }] });
        world.manage(Put, "acl/token?dc=dc2", &token)["SecretID"].as_str().unwrap().to_owned()
    });
    world.run(secs(1));
    assert_eq!([&global, &local].map(|it| world.get("n1", it, "kv/a").status), [404, 403]);
    assert_eq!([&global, &local].map(|it| world.get("b1", it, "kv/a").status), [404, 404]);
    assert!(
        text(&world.get("b1", &local, "kv/a?dc=dc1"))
            .contains("00000000-0000-0000-0000-000000000002")
    );
}

#[test]
fn the_down_policy_can_refuse_an_old_copy() {
    let mut world = datacenters(DownPolicy::Deny);
    world.run(secs(35));
    assert_eq!(world.get("b1", ROOT, "kv/a").status, 404);
    world.isolate(2);
    world.run(secs(31));
    assert_eq!(world.get("b1", ROOT, "kv/a").status, 403);
}

#[test]
fn a_query_fails_over_with_the_token_of_its_client() {
    let mut world = datacenters(DownPolicy::ExtendCache);
    world.manage(
        Put,
        "catalog/register?dc=dc2",
        &json!({ "Node": "far", "Address": "10.9.9.9", "Service": { "Service": "web" } }),
    );
    world.manage(
        Post,
        "query",
        &json!({ "Name": "q", "Service": { "Service": "web", "Failover": { "NearestN": 1 } } }),
    );
    assert_eq!(
        world.manage(Get, "query/q/execute", &Value::Null)["Nodes"][0]["Node"]["Node"],
        "far"
    );
    assert!(!text(&world.get("n1", "", "query/q/execute")).contains("far"));
}

#[test]
fn a_query_does_not_fail_over_with_a_deleted_token_to_a_follower_that_still_has_it() {
    let mut world = with_primary_servers(3, DownPolicy::ExtendCache);
    let instance = json!({ "Node": "far", "Address": "10.9.9.9", "Service": { "Service": "web" } });
    world.manage(Put, "catalog/register", &instance);
    let query =
        json!({ "Name": "q", "Service": { "Service": "web", "Failover": { "NearestN": 1 } } });
    world.manage(Post, "query?dc=dc2", &query);
    // The server that `b1` asks is a follower at least once.
    for _ in 0..3 {
        let token =
            world.token_with("", json!({ "ServiceIdentities": [{ "ServiceName": "web" }] }));
        world.manage(Post, "operator/raft/transfer-leader", &Value::Null);
        world.run(secs(2));
        assert!(text(&world.get("b1", &token.secret, "query/q/execute")).contains("far"));
        world.revoke(&token);
        assert!(!text(&world.get("b1", &token.secret, "query/q/execute")).contains("far"));
    }
}

#[test]
fn a_follower_in_the_permissive_mode_keeps_a_new_local_token_in_its_datacenter() {
    let mut world = with_primary_servers(3, DownPolicy::ExtendCache);
    let follower = if world.leader_of(1).unwrap() == "n1" { "n2" } else { "n1" };
    world.configure_all(&permissive());
    world.run(secs(5));
    let token = world.token_with("", json!({ "Local": true }));
    let response = world.get(follower, &token.secret, "kv/a?dc=dc2");
    assert!(text(&response).contains(&ANONYMOUS.to_string()), "{}", text(&response));
}
