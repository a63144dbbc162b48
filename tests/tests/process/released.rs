//! The data of each release opens, whole.
//!
//! An archive in `testdata/released` has the data directory of a server that was killed, with rows of every table
//! in a snapshot and in the log after it. `answers.json` in it has what that release answered last. The binary under
//! test must give the same answers, apart from new fields.

mod record;

use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use regex::bytes::Regex;
use serde_json::Value;
use tribune_tests::agent::{Agent, eventually, root};
use tribune_tests::child::clean_command;
use tribune_tests::dns::{addresses, question};

#[test]
fn the_data_directory_of_format_0_is_converted() {
    let mut server = unpack("e57c50d");
    // The remains of an attempt that a crash has ended.
    fs::create_dir_all(server.data().join("raft/converting/wal")).unwrap();
    fs::write(server.data().join("raft/converting/wal/0000000000000001.wal"), "torn").unwrap();
    for _ in 0..2 {
        start_and_compare(&mut server);
        server.kill();
    }
    assert_eq!(server.log().matches("is converted now").count(), 1, "{}", server.log());
    assert!(server.data().join("raft/format-0/wal").exists());
}

#[test]
fn the_data_directory_of_format_1_opens() {
    start_and_compare(&mut unpack("f699476"));
}

#[test]
fn the_data_directory_of_format_2_opens() {
    let mut server = unpack("format-2");
    let receipt = ("raft/snapshots", r"\x82\x00\x83\x01\x50.{16}\x86");
    let mark = ("raft/wal", r"log-marked.{0,80}\x83\x50.{17,25}\xf4");
    for (dir, bytes) in [receipt, mark] {
        let bytes = Regex::new(&format!("(?s-u){bytes}")).unwrap();
        let mut files = fs::read_dir(server.data().join(dir)).unwrap();
        assert!(files.any(|it| bytes.is_match(&fs::read(it.unwrap().path()).unwrap())), "{dir}");
    }
    start_and_compare(&mut server);
}

#[test]
fn the_data_directory_of_format_3_opens_with_the_sources_of_its_replicas() {
    start_with_rebuilt_source("format-3");
}

#[test]
fn the_data_and_the_backup_of_format_4_open() {
    start_with_rebuilt_source("format-4");
    let server = restore_and_compare("format-4");
    let check = &server.get("/v1/health/node/log-monitor").json()[0];
    assert_eq!(check["Definition"]["SessionName"], "log");
    assert_eq!(check["Status"], "critical", "a backup has no sessions");
}

#[test]
fn the_data_and_the_backup_of_format_5_open() {
    start_with_rebuilt_source("format-5");
    restore_and_compare("format-5");
}

/// The archive has the data directory of a client agent that was killed. Its last answer for a prepared query has expired.
#[test]
fn the_saved_cache_of_version_1_opens() {
    let settings = r#"-hcl=cache { persist = "all" max_age = "876000h" } dns_config { max_stale = "876000h" }"#;
    let mut client = Agent::prepare_as("c1", &["-bind=127.0.0.1", settings]);
    tar(&client, "-xzf", "cache-1", &[]);
    client.spawn();
    eventually("the agent listens", || client.try_call("GET", "/v1/agent/self", b"").is_ok());
    assert_eq!(client.get("/v1/kv/colour?stale&raw").text(), "blue", "{}", client.log());
    // The only instance is critical, and its service fails open.
    for name in ["web.service.consul", "far.node.consul"] {
        assert_eq!(addresses(&client.dns(&question(name))), [Ipv4Addr::new(10, 0, 0, 1)], "{name}");
    }
}

#[test]
fn the_data_and_the_backup_of_release_0_2_0_open() {
    start_with_rebuilt_source("ea0063a4");
    restore_and_compare("ea0063a4");
    let mut server = unpack("ea0063a4-secure");
    start_and_compare(&mut server);
    let history = call(&server, "GET", record::HISTORY_WITH_NAMES, "").to_string();
    assert_eq!(history.matches(crate::sign_on::USER).count(), 2, "{history}");
}

#[test]
fn the_data_and_the_backup_of_release_0_3_0_open() {
    start_with_rebuilt_source("80a5937c");
    restore_and_compare("80a5937c");
    start_and_compare(&mut unpack("80a5937c-secure"));
}

#[test]
fn the_data_and_the_backup_of_release_0_4_0_open() {
    start_with_rebuilt_source("7381764b");
    restore_and_compare("7381764b");
    start_and_compare(&mut unpack("7381764b-secure"));
}

/// A server pauses a replica only if it has read the id of the former source.
fn start_with_rebuilt_source(name: &str) {
    let mut server = unpack(name);
    let _rebuilt = start_source(&mut server);
    replicate(&mut server, "snapshot");
    replicate(&mut server, "log");
    start_and_compare(&mut server);
    eventually("both prefixes are paused", || {
        server.get("/v1/operator/kv/replication").text().matches("is paused").count() == 2
    });
}

/// Starts another datacenter, which the server joins.
fn start_source(server: &mut Agent) -> Agent {
    let source = Agent::start_server("s1", "source", &[]);
    server.add_argument(format!("-retry-join-wan={}", source.wan));
    source
}

/// Lets the server copy one more prefix from that datacenter.
fn replicate(server: &mut Agent, place: &str) {
    let setting = format!(
        r#"kv_replication {{ source_datacenter = "source" prefixes = ["copied/{place}"] }}"#
    );
    server.arguments.insert(1, format!("-hcl={setting}"));
}

#[test]
fn the_data_directory_of_a_secure_server_opens() {
    let mut server = unpack("f699476-secure");
    start_and_compare(&mut server);
    assert_eq!(server.get("/v1/kv/log/plain").status, 403);
    assert!(server.get("/v1/agent/self").status == 403, "{}", server.log());
    // The policy was stored when only its last rule counted.
    let denied = format!("/v1/kv/log/plain?token={}", record::SECRET);
    assert_eq!(server.put(&denied, "").status, 403);
    assert_eq!(server.put(&denied.replace("plain", "other"), "").status, 200);
    eventually("the policy is named", || {
        server.log().lines().any(|it| it.contains("repeats a name") && it.contains("log-repeated"))
    });
}

#[test]
fn the_data_and_the_backup_of_release_0_1_3_open() {
    start_and_compare(&mut unpack("1b9190da"));
    start_and_compare(&mut unpack("1b9190da-secure"));
    restore_and_compare("1b9190da");
}

#[test]
fn the_backup_of_format_1_is_restored() {
    restore_and_compare("f699476");
}

#[test]
fn the_backup_of_a_cluster_in_format_2_is_restored() {
    restore_and_compare("format-2");
}

fn restore_and_compare(name: &str) -> Agent {
    let (files, server) = (unpack(name), Agent::dev());
    let restored = server.put("/v1/snapshot", fs::read(files.dir().join("backup.snap")).unwrap());
    assert_eq!(restored.status, 200, "{}", restored.text());
    // A restore writes the rows anew, and leaves out sessions and the services of agents.
    let parts = ["/v1/kv", "/v1/health/service/", "/v1/query", "/v1/config", "/v1/connect"];
    let is_restored = |path: &str| parts.iter().any(|it| path.starts_with(it));
    let of_writes = ["CreateIndex", "ModifyIndex", "UpdatedAt", "Hash", "Session", "LockIndex"];
    compare(&server, &files, is_restored, &of_writes);
    server
}

fn start_and_compare(server: &mut Agent) {
    server.spawn();
    wait_until_ready(server);
    assert!(!server.log().contains("snapshot=0"), "the snapshot was not read: {}", server.log());
    compare(server, server, |_| true, &[]);
}

/// Compares the answers of `server` with those in the directory of `files`.
fn compare(server: &Agent, files: &Agent, is_wanted: impl Fn(&str) -> bool, ignored: &[&str]) {
    let answers = fs::read(files.dir().join("answers.json")).unwrap();
    let answers: Vec<(String, Value)> = serde_json::from_slice(&answers).unwrap();
    let mut found = Vec::new();
    let mut wanted = answers.iter().filter(|it| is_wanted(&it.0)).peekable();
    assert!(wanted.peek().is_some());
    for (path, before) in wanted {
        differences(path, before, &call(server, "GET", path, ""), ignored, &mut found);
    }
    assert!(found.is_empty(), "{found:#?}");
}

/// Collects the values in `before` that `now` lacks.
fn differences(at: &str, before: &Value, now: &Value, ignored: &[&str], found: &mut Vec<String>) {
    match (before, now) {
        (Value::Object(before), Value::Object(_)) => {
            for (name, it) in before.iter().filter(|it| !ignored.contains(&it.0.as_str())) {
                differences(&format!("{at}.{name}"), it, &now[name], ignored, found);
            }
        }
        (Value::Array(before), Value::Array(now)) if before.len() == now.len() => {
            for (n, (before, now)) in before.iter().zip(now).enumerate() {
                differences(&format!("{at}[{n}]"), before, now, ignored, found);
            }
        }
        _ if before == now => {}
        _ => found.push(format!("{at}: {before} has become {now}")),
    }
}

/// Sends a request that must succeed, with the management token if there is one.
fn call(server: &Agent, method: &str, path: &str, body: &str) -> Value {
    let response = server.call(method, &with_token(server, path), body.as_bytes());
    assert_eq!(response.status, 200, "{method} {path}: {}", response.text());
    serde_json::from_slice(&response.body).unwrap_or_default()
}

fn wait_until_ready(server: &mut Agent) {
    eventually("the server leads", || {
        server.assert_runs();
        let path = with_token(server, "/v1/kv/?keys&consistent");
        server.try_call("GET", &path, b"").is_ok_and(|it| matches!(it.status, 200 | 404))
    });
}

fn with_token(server: &Agent, path: &str) -> String {
    let token = fs::read_to_string(server.data().join("management.token")).unwrap_or_default();
    format!("{path}{}token={}", if path.contains('?') { '&' } else { '?' }, token.trim())
}

fn prepare(name: &str) -> Agent {
    let role: &[_] = if name.ends_with("secure") {
        &["-secure", "-https-port=-1"]
    } else {
        &["-bootstrap-expect=1"]
    };
    Agent::prepare(&[&["-server", "-bind=127.0.0.1"], role].concat())
}

fn unpack(name: &str) -> Agent {
    let server = prepare(name);
    tar(&server, "-xzf", name, &[]);
    server
}

fn tar(server: &Agent, operation: &str, name: &str, files: &[&str]) {
    let mut tar = clean_command("tar");
    tar.args(["--sparse", "--hole-detection=raw", "--owner=0", "--group=0", "--exclude=*.tmp"]);
    tar.arg(operation).arg(archive(name)).args(files);
    assert!(tar.current_dir(server.dir()).status().unwrap().success());
}

fn archive(name: &str) -> PathBuf {
    root().join(format!("tests/tests/process/testdata/released/{name}.tar.gz"))
}
