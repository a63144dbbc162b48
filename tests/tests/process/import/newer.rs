//! Snapshots with the fields of newer releases and of Consul Enterprise. The tests write them, after the format of
//! Consul 1.8.

use std::fs;

use serde_json::{Value, json};
use tribune_tests::agent::Agent;
use tribune_tests::child::clean_command;

use super::{get, import, value};

const CATALOG: u8 = 0;
const KEY: u8 = 2;
const QUERY: u8 = 7;
const CONFIG_ENTRY: u8 = 22;

/// Encodes a value in MessagePack.
fn pack(value: &Value) -> Vec<u8> {
    let (kind, len, content): (_, _, Vec<_>) = match value {
        Value::Null => return vec![0xc0],
        Value::Bool(it) => return vec![0xc2 + u8::from(*it)],
        Value::Number(it) => return [&[0xcf][..], &it.as_u64().unwrap().to_be_bytes()].concat(),
        Value::String(it) => (0xda, it.len(), it.as_bytes().into()),
        Value::Array(all) => (0xdc, all.len(), all.iter().flat_map(pack).collect()),
        Value::Object(all) => {
            let fields = all.iter().flat_map(|(name, it)| [pack(&json!(name)), pack(it)]);
            (0xde, all.len(), fields.flatten().collect())
        }
    };
    sized(kind, len, &content)
}

fn sized(kind: u8, len: usize, content: &[u8]) -> Vec<u8> {
    [&[kind][..], &u16::try_from(len).unwrap().to_be_bytes(), content].concat()
}

/// Writes the file `new.snap`.
fn save(target: &Agent, records: &[(u8, Value)]) {
    let mut state = pack(&json!({ "LastIndex": 1 }));
    for (kind, record) in records {
        state.push(*kind);
        state.extend(if *kind == CONFIG_ENTRY {
            let bytes = [pack(&record["Kind"]), pack(&json!({ "Entry": record }))].concat();
            sized(0xda, bytes.len(), &bytes)
        } else {
            pack(record)
        });
    }
    fs::write(target.dir().join("state.bin"), state).unwrap();
    let script = "sha256sum state.bin > SHA256SUMS && tar czf new.snap state.bin SHA256SUMS";
    assert!(
        clean_command("sh")
            .args(["-c", script])
            .current_dir(target.dir())
            .status()
            .unwrap()
            .success()
    );
}

#[test]
#[ignore = "use .ci/run processes"]
fn objects_of_other_namespaces_and_peers_are_reported_and_replace_no_local_one() {
    let target = Agent::dev();
    let mut sources = vec![
        json!({ "Name": "web", "Action": "deny", "Namespace": "default", "Partition": "default" }),
    ];
    for field in ["Peer", "SamenessGroup", "Namespace", "Partition"] {
        sources.push(json!({ "Name": "web", "Action": "allow", field: "other" }));
    }
    sources.push(json!({ "Name": "*", "Action": "deny", "Namespace": "*" }));
    let service = |port, namespace| {
        let service = json!({ "ID": "db", "Service": "db", "Port": port, "Namespace": namespace });
        (CATALOG, json!({ "Node": "rds", "Service": service }))
    };
    let records = [
        (CONFIG_ENTRY, json!({ "Kind": "service-intentions", "Name": "db", "Sources": sources })),
        (KEY, json!({ "Key": "k", "Value": "local", "Namespace": "default" })),
        (KEY, json!({ "Key": "k", "Value": "foreign", "Namespace": "team" })),
        (CATALOG, json!({ "Node": "rds", "Address": "192.0.2.1" })),
        (CATALOG, json!({ "Node": "rds", "Address": "192.0.2.2", "Partition": "eu" })),
        service(1, "default"),
        service(2, "team"),
    ];
    save(&target, &records);
    for _ in 0..2 {
        let report = import(&target, "-snapshot=new.snap -verbose", 2);
        let failed = report.split_once("\nFailed, because it belongs to a namespace").unwrap().1;
        assert_eq!(report.matches("Failed, because").count(), 1, "{report}");
        assert_eq!(failed.matches("\n  ").count(), 7, "{report}");
        assert!(failed.contains(r#"key "k (Namespace team)""#), "{report}");
    }
    let intentions = get(&target, "connect/intentions");
    assert_eq!(
        Vec::from_iter(intentions.as_array().unwrap().iter().map(|it| &it["Action"])),
        ["deny"; 2]
    );
    assert_eq!(value(&target, "k"), "local");
    let node = get(&target, "catalog/node/rds");
    assert!(
        node["Node"]["Address"] == "192.0.2.1" && node["Services"]["db"]["Port"] == 1,
        "{node}"
    );
}

#[test]
#[ignore = "use .ci/run processes"]
fn fields_of_newer_releases_are_copied_once() {
    let target = Agent::dev();
    let socket = json!({ "ID": "a", "Service": "a", "SocketPath": "/run/a" });
    let port = json!({ "Name": "http", "Port": 80, "Default": true });
    let ports = json!({ "ID": "b", "Service": "b", "Ports": [port] });
    let failover = json!({ "Targets": [{ "Datacenter": "dc2", "Peer": "" }] });
    let check = json!({ "Node": "rds", "CheckID": "c", "Name": "c", "Status": "passing", "Type": "session",
        "Definition": { "SessionName": "leader" } });
    let records = [
        (
            CONFIG_ENTRY,
            json!({ "Kind": "proxy-defaults", "Name": "global", "Protocol": "http",
            "Config": { "protocol": "http" } }),
        ),
        (CATALOG, json!({ "Node": "rds", "Address": "192.0.2.1" })),
        (CATALOG, json!({ "Node": "rds", "Check": check })),
        (CATALOG, json!({ "Node": "rds", "Service": socket })),
        (CATALOG, json!({ "Node": "rds", "Service": ports })),
        (QUERY, json!({ "Name": "q", "Service": { "Service": "a", "Failover": failover } })),
    ];
    save(&target, &records);
    import(&target, "-snapshot=new.snap", 0);
    let again = import(&target, "-snapshot=new.snap", 0);
    assert!(!again.contains("changed"), "{again}");
    for (path, field, want) in [
        ("config/proxy-defaults/global", "/Config/protocol", json!("http")),
        ("catalog/node/rds", "/Services/a/SocketPath", json!("/run/a")),
        ("catalog/node/rds", "/Services/b/Ports/0", port),
        ("query", "/0/Service/Failover/Targets/0/Datacenter", json!("dc2")),
        ("health/node/rds", "/0/Status", json!("passing")),
    ] {
        assert_eq!(get(&target, path).pointer(field), Some(&want), "{path}");
    }
}
