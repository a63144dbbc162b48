//! The local views of a client agent under access control.

use serde_json::json;
use tribune_api::acl::{DownPolicy, Settings};
use tribune_api::http::Method::{Get, Put};

use super::{ROOT, closed, cluster, text};
use crate::world::{World, secs};

const KEYS: &str = "kv/a/?stale&keys";
const READER: &str = r#"key_prefix "a/" { policy = "read" }"#;

fn with_keys() -> World {
    let mut world = cluster();
    ["kv/a/1", "kv/a/2"].into_iter().for_each(|it| _ = world.send("n1", ROOT, Put, it, ""));
    world
}

fn view_count(world: &World) -> usize {
    world.agent("c9").view().local_views.unwrap().iter().count()
}

#[test]
fn an_agent_gets_a_view_only_for_a_token_that_may_read_all_its_rows() {
    let mut world = with_keys();
    let partial = world.token(&format!(r#"{READER} key "a/2" {{ policy = "deny" }}"#));
    let whole = world.token(READER);
    world.run(secs(1));
    assert_eq!(text(&world.get("c9", &partial.secret, KEYS)), r#"["a/1"]"#);
    assert_eq!(["", "guessed"].map(|it| world.get("c9", it, KEYS).status), [404, 403]);
    assert_eq!(view_count(&world), 0);

    let answer = world.get("c9", &whole.secret, KEYS);
    assert_eq!(text(&answer), r#"["a/1","a/2"]"#);
    assert_eq!(answer.accessor.unwrap().to_string(), whole.accessor);
    assert_eq!(view_count(&world), 1);
    assert_eq!(text(&world.get("c9", &partial.secret, KEYS)), r#"["a/1"]"#);
}

#[test]
fn a_revocation_ends_the_view_and_its_blocking_queries() {
    let mut world = with_keys();
    let token = world.token(READER);
    world.run(secs(1));
    let index = world.get("c9", &token.secret, KEYS).meta.unwrap().index;
    let waiting = world.begin("c9", &token.secret, Get, &format!("{KEYS}&index={index}"), "");
    world.run(secs(1));
    world.revoke(&token);
    world.run(secs(1) / 10);
    assert_eq!((world.reply(waiting).status, view_count(&world)), (403, 0));
}

#[test]
fn tokens_share_the_rows_of_a_view_and_a_revoked_one_gets_no_later_change() {
    let mut world = with_keys();
    let tokens = [(); 3].map(|()| world.token(READER));
    world.run(secs(1));
    let waiting = tokens.each_ref().map(|it| {
        let first = world.get("c9", &it.secret, KEYS);
        assert_eq!(first.accessor.unwrap().to_string(), it.accessor);
        world.begin(
            "c9",
            &it.secret,
            Get,
            &format!("{KEYS}&index={}", first.meta.unwrap().index),
            "",
        )
    });
    world.set_cut_off("c9", true);
    world.revoke(&tokens[0]);
    world.send("n1", ROOT, Put, "kv/a/3", "");
    world.set_cut_off("c9", false);
    world.run(secs(30));
    let answers =
        waiting.map(|it| world.reply(it)).map(|it| (it.status, text(&it).contains("a/3")));
    assert_eq!(answers, [(403, false), (200, true), (200, true)]);
    let views = world.agent("c9").view().local_views.unwrap();
    let [one, other] = Vec::from_iter(views.iter())[..] else { panic!("{views:?}") };
    assert!(std::ptr::eq(one.1, other.1));
}

#[test]
fn steady_lookups_seldom_wait_for_a_confirmation() {
    let mut world = with_keys();
    let mut waits = 0;
    for _ in 0..150 {
        let sent = world.begin("c9", ROOT, Get, KEYS, "");
        waits += u32::from(!world.is_answered(&sent));
        assert!(world.end(sent).meta.unwrap().last_contact < secs(2));
        world.run(secs(1) / 10);
    }
    assert!(waits <= 3, "{waits} lookups have waited, in the time of 16 leases");

    ["n1", "n2", "n3"].into_iter().for_each(|it| world.pause(it));
    for _ in 0..30 {
        assert_eq!(world.get("c9", ROOT, KEYS).status, 200, "while the servers are frozen");
        world.run(secs(1) / 10);
    }
}

#[test]
fn without_servers_the_down_policy_and_the_expiry_of_its_token_limit_a_view() {
    for (down_policy, want) in [(DownPolicy::ExtendCache, [200, 500]), (DownPolicy::Deny, [500; 2])]
    {
        let mut world = with_keys();
        world.configure("c9", Settings { down_policy, initial_management: None, ..closed() });
        let token = world.token_with(READER, json!({ "ExpirationTTL": "5m" }));
        world.run(secs(1));
        assert_eq!(world.get("c9", &token.secret, KEYS).status, 200);
        ["n1", "n2", "n3"].into_iter().for_each(|it| world.stop(it));
        let statuses = [60, 300].map(|it| {
            world.run(secs(it));
            world.get("c9", &token.secret, KEYS).status
        });
        assert_eq!(statuses, want, "{down_policy:?}");
    }
}
