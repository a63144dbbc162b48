//! The local views of client agents: lookups without a call, and without servers.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{env, thread};

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, binary, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::dns::{answer_count, question, rcode};
use tribune_tests::secure::{self, Founder};

const SERVFAIL: u8 = 2;
const NXDOMAIN: u8 = 3;

/// Starts a client agent that notices failures soon.
fn client(name: &str, server: &Agent, binary: &Path) -> Agent {
    let mut client = secure::prepare(name, &[&format!("-retry-join={}", server.lan)]);
    binary.clone_into(&mut client.binary);
    client.spawn();
    client.wait_until_ready();
    client
}

fn register(agent: &Agent, last: u8, token: &str) {
    let body = format!(r#"{{"Name":"web","Address":"10.0.0.{last}"}}"#);
    assert_eq!(agent.put(&format!("/v1/agent/service/register?token={token}"), body).status, 200);
}

/// The response code, and the number of addresses.
fn resolve(agent: &Agent, name: &str) -> (u8, u16) {
    let answer = agent.dns(&question(&format!("{name}.consul")));
    (rcode(&answer), answer_count(&answer))
}

fn gauge(agent: &Agent, name: &str, token: &str) -> f64 {
    let metrics: Value =
        agent.get(&format!("/v1/agent/metrics?token={token}")).text().parse().unwrap();
    let mut gauges = metrics["Gauges"].as_array().unwrap().iter();
    gauges.find(|it| it["Name"].as_str().unwrap().ends_with(name)).unwrap()["Value"]
        .as_f64()
        .unwrap()
}

/// Kills the only server, and then the second of three client agents. `token` may do everything.
/// `TRIBUNE_OUTAGE_SECONDS` makes the outage longer.
fn outlive(server: &mut Agent, [first, mut second, _witness]: [Agent; 3], token: &str) {
    register(&first, 1, token);
    register(&second, 2, token);
    let [health, key] = ["health/service/web?passing&cached", "kv/colour?stale&raw"]
        .map(|it| format!("/v1/{it}&token={token}"));
    first.put(&format!("/v1/kv/colour?token={token}"), "blue");
    eventually("both instances resolve", || resolve(&first, "web.service") == (0, 2));
    assert_eq!(resolve(&first, "c2.node"), (0, 1));
    assert_eq!(resolve(&first, "db.service"), (NXDOMAIN, 0));
    assert_eq!(first.get(&key).text(), "blue");
    assert_eq!(first.get(&health).status, 200);
    assert_eq!(first.get(&health).header("x-cache"), Some("HIT"));
    assert_eq!(gauge(server, "views.subscribers", token), 1.0);
    assert_eq!(gauge(&first, "views.age", token), 0.0);
    // Gossip cannot report the failure of a member whose arrival it has not yet told.
    eventually("the agents know each other", || {
        let members = first.get(&format!("/v1/agent/members?token={token}"));
        [r#""c2""#, r#""c3""#].iter().all(|it| members.text().contains(it))
    });

    server.kill();
    eventually("the agent notices", || {
        first.get(&health).header("x-consul-knownleader") == Some("false")
    });
    second.kill();
    let seconds = env::var("TRIBUNE_OUTAGE_SECONDS").map_or(0, |it| it.parse().unwrap());
    let end = Instant::now() + Duration::from_secs(seconds);
    let look_up = || {
        let ((code, count), listed) = (resolve(&first, "web.service"), first.get(&health));
        assert!(code == 0 && count != 0 && listed.status == 200, "{code} {count} {listed:?}");
        assert_eq!(first.get(&key).text(), "blue");
        count == 1 && !listed.text().contains("10.0.0.2")
    };
    eventually("the dead machine leaves the answers", look_up);
    while Instant::now() < end {
        assert!(look_up());
        thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(resolve(&first, "c1.node").0, SERVFAIL);
    assert_eq!(resolve(&first, "db.service").0, SERVFAIL);
    assert_eq!(resolve(&first, "c2.node"), (0, 1));
    assert!(first.get(&key).header("age").is_some());
    assert!(0.0 < gauge(&first, "views.age", token));
    let diagnosis = first.cli(&["operator", "diagnose", "-token", token]).stdout;
    assert!(String::from_utf8(diagnosis).unwrap().contains("views_outdated"));

    server.spawn();
    eventually("the agent resumes", || resolve(&first, "db.service").0 == NXDOMAIN);
    eventually("the server writes", || {
        server.put(&format!("/v1/kv/colour?token={token}"), "red").status == 200
    });
    eventually("the view follows", || first.get(&key).text() == "red");
}

#[test]
#[ignore = "use .ci/run processes"]
fn known_names_resolve_without_servers() {
    let mut server = Agent::durable();
    let clients = ["c1", "c2", "c3"].map(|it| client(it, &server, binary()));
    outlive(&mut server, clients, "");
}

#[test]
#[ignore = "use .ci/run processes"]
fn known_names_resolve_without_the_servers_of_a_secure_cluster() {
    let mut founder = Founder::start();
    let clients = ["c1", "c2", "c3"].map(|it| founder.join_client(it));
    let reader = r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;
    let body = format!(r#"{{"Token":"{}"}}"#, founder.new_token(reader));
    let path = format!("/v1/agent/token/dns?token={}", founder.token);
    assert_eq!(clients[0].put(&path, body).status, 200);
    outlive(&mut founder.server, clients, &founder.token);
}

#[test]
#[ignore = "needs curl: use .ci/run processes"]
fn an_alias_leads_to_other_services_and_cache_control_limits_a_view() {
    let mut server = Agent::durable();
    let client = client("c1", &server, binary());
    register(&client, 1, "");
    client.put("/v1/agent/service/register", r#"{"Name":"www","Address":"web.service.consul"}"#);
    eventually("the alias is followed", || resolve(&client, "www.service") == (0, 2));
    let cached = |header: &str| {
        let url = format!("http://{}/v1/health/service/db?cached", client.http);
        let mut curl = clean_command("curl");
        String::from_utf8(curl.args(["-si", "-H", header, &url]).output().unwrap().stdout).unwrap()
    };
    let is_hit = |header| cached(header).contains("X-Cache: HIT");
    let headers =
        ["Cache-Control:", "Cache-Control: max-age=600", "Cache-Control: must-revalidate"];
    assert_eq!(headers.map(is_hit), [false, true, false]);

    server.kill();
    eventually("the agent notices", || 0.0 < client.gauge("views.age"));
    assert_eq!(resolve(&client, "www.service"), (0, 2));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_client_agent_says_all_that_it_knows_without_the_servers_of_a_secure_datacenter() {
    let mut all = Datacenter::start(Mode::Secure);
    let (client, token) = (&all.client, all.client.token.clone().unwrap());
    register(client, 1, &token);
    let other = r#"{"Node":"x","Address":"10.0.0.9","Service":{"Service":"db"}}"#;
    assert_eq!(client.put("/v1/catalog/register", other).status, 200);
    assert_eq!(
        client.call("POST", "/v1/query", br#"{"Name":"pq","Service":{"Service":"db"}}"#).status,
        200
    );
    let rules = r#"service "db" { policy = "read" } node "x" { policy = "read" }
                   key "a/db" { policy = "read" }"#;
    assert_eq!(client.put("/v1/kv/a/db", "").status, 200);
    client.put("/v1/acl/policy", json!({ "Name": "narrow", "Rules": rules }).to_string());
    let narrow =
        client.put("/v1/acl/token", r#"{"Policies":[{"Name":"narrow"}]}"#).json()["SecretID"]
            .clone();
    let cached = ["health/service/db", "catalog/services", "query/pq/execute", "kv/a/"]
        .map(|it| format!("/v1/{it}?keys&cached&token={}", narrow.as_str().unwrap()));
    // More unknown names than there are places for views.
    (0..2_200).for_each(|it| assert_eq!(resolve(client, &format!("no{it}.service")).0, NXDOMAIN));
    let says_all = |client: &Agent| {
        for name in ["db.service", "web.service", "pq.query"] {
            assert_eq!(resolve(client, name), (0, 1), "{name}");
        }
        for target in &cached {
            let response = Agent::call_at(client.http, "GET", target, b"").unwrap();
            assert!(
                response.status == 200
                    && [r#""db""#, r#""a/db""#].iter().any(|it| response.text().contains(it)),
                "{target}: {response:?}"
            );
        }
    };
    says_all(client);
    let forbidden = cached[3].replace("a/?keys&", "b?");
    assert_eq!(Agent::call_at(client.http, "GET", &forbidden, b"").unwrap().status, 403);
    // This query is asked only over TCP, and its answer does not fit into a datagram.
    let instance = |n| {
        let service =
            json!({ "ID": format!("m{n}"), "Service": "many", "Address": format!("10.1.0.{n}") });
        json!({ "Service": { "Verb": "set", "Node": "x", "Service": service } })
    };
    assert_eq!(
        client.put("/v1/txn", Value::from_iter((0..50).map(instance)).to_string()).status,
        200
    );
    client.call("POST", "/v1/query", br#"{"Name":"many","Service":{"Service":"many"}}"#);
    let many = question("many.query.consul");
    eventually("all instances are known", || answer_count(&client.dns_tcp(&many)) == 50);

    all.servers.iter_mut().for_each(Agent::kill);
    let client = &all.client;
    eventually("the agent notices", || 0.0 < client.gauge("views.age"));
    says_all(client);
    for target in &cached {
        let response = Agent::call_at(client.http, "GET", target, b"").unwrap();
        assert_eq!(response.header("x-consul-knownleader"), Some("false"), "{target}");
    }
    let spelled = question("PQ.Query.consul");
    assert_eq!(client.dns(&spelled)[12..spelled.len()], spelled[12..]);
    assert_eq!(answer_count(&client.dns_tcp(&spelled)), 1);
    let shortened = client.dns(&many);
    assert!(shortened.len() <= 512 && 3 <= answer_count(&shortened), "{shortened:?}");
    assert_eq!(resolve(client, "unknown.query").0, SERVFAIL);
    assert_eq!(client.put("/v1/agent/service/deregister/web", "").status, 200);
    assert_eq!(resolve(client, "web.service"), (NXDOMAIN, 0));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_repeated_answer_follows_the_own_services_and_checks_of_the_agent() {
    let mut all = Datacenter::start(Mode::Secure);
    let (client, servers) = (&all.client, &mut all.cluster.servers);
    let put = |path: &str, body: Value| assert_eq!(client.put(path, body.to_string()).status, 200);
    put("/v1/agent/token/dns", json!({ "Token": client.token }));
    // All instances of the agent have the same address.
    for (id, name, port) in [("a", "web", 1), ("b", "web", 2), ("c", "db", 3)] {
        let check = json!({ "CheckID": id, "TTL": "1h", "Status": "passing" });
        let service = json!({ "ID": id, "Name": name, "Port": port, "Check": check });
        put("/v1/agent/service/register", service);
    }
    let other = json!({ "Node": "x", "Address": "10.0.0.9", "Service": { "Service": "web" } });
    put("/v1/catalog/register", other);
    for name in ["web", "db"] {
        let query =
            json!({ "Name": name, "Service": { "Service": name, "IgnoreCheckIDs": ["c"] } });
        assert_eq!(client.call("POST", "/v1/query", query.to_string().as_bytes()).status, 200);
    }
    let hosts = hosts_of("web.query.consul");
    // The addresses, the SRV records and the rows of `web`, and the answer for `db`.
    let counts = || {
        let rows = client.get("/v1/query/web/execute?cached").json()["Nodes"].take();
        let (addresses, hosts) =
            (resolve(client, "web.query").1, answer_count(&client.dns(&hosts)));
        (addresses, hosts, rows.as_array().map_or(0, Vec::len), resolve(client, "db.query"))
    };
    eventually("all instances are known", || counts() == (2, 3, 3, (0, 1)));
    servers.iter_mut().for_each(Agent::kill);
    eventually("the cached answer is no longer fresh", || {
        client.get("/v1/query/web/execute?cached").header("x-consul-knownleader") == Some("false")
    });
    for (change, want) in [
        ("check/fail/a", (2, 2, 2, (0, 1))),
        ("service/deregister/b", (1, 1, 1, (0, 1))),
        ("check/pass/a", (2, 2, 2, (0, 1))),
        ("check/fail/c", (2, 2, 2, (0, 1))),
        ("maintenance?enable=true", (1, 1, 1, (SERVFAIL, 0))),
    ] {
        assert_eq!(client.put(&format!("/v1/agent/{change}"), "").status, 200);
        assert_eq!(counts(), want, "{change}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn repeated_aliases_checks_and_nodes_follow_the_agent_too() {
    let mut server = Agent::durable();
    let client = &client("c1", &server, binary());
    let put = |path: &str, body: Value| assert_eq!(client.put(path, body.to_string()).status, 200);
    let check = |name| json!({ "CheckID": name, "Name": name, "TTL": "1h", "Status": "passing" });
    put("/v1/agent/service/register", json!({ "Name": "web", "Check": check("alive") }));
    put("/v1/agent/service/register", json!({ "Name": "www", "Address": "web.service.consul" }));
    put("/v1/agent/check/register", check("disk"));
    client.call("POST", "/v1/query", br#"{"Name":"www","Service":{"Service":"www"}}"#);
    let lists = [
        ("health/node/c1?", r#""critical""#),
        ("health/state/passing?", r#""CheckID""#),
        ("catalog/node/c1?pretty&", r#""Service":"#),
        ("catalog/node-services/c1?", r#""Service":"#),
    ];
    let get = |list| client.get(&format!("/v1/{list}cached"));
    let count = |(list, text)| get(list).json().to_string().matches(text).count();
    let counts = || (resolve(client, "www.query"), lists.map(count));
    eventually("all is known", || counts() == ((0, 2), [0, 4, 2, 2]));
    server.kill();
    eventually("no answer is fresh", || {
        lists.iter().all(|it| get(it.0).header("x-consul-knownleader") == Some("false"))
    });
    for (change, want) in [
        ("check/fail/alive", [1, 3, 2, 2]),
        ("check/fail/disk", [2, 2, 2, 2]),
        ("service/deregister/web", [1, 2, 1, 1]),
    ] {
        assert_eq!(client.put(&format!("/v1/agent/{change}"), "").status, 200);
        assert_eq!(counts(), ((SERVFAIL, 0), want), "{change}");
    }
}

/// A question for SRV records.
fn hosts_of(name: &str) -> Vec<u8> {
    let mut packet = question(name);
    *packet.iter_mut().nth_back(2).unwrap() = 33;
    packet
}

#[test]
#[ignore = "use .ci/run processes"]
fn what_the_servers_have_refused_or_reported_gone_does_not_return_in_an_outage() {
    let mut all = Datacenter::start(Mode::Secure);
    let (client, servers) = (&all.client, &mut all.cluster.servers);
    let put = |path: &str, body: Value| client.put(path, body.to_string()).json();
    for (node, name) in [(1, "web"), (2, "web"), (3, "db")] {
        let (address, service) = (format!("10.0.0.{node}"), json!({ "Service": name }));
        put(
            "/v1/catalog/register",
            json!({ "Node": address, "Address": address, "Service": service }),
        );
        let query = json!({ "Name": name, "Service": service });
        client.call("POST", "/v1/query", query.to_string().as_bytes());
    }
    let token = put("/v1/acl/token", json!({ "Policies": [{ "Name": "global-management" }] }));
    let with_token = |target: &str| {
        let target = format!("/v1/{target}&token={}", token["SecretID"].as_str().unwrap());
        Agent::call_at(client.http, "GET", &target, b"").unwrap().status
    };
    let answers = || {
        let packets = [question("web.query.consul"), hosts_of("db.query.dc1.consul")];
        let listed = client.get("/v1/query/db/execute?cached").text().contains("10.0.0.3");
        (
            packets.map(|it| answer_count(&client.dns_tcp(&it))),
            listed,
            with_token("catalog/nodes?cached"),
        )
    };
    eventually("all is known", || answers() == ([2, 1], true, 200));

    client.call("DELETE", &format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap()), b"");
    for node in ["10.0.0.2", "10.0.0.3"] {
        put("/v1/catalog/deregister", json!({ "Node": node }));
    }
    eventually("other requests show the changes", || {
        [resolve(client, "web.query"), resolve(client, "db.query")] == [(0, 1), (NXDOMAIN, 0)]
            && client.get("/v1/query/db/execute").json()["Nodes"] == json!([])
            && with_token("kv/a?") == 403
    });
    servers.iter_mut().for_each(Agent::kill);
    assert_eq!(answers(), ([1, 0], false, 500));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_prepared_query_follows_the_agent_while_its_server_has_no_leader() {
    let mut all = Datacenter::start(Mode::Secure);
    let survivor = all.server_of_client();
    let (client, servers) = (&all.client, &mut all.cluster.servers);
    let register = |id: u8, port: u16, tag: &str| {
        let check = json!({ "CheckID": id.to_string(), "TTL": "1h", "Status": "passing" });
        let mut service = json!({ "Name": "web", "Port": port, "Tags": [tag], "Check": check });
        (service["ID"], service["Address"]) =
            (id.to_string().into(), format!("10.0.0.{id}").into());
        assert_eq!(client.put("/v1/agent/service/register", service.to_string()).status, 200);
    };
    (1..=4).for_each(|it| register(it, 80, "live"));
    client.put("/v1/agent/service/register", r#"{"Name":"www","Address":"web.query.consul"}"#);
    client.call(
        "POST",
        "/v1/query",
        br#"{"Name":"web","Service":{"Service":"web","Tags":["live"]}}"#,
    );
    let answers = || {
        let packets = [
            question("web.query.consul"),
            hosts_of("web.query.consul"),
            question("www.service.consul"),
        ];
        let rows = client.get("/v1/query/web/execute?cached").json()["Nodes"].take();
        let ports =
            rows.as_array().into_iter().flatten().filter_map(|it| it["Service"]["Port"].as_u64());
        (packets.map(|it| answer_count(&client.dns_tcp(&it))), ports.sum::<u64>())
    };
    eventually("all instances are known", || answers() == ([4, 4, 5], 4 * 80));
    (0..3).filter(|it| *it != survivor).for_each(|it| servers[it].kill());
    assert_eq!(client.put("/v1/agent/check/fail/1", "").status, 200);
    register(2, 80, "drained");
    register(3, 81, "live");
    eventually("the answers follow", || answers() == ([2, 1, 3], 81 + 80));
    servers[survivor].kill();
    assert_eq!(answers(), ([2, 1, 3], 81 + 80));
}

#[test]
#[ignore = "use .ci/run processes"]
fn rendered_answers_count_for_the_size_of_the_views() {
    let server = Agent::durable();
    let join = format!("-retry-join={}", server.lan);
    let client = Agent::start_as(
        "c1",
        &["-bind=127.0.0.1", &join, "-hcl=limits { views_max_size = 1000000 }"],
    );
    let meta: Value = (0..32).map(|it| (format!("m{it}"), "x".repeat(500))).collect();
    for n in 0..80 {
        let service = json!({ "ID": n.to_string(), "Service": format!("s{}", n % 8) });
        let node = json!({ "Node": "big", "Address": "::1", "NodeMeta": meta, "Service": service });
        assert_eq!(server.put("/v1/catalog/register", node.to_string()).status, 200);
    }
    for n in 0..16 {
        let listed = client.get(&format!("/v1/health/service/s{}?stale&passing={}", n % 8, n < 8));
        assert!(160_000 < listed.body.len() && client.gauge("views.bytes") <= 1e6);
    }
    assert_eq!(client.gauge("views.count"), 8.0);
}

#[test]
#[ignore = "needs an earlier release: use tests/check-release upgrades"]
fn agents_of_both_releases_look_up_at_servers_of_the_other_one() {
    let old = env::var("TRIBUNE_OLD_BINARY").unwrap();
    for (of_server, of_client) in [(Path::new(&old), binary()), (binary(), Path::new(&old))] {
        let mut server = Agent::prepare(&["-server", "-bootstrap-expect=1", "-bind=127.0.0.1"]);
        of_server.clone_into(&mut server.binary);
        server.spawn();
        server.wait_until_ready();
        let client = client("c1", &server, of_client);
        for last in [1, 2] {
            register(&client, last, "");
            eventually("the name resolves", || resolve(&client, "web.service") == (0, 1));
            for mode in ["stale", "cached", "consistent"] {
                let path = format!("/v1/health/service/web?{mode}");
                eventually(&path, || client.get(&path).text().contains(&format!("10.0.0.{last}")));
            }
        }
    }
}
