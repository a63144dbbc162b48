//! Requests whose cost would multiply, sent to agents with little memory.

use std::fs;
use std::net::SocketAddr;
use std::thread;

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, Response, eventually};
use tribune_tests::cluster::Cluster;

const MEMORY: u64 = 512 << 20;

#[test]
#[ignore = "use .ci/run processes"]
fn requests_without_a_token_do_not_end_a_secure_server() {
    let mut server = limited("n1", &["-server", "-secure", "-https-port=-1", "-ui"]);
    let file = server.data().join("management.token");
    let serves = |server: &Agent| {
        eventually("the server accepts writes", || {
            let token = fs::read_to_string(&file).unwrap_or_default();
            let path = format!("/v1/kv/a?token={}", token.trim());
            server.try_call("PUT", &path, b"").is_ok_and(|it| it.status == 200)
        });
    };
    serves(&server);

    let template = |name: usize, regexp: &str, variables| {
        let template = json!({ "Type": "name_prefix_match", "Regexp": regexp });
        let service = json!({ "Service": "${name.full}".repeat(variables) });
        let body = json!({ "Name": "a".repeat(name), "Template": template, "Service": service });
        server.call("POST", "/v1/query", body.to_string().as_bytes())
    };
    assert_exceeds(&template(100_000, "", 30_000), "limits.name_max_size");
    assert_exceeds(&template(1_000, "", 30_000), "65536 bytes");
    let groups = template(1, &"()".repeat(1_500), 1);
    assert!(groups.status == 400 && groups.text().contains("32 groups"), "{}", groups.text());

    let lists = format!("[{}[]]", "[[0]],".repeat(690_000));
    assert_exceeds(&server.put("/v1/catalog/register", lists), "limits.request_max_values");
    let checks = vec![json!({ "Name": "c" }); 10_000];
    let node = json!({ "Node": "n".repeat(2 << 20), "Address": "::1", "Checks": checks });
    assert_exceeds(&server.put("/v1/catalog/register", node.to_string()), "limits.name_max_size");
    let service = json!({ "Name": "a", "Token": "t".repeat(2 << 20), "Checks": checks });
    let response = server.put("/v1/agent/service/register", service.to_string());
    assert_exceeds(&response, "limits.copies_max_size");

    serves(&server);
    server.kill();
    server.spawn();
    serves(&server);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_cluster_refuses_requests_that_multiply_its_rows_and_serves_on() {
    let mut cluster = Cluster { servers: Vec::new() };
    for _ in 0..3 {
        // With the default timeouts, the large requests cause no election.
        let patient = "-hcl=performance { raft_multiplier = 5 }";
        let long_texts = "-hcl=limits { name_max_size = 16384 }";
        let n = cluster.prepare(&["-bootstrap-expect=3", "-ui", patient, long_texts]);
        cluster.servers[n].limit_memory(MEMORY);
        cluster.servers[n].spawn();
    }
    let mut client = limited("c1", &[&format!("-retry-join={}", cluster.servers[0].lan)]);
    cluster.wait_until_ready();
    client.wait_until_ready();

    let (leader, follower) =
        (&cluster.servers[cluster.leader()], &cluster.servers[cluster.follower()]);
    repeat_operations(leader, follower);
    for agent in [leader, &client] {
        multiply_tags_and_checks(agent);
    }
    repeat_a_node(leader);
    assert_eq!(client.put("/v1/agent/service/register", nested(60)).status, 200);
    assert_exceeds(&client.put("/v1/agent/service/register", nested(124)), "64 levels");

    cluster.wait_until_ready();
    client.wait_until_ready();
    cluster.servers.iter_mut().chain([&mut client]).for_each(Agent::kill);
    cluster.servers.iter_mut().chain([&mut client]).for_each(Agent::spawn);
    // Each server reads its long log, and then applies it.
    for server in &cluster.servers {
        eventually("the server listens", || {
            server.try_call("GET", "/v1/status/peers", b"").is_ok()
        });
    }
    cluster.wait_until_ready();
    client.wait_until_ready();
    assert_eq!(client.get("/v1/agent/service/nested").status, 200);
    assert_eq!(cluster.servers[0].get("/v1/kv/done").status, 404);
}

fn repeat_operations(leader: &Agent, follower: &Agent) {
    let operation = |verb: &str, key: &str| json!({ "KV": { "Verb": verb, "Key": key } });
    let http = leader.http;
    thread::scope(|scope| {
        for writer in 0..8 {
            scope.spawn(move || {
                for batch in 0..KEYS / 8 / 125 {
                    let set = |n| operation("set", &format!("t/{writer}/{batch}/{n}"));
                    let body = Value::from_iter((0..125).map(set)).to_string();
                    write(http, "/v1/txn", body.as_bytes());
                }
            });
        }
    });
    for n in 0..40 {
        write(http, &format!("/v1/kv/large/{n}"), &vec![0; 500_000]);
    }
    let transact = |agent: &Agent, prefix, count, last| {
        let mut operations = vec![operation("get-tree", prefix); count];
        operations.push(last);
        agent.put("/v1/txn", Value::from(operations).to_string())
    };
    for agent in [leader, follower] {
        assert_exceeds(
            &transact(agent, "t/", 127, operation("set", "done")),
            "limits.answer_max_size",
        );
    }
    let only_reads = transact(leader, "large/", 127, operation("get-tree", "large/"));
    assert_exceeds(&only_reads, "limits.answer_max_size");
    eventually("one tree has its results", || {
        let once = transact(follower, "t/0/", 1, operation("set", "once"));
        once.text().matches("\"Key\"").count() == KEYS / 8 + 1
    });
}

/// Reading this many keys 127 times gives an answer that is larger than [`MEMORY`].
const KEYS: usize = 48_000;

fn multiply_tags_and_checks(agent: &Agent) {
    let tags = |count| Value::from_iter((0..count).map(|it| format!("t{it}")));
    let register = |tags: Value, checks| {
        let checks = vec![json!({ "TTL": "1h" }); checks];
        let service = json!({ "Name": "wide", "Tags": tags, "Checks": checks });
        agent.put("/v1/agent/service/register", service.to_string())
    };
    assert_exceeds(&register(tags(10_000), 500), "limits.copies_max_size");
    assert_exceeds(&register(tags(50_000), 1_000), "limits.request_max_values");
    // The tags and the checks can also arrive one after the other.
    assert_eq!(register(tags(1), 20).status, 200);
    assert_exceeds(&register(tags(10_000), 0), "limits.copies_max_size");

    let in_catalog = |tags: Value, checks| {
        let checks = (0..checks).map(|it| json!({ "Name": format!("c{it}"), "ServiceID": "wide" }));
        let service = json!({ "Service": "wide", "Tags": tags });
        let checks = Value::from_iter(checks);
        let node =
            json!({ "Node": "external", "Address": "::1", "Service": service, "Checks": checks });
        agent.put("/v1/catalog/register", node.to_string())
    };
    assert_exceeds(&in_catalog(tags(10_000), 500), "limits.copies_max_size");
    eventually("a usual service is accepted", || in_catalog(tags(100), 500).status == 200);
    assert_exceeds(&in_catalog(tags(10_000), 0), "limits.copies_max_size");
}

/// Each instance in an answer contains its node.
fn repeat_a_node(server: &Agent) {
    let output = "<".repeat(3 << 20);
    let check = json!({ "Name": "c", "Status": "warning", "Output": output });
    let node = json!({ "Node": "big", "Address": "::1", "Check": check });
    write(server.http, "/v1/catalog/register", node.to_string().as_bytes());
    let instance = |n| {
        let service = json!({ "ID": format!("i{n}"), "Service": "many" });
        json!({ "Service": { "Verb": "set", "Node": "big", "Service": service } })
    };
    write(server.http, "/v1/txn", Value::from_iter((0..128).map(instance)).to_string().as_bytes());
    assert_exceeds(&server.get("/v1/health/service/many?near=big"), "limits.answer_max_size");
    assert_eq!(server.get("/ui/dc1/services/many").status, 200);
    // This list is too long for the cache.
    let two =
        server.get("/v1/health/service/many?cached&filter=Service.ID+matches+%60%5Ei%5B01%5D$%60");
    assert_eq!((two.status, two.header("x-cache")), (200, Some("MISS")));
    assert!(2 * 6 * output.len() < two.body.len());
    let search = server.get("/v1/health/node/big?filter=Output+matches+%60.%7B100%7Dx%60");
    assert_exceeds(&search, "limits.filter_max_steps");
}

/// A service whose `Proxy.Config` has this depth.
fn nested(depth: usize) -> String {
    let config = format!("{}1{}", r#"{"a":"#.repeat(depth), "}".repeat(depth));
    format!(r#"{{"Name":"nested","Proxy":{{"Config":{config}}}}}"#)
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_lower_limit_refuses_new_registrations_and_keeps_the_old_ones() {
    let mut server = Agent::durable();
    let service =
        |name: &str| json!({ "Name": name, "Tags": ["t".repeat(999)], "Check": { "TTL": "1h" } });
    assert_eq!(server.put("/v1/agent/service/register", service("old").to_string()).status, 200);
    server.kill();
    server.add_argument("-hcl=limits { copies_max_size = 500 }");
    server.spawn();
    server.wait_until_ready();
    let response = server.put("/v1/agent/service/register", service("new").to_string());
    assert_exceeds(&response, "more than 500 bytes. limits.copies_max_size sets the limit");
    assert_eq!(server.put("/v1/agent/check/pass/service:old", "").status, 200);
    eventually("the catalog has the new status", || {
        server.get("/v1/health/checks/old").text().contains("passing")
    });
}

/// Repeats a write until it succeeds, because a busy machine can cause an election.
fn write(http: SocketAddr, path: &str, body: &[u8]) {
    eventually(path, || Agent::call_at(http, "PUT", path, body).unwrap().status == 200);
}

fn limited(name: &str, flags: &[&str]) -> Agent {
    let mut agent = Agent::prepare_as(name, &[&["-bind=127.0.0.1"], flags].concat());
    agent.limit_memory(MEMORY);
    agent.spawn();
    agent
}

#[track_caller]
fn assert_exceeds(response: &Response, limit: &str) {
    assert!(
        response.status == 413 && response.text().contains(limit),
        "{}: {:.300}",
        response.status,
        response.text()
    );
}
