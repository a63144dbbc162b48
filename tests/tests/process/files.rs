//! Files as people save them: each gives the result of the clean file, or an error that names the cause.

use std::fs;
use std::process::Output;

use serde_json::{Value, json};
use tribune_tests::agent::Agent;

/// Saves `content` as `name`, and runs a command with the file as its last argument.
fn run(
    agent: &Agent,
    command: &str,
    name: &str,
    content: impl AsRef<[u8]>,
) -> (Option<i32>, String) {
    let path = agent.dir().join(name);
    fs::write(&path, content).unwrap();
    let mark = if command.starts_with("kv") { "@" } else { "" };
    let file = format!("{mark}{}", path.display());
    let Output { status, stdout, stderr } =
        agent.cli(&command.split(' ').chain([&*file]).collect::<Vec<_>>());
    (status.code(), String::from_utf8([stdout, stderr].concat()).unwrap())
}

fn json(agent: &Agent, path: &str) -> Value {
    serde_json::from_slice(&agent.get(path).body).unwrap()
}

fn names(agent: &Agent, path: &str) -> Vec<String> {
    json(agent, path).as_object().unwrap().keys().cloned().collect()
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_agent_keeps_all_values_of_a_repeated_name() {
    let mut agent = Agent::prepare(&["-dev", "-hcl", "acl = { tokens = { default = \"root\" } }"]);
    let hcl = r#"
        acl = { enabled = true default_policy = "deny" }
        acl = { tokens = { initial_management = "root" } }
        node_meta = { a = "1" }
        node_meta = { b = "2" }
        services = [{ name = "a" checks = [{ name = "x" ttl = "1s" }] checks = [{ name = "y" ttl = "2s" }] }]
        services = [{ name = "b" }]
        log_level = "warn"
        log_level = "info"
        retry_join = ["127.0.0.1:1"]
        retry_join = ["127.0.0.1:2"]
        check { id = "top" ttl = "1m" }
    "#;
    fs::write(agent.dir().join("a.hcl"), utf16(hcl)).unwrap();
    fs::write(
        agent.dir().join("b.json"),
        r#"{"service": {"name": "c"}, "service": {"name": "d"}}"#,
    )
    .unwrap();
    agent.add_argument(format!("-config-dir={}", agent.dir().display()));
    agent.spawn();
    agent.wait_until_ready();
    assert_eq!(agent.get("/v1/kv/a?token=unknown").status, 403);
    assert_eq!(names(&agent, "/v1/agent/services"), ["a", "b", "c", "d"]);
    assert_eq!(names(&agent, "/v1/agent/checks"), ["service:a:1", "service:a:2", "top"]);
    let meta = &json(&agent, "/v1/agent/self")["Meta"];
    assert_eq!([&meta["a"], &meta["b"]], ["1", "2"]);
    let joins = &json(&agent, "/v1/agent/self")["DebugConfig"]["RetryJoinLAN"];
    assert_eq!(*joins, json!(["127.0.0.1:1", "127.0.0.1:2"]));
    agent.expect_log("log_level is set in line 8 and again in line 9");

    let (code, text) = run(&agent, "validate", "c.hcl", "node_name = \"a\"\nnode_name = [\"b\"]");
    assert!(code == Some(1) && text.contains("lines 1 and 2: 'node_name'"), "{text}");
    let script = r#"data_dir = "d" bind_addr = "127.0.0.1" services = [{ name = "a" }, { name = "b" check { script = "x" } }]"#;
    let (code, text) = run(&agent, "validate", "c.hcl", script);
    assert!(code == Some(1) && text.contains("services[1].check.script"), "{text}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn services_are_registered_from_files_as_the_agent_reads_them() {
    let agent = Agent::dev();
    let register = |name, content: &[u8]| run(&agent, "services register", name, content);
    assert_eq!(register("a.json", br#"{"Service": {"Name": "a", "Port": 80.0}}"#).0, Some(0));
    let two = r#"service { name = "b" check { ttl = "1m" } checks { ttl = "1m" name = "z" } }"#;
    assert_eq!(register("b.hcl", &utf16(two)).0, Some(0));
    assert_eq!(names(&agent, "/v1/agent/services"), ["a", "b"]);
    assert_eq!(json(&agent, "/v1/agent/checks")["service:b:1"]["Name"], "z");
    let forms = [
        (r#"service { name = "c" checks { ttl = "1m" } }"#, "/Service", json!("c")),
        (
            r#"service { name = "c" weights { passing = 3 } }"#,
            "/Weights",
            json!({ "Passing": 3, "Warning": 1 }),
        ),
        (r#"{"service": [{"name": "c", "meta": [{"a": "b"}]}]}"#, "/Meta", json!({ "a": "b" })),
        (r#"{"service": {"name": "c", "port": 80.0}}"#, "/Port", json!(80)),
        (r#"service { name = "c" socket_path = "/run/c" }"#, "/SocketPath", json!("/run/c")),
        (
            r#"service { name = "c" ports = [{ name = "http" port = 80 default = true }] }"#,
            "/Ports",
            json!([{ "Name": "http", "Port": 80, "Default": true }]),
        ),
    ];
    for (file, field, want) in forms {
        assert_eq!(register("c.hcl", file.as_bytes()).0, Some(0), "{file}");
        assert_eq!(json(&agent, "/v1/agent/service/c").pointer(field), Some(&want), "{file}");
    }
    assert_eq!(names(&agent, "/v1/agent/checks"), ["service:b:1", "service:b:2", "service:c"]);
    let refused: [(_, &[u8], _); 4] = [
        ("c.json", br#"{"Name": "c", "Port": 80}"#, "invalid config key Name"),
        ("c.hcl", b"datacenter = \"dc1\"", "no `service` or `services`"),
        ("c.hcl", b"\nservice { name = \"caf\xe9\" }", "line 2 is not valid utf-8"),
        ("c.hcl", br#"service { name = "c" check { tcp = ":1" interval = 10 } }"#, "missing unit"),
    ];
    for (name, content, cause) in refused {
        let (code, text) = register(name, content);
        assert!(code == Some(1) && text.contains(cause), "{cause}: {text}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn properties_in_gbk_are_refused_until_they_are_converted() {
    let agent = Agent::dev();
    let folder = agent.dir().join("config");
    fs::create_dir(&folder).unwrap();
    let apply = |content: &[u8]| {
        fs::write(folder.join("app.properties"), content).unwrap();
        agent.cli(&["kv", "apply", "-expand", "-prefix=config/", folder.to_str().unwrap()])
    };
    let refused = apply(b"port=80\nname=\xd6\xf7\xbf\xe2\n");
    let text = String::from_utf8(refused.stderr).unwrap();
    assert!(text.contains("line 2 is not valid UTF-8") && text.contains("`iconv -f "), "{text}");
    assert_eq!((refused.status.code(), agent.get("/v1/kv/config/?recurse").status), (Some(1), 404));
    assert!(apply("port=80\nname=主库\n".as_bytes()).status.success());
    assert_eq!(agent.get("/v1/kv/config/app/name?raw").body, "主库".as_bytes());
}

#[test]
#[ignore = "use .ci/run processes"]
fn keys_are_imported_from_each_form_of_an_export() {
    let agent = Agent::dev();
    let clean = r#"[{"key": "a", "flags": 3, "value": "eHl6eA=="}, {"key": "s/i/", "value": ""}]"#;
    let forms = [
        clean.as_bytes().to_vec(),
        format!("\u{feff}{clean}").into(),
        utf16(clean),
        clean
            .replace("key", "Key")
            .replace("value", "Value")
            .replace("flags", "LockIndex\": 0, \"Flags")
            .into(),
        clean.replace("eHl6", "eHl6\\r\\n").replace("\"\"", "null").into(),
    ];
    for (n, form) in forms.iter().enumerate() {
        let (code, text) = run(&agent, &format!("kv import -prefix=p{n}"), "keys.json", form);
        assert_eq!((code, text), (Some(0), format!("Imported: p{n}/a\nImported: p{n}/s/i/\n")));
        let row = &json(&agent, &format!("/v1/kv/p{n}/a"))[0];
        assert_eq!((&row["Value"], &row["Flags"]), (&"eHl6eA==".into(), &3.into()), "{n}");
    }
    let (code, _) = run(&agent, "kv import", "keys.json", clean.replace("\"\"", "\"!\""));
    assert_eq!((code, agent.get("/v1/kv/a").status), (Some(1), 404));
}
