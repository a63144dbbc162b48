//! Tests of two datacenters as processes: each can access the data of the other, and works without the
//! other.

use std::time::{Duration, Instant};

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::dns;

/// A server and a client agent of `dc1`, and a server of `dc2` that joins the first one over the WAN pool.
struct Datacenters {
    one: Agent,
    client: Agent,
    two: Agent,
}

impl Datacenters {
    fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts the agents with additional arguments.
    fn start_with(arguments: &[&str]) -> Self {
        let one = Agent::start_server("n1", "dc1", arguments);
        let join = format!("-retry-join={}", one.lan);
        let client = Agent::start_as("c1", &[&["-bind=127.0.0.1", &join], arguments].concat());
        let join = format!("-retry-join-wan={}", one.wan);
        let two = Agent::start_server("m1", "dc2", &[&[&*join], arguments].concat());
        let this = Self { one, client, two };
        eventually("the datacenters are joined", || {
            [&this.one, &this.client].iter().all(|it| it.get("/v1/kv/none?dc=dc2").status == 404)
        });
        this
    }
}

/// Returns the number of records in the DNS answer for a name.
fn found(agent: &Agent, name: &str) -> u16 {
    dns::answer_count(&agent.dns(&dns::question(name)))
}

fn rcode(agent: &Agent, name: &str) -> u8 {
    dns::rcode(&agent.dns(&dns::question(name)))
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_service_of_one_datacenter_is_found_in_the_other() {
    let all = Datacenters::start();
    let registered = all.two.put("/v1/agent/service/register", r#"{"Name":"web","Port":80}"#);
    assert_eq!(registered.status, 200, "{}", registered.text());
    eventually("dc2 has the service", || found(&all.two, "web.service.consul") == 1);
    for agent in [&all.one, &all.client] {
        let rows = agent.get("/v1/health/service/web?passing&dc=dc2");
        assert_eq!(rows.status, 200, "{}", rows.text());
        let rows: Vec<serde_json::Value> = serde_json::from_slice(&rows.body).unwrap();
        assert_eq!(rows.len(), 1);
        assert_eq!(rows[0]["Node"]["Datacenter"], "dc2");
        eventually("DNS finds the service", || found(agent, "web.service.dc2.consul") == 1);
        assert_eq!(found(agent, "web.service.consul"), 0, "the service is not in dc1");
        assert_eq!(found(agent, "m1.node.dc2.consul"), 1);
        assert_eq!(rcode(agent, "web.service.dc9.consul"), 3, "there is no such datacenter");
        assert_eq!(agent.get("/v1/catalog/datacenters").text(), r#"["dc1","dc2"]"#);
    }
    assert_eq!(all.two.get("/v1/catalog/datacenters").text(), r#"["dc2","dc1"]"#);
    // The datacenter in the body has priority over the query parameter.
    let body = r#"{"Datacenter":"dc2","Node":"x","Address":"10.0.0.1"}"#;
    let registered = all.client.put("/v1/catalog/register?dc=dc1", body);
    assert_eq!(registered.text(), "true");
    assert_eq!(found(&all.client, "x.node.dc2.consul"), 1);
    assert_eq!(found(&all.client, "x.node.consul"), 0);
    // An event is delivered only in the datacenter for which it was fired.
    let fired = all.client.put("/v1/event/fire/deploy?dc=dc2", "");
    assert_eq!(fired.status, 200, "{}", fired.text());
    eventually("the event is delivered", || {
        all.two.get("/v1/event/list").text().contains("deploy")
    });
    assert_eq!(all.one.get("/v1/event/list").text(), "[]");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_blocking_query_returns_when_the_key_changes_in_another_datacenter() {
    let all = Datacenters::start();
    assert_eq!(all.client.put("/v1/kv/a?dc=dc2", "1").text(), "true");
    let index = all.client.get("/v1/kv/a?dc=dc2").index();
    let (http, path) = (all.client.http, format!("/v1/kv/a?raw&dc=dc2&wait=60s&index={index}"));
    let waiting = std::thread::spawn(move || Agent::call_at(http, "GET", &path, b"").unwrap());
    let began = Instant::now();
    assert_eq!(all.two.put("/v1/kv/a", "2").text(), "true");
    assert_eq!(waiting.join().unwrap().text(), "2");
    assert!(began.elapsed() < Duration::from_secs(30), "the blocking query timed out");
    assert_eq!(all.one.get("/v1/kv/a").status, 404, "the key is not in dc1");
}

/// The invariants MD-2 and MD-5 of the simulator limit how long these requests take.
#[test]
#[ignore = "use .ci/run processes"]
fn a_datacenter_works_while_the_other_is_down_and_finds_it_afterwards() {
    let mut all = Datacenters::start();
    all.two.kill();
    for agent in [&all.one, &all.client] {
        for _ in 0..3 {
            let began = Instant::now();
            let answer = agent.get("/v1/kv/a?dc=dc2");
            assert_eq!(answer.status, 500);
            let text = answer.text();
            assert!(
                text.contains("no server currently reachable") || text.contains("EOF"),
                "{text}"
            );
            assert!(began.elapsed() < Duration::from_secs(7), "{:?}", began.elapsed());
        }
        assert_eq!(rcode(agent, "web.service.dc2.consul"), 2, "no server of dc2 can answer");
        assert_eq!(agent.put("/v1/kv/here", "x").text(), "true");
        assert_eq!(agent.get("/v1/catalog/datacenters").text(), r#"["dc1","dc2"]"#);
    }
    all.two.spawn();
    all.two.wait_until_ready();
    for agent in [&all.one, &all.client] {
        eventually("dc2 can be reached again", || agent.get("/v1/kv/none?dc=dc2").status == 404);
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn only_servers_with_the_gossip_key_join_the_wan_pool() {
    let key = "-encrypt=pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";
    let all = Datacenters::start_with(&[key]);
    let members = all.one.cli(&["members", "-wan"]);
    let text = String::from_utf8(members.stdout).unwrap();
    let names: Vec<_> = text.lines().skip(1).filter_map(|it| it.split(' ').next()).collect();
    assert_eq!(names, ["m1.dc2", "n1.dc1"], "{text}");
    assert_eq!(all.client.get("/v1/agent/members?wan=1").text(), "null");
    let refused = all.client.put(&format!("/v1/agent/join/{}?wan=1", all.one.wan), "");
    assert_eq!(refused.status, 400, "{}", refused.text());
    assert!(all.one.data().join("serf/remote.keyring").exists());

    let without_key = Agent::start_server("x1", "dc3", &[]);
    let (http, path) = (without_key.http, format!("/v1/agent/join/{}?wan=1", all.one.wan));
    // The request fails after its timeout, or when the agent stops.
    let refused = std::thread::spawn(move || Agent::call_at(http, "PUT", &path, b""));
    let with_key = Agent::start_server("y1", "dc4", &[key]);
    let joined = with_key.cli(&["join", "-wan", &all.one.wan.to_string()]);
    assert!(joined.status.success(), "{joined:?}");
    eventually("dc4 has joined the pool", || all.two.get("/v1/kv/none?dc=dc4").status == 404);
    assert_eq!(all.two.get("/v1/kv/none?dc=dc3").text(), "No path to datacenter");
    drop(without_key);
    let refused = refused.join().unwrap();
    assert!(!refused.is_ok_and(|it| it.status == 200), "a server without the key has joined");
    let left = with_key.cli(&["leave"]);
    assert!(left.status.success(), "{left:?}");
    eventually("dc4 has left the pool", || {
        all.two.get("/v1/kv/none?dc=dc4").text() == "No path to datacenter"
    });
}

/// The servers of `dc2` have a different address for clients in other datacenters.
#[test]
#[ignore = "use .ci/run processes"]
fn addresses_are_translated_for_clients_in_other_datacenters() {
    let all = Datacenters::start_with(&["-hcl=translate_wan_addrs = true"]);
    let body = r#"{"Datacenter":"dc2","Node":"x","Address":"10.0.0.1",
        "TaggedAddresses":{"wan":"198.51.100.7"},
        "Service":{"Service":"web","Address":"10.0.0.2","Port":80,
            "TaggedAddresses":{"wan":{"Address":"198.51.100.8","Port":8080}}}}"#;
    assert_eq!(all.two.put("/v1/catalog/register", body).text(), "true");
    for agent in [&all.one, &all.client] {
        let answer = agent.get("/v1/catalog/service/web?dc=dc2");
        assert_eq!(answer.header("x-consul-translate-addresses"), Some("true"));
        let rows: serde_json::Value = serde_json::from_slice(&answer.body).unwrap();
        assert_eq!(rows[0]["Address"], "198.51.100.7");
        assert_eq!(
            (&rows[0]["ServiceAddress"], &rows[0]["ServicePort"]),
            (&"198.51.100.8".into(), &8080.into())
        );
        let packet = agent.dns(&dns::question("web.service.dc2.consul"));
        assert!(packet.ends_with(&[198, 51, 100, 8]), "{packet:?}");
    }
    let query = r#"{"Name":"q","Service":{"Service":"web","Failover":{"NearestN":1}}}"#;
    let address = |agent: &Agent, query| {
        agent.get(&format!("/v1/query/q/execute{query}")).json()["Nodes"][0]["Service"]["Address"]
            .clone()
    };
    for agent in [&all.one, &all.two] {
        assert_eq!(agent.call("POST", "/v1/query", query.as_bytes()).status, 200);
    }
    for agent in [&all.one, &all.client] {
        assert_eq!(["", "?dc=dc2", "?cached"].map(|it| address(agent, it)), ["198.51.100.8"; 3]);
        assert!(agent.dns(&dns::question("q.query.consul")).ends_with(&[198, 51, 100, 8]));
    }
    assert_eq!([address(&all.two, ""), address(&all.two, "?dc=dc1")], ["10.0.0.2"; 2]);
    assert!(all.two.dns(&dns::question("q.query.dc1.consul")).ends_with(&[10, 0, 0, 2]));
    let rows = all.two.get("/v1/catalog/service/web?dc=dc2").body;
    let rows: serde_json::Value = serde_json::from_slice(&rows).unwrap();
    assert_eq!(rows[0]["ServiceAddress"], "10.0.0.2", "addresses are not translated inside dc2");
    let packet = all.two.dns(&dns::question("web.service.dc2.consul"));
    assert!(packet.ends_with(&[10, 0, 0, 2]), "{packet:?}");
}

/// The second server of `dc1` has no WAN address in its configuration. The first server adds it to the WAN
/// pool, and after a restart it rejoins on its own.
#[test]
#[ignore = "use .ci/run processes"]
fn every_server_of_a_datacenter_joins_the_wan_pool() {
    let mut all = Datacenters::start();
    let join = format!("-retry-join={}", all.one.lan);
    let mut second = Agent::start_as("n2", &["-server", "-bind=127.0.0.1", &join]);
    eventually("the second server reaches dc2", || second.get("/v1/kv/none?dc=dc2").status == 404);
    let snapshot = second.data().join("serf/remote.snapshot");
    eventually("the second server has stored both addresses", || {
        std::fs::read_to_string(&snapshot).is_ok_and(|it| it.lines().count() == 2)
    });
    second.kill();
    all.one.kill();
    second.spawn();
    eventually("the restarted server reaches dc2", || {
        second.try_call("GET", "/v1/kv/none?dc=dc2", b"").is_ok_and(|it| it.status == 404)
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_client_agent_repeats_its_last_answer_while_the_other_datacenter_or_its_own_server_is_down() {
    let Datacenters { mut one, client, mut two } = Datacenters::start();
    assert_eq!(two.put("/v1/agent/service/register", r#"{"Name":"db"}"#).status, 200);
    eventually("the name resolves", || found(&client, "db.service.dc2.consul") == 1);
    for server in [&mut two, &mut one] {
        server.kill();
        assert_eq!([(); 2].map(|()| found(&client, "db.service.dc2.consul")), [1, 1]);
    }
}
