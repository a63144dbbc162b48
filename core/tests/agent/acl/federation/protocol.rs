//! The record, its copies, and promotions.

use serde_json::json;
use tribune_api::acl::{AgentToken, Settings};
use tribune_api::federation::{LostChanges, Promotion, Step};
use tribune_api::http::Method::{Delete, Put};
use tribune_base::json::base64_decode;

use super::{SERVERS, assert_response, closed_datacenters, federation};
use crate::acl::{ROOT, closed, turned_off};
use crate::world::{World, secs};

const KEYS: &str = r#"key_prefix "" { policy = "read" }"#;

fn assert_primary(world: &mut World, primary: &str, epoch: u64) {
    for at in SERVERS {
        let it = world.status(at);
        assert_eq!((&*it.primary, it.epoch, it.is_complete), (primary, epoch, true), "{it:?}");
        assert_eq!((it.is_primary, &it.error), (it.datacenter == primary, &None), "{it:?}");
    }
}

#[test]
fn all_datacenters_copy_the_shared_folder_and_nothing_else() {
    let mut world = closed_datacenters().0;
    for key in ["g/old", "other"] {
        world.set("n1", key, "1");
    }
    assert_eq!(world.status("b1").epoch, 0);
    world.share();
    assert_primary(&mut world, "dc1", 1);
    world.set("n1", "g/new", "2");
    let token = world.token(KEYS);
    world.run(secs(1));
    for at in ["b2", "c1"] {
        let values = ["g/old", "g/new", "other"].map(|it| world.value(at, it));
        assert_eq!(values, [Some("1".into()), Some("2".into()), None]);
        assert_eq!(world.get(at, &token.secret, "kv/g/new").status, 200);
        assert_eq!(world.status(at).lost, 0);
    }
}

#[test]
fn planned_promotions_lose_nothing_and_the_first_one_creates_the_record() {
    let mut world = closed_datacenters().0;
    let token = world.token(KEYS);
    assert_eq!(world.promote("dc2", false), 2);
    assert_response(&world.send("b1", ROOT, Put, "federation/folder/g/", ""), 200, "true");
    for (target, epoch) in [("dc3", 3), ("dc1", 4)] {
        assert_response(&world.set("b1", "g/a", target), 200, "true");
        assert_eq!(world.promote(target, false), epoch);
        world.run(secs(1));
        assert_primary(&mut world, target, epoch);
        for at in SERVERS {
            assert_eq!(world.get(at, &token.secret, "kv/g/a?raw").body, target);
            assert_eq!(world.status(at).lost, 0);
        }
    }
}

#[test]
fn a_forced_promotion_lists_what_it_loses_and_each_change_can_be_repeated() {
    let mut world = federation();
    let revoked = world.token(KEYS);
    world.set("n1", "g/a", "copied");
    world.run(secs(1));
    world.isolate(1);
    world.revoke(&revoked);
    let created = world.token(KEYS);
    world.set("n1", "g/a", "lost");
    let step = world.next_step(&mut Promotion::new("dc2", false));
    assert!(matches!(step, Step::NeedsForce { .. }), "{step:?}");
    let epoch = world.promote("dc2", true);
    assert_response(&world.set("b1", "g/b", "new"), 200, "true");

    world.reconnect(1);
    world.run(secs(60));
    assert_primary(&mut world, "dc2", epoch);
    let observe = |world: &mut World, at| {
        let statuses = [&revoked, &created].map(|it| world.get(at, &it.secret, "kv/g/b").status);
        (statuses, world.value(at, "g/a").unwrap())
    };
    assert_eq!(observe(&mut world, "n1"), ([200, 403], "copied".into()));
    let lost: LostChanges = serde_json::from_value(world.fetch("n1", "federation/lost")).unwrap();
    let mut kinds: Vec<_> = lost.changes.iter().map(|it| (&*it.kind, it.is_revocation)).collect();
    kinds.sort_unstable();
    assert_eq!(kinds, [("key", false), ("policy", false), ("token", false), ("token", true)]);

    for change in lost.changes {
        let it = change.repetition;
        let method = if it.method == "PUT" { Put } else { Delete };
        let target = format!("{}?{}", it.path, it.query);
        let sent = world.begin("n1", ROOT, method, &target, &base64_decode(&it.body).unwrap());
        assert_response(&world.end(sent), 200, "true");
    }
    world.run(secs(1));
    for at in SERVERS {
        assert_eq!(observe(&mut world, at), ([403, 200], "lost".into()));
        assert_eq!(world.status(at).lost, 0);
    }
}

#[test]
fn a_request_to_hand_over_does_not_follow_the_primary() {
    let mut world = federation();
    let founded = world.status("c1").founded;
    let target = format!("federation/hand-over/dc3?epoch=2&founded={founded}");
    assert_response(&world.send("c9", ROOT, Put, &target, ""), 500, "primary datacenter is dc1");
    assert_primary(&mut world, "dc1", 1);
}

#[test]
fn a_datacenter_with_its_own_tokens_does_not_follow() {
    let mut world = World::of_datacenters(&[1, 1]);
    world.configure("n1", closed());
    world.configure("b1", Settings { initial_management: Some("own".into()), ..closed() });
    world.join_wan("b1", "n1");
    world.run(secs(3));
    world.share();
    world.set("n1", "g/a", "1");
    world.run(secs(10));
    assert_eq!(world.get("b1", ROOT, "kv/g/a").status, 403);
    assert_eq!(world.get("b1", "own", "kv/g/a").status, 404);
    assert_response(&world.send("b1", "own", Put, "kv/g/a", "2"), 200, "true");
    assert_eq!(world.value("n1", "g/a").unwrap(), "1");
}

#[test]
fn a_datacenter_without_a_valid_replication_token_is_trusted_only_with_the_planted_bug() {
    assert_eq!(what_a_stranger_achieves(), [""; 0]);
    #[cfg(feature = "planted-bugs")]
    assert_eq!(
        tribune_base::bug::with(tribune_base::bug::Bug::F06, what_a_stranger_achieves),
        ["it reads shared keys", "it becomes the primary"]
    );
}

/// `dc2` names `dc1` as its primary, although it has no token of that datacenter.
fn what_a_stranger_achieves() -> Vec<&'static str> {
    let mut world = World::of_datacenters(&[1, 1]);
    world.configure("n1", closed());
    let tokens = [(AgentToken::Replication, "own".into())].into();
    world.configure("b1", Settings { primary: Some("dc1".into()), tokens, ..turned_off() });
    world.join_wan("b1", "n1");
    world.run(secs(3));
    world.manage(Put, "kv/g/a", &json!(1));
    world.share();
    let mut achieved = Vec::new();
    if world.value("b1", "g/a").is_some() {
        achieved.push("it reads shared keys");
    }
    assert_response(&world.send("b1", "", Put, "federation/take-over?epoch=5", ""), 200, "true");
    world.run(secs(10));
    if world.fetch("n1", "federation/status")["Primary"] != "dc1" {
        achieved.push("it becomes the primary");
    }
    achieved
}
