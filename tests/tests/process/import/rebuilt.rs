//! A source that has lost its data.

use std::fs;

use serde_json::json;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::web::Web;

use super::bridge::{follow, put};
use super::{get, import, value};

fn add_query(agent: &Agent, name: &str) -> String {
    let query = json!({ "Name": name, "Service": { "Service": "db" } });
    let query = agent.call("POST", "/v1/query", query.to_string().as_bytes()).json();
    format!("/v1/query/{}", query["ID"].as_str().unwrap())
}

fn add_node(agent: &Agent) {
    let node = json!({ "Node": "x", "Address": "192.0.2.1", "Service": { "Service": "db" } });
    put(agent, "catalog/register", &node);
    eventually("the server is listed", || get(agent, "catalog/service/consul")[0].is_object());
}

/// Leaves the journal as earlier releases wrote it.
fn forget_lineage(target: &Agent) {
    let mut paths = fs::read_dir(target.dir()).unwrap().map(|it| it.unwrap().path());
    let path = paths.find(|it| it.extension().is_some_and(|it| it == "state")).unwrap();
    let text = fs::read_to_string(&path).unwrap();
    fs::write(path, Vec::from_iter(text.lines().filter(|it| it.starts_with('['))).join("\n"))
        .unwrap();
}

fn has(agent: &Agent) -> [bool; 3] {
    let is_listed = |path| get(agent, path)[0].is_object();
    [value(agent, "a") == "1", is_listed("query"), is_listed("catalog/service/db")]
}

#[test]
#[ignore = "use .ci/run processes"]
fn copies_outlast_a_rebuilt_consul_until_the_operator_deletes_them() {
    let (mut source, target) = (Agent::dev(), Agent::dev());
    let flags = format!("-consul={}", source.http);
    ["/v1/kv/a", "/v1/kv/back"].iter().for_each(|it| _ = source.put(it, "1"));
    add_query(&source, "q");
    add_node(&source);
    let mut follower = follow(&target, &format!("{flags} -overwrite -interval=100ms"));
    follower.says("Following");
    source.kill();
    // A blocking query that has not met the outage would wait for the index of the lost source.
    eventually("several attempts", || 12 <= follower.log().matches("Trying again").count());
    source.spawn();
    source.wait_until_ready();
    follower.says("the source looks rebuilt");
    for key in ["new", "back"] {
        source.put(&format!("/v1/kv/{key}"), "2");
        eventually("the key arrives", || value(&target, key) == "2");
        source.call("DELETE", &format!("/v1/kv/{key}"), b"");
        eventually("its deletion arrives", || value(&target, key).is_empty());
    }
    assert_eq!(follower.stop("INT"), Some(2));
    assert!(import(&target, &format!("{flags} -prune"), 2).contains("-prune -overwrite"));
    assert_eq!(has(&target), [true; 3]);
    import(&target, &format!("{flags} -prune -overwrite"), 0);
    assert_eq!(has(&target), [false; 3]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_rebuilt_consul_is_noticed_with_its_old_id_and_with_an_old_journal() {
    for is_old in [false, true] {
        let mut source = Agent::start(&["-dev", "-node-id=aaaaaaaa-0000-4000-8000-000000000001"]);
        let (target, flags) = (Agent::dev(), format!("-consul={} -prune", source.http));
        add_query(&source, "q");
        add_node(&source);
        (0..20).rev().for_each(|it| _ = source.put("/v1/kv/a", (it + 1).to_string()));
        import(&target, &flags, 0);
        if is_old {
            forget_lineage(&target);
        }
        source.kill();
        source.spawn();
        source.wait_until_ready();
        source.put("/v1/kv/new", "");
        assert!(import(&target, &flags, 2).contains("none of the objects"));
        assert_eq!(has(&target), [true; 3]);
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_living_source_can_delete_the_last_objects_of_a_part() {
    let (source, target) = (Agent::dev(), Agent::dev());
    let flags = format!("-consul={} -prune", source.http);
    source.put("/v1/kv/a", "1");
    let queries = ["p", "q"].map(|it| add_query(&source, it));
    add_node(&source);
    import(&target, &flags, 0);
    assert_eq!(has(&target), [true; 3]);
    put(&source, "catalog/deregister", &json!({ "Node": "x" }));
    import(&target, &format!("{flags} -only=catalog"), 0);
    forget_lineage(&target);
    queries.iter().for_each(|it| _ = source.call("DELETE", it, b""));
    import(&target, &flags, 0);
    assert_eq!(has(&target), [true, false, false]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_key_in_a_rebuilt_etcd_does_not_let_deletions_through() {
    let [a, b, c] = ["YQ==", "Yg==", "Yw=="].map(|it| json!({ "key": it, "value": "MQ==" }));
    for (revision, key, reason) in [("9", &c, "none of the objects"), ("2", &b, "has gone back")] {
        let (target, etcd) = (Agent::dev(), Web::start());
        let flags = format!("-etcd=http://{}", etcd.addr);
        let answer = |revision, keys: &[_]| {
            let body = json!({ "header": { "revision": revision }, "kvs": keys });
            etcd.answer("200 OK", &body.to_string());
        };
        answer("4", &[&a, &b]);
        import(&target, &flags, 0);
        answer(revision, &[key]);
        assert!(import(&target, &flags, 0).contains(reason));
        import(&target, &format!("{flags} -prune"), 2);
        assert_eq!(value(&target, "a"), "1");
    }
}
