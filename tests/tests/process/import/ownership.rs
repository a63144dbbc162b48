//! The bridge changes only what it wrote. The source is a real Consul, and both sides have access control.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::datacenter::{Datacenter, Mode};

use super::bridge::{Follower, follow, healthy, put, register, shows};
use super::fleet::{CONSUL, RULES, TRIBUNE, server, servers};
use super::{SHOP, get, import, value};

/// The flags with the bridge's tokens, and `more`.
fn flags(old: &Agent, more: &str) -> String {
    format!("-consul={} -source-token={1} -token={1} {more}", old.http, SHOP[1])
}

fn as_root(old: &Agent, more: &str) -> String {
    format!("-consul={} -source-token=root {more}", old.http)
}

fn bridge(old: &Agent, new: &Agent, more: &str) -> Follower {
    let bridge = follow(new, flags(old, &format!("-only=services -write-to-consul {more}")).trim());
    eventually("the session", || get(new, "session/list") != json!([]));
    bridge
}

/// Registers a service, and perhaps a check, without a change of their node.
fn add(agent: &Agent, node: &str, service: &Value, check: &Value) {
    let body = json!({ "Node": node, "SkipNodeUpdate": true, "Service": service, "Check": check });
    put(agent, "catalog/register", &body);
}

fn deregister(agent: &Agent, node: &str) {
    put(agent, "catalog/deregister", &json!({ "Node": node }));
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn an_imported_node_gets_its_failures_and_stays_deleted() {
    let [old, new] = &servers();
    for name in ["a", "b", "c", "d"] {
        register(old, name, name, "passing");
    }
    import(new, &as_root(old, "-only=catalog"), 0);
    deregister(old, "a");
    let mut first = bridge(old, new, "");
    for (status, want) in [("critical", ""), ("passing", "d"), ("critical", "")] {
        register(old, "d", "d", status);
        shows(new, "d", want);
    }
    first.stop("INT");
    deregister(old, "b");
    deregister(new, "c");

    // A standby lacks the import's file.
    let _second = bridge(old, new, "-state-dir=data");
    let status = import(new, &flags(old, "-status"), 2);
    for want in ["a in Tribune is", "b in Tribune is", "c in Consul is", "d in Tribune is"] {
        assert!(status.contains(want), "{status}");
    }
    assert_eq!([healthy(old, "a"), healthy(old, "b"), healthy(new, "c")], [""; 3]);

    // After a deletion on both sides, the name is free.
    deregister(old, "c");
    deregister(old, "d");
    import(new, &as_root(old, "-only=catalog -prune"), 0);
    eventually("an empty record", || value(new, "service/bridge/shared") == "{}");
    register(new, "a", "a", "passing");
    shows(old, "a", "a*");
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn real_services_on_a_copy_stay_and_hide_no_other() {
    let [old, new] =
        &[CONSUL, TRIBUNE].map(|it| server(it, r#"service "vault" { policy = "deny" }"#, &[]));
    let mut bridge = bridge(old, new, "");
    for (from, to, node) in [(old, new, "x"), (new, old, "y")] {
        register(from, node, "db", "passing");
        shows(to, "db", &format!("{node}*"));
        add(to, node, &json!({ "Service": "vault" }), &Value::Null);
        deregister(from, node);
        bridge.says(&format!("{node:?} stays"));
        assert_eq!([healthy(to, "db"), healthy(to, "vault")], ["", node]);
    }
    register(old, "ext", "a", "passing");
    shows(new, "a", "ext*");
    register(new, "ext", "b", "passing");
    shows(old, "b", "ext*");
    import(new, &flags(old, "-status"), 0);
    assert_eq!(healthy(new, "a"), "ext*");

    bridge.stop("INT");
    assert_eq!(bridge.log().matches(" stays in ").count(), 2);
    import(new, &flags(old, "-remove-copies -write-to-consul"), 0);
    assert_eq!(["vault", "a", "b"].map(|it| healthy(old, it)), ["y", "ext", ""]);
    assert_eq!(["vault", "a", "b"].map(|it| healthy(new, it)), ["x", "", "ext"]);
    assert_eq!(get(new, "catalog/node/old"), Value::Null);
    import(new, &as_root(old, "-remove-copies -write-to-consul"), 0);
    assert_eq!(get(old, "catalog/node/new"), Value::Null);
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn keys_follow_a_restored_snapshot() {
    let [old, new] = &servers();
    for n in 0..5 {
        let set =
            |it| json!({ "KV": { "Verb": "set", "Key": format!("{n}/{it}"), "Value": "MQ==" } });
        put(old, "txn", &(0..60).map(set).collect());
    }
    let file = old.dir().join("old.snap");
    let snapshot = |verb| {
        let mut command = clean_command(&old.binary);
        command.args(["snapshot", verb, &format!("-http-addr={}", old.http)]).arg(&file);
        assert!(command.output().unwrap().status.success());
    };
    snapshot("save");
    old.call("DELETE", "/v1/kv/1/1", b"");
    old.put("/v1/kv/2/1", "bad");
    old.put("/v1/kv/3/new", "bad");
    let follower = follow(new, &as_root(old, "-only=kv -interval=100ms"));
    follower.says("Following");
    // The import must not see the smaller index between the restore and the next write.
    follower.signal("STOP");
    old.put("/v1/kv/b", "1");
    snapshot("restore");
    old.put("/v1/kv/b", "2");
    follower.signal("CONT");
    eventually("the old keys", || {
        ["1/1", "2/1", "3/new", "b"].map(|it| value(new, it)) == ["1", "1", "", "2"]
    });
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn copies_without_a_source_are_adopted_and_wrong_clusters_are_refused() {
    let [old, new, third] = &[CONSUL, TRIBUNE, CONSUL].map(|it| server(it, "", &[]));
    register(old, "kept", "db", "passing");
    for node in ["gone", "kept"] {
        let service = json!({ "Service": "db", "Meta": { "tribune-copy": "0" } });
        let body = json!({ "Node": node, "Address": "192.0.2.1", "NodeMeta": { "tribune-copy": node }, "Service": service });
        put(new, "catalog/register", &body);
    }
    let bridge = bridge(old, new, "");
    shows(new, "db", "kept*");
    eventually("the source", || {
        get(new, "catalog/node/kept").to_string().contains(&old.server.to_string())
    });
    drop(bridge);
    for (from, to, want) in [
        (old, old, "not the address of an agent of Tribune"),
        (old, third, "not the address of an agent of Tribune"),
        (new, old, "not the address of an agent of Tribune"),
        (new, new, "the same cluster"),
        (third, new, "copies from another cluster"),
    ] {
        follow(to, &flags(from, "-only=services")).says(want);
    }
    assert_eq!([old, new, third].map(|it| healthy(it, "db")), ["kept", "kept*", ""]);
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn a_write_limit_delays_copies_and_fails_none() {
    let limit = r#"-hcl=limits { request_limits { mode = "enforcing", write_rate = 10 } }"#;
    let (old, new) = (&server(CONSUL, "", &[]), &server(TRIBUNE, "", &[limit]));
    (0..40).for_each(|n| register(old, &format!("m{n}"), "db", "passing"));
    let bridge = bridge(old, new, "");
    eventually("all copies", || healthy(new, "db").split(' ').count() == 40);
    assert!(!bridge.log().contains("cannot update"));
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn a_new_spelling_a_new_name_and_the_status_of_an_oversized_row_cross() {
    let [old, new] = &servers();
    let _bridge = bridge(old, new, "");
    for (from, to, name) in [(old, new, "x"), (new, old, "y")] {
        let (id, copy) = (name.to_uppercase(), format!("{name}*"));
        let check = |status, len| json!({ "Name": name, "ServiceID": id, "Status": status, "Output": "x".repeat(len) });
        register(from, name, name, "passing");
        shows(to, name, &copy);
        let mut service =
            json!({ "ID": id, "Service": name, "Port": 81, "EnableTagOverride": true });
        let delete = json!({ "Service": { "Verb": "delete", "Node": name, "Service": { "ID": name, "Service": name } } });
        put(
            from,
            "txn",
            &json!([delete, { "Service": { "Verb": "set", "Node": name, "Service": service } }]),
        );
        eventually("one instance", || {
            let all = get(to, &format!("catalog/service/{name}"));
            all[0]["ServiceEnableTagOverride"] == true && all[1].is_null()
        });
        add(from, name, &service, &check("critical", 600_000));
        shows(to, name, "");
        add(from, name, &service, &check("passing", 0));
        shows(to, name, &copy);

        let renamed = format!("{name}2");
        service["Service"] = json!(renamed);
        add(from, name, &service, &check("passing", 0));
        eventually("the check", || get(to, &format!("health/checks/{renamed}")) != json!([]));
        service["Meta"] = json!(BTreeMap::from_iter((0..64).map(|it| (format!("k{it}"), ""))));
        add(from, name, &service, &check("critical", 0));
        shows(to, &renamed, "");
    }
    assert!(import(new, &flags(old, "-status"), 2).contains("y in Consul"));
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn a_client_agent_of_a_secure_datacenter_tells_an_empty_copy_from_one_with_hidden_rows() {
    let (old, datacenter) = (&server(CONSUL, "", &[]), Datacenter::start(Mode::Secure));
    let new = &datacenter.client;
    let put = |path, body: Value| assert_eq!(new.put(path, body.to_string()).status, 200);
    let node = |name| new.get(&format!("/v1/catalog/node/{name}")).json();
    let rules = format!(r#"{RULES} service "vault" {{ policy = "deny" }}"#);
    put("/v1/acl/policy", json!({ "Name": "bridge", "Rules": rules }));
    put("/v1/acl/token", json!({ "SecretID": SHOP[1], "Policies": [{ "Name": "bridge" }] }));
    let bridge = follow(new, &flags(old, "-only=services -write-to-consul -stale"));
    for name in ["x", "y"] {
        register(old, name, "db", "passing");
        eventually("the copy", || !node(name).is_null());
    }
    put(
        "/v1/catalog/register",
        json!({ "Node": "x", "SkipNodeUpdate": true, "Service": { "Service": "vault" } }),
    );
    ["x", "y"].iter().for_each(|it| deregister(old, it));
    bridge.says(r#""x" stays"#);
    eventually("the deletion", || node("y").is_null());
    assert!(node("x")["Services"]["vault"].is_object());
    import(new, &flags(old, "-status"), 0);
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn an_import_adopts_copies_with_their_checks_and_the_status_names_each_difference() {
    let [old, new] = &servers();
    let (bridge, nodes) = (bridge(old, new, ""), ["a", "b", "c", "d", "e", "f"]);
    nodes.iter().for_each(|it| register(old, it, "db", "passing"));
    shows(new, "db", "a* b* c* d* e* f*");
    old.put("/v1/kv/service/bridge/shared", "{}");
    import(new, &as_root(old, "-only=catalog,kv"), 0);
    import(new, &flags(old, "-status"), 0);
    drop(bridge);
    let service = json!({ "Service": "db", "Port": 80, "Weights": { "Passing": 5, "Warning": 1 } });
    nodes.iter().for_each(|it| add(old, it, &service, &Value::Null));
    assert!(import(new, &flags(old, "-status -verbose"), 2).contains("f in Tribune is shared"));

    let third = &server(TRIBUNE, "", &[]);
    let remove = as_root(old, "-remove-copies -write-to-consul");
    assert!(import(third, &remove, 1).contains("another cluster"));
    import(third, &format!("{remove} -overwrite"), 0);
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn a_real_check_does_not_keep_a_copy_healthy() {
    let [old, new] = &servers();
    let bridge = bridge(old, new, "");
    for (from, to, name) in [(old, new, "x"), (new, old, "y")] {
        let passes = || {
            register(from, name, name, "passing");
            shows(to, name, &format!("{name}*"));
        };
        passes();
        add(
            to,
            name,
            &Value::Null,
            &json!({ "Name": name, "ServiceID": name, "Status": "passing" }),
        );
        register(from, name, name, "critical");
        shows(to, name, "");
        for gone in [json!({ "Node": name, "ServiceID": name }), json!({ "Node": name })] {
            passes();
            put(from, "catalog/deregister", &gone);
            shows(to, name, "");
        }
    }
    drop(bridge);
    assert!(import(new, "-remove-copies", 0).contains(r#""x" keeps its mark"#));
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn consul_as_the_target_gets_an_import_with_a_warning_and_no_bridge() {
    let [old, new] =
        &[CONSUL, TRIBUNE].map(|it| server(it, r#"agent "old" { policy = "deny" }"#, &[]));
    register(new, "x", "db", "passing");
    assert!(import(old, &flags(new, "-only=catalog"), 0).contains("Warning: -http-addr is not"));
    assert_eq!(healthy(old, "db"), "x");
    assert!(!import(new, &flags(old, "-only=catalog"), 0).contains("-http-addr"));
    for more in [
        "-follow -services",
        "-follow -only=services -write-to-consul",
        "-status",
        "-remove-copies",
    ] {
        assert!(import(old, &flags(new, more), 1).contains("but of Consul"), "{more}");
    }
    let (bridge, remove) = (bridge(old, new, ""), flags(new, "-remove-copies -write-to-consul"));
    register(new, "y", "web", "passing");
    shows(old, "web", "y*");
    assert!(import(old, &remove, 1).contains("A bridge is running"));
    drop(bridge);
    import(old, &remove, 0);
    assert_eq!(healthy(old, "web"), "");
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn a_hidden_check_does_not_keep_a_copy_healthy() {
    let [old, new] =
        &[CONSUL, TRIBUNE].map(|it| server(it, r#"service "vault" { policy = "deny" }"#, &[]));
    let _bridge = bridge(old, new, "");
    for (from, to, name) in [(old, new, "x"), (new, old, "y")] {
        let copy = format!("{name}*");
        register(from, name, name, "passing");
        shows(to, name, &copy);
        let check = json!({ "Name": name, "ServiceID": "vault", "Status": "passing" });
        add(to, name, &json!({ "Service": "vault" }), &check);
        let before = get(to, "health/checks/vault");
        for (status, want) in [("critical", ""), ("passing", &copy)] {
            register(from, name, name, status);
            shows(to, name, want);
        }
        assert_eq!(get(to, "health/checks/vault"), before);
    }
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn an_import_writes_a_failing_service_with_its_check_or_not_at_all() {
    let [old, new] = &servers();
    register(old, "x", "db", "critical");
    import(new, &as_root(old, "-only=catalog"), 0);
    let instance = &get(new, "health/service/db")[0];
    assert_eq!(
        instance["Service"]["CreateIndex"].as_u64().unwrap(),
        instance["Checks"][0]["CreateIndex"]
    );
    let check = |id, len| json!({ "Name": "db", "ServiceID": id, "Status": "critical", "Output": "x".repeat(len) });
    add(old, "x", &json!({ "Service": "db", "Tags": ["new"] }), &check("db", 1));
    import(new, &as_root(old, "-only=catalog"), 0);
    for (node, id) in [("y", "db"), ("z", "")] {
        register(old, node, "db", "critical");
        add(old, node, &Value::Null, &check(id, 600_000));
    }
    import(new, &as_root(old, "-only=catalog"), 2);
    assert_eq!(healthy(new, "db"), "");
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn a_service_of_tribune_stays_mirrored_after_consul_has_deleted_its_shared_node() {
    let [old, new] = &servers();
    let prune = as_root(old, "-only=catalog -prune");
    register(old, "x", "db", "passing");
    import(new, &prune, 0);
    let _bridge = bridge(old, new, "");
    register(new, "x", "web", "passing");
    shows(old, "web", "x*");
    deregister(old, "x");
    shows(old, "web", "x-tribune*");
    assert_eq!((get(old, "catalog/node/x"), &*healthy(old, "db")), (Value::Null, ""));
    import(new, &prune, 2);
    assert_eq!(["db", "web"].map(|it| healthy(new, it)), ["", "x"]);

    register(new, "y", "web", "passing");
    deregister(new, "x");
    shows(old, "web", "y*");
    import(new, &prune, 0);
    import(new, &flags(old, "-status"), 0);
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn a_bridge_that_has_missed_an_import_revives_nothing() {
    for is_running in [false, true] {
        let [old, new] = &servers();
        let standby = || bridge(old, new, "-state-dir=data");
        let paused = is_running.then(standby).inspect(|it| {
            it.says("follows Tribune");
            it.signal("STOP");
        });
        ["a", "b", "c"].iter().for_each(|it| register(old, it, it, "passing"));
        import(new, &as_root(old, "-only=catalog"), 0);
        deregister(old, "a");
        put(old, "catalog/deregister", &json!({ "Node": "b", "ServiceID": "b" }));
        deregister(new, "c");
        let _bridge = paused.inspect(|it| it.signal("CONT")).unwrap_or_else(standby);
        assert!(import(new, &flags(old, "-status"), 2).contains("a in Tribune is shared"));
        assert_eq!([healthy(old, "a"), healthy(old, "b"), healthy(new, "c")], [""; 3]);
    }
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn an_import_prunes_a_node_of_which_consul_has_only_a_copy() {
    let [old, new] = &servers();
    let prune = as_root(old, "-only=catalog -prune");
    let rules = r#"node_prefix "" { policy = "write" } service_prefix "" { policy = "write" }"#;
    put(new, "acl/policy", &json!({ "Name": "no-keys", "Rules": rules }));
    let token = put(new, "acl/token", &json!({ "Policies": [{ "Name": "no-keys" }] }));
    register(old, "x", "db", "passing");
    let weak = format!("{prune} -token={}", token["SecretID"].as_str().unwrap());
    assert!(import(new, &weak, 0).contains("Warning: a bridge may bring deleted nodes back"));
    deregister(old, "x");
    let bridge = bridge(old, new, "-state-dir=data");
    shows(old, "db", "x*");
    import(new, &prune, 0);
    assert_eq!(get(new, "catalog/node/x"), Value::Null);
    shows(old, "db", "");

    // Without a bridge, the import frees the names.
    drop(bridge);
    register(old, "y", "db", "passing");
    import(new, &prune, 0);
    assert!(value(new, "service/bridge/shared").contains(r#""y""#));
    deregister(old, "y");
    import(new, &prune, 0);
    assert!(!value(new, "service/bridge/shared").contains(r#""y""#));
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn a_service_never_gets_the_address_of_a_node_that_was_not_copied() {
    let [old, new] = &servers();
    register(old, "y", "web", "passing");
    add(old, "y", &json!({ "Service": "web", "Address": "192.0.2.1" }), &Value::Null);
    import(new, &as_root(old, "-only=catalog"), 0);
    for (node, service) in [("x", "db"), ("y", "web")] {
        put(new, "catalog/register", &json!({ "Node": node, "Address": "192.0.2.2" }));
        register(old, node, service, "passing");
    }
    let bridge = bridge(old, new, "");
    shows(new, "db", "x*");
    drop(bridge);
    let before = get(new, "health/service/db");
    import(new, &as_root(old, "-only=catalog"), 2);
    assert_eq!(get(new, "health/service/db"), before);
    assert_eq!(get(new, "catalog/service/web")[0]["ServiceAddress"], "192.0.2.1");

    // The target refuses a node that exceeds a transaction.
    let large = json!({ "Node": "x", "Address": "192.0.2.1", "TaggedAddresses": { "a": "x".repeat(600_000) } });
    put(old, "catalog/register", &large);
    import(new, &as_root(old, "-only=catalog -overwrite"), 2);
    assert_eq!(get(new, "health/service/db"), before);
}
