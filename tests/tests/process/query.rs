//! Tests of prepared queries over HTTP and DNS, with agents as processes.

use std::time::{Duration, Instant};

use serde_json::Value;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::cluster::Cluster;
use tribune_tests::dns;

fn json(agent: &Agent, path: &str) -> Value {
    let response = agent.get(path);
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    serde_json::from_slice(&response.body).unwrap()
}

/// Creates a query at `agent` and returns its id.
fn create(agent: &Agent, body: &str) -> String {
    let response = agent.call("POST", "/v1/query", body.as_bytes());
    assert_eq!(response.status, 200, "{}", response.text());
    let answer: Value = serde_json::from_slice(&response.body).unwrap();
    answer["ID"].as_str().unwrap().to_owned()
}

/// Returns the nodes in the result of a query at `agent`.
fn found(agent: &Agent, query: &str) -> Vec<String> {
    let answer = json(agent, &format!("/v1/query/{query}/execute"));
    let rows = answer["Nodes"].as_array().unwrap().iter();
    rows.map(|it| it["Node"]["Node"].as_str().unwrap().to_owned()).collect()
}

/// Returns the response code, the number of records and the time to live of the first one, as DNS at
/// `agent` answers.
fn resolved(agent: &Agent, name: &str) -> (u8, u16, Option<u32>) {
    let answer = agent.dns(&dns::question(name));
    (dns::rcode(&answer), dns::answer_count(&answer), dns::first_ttl(&answer))
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_query_is_answered_by_every_agent_over_http_and_dns() {
    let cluster = Cluster::start(3);
    let join = format!("-retry-join={}", cluster.servers[0].lan);
    let client = Agent::start_as("c1", &["-bind=127.0.0.1", &join]);
    for (agent, port) in [(&client, 80), (&cluster.servers[1], 81)] {
        let service = format!(r#"{{"Name":"web","Port":{port},"Tags":["t{port}"]}}"#);
        assert_eq!(agent.put("/v1/agent/service/register", &service).status, 200);
    }
    let id = create(
        &client,
        r#"{"Name":"db","Service":{"Service":"web","Tags":["!t81"]},"DNS":{"TTL":"9s"}}"#,
    );
    create(
        &cluster.servers[2],
        r#"{"Name":"by-","Template":{"Type":"name_prefix_match","Regexp":"^by-(.*)$"},
            "Service":{"Service":"${match(1)}","Near":"_agent"}}"#,
    );
    eventually("the catalog has both instances", || found(&client, "by-web").len() == 2);
    for agent in cluster.servers.iter().chain([&client]) {
        assert_eq!(found(agent, "db"), ["c1"]);
        assert_eq!(found(agent, &id), ["c1"]);
        assert_eq!(found(agent, "by-web").len(), 2);
        assert_eq!(agent.get("/v1/query/none/execute").status, 404);
        // DNS uses the state of the agent's server, which may lag behind.
        eventually("DNS finds the query", || resolved(agent, "db.query.consul").1 == 1);
        assert_eq!(resolved(agent, "db.query.consul"), (0, 1, Some(9)));
        eventually("DNS finds the template", || resolved(agent, "by-web.query.consul").1 == 1);
        assert_eq!(resolved(agent, "by-none.query.consul").0, 3);
    }
    assert_eq!(found(&client, "by-web")[0], "c1", "the queried agent is the nearest node");

    let maintenance = "/v1/agent/service/maintenance/web?enable=true";
    assert_eq!(client.put(maintenance, "").status, 200);
    eventually("the query finds no instance", || found(&cluster.servers[0], "db").is_empty());
    eventually("DNS finds no instance", || resolved(&client, "db.query.consul").0 == 3);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_query_is_kept_when_its_server_restarts() {
    let mut agent = Agent::durable();
    let kept = create(&agent, r#"{"Name":"kept","Service":{"Service":"consul"}}"#);
    let gone = create(&agent, r#"{"Name":"gone","Service":{"Service":"consul"}}"#);
    assert_eq!(agent.call("DELETE", &format!("/v1/query/{gone}"), b"").status, 200);
    let before = json(&agent, "/v1/query");
    agent.kill();
    agent.spawn();
    agent.wait_until_ready();
    assert_eq!(json(&agent, "/v1/query"), before);
    assert_eq!(before[0]["ID"], Value::from(kept));
    assert_eq!(before.as_array().unwrap().len(), 1);
    assert_eq!(found(&agent, "kept"), ["n1"]);
}

/// Returns the datacenter in which a query has found instances, the number of failovers, and the nodes.
fn found_where(agent: &Agent, query: &str) -> (String, u64, Vec<String>) {
    let answer = json(agent, &format!("/v1/query/{query}/execute"));
    let rows = answer["Nodes"].as_array().unwrap().iter();
    let nodes = rows.map(|it| it["Node"]["Node"].as_str().unwrap().to_owned()).collect();
    (
        answer["Datacenter"].as_str().unwrap().to_owned(),
        answer["Failovers"].as_u64().unwrap(),
        nodes,
    )
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_query_without_local_instances_fails_over_until_they_are_back() {
    let mut one = Agent::start_server("n1", "dc1", &[]);
    let join = format!("-retry-join={}", one.lan);
    let client = Agent::start_as("c1", &["-bind=127.0.0.1", &join]);
    let mut two = Agent::start_server("m1", "dc2", &[&format!("-retry-join-wan={}", one.wan)]);
    eventually("the datacenters are joined", || one.get("/v1/kv/none?dc=dc2").status == 404);

    for agent in [&client, &two] {
        let registered = agent.put("/v1/agent/service/register", r#"{"Name":"web","Port":80}"#);
        assert_eq!(registered.status, 200, "{}", registered.text());
    }
    create(
        &client,
        r#"{"Name":"pf","DNS":{"TTL":"4s"},
            "Service":{"Service":"web","Failover":{"NearestN":2,"Datacenters":["dc2","dc9"]}}}"#,
    );
    let here = || ("dc1".to_owned(), 0, vec!["c1".to_owned()]);
    let there = || ("dc2".to_owned(), 1, vec!["m1".to_owned()]);
    let maintenance = "/v1/agent/service/maintenance/web?enable=";
    for _ in 0..2 {
        eventually("the local instance is healthy", || found_where(&one, "pf") == here());
        for agent in [&one, &client] {
            assert_eq!(found_where(agent, "pf"), here());
        }
        assert_eq!(client.put(&format!("{maintenance}true"), "").status, 200);
        for agent in [&one, &client] {
            // The servers learn the distances to other datacenters by gossip, which takes a while.
            eventually("the query fails over", || found_where(agent, "pf") == there());
            assert_eq!(resolved(agent, "pf.query.consul"), (0, 1, Some(4)));
            assert_eq!(dns::rcode(&agent.dns_tcp(&dns::question("pf.query.consul"))), 0);
        }
        assert_eq!(client.put(&format!("{maintenance}false"), "").status, 200);
    }

    assert_eq!(client.put(&format!("{maintenance}true"), "").status, 200);
    eventually("the query fails over", || found_where(&one, "pf") == there());
    let cached = "/v1/query/pf/execute?cached";
    assert_eq!(client.get(cached).header("x-failover-datacenter"), Some("dc2"));
    assert_eq!(resolved(&client, "web.service.dc2.consul").1, 1);
    two.kill();
    // The client agent repeats its last answer.
    for (agent, rcode) in [(&one, 3), (&client, 0)] {
        let began = Instant::now();
        assert_eq!(found_where(agent, "pf"), ("dc1".to_owned(), 1, Vec::new()));
        assert_eq!(resolved(agent, "pf.query.consul").0, rcode);
        assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
    }
    let age = || -> u64 {
        let records =
            ["pf.query.consul", "web.service.dc2.consul"].map(|it| resolved(&client, it).1);
        let response = client.get(cached);
        assert!(
            response.text().contains(r#""m1""#) && records == [1; 2],
            "{records:?} {response:?}"
        );
        response.header("age").map_or(0, |it| it.parse().unwrap())
    };
    eventually("the servers' empty answers have arrived", || 6 <= age());
    one.kill();
    one.spawn();
    eventually("the server has forgotten the other datacenter", || {
        client.get("/v1/catalog/datacenters").text() == r#"["dc1"]"#
    });
    let before = age();
    eventually("its answers have arrived", || before + 3 <= age());
    two.spawn();
    two.wait_until_ready();
    eventually("the query fails over again", || found_where(&client, "pf") == there());
}

#[test]
#[ignore = "use .ci/run processes"]
fn only_an_answer_that_depends_on_the_clients_subnet_is_limited_to_it() {
    let server = Agent::durable();
    let client =
        Agent::start_as("c1", &["-bind=127.0.0.1", &format!("-retry-join={}", server.lan)]);
    for n in 1..=2 {
        let node =
            format!(r#"{{"Node":"w{n}","Address":"10.{n}.0.0","Service":{{"Service":"web"}}}}"#);
        assert_eq!(server.put("/v1/catalog/register", node).status, 200);
    }
    create(&server, r#"{"Name":"near","Service":{"Service":"web","Near":"_ip"}}"#);
    create(&server, r#"{"Name":"own","Service":{"Service":"web","Near":"_agent"}}"#);
    // The body of the option: the family, the lengths of the prefix and of the scope, and the prefix.
    let ask = |agent: &Agent, name: &str, subnet: &[u8]| {
        let mut packet = dns::with_edns(dns::question(&format!("{name}.consul")), 1232);
        let len = subnet.len() as u8;
        packet.pop();
        packet.extend([len + 4, 0, 8, 0, len].iter().chain(subnet));
        let answer = agent.dns(&packet);
        assert_eq!(dns::answer_count(&answer), 2, "{name}");
        (dns::addresses(&answer)[0].octets()[1], answer[answer.len() - subnet.len() + 3])
    };
    let check_near = |agent: &Agent| {
        for n in 1..=2 {
            assert_eq!(ask(agent, "near.query", &[0, 1, 24, 0, 10, n, 0]), (n, 24));
        }
    };
    for agent in [&server, &client] {
        eventually("the name resolves", || resolved(agent, "web.service.consul").1 == 2);
        check_near(agent);
        let cases: [(_, &[u8], _); 5] = [
            ("near.query", &[0, 1, 16, 0, 10, 9], 16),
            ("near.query", &[0, 2, 32, 0, 0xfd, 0, 0, 1], 32),
            ("near.query", &[0, 1, 0, 0], 0),
            ("own.query", &[0, 1, 24, 0, 10, 1, 0], 0),
            ("web.service", &[0, 1, 24, 0, 10, 1, 0], 0),
        ];
        for (name, subnet, scope) in cases {
            assert_eq!(ask(agent, name, subnet).1, scope, "{name} {subnet:?}");
        }
    }
    // The client agent repeats the last answer of each subnet.
    drop(server);
    check_near(&client);
}
