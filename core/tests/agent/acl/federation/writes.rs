//! Global writes outside of the primary datacenter.

use serde_json::json;
use tribune_api::http::Method::{Delete, Post, Put};
use tribune_base::time::Duration;

use super::{SERVERS, assert_response, closed_datacenters, federation, json_of, open_datacenters};
use crate::acl::{ROOT, text};
use crate::world::{World, secs};

/// Each agent, and parameters that name a datacenter.
const WRITERS: [(&str, &str); 8] = [
    ("n1", ""),
    ("b1", ""),
    ("b2", ""),
    ("b3", ""),
    ("c9", ""),
    ("c1", ""),
    ("n1", "dc=dc2"),
    ("c9", "dc=dc3"),
];

fn open_federation() -> World {
    let mut world = open_datacenters();
    world.share();
    world
}

#[test]
fn a_write_anywhere_goes_to_the_primary_and_its_writer_reads_it() {
    for mut world in [federation(), open_federation()] {
        for (n, (at, dc)) in WRITERS.into_iter().enumerate() {
            let key = format!("g/{n}/a");
            assert_response(&world.set(at, &format!("{key}?flags=7&{dc}"), "1"), 200, "true");
            let read = format!("kv/{key}?stale&{dc}");
            assert_eq!(world.fetch(at, &read)[0]["Flags"], 7, "{at} {dc}");
            assert_eq!(world.value("n1", &key).unwrap(), "1");
            let folder = format!("kv/g/{n}/?recurse&{dc}");
            assert_response(&world.send(at, ROOT, Delete, &folder, ""), 200, "true");
            assert_eq!(world.get(at, ROOT, &read).status, 404, "{at} {dc}");
        }
        // This name only begins like the folder.
        assert_response(&world.set("c9", "g", "local"), 200, "true");
        assert_eq!(SERVERS.map(|it| world.value(it, "g")), [None, Some("local".into()), None]);
    }
}

#[test]
fn a_new_token_works_at_once_and_a_deleted_one_no_longer() {
    let mut world = federation();
    let body = json!({ "Policies": [{ "Name": "global-management" }] }).to_string();
    for (at, dc) in WRITERS {
        let token = json_of(&world.send(at, ROOT, Put, &format!("acl/token?{dc}"), &body));
        let [secret, id] = ["SecretID", "AccessorID"].map(|it| token[it].as_str().unwrap());
        let read = format!("kv/a?stale&{dc}");
        assert_eq!(world.get(at, secret, &read).status, 404, "{at} {dc}");
        let deletion = format!("acl/token/{id}?{dc}");
        assert_response(&world.send(at, ROOT, Delete, &deletion, ""), 200, "true");
        assert_eq!(world.get(at, secret, &format!("kv/a?{dc}")).status, 403, "{at} {dc}");
    }
}

#[test]
fn the_token_needs_its_permissions_in_each_datacenter() {
    let mut world = federation();
    let token = world.token(r#"key "g/a" { policy = "write" }"#).secret;
    world.run(secs(1));
    assert_response(&world.send("c9", &token, Put, "kv/g/a", ""), 200, "true");
    assert_response(&world.send("c9", &token, Put, "kv/g/b", ""), 403, "lacks permission");
    assert_response(&world.send("c9", "", Put, "kv/g/b", ""), 403, "lacks permission");
    let forged = "kv/g/b?to-primary=x&dc=dc1";
    assert_response(&world.send("b1", ROOT, Put, forged, ""), 400, "only for servers");
    assert_eq!(world.value("n1", "g/b"), None);
}

#[test]
fn folders_and_drains_are_changed_from_anywhere() {
    let mut world = federation();
    for (method, count) in [(Put, 1), (Delete, 0)] {
        for target in ["federation/folder/h/", "federation/drain/dc3"] {
            assert_response(&world.send("c9", ROOT, method, target, ""), 200, "true");
        }
        for status in ["b1", "n1"].map(|it| world.status(it)) {
            assert_eq!((status.folders.len(), status.draining.len()), (1 + count, count));
        }
    }
}

#[test]
fn a_write_to_a_folder_that_is_no_longer_shared_stays_in_its_datacenter() {
    for at in ["c9", "b1"] {
        let mut world = federation();
        world.begin("n1", ROOT, Delete, "federation/folder/g/", "");
        assert_response(&world.set(at, "g/a", "1"), 200, "true");
        assert_eq!(SERVERS.map(|it| world.value(it, "g/a")), [None, Some("1".into()), None]);
    }
}

#[test]
fn mixed_writes_locks_and_ttls_are_refused_also_in_the_primary() {
    let mut world = federation();
    for at in ["n1", "c9"] {
        let node = if at == "n1" { "n1" } else { "b1" };
        let body = json!({ "Node": node }).to_string();
        let session = json_of(&world.send(at, ROOT, Put, "session/create", &body));
        let acquire = format!("acquire={}", session["ID"].as_str().unwrap());
        for (n, lease) in ["ttl=1m", &acquire, &format!("{acquire}&queue=1m")].iter().enumerate() {
            assert_response(
                &world.set(at, &format!("g/a?{lease}"), ""),
                400,
                "outside of the shared",
            );
            assert_response(&world.set(at, &format!("a{n}?{lease}"), ""), 200, "true");
        }
        for prefix in ["", "g"] {
            let response = world.send(at, ROOT, Delete, &format!("kv/{prefix}?recurse"), "");
            assert_response(&response, 400, "Name each shared folder");
        }
        let operation = |verb, key| json!({ "Verb": verb, "Key": key });
        for verb in ["set", "check-not-exists"] {
            for [first, second] in [["g/a", "a"], ["a", "g/a"]] {
                let response =
                    world.transact(at, &[operation("set", first), operation(verb, second)]);
                assert_response(&response, 400, "Send one transaction for the shared keys");
            }
        }
        let reads = ["g/a", "a"].map(|it| operation("check-not-exists", it));
        assert_eq!(world.transact(at, &reads).status, 200);
    }
}

#[test]
fn a_local_token_changes_global_rows_only_in_the_primary() {
    let mut world = federation();
    let body = json!({ "Local": true, "Policies": [{ "Name": "global-management" }] }).to_string();
    for at in ["n1", "c9"] {
        let token = json_of(&world.send(at, ROOT, Put, "acl/token", &body));
        let token = token["SecretID"].as_str().unwrap();
        for target in ["kv/g/a", "kv/g/a?dc=dc1", "kv/g/a?dc=dc3", "acl/token"] {
            let stays = at == "n1" && !target.ends_with("dc3");
            let (status, text) = if stays { (200, "") } else { (400, "Use a global token") };
            assert_response(&world.send(at, token, Put, target, "{}"), status, text);
        }
        assert_response(&world.send(at, token, Put, "kv/a", ""), 200, "true");
        assert_response(&world.send(at, token, Put, "acl/token", &body), 200, "SecretID");
    }
}

#[test]
fn only_the_primary_rolls_shared_keys_back() {
    let mut world = federation();
    let roll_back = |world: &mut World, at, key| {
        let target = format!("/ui/{}/kv/{key}", if at == "n1" { "dc1" } else { "dc2" });
        world.send(at, ROOT, Post, &target, "do=restore-all&cas=2")
    };
    assert_response(&roll_back(&mut world, "c9", "g/"), 400, "-datacenter=dc1");
    for (at, key) in [("n1", "g/"), ("c9", "other/")] {
        assert_response(&roll_back(&mut world, at, key), 400, "has no history");
    }
}

#[test]
fn conditions_hold_with_local_indexes_only() {
    let mut world = federation();
    for n in 0..40 {
        world.set("n1", "padding", &n.to_string());
    }
    for at in ["c9", "b2", "c1"] {
        assert_eq!([0; 2].map(|_| world.set(at, "g/a?cas=0", "1").body), ["true", "false"]);
        let [own, foreign] = [at, "n1"].map(|it| world.modify_index(it, "g/a"));
        assert_ne!(own, foreign);
        let results =
            [foreign, own, own].map(|it| world.set(at, &format!("g/a?cas={it}"), "2").body);
        assert_eq!(results, ["false", "true", "false"]);

        // The copy does not have this change yet when the next request arrives.
        let own = world.modify_index(at, "g/a");
        world.begin("n1", ROOT, Put, "kv/g/a", "3");
        assert_eq!(world.set(at, &format!("g/a?cas={own}"), "4").body, "false");
        assert_eq!(world.value(at, "g/a").unwrap(), "3");

        let indexes = [own, world.modify_index(at, "g/a")];
        let delete = |it| world.send(at, ROOT, Delete, &format!("kv/g/a?cas={it}"), "").body;
        assert_eq!(indexes.map(delete), ["false", "true"]);
    }
}

#[test]
fn a_condition_notices_a_value_that_has_returned_while_the_copy_was_cut_off() {
    let mut world = federation();
    for key in ["g/a", "g/b"] {
        world.set("b1", key, "1");
    }
    let [changed, unchanged] = ["g/a", "g/b"].map(|it| world.modify_index("b1", it));
    world.isolate(2);
    for value in ["2", "1"] {
        world.set("n1", "g/a", value);
    }
    world.reconnect(2);
    world.run(secs(10));
    assert_eq!(world.set("b1", &format!("g/a?cas={changed}"), "3").body, "false");
    assert_eq!(world.set("b1", &format!("g/b?cas={unchanged}"), "3").body, "true");
}

#[test]
fn transactions_and_forms_take_and_return_local_indexes() {
    let mut world = federation();
    let set = json!({ "Verb": "set", "Key": "g/a", "Value": "MQ==" });
    let results = json_of(&world.transact("c9", &[set]))["Results"].take();
    let index = world.modify_index("c9", "g/a");
    assert_eq!([&results[0]["KV"]["CreateIndex"], &results[0]["KV"]["ModifyIndex"]], [index; 2]);

    let operations = [
        json!({ "Verb": "cas", "Key": "g/b", "Index": 0 }),
        json!({ "Verb": "check-index", "Key": "g/a", "Index": index }),
        json!({ "Verb": "cas", "Key": "g/a", "Value": "Mg==", "Index": index }),
    ];
    let results = json_of(&world.transact("c9", &operations))["Results"].take();
    let index = world.modify_index("c9", "g/a");
    // The second result is a version that the transaction has replaced.
    assert_eq!([0, 1, 2].map(|it| &results[it]["KV"]["ModifyIndex"]), [index, 1, index]);
    let refused = world.transact("c9", &operations[1..]);
    assert_response(&refused, 409, r#"failed index check for key \"g/a\", index is stale"#);

    let form = format!("cas={index}&value=3");
    let saved = world.send("c9", ROOT, Post, "/ui/dc2/kv/g/a", &form);
    let location = format!("?done=saved&at={}", world.modify_index("c9", "g/a"));
    assert_eq!((saved.status, saved.headers), (303, vec![("Location", location)]));
    assert_eq!(world.send("c9", ROOT, Post, "/ui/dc2/kv/g/a", &form).status, 307);
    assert_eq!(world.value("n1", "g/a").unwrap(), "3");
}

#[test]
fn a_copy_that_fails_delays_a_write_but_does_not_stop_it() {
    let (mut world, replication) = closed_datacenters();
    world.share();
    world.set("c9", "g/a", "0");
    world.revoke(&replication);
    world.run(secs(1));
    let start = world.now;
    let response = world.transact("c9", &[json!({ "Verb": "set", "Key": "g/a", "Value": "MQ==" })]);
    assert!((secs(2)..secs(3)).contains(&world.now.since(start)));
    // The index of the copy would let the next `cas` of the client overwrite a value that it has not seen.
    assert_eq!(json_of(&response)["Results"][0]["KV"]["ModifyIndex"], 1);
    assert_eq!(["n1", "c9"].map(|it| world.value(it, "g/a").unwrap()), ["1", "0"]);
}

#[test]
fn without_a_primary_a_global_write_fails_and_names_it() {
    let mut world = federation();
    world.stop("n1");
    for at in ["c9", "b1"] {
        let start = world.now;
        assert_response(&world.set(at, "g/a", ""), 500, "primary datacenter dc1");
        assert_response(
            &world.send(at, ROOT, Put, "acl/token", "{}"),
            500,
            "primary datacenter dc1",
        );
        assert!(world.now.since(start) < secs(1));
        assert_response(&world.set(at, "a", ""), 200, "true");
    }
}

#[test]
fn a_planned_handover_fails_no_write_and_pauses_none_for_long() {
    for mut world in [federation(), open_federation()] {
        // The first and the last datacenter are 40 ms apart, there and back.
        for (epoch, (from, to)) in (2..).zip([("n1", "c1"), ("c1", "b1"), ("b1", "n1")]) {
            let to = world.status(to);
            let hand_over = format!(
                "federation/hand-over/{}?epoch={epoch}&founded={}",
                to.datacenter, to.founded
            );
            let mut sent = Vec::new();
            for step in 0..120 {
                if step == 30 {
                    sent.push(world.begin(from, ROOT, Put, &hand_over, ""));
                }
                for (n, (at, dc)) in
                    WRITERS.into_iter().enumerate().filter(|it| (it.0 + step) % 2 == 0)
                {
                    let target = format!("kv/g/{epoch}/{step}/{n}?cas=0&{dc}");
                    sent.push(world.begin(at, ROOT, Put, &target, ""));
                }
                if to.has_acl && step % 4 == 0 {
                    let policy = json!({ "Name": format!("p{epoch}-{step}") }).to_string();
                    sent.push(world.begin(
                        WRITERS[step / 4 % 6].0,
                        ROOT,
                        Put,
                        "acl/policy",
                        &policy,
                    ));
                }
                world.run(Duration::from_millis(1));
            }
            world.run(Duration::from_millis(350));
            for ticket in sent {
                assert!(world.is_answered(&ticket), "epoch {epoch}: {ticket:?} waits");
                let response = world.reply(ticket);
                assert!(response.status == 200 && response.body != "false", "{}", text(&response));
            }
            for at in SERVERS {
                let keys = world.fetch(at, &format!("kv/g/{epoch}/?keys"));
                assert_eq!((keys.as_array().unwrap().len(), world.status(at).epoch), (480, epoch));
            }
        }
    }
}
