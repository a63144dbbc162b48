//! Short sequences on which Tribune has differed from Consul, through the client agent of a secure datacenter.
//! `tests/differential` searches for such sequences.

use std::ffi::OsStr;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::os::unix::ffi::OsStrExt as _;

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::dns;

const A: &str = "aaaaaaaa-0000-4000-8000-000000000000";
const B: &str = "bbbbbbbb-0000-4000-8000-000000000000";

pub(crate) const SESSION_CHECK: &str = r#"{"Node":"monitor","Address":"10.0.0.9",
    "Check":{"CheckID":"alive","Type":"session","Definition":{"SessionName":"esm"}}}"#;

fn start() -> Datacenter {
    let all = Datacenter::start(Mode::Secure);
    all.put_client_at_follower();
    all
}

/// Sends a write that must succeed.
#[track_caller]
fn write(agent: &Agent, path: &str, body: impl ToString) -> Value {
    let response = agent.put(&format!("/v1/{path}"), body.to_string());
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    response.json()
}

/// Registers these fields on a node.
#[track_caller]
fn register(agent: &Agent, node: &str, mut fields: Value) {
    (fields["Node"], fields["Address"]) = (node.into(), "10.0.0.1".into());
    write(agent, "catalog/register", fields);
}

/// One field of each row at a path.
fn column(agent: &Agent, path: &str, field: &str) -> Value {
    let rows = agent.get(&format!("/v1/{path}")).json();
    rows.as_array().unwrap().iter().map(|it| it[field].clone()).collect()
}

fn create_session(agent: &Agent, session: &Value) -> String {
    write(agent, "session/create", session)["ID"].as_str().unwrap().to_owned()
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_transaction_deletes_the_rows_that_it_names() {
    let client = &start().client;
    let rows = json!({ "ID": A, "Service": { "Service": "db" }, "Check": { "Name": "c1" } });
    register(client, "x1", rows);
    register(client, "x2", json!({ "ID": B }));
    let operations = json!([
        { "Node": { "Verb": "delete", "Node": { "Node": "x2", "ID": A } } },
        { "Service": { "Verb": "delete", "Node": "x1", "Service": { "Service": "db" } } },
        { "Check": { "Verb": "delete", "Check": { "Node": "x1", "Name": "c1" } } },
    ]);
    write(client, "txn", operations);
    assert_eq!(client.get("/v1/catalog/node/x2").json(), Value::Null);
    assert_eq!(client.get("/v1/catalog/node/x1").json()["Services"], json!({}));
    assert_eq!(column(client, "health/node/x1", "CheckID"), json!([]));
}

/// Changes the tag of a service, and then its check if that is as it was before the transaction.
pub(crate) fn change_service_and_check(agent: &Agent, tag: &str, verb: &str) -> u16 {
    let check = |index: &Value| json!({ "Node": "x1", "CheckID": "c1", "ServiceID": "db", "ModifyIndex": index });
    if agent.get("/v1/catalog/node/x1?consistent").json().is_null() {
        register(agent, "x1", json!({ "Service": { "Service": "db" }, "Check": check(&0.into()) }));
    }
    let index = &column(agent, "health/node/x1?consistent", "ModifyIndex")[0];
    let service = json!({ "ID": "db", "Service": "db", "Tags": [tag] });
    let operations = json!([
        { "Service": { "Verb": "set", "Node": "x1", "Service": service } },
        { "Check": { "Verb": verb, "Check": check(index) } },
    ]);
    agent.put("/v1/txn", operations.to_string()).status
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_transaction_changes_a_service_and_has_a_condition_on_its_check() {
    let client = &start().client;
    assert_eq!(change_service_and_check(client, "v1", "cas"), 200);
    assert_eq!(column(client, "health/node/x1", "ServiceTags"), json!([["v1"]]));
    assert_eq!(change_service_and_check(client, "v2", "delete-cas"), 200);
    assert_eq!(column(client, "health/node/x1", "CheckID"), json!([]));
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_catalog_takes_ids_in_any_case_and_an_agent_keeps_them_apart() {
    let client = &start().client;
    for (id, port, check, status) in
        [("Web-1", 80, "C1", "critical"), ("web-1", 81, "c1", "passing")]
    {
        let service = json!({ "ID": id, "Service": "web", "Port": port });
        let check = json!({ "Name": check, "ServiceID": id, "Status": status });
        register(client, "x1", json!({ "Service": service, "Check": check }));
    }
    assert_eq!(column(client, "catalog/service/web", "ServicePort"), json!([81]));
    assert_eq!(column(client, "health/node/x1", "Status"), json!(["passing"]));
    let read = json!([{ "Check": { "Verb": "get", "Check": { "Node": "x1", "CheckID": "c1" } } }]);
    assert_eq!(write(client, "txn", read)["Results"][0]["Check"]["CheckID"], "C1");
    write(client, "catalog/deregister", json!({ "Node": "x1", "ServiceID": "WEB-1" }));
    assert_eq!(column(client, "catalog/service/web", "ServicePort"), json!([]));

    for id in ["Db", "db"] {
        client.put("/v1/agent/service/register", json!({ "ID": id, "Name": "db" }).to_string());
    }
    eventually("the catalog has both", || {
        column(client, "catalog/service/db", "ServiceID") == json!(["Db", "db"])
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_registration_that_skips_its_node_ignores_the_id_and_needs_no_permission_for_the_node() {
    let client = &start().client;
    let alive = json!({ "Name": "serfHealth", "Status": "passing" });
    register(client, "x1", json!({ "ID": A, "Check": alive }));
    register(client, "x2", json!({ "Check": { "Name": "serfHealth" } }));
    register(client, "x2", json!({ "ID": A, "SkipNodeUpdate": true }));
    let token =
        write(client, "acl/token", json!({ "ServiceIdentities": [{ "ServiceName": "web" }] }));
    let path = format!("catalog/register?token={}", token["SecretID"].as_str().unwrap());
    let service = json!({ "Service": "web" });
    write(
        client,
        &path,
        json!({ "Node": "x1", "ID": B, "SkipNodeUpdate": true, "Service": service }),
    );
    assert_eq!(column(client, "catalog/service/web", "ID"), json!([A]));
}

#[test]
#[ignore = "use .ci/run processes"]
fn srv_records_have_each_tagged_address_and_each_named_port() {
    let agent = &Agent::dev();
    for number in [1, 2] {
        let tagged = json!({ "lan_ipv4": { "Address": format!("10.9.0.{number}"), "Port": 80 } });
        let ports = json!([{ "Name": "http", "Port": 80, "Default": true }, { "Name": format!("Admin{number}"), "Port": 9000 }]);
        let service = json!({ "ID": format!("db{number}"), "Service": "db", "Tags": ["v1"], "TaggedAddresses": tagged, "Ports": ports });
        register(agent, "x1", json!({ "Service": service }));
    }
    let cases = [
        ("", 2, 80),
        ("http.port.", 2, 80),
        ("admin2.port.", 1, 9000),
        ("v1.admin1.port.", 1, 9000),
    ];
    let ask = |labels| {
        let mut question = dns::question(&format!("{labels}db.service.consul"));
        let kind = question.len() - 3;
        question[kind] = 33;
        (agent.dns(&question), question.len())
    };
    for (labels, count, port) in cases {
        // The port follows a pointer, the fields of each record, the priority and the weight.
        let (answer, start) = ask(labels);
        let found = u16::from_be_bytes([answer[start + 16], answer[start + 17]]);
        assert_eq!((dns::answer_count(&answer), found), (count, port), "{labels}");
    }
    assert_eq!(["none.port.", "v2.http.port."].map(|it| dns::rcode(&ask(it).0)), [3, 3]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_session_without_checks_ends_with_its_node_unless_it_has_a_ttl() {
    let all = start();
    for (key, ttl) in [("plain", ""), ("timed", "1h")] {
        let id = create_session(&all.client, &json!({ "Checks": [], "TTL": ttl }));
        assert_eq!(write(&all.client, &format!("kv/locks/{key}?acquire={id}"), ""), true);
    }
    all.client.run(&["leave"]);
    let holders = || column(&all.servers[0], "kv/locks/?recurse", "Session");
    eventually("the lock is free", || holders()[0].is_null());
    assert!(holders()[1].is_string());
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_check_of_the_type_session_follows_its_session() {
    let client = &start().client;
    write(client, "catalog/register", SESSION_CHECK);
    expect_check_to_follow_its_session(client);
}

/// [`SESSION_CHECK`] is registered.
pub(crate) fn expect_check_to_follow_its_session(agent: &Agent) {
    let expect = |status: &str| {
        eventually(&format!("the check is {status}"), || {
            column(agent, "health/node/monitor", "Status") == json!([status])
        });
    };
    let session = |name| json!({ "Name": name, "Node": "monitor", "NodeChecks": ["alive"] });
    for _ in 0..2 {
        expect("critical");
        assert_ne!(agent.put("/v1/session/create", session("other").to_string()).status, 200);
        let id = create_session(agent, &session("esm"));
        expect("passing");
        create_session(agent, &session("dependent"));
        let successor = create_session(agent, &session("esm"));
        write(agent, &format!("session/destroy/{id}"), "");
        assert_eq!(column(agent, "health/node/monitor?consistent", "Status"), json!(["passing"]));
        write(agent, &format!("session/destroy/{successor}"), "");
        eventually("both have ended", || column(agent, "session/node/monitor", "ID") == json!([]));
    }
    expect("critical");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_client_that_closes_its_sending_side_gets_its_response() {
    let client = &start().client;
    let token = client.token.as_ref().unwrap();
    for (method, want) in [("PUT", "true"), ("GET", "value")].repeat(15) {
        let (mut stream, mut response) = (TcpStream::connect(client.http).unwrap(), String::new());
        let head =
            format!("{method} /v1/kv/a?raw&token={token} HTTP/1.1\r\nHost: x\r\nContent-Length: 5");
        write!(stream, "{head}\r\n\r\nvalue").unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.trim_end().ends_with(want), "{method}: {response}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn commands_keep_bytes_that_are_not_utf_8_or_refuse_them() {
    const GBK: &[u8] = b"\xd6\xf7\xbf\xe2";

    let agent = Agent::dev();
    for command in [&["kv", "put", "a"][..], &["kv", "delete"], &["lock", "a", "echo"]] {
        let output = agent.command(command).arg(OsStr::from_bytes(GBK)).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{command:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("is not UTF-8"), "{command:?}");
    }
    assert_eq!(agent.get("/v1/kv/a?keys").status, 404);
    agent.put("/v1/kv/a", GBK);
    for flag in ["-recurse", "-detailed"] {
        assert!(
            agent.cli(&["kv", "get", flag, "a"]).stdout.ends_with(&[GBK, b"\n"].concat()),
            "{flag}"
        );
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_agent_with_the_flag_join_waits_for_its_server() {
    let mut server = Agent::prepare(&["-server", "-bootstrap-expect=1", "-bind=127.0.0.1"]);
    let join = format!("-join={}", server.lan);
    let mut client = Agent::prepare_as("c1", &["-bind=127.0.0.1", &join]);
    client.spawn();
    client.expect_log("retry_in");
    server.spawn();
    client.wait_until_ready();
}

#[test]
#[ignore = "use .ci/run processes"]
fn commands_take_filters_and_describe_backups() {
    let agent = Agent::dev();
    register(&agent, "x1", json!({ "NodeMeta": { "env": "生产", "version": "1.20" } }));
    for filter in [r#"Meta.env == "\u751f\u4ea7""#, r#"Meta.version matches "^1\.\d+$""#] {
        let nodes = agent.run(&["watch", "-type=nodes", &format!("-filter={filter}")]);
        assert!(nodes.contains("x1") && !nodes.contains(r#""n1""#), "{filter}: {nodes}");
    }
    assert_eq!(agent.cli(&["members", "-filter=Name == other"]).status.code(), Some(2));

    for key in ["a/b/1", "a/b/2", "a1", "c"] {
        agent.put(&format!("/v1/kv/{key}"), "value");
    }
    let path = |name: &str| agent.dir().join(name).display().to_string();
    agent.run(&["snapshot", "save", "-append-filename=node,status,dc", &path("a.snap")]);
    let report = agent.run(&[
        "snapshot",
        "inspect",
        "-kvfilter=a",
        "-format=json",
        &path("a-dc1-n1-leader.snap"),
    ]);
    let folders =
        json!([{ "Name": "a/b", "Count": 2, "Sum": 20 }, { "Name": "a1", "Count": 1, "Sum": 7 }]);
    assert_eq!(serde_json::from_str::<Value>(&report).unwrap()["StatsKV"], folders);
}
