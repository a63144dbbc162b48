//! `tribune kv apply`, `kv export -dir`, and the other commands that change many keys.

use std::fs;
use std::os::unix::fs::symlink;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use proptest::collection::{btree_map, vec};
use proptest::prelude::{ProptestConfig, any, proptest};
use serde_json::{Value, json};
use tribune_tests::agent::Agent;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::delivery::Workplace;

use crate::tokens::Token;

/// The number of keys in a folder, and that of the writes which have last changed them.
fn count(agent: &Agent, folder: &str) -> (usize, usize) {
    let rows: Vec<Value> =
        serde_json::from_slice(&agent.get(&format!("/v1/kv/{folder}/?recurse")).body)
            .unwrap_or_default();
    (
        rows.len(),
        rows.iter()
            .map(|it| it["ModifyIndex"].as_u64())
            .collect::<std::collections::BTreeSet<_>>()
            .len(),
    )
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_directory_is_written_in_one_transaction_or_not_at_all() {
    let all = Datacenter::start(Mode::Secure);
    let (agent, place) = (&all.client, Workplace::new(all.client.http));
    let apply =
        |flags: &str| place.spawn_at(agent, &format!("kv apply -prefix=shop {flags} c"), &[]);
    (0..2_000).for_each(|n| place.write(&format!("c/{}/key{n}", n % 7), format!("value {n}")));
    for ignored in ["c/.git/HEAD", "c/1/.key1.swp", "c/Thumbs.db"] {
        place.write(ignored, "x");
    }
    apply("-dry-run").ends(2, "2000 to create");
    place.write("c/a.yml", "\u{feff}a: 1\r\na: 2\r\n");
    apply("").ends(1, "c/a.yml: Not YAML: line 2");
    place.write("c/a.yml", "\u{feff}db:\r\n  version: 1.10\r\n");
    let narrow = Token::new(
        agent,
        r#"key_prefix "shop/" { policy = "write" } key "shop/3/key3" { policy = "deny" }"#,
    )
    .secret;
    apply(&format!("-token={narrow}")).ends(1, "Permission denied");
    symlink(place.dir.join("log-0"), place.dir.join("c/link")).unwrap();
    apply("").ends(1, "c/link: the link leads out");
    fs::remove_file(place.dir.join("c/link")).unwrap();
    assert_eq!(count(agent, "shop"), (0, 0));

    apply("-expand -show-values").ends(0, "+1.10");
    assert_eq!(
        (count(agent, "shop"), agent.get("/v1/kv/shop/a/db/version?raw").text()),
        ((2_001, 1), "1.10")
    );
    let index = agent.get("/v1/kv/shop/?keys").index();
    apply("-expand -prune").ends(0, "No changes");
    apply(&format!("-prune -token={narrow}")).ends(1, "the token hides some");
    assert_eq!(agent.get("/v1/kv/shop/?keys").index(), index);

    (0..2).for_each(|n| place.write(&format!("c/large{n}"), vec![0xff; 512 << 10]));
    apply("-expand").ends(1, "-in-parts");
    apply("-expand -in-parts").ends(0, "2 to create");
    apply("-expand -prune -dry-run").ends(0, "No changes");
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_apply_spares_neighbours_locks_and_flags() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    let session = agent.put("/v1/session/create", "").json()["ID"].as_str().unwrap().to_owned();
    for key in [
        "a/pool?flags=7",
        "a/old",
        "ab/other",
        "flags/pool",
        "flags/old",
        &format!("a/lock?acquire={session}"),
    ] {
        agent.put(&format!("/v1/kv/{key}"), "false");
    }
    agent.put("/v1/kv/flags/pool", "9");
    let apply = |flags: &str| place.spawn(&format!("kv apply -prune {flags} c"), &[]);
    place.write("c/.gitkeep", "");
    apply("-prefix=a").ends(1, "c is empty");
    place.write("c/pool", "\u{feff}10\r\n");
    apply("-prefix=").ends(1, "Missing -prefix");
    apply("-prefix=a//").ends(1, "a segment that is empty");
    apply("-prefix=a -dry-run").ends(2, "unless you add -normalize");
    apply("-prefix=a -normalize").ends(0, "a/lock is not pruned");
    apply("-prefix=flags").ends(0, "only with -overwrite");
    assert_eq!(
        ["a", "flags"].map(|it| agent.run(&["kv", "get", "-recurse", it])).concat(),
        "a/lock:false\na/pool:10\nab/other:false\nflags/old:false\nflags/pool:9\n"
    );
    assert_eq!(agent.get("/v1/kv/a/pool").json()[0]["Flags"], 7);
    apply("-prefix=flags -overwrite").ends(0, "1 to change, 1 to delete");

    symlink(&place.dir, place.dir.join("c/ab")).unwrap();
    place.spawn("kv export -dir=c", &[]).ends(2, "a link or a special file is in the way");
    assert!(!place.dir.join("other").exists());
    place.spawn("kv put flags/a {", &[]).ends(0, "Warning: flags/a: Not a valid flag");
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_export_applies_without_a_difference() {
    let agent = Agent::dev();
    let keys = btree_map(
        r"(a|A|/|/|\.|\.git|\.json|é| |%2F|~|\\|\n|\x00|\?|#|-){1,6}",
        vec(any::<u8>(), 0..20),
        1..12,
    );
    proptest!(ProptestConfig { cases: 40, failure_persistence: None, ..ProptestConfig::default() }, |(mut keys in keys)| {
        keys.insert("plain".to_owned(), b"\xef\xbb\xbf1\r\n".to_vec());
        let place = Workplace::new(agent.http);
        let entry = |(key, value)| json!({ "key": format!("from/{key}"), "value": BASE64_STANDARD.encode(value) });
        agent.call("DELETE", "/v1/kv/?recurse", b"");
        agent.run(&["kv", "import", &keys.iter().map(entry).collect::<Value>().to_string()]);
        let log = place.run("kv export -dir=c from", &[]).1;
        place.spawn("kv apply -prefix=from -prune -dry-run c", &[]).ends(0, "No changes");
        place.spawn("kv apply -prefix=to -skip-checks c", &[]).ends(0, "written");
        let copies = agent.get("/v1/kv/to/?recurse").json();
        for (key, value) in keys.iter().filter(|it| !it.0.ends_with('/') || !it.1.is_empty()) {
            match copies.as_array().unwrap().iter().find(|it| it["Key"] == format!("to/{key}")) {
                Some(it) => assert_eq!(it["Value"].as_str().unwrap_or_default(), BASE64_STANDARD.encode(value)),
                None => assert!(log.contains(&format!("{:?} is left out", format!("from/{key}"))), "{log}"),
            }
        }
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_import_is_atomic_and_a_rollback_names_what_it_would_miss_or_add() {
    let all = Datacenter::start_with(Mode::Secure, |it| {
        it.add_argument(r#"-hcl=kv_history = [{ prefix = "" }]"#);
    });
    let (agent, place) = (&all.client, Workplace::new(all.client.http));
    let run = |line: &str| place.spawn_at(agent, line, &[]);
    let entries = |count, value: &str| {
        (0..count).map(|n| json!({ "key": format!("a/{n}"), "value": value })).collect::<Value>()
    };
    place.write("keys", entries(400, "MQ==").to_string());
    let narrow =
        Token::new(agent, r#"key_prefix "a/" { policy = "write" } key "a/21" { policy = "read" }"#)
            .secret;
    run(&format!("kv import -token={narrow} @keys")).ends(1, "Permission denied");
    run(r#"kv import [{"key":"a/1","val":"MQ=="}]"#).ends(1, "the unknown field \"val\"");
    run("kv import a=1").ends(1, "kv apply -expand");
    assert_eq!(count(agent, "a"), (0, 0));
    run("kv import @keys").ends(0, "Imported: a/399");
    run("kv import -strip-prefix=a -prefix=ab @keys").ends(0, "Imported: ab/399");
    assert_eq!(count(agent, "a"), (400, 1));
    place.write("keys", entries(2, &"A".repeat(600_000)).to_string());
    run("kv import -prefix=large @keys").ends(0, "one by one");

    let before = agent.get("/v1/kv/a/1").index() - 1;
    run(&format!("kv rollback -to={before} a/")).ends(1, "Add -recurse");
    run(&format!("kv diff -from={before} a")).ends(1, "Add -recurse");
    run(&format!("kv rollback -recurse -to={before} a")).ends(1, "also matches ab/");
}

#[test]
fn only_single_keys_can_be_changed_in_bulk() {
    let agent = Agent::dev();
    for (query, verb, count, want) in [
        ("", "set", 129, 413),
        ("?bulk", "set", 5_000, 200),
        ("?bulk", "set", 5_001, 413),
        ("?bulk", "check-index", 5_000, 409),
        ("?bulk", "delete-tree", 129, 413),
    ] {
        let body = json!(vec![json!({ "KV": { "Verb": verb, "Key": "a" } }); count]);
        assert_eq!(
            agent.put(&format!("/v1/txn{query}"), body.to_string()).status,
            want,
            "{verb} {count}"
        );
    }
}
