//! `tribune import` and `tribune config migrate`. The files in `import/` were recorded from the real systems.

mod bridge;
mod fleet;
mod newer;
mod ownership;
mod rebuilt;
mod servers;

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::process::{Command, Stdio};

use serde_json::Value;
use tribune_tests::agent::{Agent, binary, eventually, scratch, signal};
use tribune_tests::child::clean_command;

/// Has each kind of object, the management token `root`, an expired token and a legacy token.
const SNAPSHOT: &[u8] = include_bytes!("import/consul-1.8.7.snap");
/// The accessor and the secret of its token that may read `app/`.
const SHOP: [&str; 2] =
    ["aaaaaaaa-0000-4000-8000-000000000001", "bbbbbbbb-0000-4000-8000-000000000001"];

fn closed() -> Agent {
    let acl = r#"-hcl=acl { enabled = true, default_policy = "deny", tokens { initial_management = "root" } }"#;
    let mut agent = Agent::prepare(&["-dev", acl]);
    agent.spawn();
    eventually("the token", || {
        agent.try_call("GET", "/v1/acl/tokens?token=root", b"").is_ok_and(|it| it.status == 200)
    });
    agent
}

fn command(target: &Agent, flags: &str) -> Command {
    let mut command = clean_command(binary());
    command.arg("import").args(flags.split(' ')).current_dir(target.dir());
    command.env("CONSUL_HTTP_ADDR", target.http.to_string()).env("CONSUL_HTTP_TOKEN", "root");
    command
}

/// Checks the exit code, and returns all output.
#[track_caller]
fn import(target: &Agent, flags: &str, code: i32) -> String {
    let output = command(target, flags).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

fn get(agent: &Agent, path: &str) -> Value {
    let separator = if path.contains('?') { '&' } else { '?' };
    agent.get(&format!("/v1/{path}{separator}token=root")).json()
}

fn value(agent: &Agent, key: &str) -> String {
    agent.get(&format!("/v1/kv/{key}?raw")).text().to_owned()
}

#[test]
#[ignore = "use .ci/run processes"]
fn all_kinds_are_copied_from_a_snapshot_and_from_a_running_cluster() {
    let (first, second) = (closed(), closed());
    fs::write(first.dir().join("old.snap"), SNAPSHOT).unwrap();
    let report = import(&first, "-snapshot=old.snap", 2);
    assert!(report.contains("legacy token") && report.contains("it has expired"), "{report}");
    let again = import(&first, "-snapshot=old.snap", 2);
    assert_eq!(again.matches("Failed, because").count(), 1, "{again}");
    // The source does not get the target's token.
    assert!(import(&second, &format!("-consul={}", first.http), 1).contains("403"));
    let flags = format!("-consul={} -source-token=root -prune -verbose", first.http);
    import(&second, &flags, 0);
    for (path, field, want) in [
        ("kv/app/colour", "/0/Flags", "18446744073709551615"),
        ("kv/app/binary", "/0/Value", "AP/+"),
        ("health/service/db", "/0/Service/Port", "5432"),
        ("health/checks/db", "/0/Definition/Timeout", "1.5s"),
        ("query", "/0/Token", SHOP[1]),
        ("config/proxy-defaults/global", "/Config/a", "0"),
        ("config/service-splitter/db", "/Splits/0/Weight", "33.3"),
        ("connect/intentions", "/0/SourceName", "web"),
        ("acl/binding-rules", "/0/AuthMethod", "ci"),
        ("catalog/node/old", "", "null"),
    ] {
        assert_eq!(
            get(&second, path).pointer(field).unwrap().to_string().trim_matches('"'),
            want,
            "{path}"
        );
    }
    let as_shop = |key| second.get(&format!("/v1/kv/{key}?token={}", SHOP[1])).status;
    assert_eq!(["app/colour", "lock"].map(as_shop), [200, 403]);

    first.put("/v1/catalog/deregister?token=root", r#"{"Node":"rds"}"#);
    first.put(
        "/v1/config?token=root",
        r#"{"Kind":"service-defaults","Name":"db","Protocol":"grpc"}"#,
    );
    for path in
        [&format!("acl/token/{}", SHOP[0]), "acl/auth-method/ci", "config/service-router/db"]
    {
        first.call("DELETE", &format!("/v1/{path}?token=root"), b"");
    }
    let report = import(&second, &flags, 0);
    assert_eq!(
        ["create ", "update ", "delete "].map(|it| report.matches(it).count()),
        [0, 1, 8],
        "{report}"
    );
    assert_eq!((as_shop("app/colour"), get(&second, "catalog/node/rds")), (403, Value::Null));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_copied_token_does_not_get_the_targets_own_policy_of_the_same_name() {
    let target = closed();
    target.put("/v1/acl/policy?token=root", r#"{"Name":"app","Rules":"acl = \"write\""}"#);
    fs::write(target.dir().join("old.snap"), SNAPSHOT).unwrap();
    assert!(import(&target, "-snapshot=old.snap", 2).contains("another one of its own"));
    assert_eq!(target.get(&format!("/v1/acl/tokens?token={}", SHOP[1])).status, 403);
    assert_eq!(get(&target, "acl/binding-rules").to_string(), "[]");
}

#[test]
#[ignore = "use .ci/run processes"]
fn nothing_is_written_from_a_damaged_snapshot_or_into_an_open_cluster() {
    let target = Agent::dev();
    for (len, want) in
        [(SNAPSHOT.len() / 2, "Error reading the snapshot"), (SNAPSHOT.len(), "access control")]
    {
        fs::write(target.dir().join("old.snap"), &SNAPSHOT[..len]).unwrap();
        assert!(import(&target, "-snapshot=old.snap", 1).contains(want));
        assert_eq!(value(&target, "app/colour"), "");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn following_mirrors_copies_and_keeps_the_targets_own_keys() {
    let (source, target) = (Agent::dev(), Agent::dev());
    let put =
        |agent: &Agent, key: &str, value: &str| _ = agent.put(&format!("/v1/kv/{key}"), value);
    let keys = ["both", "edited", "gone", "own", "same"];
    ["both", "edited", "gone", "same"].iter().for_each(|it| put(&source, it, "old"));
    [("both", "own"), ("own", "own"), ("same", "old")]
        .iter()
        .for_each(|it| put(&target, it.0, it.1));
    let flags = format!("-consul={}", source.http);
    import(&target, &format!("{flags} -dry-run"), 2);
    assert_eq!(value(&target, "gone"), "");
    import(&target, &flags, 2);
    put(&target, "edited", "own");
    for key in ["edited", "gone", "same"] {
        source.call("DELETE", &format!("/v1/kv/{key}"), b"");
    }
    import(&target, &flags, 2);
    assert_eq!(value(&target, "gone"), "old");

    let mut follower = command(&target, &format!("{flags} -follow -interval=1h"));
    let mut follower = follower.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    assert!(
        BufReader::new(follower.stderr.take().unwrap())
            .lines()
            .any(|it| it.unwrap().starts_with("Following"))
    );
    put(&source, "last", &"x".repeat(512 << 10));
    signal(&follower, "INT");
    assert_eq!(follower.wait().unwrap().code(), Some(2));
    assert_eq!(value(&target, "last").len(), 512 << 10);
    assert_eq!(keys.map(|it| value(&target, it)), ["own", "own", "", "own", "old"]);
    import(&target, &format!("{flags} -prune -overwrite"), 0);
    assert_eq!(keys.map(|it| value(&target, it)), ["old", "", "", "own", "old"]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn keys_that_the_source_hides_are_not_deleted() {
    let (source, target) = (closed(), Agent::dev());
    let policy = r#"{"Name": "app", "Rules": "key_prefix \"app/\" { policy = \"read\" }"}"#;
    let token = format!(r#"{{"SecretID": "{}", "Policies": [{{"Name": "app"}}]}}"#, SHOP[1]);
    for (path, body) in
        [("kv/app/a", "1"), ("kv/secret/c", "2"), ("acl/policy", policy), ("acl/token", &token)]
    {
        assert_eq!(source.put(&format!("/v1/{path}?token=root"), body).status, 200);
    }
    let flags = |token| format!("-consul={} -only=kv -prune -source-token={token}", source.http);
    assert!(!import(&target, &flags("root"), 0).contains("Warning"));
    let text = import(&target, &flags(SHOP[1]), 2);
    assert!(
        text.contains("hides some of kv")
            && text.contains("Warning")
            && !text.contains("is complete"),
        "{text}"
    );
    assert_eq!(value(&target, "secret/c"), "2");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_refused_key_does_not_stop_the_others() {
    let (source, target) =
        (Agent::dev(), Agent::start(&["-dev", "-hcl=limits { kv_max_value_size = 10 }"]));
    for (key, len) in [("a", 11), ("b", 512 << 10), ("c", 1)] {
        source.put(&format!("/v1/kv/{key}"), "x".repeat(len));
    }
    let report = import(&target, &format!("-consul={}", source.http), 2);
    assert!(report.contains("kv: 1 changed, 2 failed"), "{report}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_persistent_nodes_of_zookeeper_become_keys() {
    let (target, listener) = (Agent::dev(), TcpListener::bind("127.0.0.1:0").unwrap());
    let flags = format!(
        "-zookeeper={} -source-token=ann:secret -prefix=zk/",
        listener.local_addr().unwrap()
    );
    let server = std::thread::spawn(move || {
        let (mut stream, mut requests) = (listener.accept().unwrap().0, Vec::new());
        stream.write_all(include_bytes!("import/zookeeper.answers")).unwrap();
        stream.read_to_end(&mut requests).unwrap();
        requests
    });
    assert!(import(&target, &flags, 0).contains(r#"key "zk/app/leader""#));
    assert_eq!(server.join().unwrap(), include_bytes!("import/zookeeper.requests"));
    assert_eq!(["zk/app/colour", "zk/app/leader"].map(|it| value(&target, it)), ["blue", ""]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn config_migrate_lists_errors_and_differences_in_the_order_of_their_lines() {
    let dir = scratch();
    let text =
        "raft_protocol = 3\ndatacentre = \"a\"\ndata_dir = \"/nowhere\"\nbind_addr = \"127.0.0.1\"";
    fs::write(dir.join("a.hcl"), text).unwrap();
    let output = clean_command(binary())
        .args(["config", "migrate", "a.hcl"])
        .current_dir(&dir)
        .output()
        .unwrap();
    fs::remove_dir_all(dir).unwrap();
    let want = "a.hcl:1: raft_protocol has no effect: agents negotiate the versions of their protocols\n\
        a.hcl:2: error: invalid config key datacentre. Did you mean datacenter?\n\
        a.hcl:3: data_dir must be a new directory: Tribune cannot read Consul's files. \
        `tribune import` copies the data\n\
        Keys: 3, different: 2, errors: 1\n";
    assert_eq!((str::from_utf8(&output.stdout).unwrap(), output.status.code()), (want, Some(1)));
}
