//! Tests of DNS settings: each agent applies its own, even if another agent has the data.

use std::net::UdpSocket;

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::cluster::Cluster;
use tribune_tests::dns;

/// Returns the response code, the number of records and the time to live of the first one, as DNS at
/// `agent` answers.
fn resolve(agent: &Agent, name: &str) -> (u8, u16, Option<u32>) {
    let answer = agent.dns(&dns::question(name));
    (dns::rcode(&answer), dns::answer_count(&answer), dns::first_ttl(&answer))
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_client_agent_applies_its_own_dns_settings() {
    let settings = "-hcl=dns_config { service_ttl { \"*\" = \"3s\" }, node_ttl = \"4s\" }";
    let server = &Agent::start(&["-server", "-bootstrap-expect=1", "-bind=127.0.0.1", settings]);
    let settings = "-hcl=dns_config { service_ttl { \"*\" = \"9s\", \"db*\" = \"7s\" } \
                    node_ttl = \"8s\", only_passing = true, a_record_limit = 2 }";
    let join = format!("-retry-join={}", server.lan);
    let arguments = ["-bind=127.0.0.1", "-domain=here.", "-alt-domain=there.", settings, &join];
    let client = Agent::start_as("c1", &arguments);
    for (id, name, status) in [
        ("db-1", "db-main", "passing"),
        ("db-2", "db-main", "warning"),
        ("web-1", "web", "passing"),
        ("web-2", "web", "passing"),
        ("web-3", "web", "passing"),
    ] {
        let number = id.rsplit('-').next().unwrap();
        let body = format!(
            r#"{{ "ID": "{id}", "Name": "{name}", "Address": "10.0.0.{number}",
                  "Check": {{ "TTL": "1h", "Status": "{status}" }} }}"#
        );
        assert_eq!(client.put("/v1/agent/service/register", body).status, 200);
    }
    eventually("the server has all services", || resolve(server, "web.service.consul").1 == 3);
    assert_eq!(resolve(server, "db-main.service.consul"), (0, 2, Some(3)));
    assert_eq!(resolve(server, "c1.node.consul"), (0, 1, Some(4)));

    assert_eq!(resolve(&client, "web.service.here"), (0, 2, Some(9)), "the limit is two addresses");
    assert_eq!(
        resolve(&client, "db-main.service.there"),
        (0, 1, Some(7)),
        "an instance with a warning is omitted"
    );
    assert_eq!(resolve(&client, "c1.node.here"), (0, 1, Some(8)));
    assert_eq!(resolve(&client, "none.service.here"), (3, 0, None));
    let (rcode, count, _) = resolve(&client, "web.service.consul");
    assert_eq!((rcode, count), (5, 0), "the client agent has another domain");
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_agent_uses_its_own_recursors() {
    let mut server = Agent::durable();
    let join = format!("-retry-join={}", server.lan);
    let recursor = format!("-recursor={}", dns::recursor());
    let client = Agent::start_as("c1", &["-bind=127.0.0.1", &join, &recursor]);
    let body = r#"{ "Node": "far", "Address": "host.example.com" }"#;
    assert_eq!(server.put("/v1/catalog/register", body).status, 200);

    assert_eq!(resolve(&client, "example.com"), (0, 1, Some(9)));
    assert_eq!(resolve(&client, "9.9.9.10.in-addr.arpa"), (0, 1, Some(9)));
    assert_eq!(
        resolve(&client, "far.node.consul"),
        (0, 2, Some(0)),
        "the answer has the name and its address"
    );
    assert_eq!(resolve(&client, "none.node.consul").0, 3);
    assert_eq!(resolve(&server, "example.com").0, 5, "the server has no recursor");
    assert_eq!(resolve(&server, "far.node.consul"), (0, 1, Some(0)));

    server.kill();
    assert_eq!(resolve(&client, "example.com"), (0, 1, Some(9)), "recursion needs no server");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_follower_that_may_not_give_stale_answers_asks_its_leader() {
    let mut cluster = Cluster::start(1);
    for setting in ["allow_stale = false", "max_stale = \"1ns\""] {
        let n = cluster.prepare(&[&format!("-hcl=dns_config {{ {setting} }}")]);
        cluster.servers[n].spawn();
    }
    cluster.wait_until_ready();
    let knows_leader = |it: &Agent| it.get("/v1/status/leader").text().contains(':');
    eventually("all servers know the leader", || cluster.servers.iter().all(knows_leader));
    let node = r#"{"Node": "a", "Address": "10.0.0.1"}"#;
    assert_eq!(cluster.servers[0].put("/v1/catalog/register", node).status, 200);
    for follower in &cluster.servers[1..] {
        assert_eq!(resolve(follower, "a.node.consul"), (0, 1, Some(0)));
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn names_and_addresses_are_understood_in_their_rarer_forms() {
    let agent = Agent::start(&["-dev", "-alt-domain=consul.home.arpa"]);
    let body = r#"{"Node": "e", "Address": "10.0.0.1", "Service": {"Service": "web", "Address": "::ffff:127.0.1.9"}}"#;
    assert_eq!(agent.put("/v1/catalog/register", body).status, 200);
    for name in ["web.service.consul", "web.service.dc1.dc.consul", "web.service.consul.home.arpa"]
    {
        let answer = agent.dns(&dns::question(name));
        assert!(
            dns::answer_count(&answer) == 1 && answer.ends_with(&[0, 4, 127, 0, 1, 9]),
            "{name}: {answer:?}"
        );
    }
    assert_eq!(resolve(&agent, "3.0.0.127.in-addr.arpa"), (3, 0, None));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_recursor_may_have_a_name() {
    let recursor = format!("-recursor=localhost:{}", dns::recursor().port());
    assert_eq!(resolve(&Agent::start(&["-dev", &recursor]), "example.com"), (0, 1, Some(9)));
    let agent = Agent::start(&["-dev", r#"-hcl=recursors = ["localhost"]"#]);
    eventually("the agent resolves its node", || resolve(&agent, "n1.node.consul").1 == 1);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_failure_has_an_opt_record_if_the_question_has_one() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let recursor = format!("-recursor={}", silent.local_addr().unwrap());
    let agent =
        Agent::start(&["-dev", &recursor, r#"-hcl=dns_config { recursor_timeout = "50ms" }"#]);
    for name in ["example.com", "3.0.0.127.in-addr.arpa"] {
        let mut question = dns::question(name);
        let opt = question.len();
        question[11] = 1;
        question.extend([0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 0]);
        let answer = agent.dns(&question);
        assert_eq!(
            (dns::rcode(&answer), answer[11], &answer[opt..opt + 3]),
            (2, 1, &[0, 0, 41][..]),
            "{name}"
        );
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_log_names_a_silent_recursor_while_the_next_one_answers() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let recursors = [silent.local_addr().unwrap(), dns::recursor()];
    let [first, second] = recursors.map(|it| format!("-recursor={it}"));
    let agent = Agent::start(&["-dev", &first, &second]);
    assert_eq!(resolve(&agent, "example.com"), (0, 1, Some(9)));
    agent.expect_log(&format!("a recursor does not respond: recursor={}", recursors[0]));
}

#[test]
fn the_log_and_the_page_of_a_service_say_that_a_name_with_a_dot_is_not_in_dns() {
    let agent = Agent::dev();
    agent.put("/v1/agent/service/register", r#"{"Name":"com.example.Demo"}"#);
    agent.expect_log("DNS cannot find a name with a dot");
    let page = agent.get("/ui/dc1/services/com.example.Demo");
    assert!(page.text().contains("the name has a dot") && !page.text().contains("dig @"));
    agent.put("/v1/agent/service/register", r#"{"Name":"订单"}"#);
    eventually("the log has both", || agent.log().matches("DNS cannot find").count() == 2);
    assert!(!agent.get("/ui/dc1/services/%E8%AE%A2%E5%8D%95").text().contains("dig @"));
}
