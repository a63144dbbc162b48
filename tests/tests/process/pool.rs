//! Tests of three servers and their client agents as processes: every agent answers requests, and the catalog
//! follows the gossip pool.

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::{dns, in_both_modes};

in_both_modes!(
    #[ignore = "use .ci/run processes"]
    an_agent_that_leaves_is_removed_without_becoming_critical,
);

/// Returns the names and the status numbers of the members that `agent` knows.
fn members(agent: &Agent) -> Vec<(String, u64)> {
    let body = agent.get("/v1/agent/members").body;
    let rows: Vec<serde_json::Value> = serde_json::from_slice(&body).unwrap();
    let row = |it: &serde_json::Value| {
        (it["Name"].as_str().unwrap().to_owned(), it["Status"].as_u64().unwrap())
    };
    let mut members: Vec<_> = rows.iter().map(row).collect();
    members.sort();
    members
}

/// Returns the status number of `member`, if `agent` knows it.
fn status_of(agent: &Agent, member: &str) -> Option<u64> {
    members(agent).into_iter().find(|it| it.0 == member).map(|it| it.1)
}

/// Returns the number of addresses of `web` in the DNS answer of `agent`.
fn found(agent: &Agent) -> u16 {
    dns::answer_count(&agent.dns(&dns::question("web.service.consul")))
}

/// Registers `web`, and waits until the catalog has it.
fn register(agent: &Agent) {
    agent.run(&["services", "register", "-name=web", "-port=80"]);
    eventually("the catalog has the service", || {
        agent.get("/v1/catalog/service/web").text() != "[]"
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_registered_service_is_found_at_every_agent() {
    let datacenter = Datacenter::start(Mode::Open);
    let second = datacenter.add_client("c2");
    register(&datacenter.client);
    register(&datacenter.servers[datacenter.follower()]);
    for agent in datacenter.servers.iter().chain([&datacenter.client, &second]) {
        eventually("the agent knows all five members", || {
            let alive = members(agent).iter().filter(|it| it.1 == 1).count();
            alive == 5
        });
        eventually("the catalog has both instances", || {
            let rows = agent.get("/v1/health/service/web?passing").json();
            rows.as_array().unwrap().len() == 2 && rows[0]["Node"]["Node"] == "c1"
        });
        eventually("DNS finds their common address", || found(agent) == 1);
    }
    assert_eq!(second.put("/v1/kv/a", "b").text(), "true");
    assert_eq!(datacenter.client.get("/v1/kv/a?raw").text(), "b");
    assert_eq!(second.get("/v1/kv/none").status, 404);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_service_is_found_only_while_its_agent_is_alive() {
    let mut datacenter = Datacenter::start(Mode::Open);
    register(&datacenter.client);
    eventually("the service is found", || found(&datacenter.servers[1]) == 1);
    datacenter.client.kill();
    eventually("the service is no longer found", || found(&datacenter.servers[1]) == 0);
    eventually("gossip reports the failure", || status_of(&datacenter.servers[1], "c1") == Some(4));
    datacenter.client.spawn();
    eventually("the service is found again", || found(&datacenter.servers[1]) == 1);
    // The service is passing again without a new registration.
    let checks = datacenter.servers[1].get("/v1/health/node/c1");
    assert!(!checks.text().contains("critical"), "{}", checks.text());
}

/// The configuration of this client agent names only the first server, which is not running.
#[test]
#[ignore = "use .ci/run processes"]
fn a_restarted_agent_joins_members_that_it_has_stored() {
    let mut datacenter = Datacenter::start(Mode::Open);
    let snapshot = datacenter.client.data().join("serf/local.snapshot");
    eventually("the three servers are stored", || {
        let text = std::fs::read_to_string(&snapshot).unwrap_or_default();
        text.lines().count() == 3
    });
    datacenter.client.kill();
    datacenter.servers[0].kill();
    let first = format!("-retry-join={}", datacenter.servers[0].lan);
    datacenter.client.arguments.retain(|it| *it == first || !it.starts_with("-retry-join"));
    datacenter.client.spawn();
    datacenter.client.wait_until_ready();
    eventually("the client agent is in the pool", || {
        status_of(&datacenter.servers[1], "c1") == Some(1)
    });
}

fn an_agent_that_leaves_is_removed_without_becoming_critical(mode: Mode) {
    let mut datacenter = Datacenter::start(mode);
    register(&datacenter.client);
    let server = datacenter.servers[0].caller();
    let checks = move || server.call("GET", "/v1/health/node/c1", b"").unwrap();
    eventually("the node is healthy", || checks().text().contains("passing"));
    let watching = std::thread::spawn(move || {
        loop {
            let checks = checks();
            if checks.text() == "[]" {
                return;
            }
            assert!(!checks.text().contains("critical"), "{}", checks.text());
        }
    });
    datacenter.client.run(&["leave"]);
    assert_eq!(datacenter.client.wait(), Some(0));
    watching.join().unwrap();
    eventually("the client agent has left", || status_of(&datacenter.servers[0], "c1") == Some(3));
}

#[test]
#[ignore = "use .ci/run processes"]
fn services_are_kept_when_all_servers_restart() {
    let mut datacenter = Datacenter::start(Mode::Open);
    register(&datacenter.client);
    for server in &mut datacenter.servers {
        server.kill();
    }
    for server in &mut datacenter.servers {
        server.spawn();
    }
    datacenter.wait_until_ready();
    for agent in datacenter.servers.iter().chain([&datacenter.client]) {
        eventually("the service is found", || found(agent) == 1);
    }
    eventually("every server knows every agent", || {
        datacenter.servers.iter().all(|it| {
            let members = members(it);
            members.len() == 4 && members.iter().all(|it| it.1 == 1)
        })
    });
}

/// The only server that the client agent knows is permanently gone, and another one has replaced it.
#[test]
#[ignore = "use .ci/run processes"]
fn an_agent_without_other_members_joins_again() {
    let alone = ["-server", "-bootstrap-expect=1", "-bind=127.0.0.1"];
    let mut first = Agent::prepare_as("n1", &alone);
    let mut second = Agent::prepare_as("n2", &alone);
    first.spawn();
    let joins = [first.lan, second.lan].map(|it| format!("-retry-join={it}"));
    let arguments = ["-bind=127.0.0.1", "-retry-interval=1s", &joins[0], &joins[1]];
    let client = Agent::start_as("c1", &arguments);
    register(&client);
    first.kill();
    second.spawn();
    second.wait_until_ready();
    eventually("the second server has the service", || found(&second) == 1);
}

#[test]
#[ignore = "use .ci/run processes"]
fn force_leave_fails_only_for_an_unknown_name() {
    let agent = Agent::start_as("own", &["-dev"]);
    let status = |name| agent.put(&format!("/v1/agent/force-leave/{name}"), "").status;
    assert_eq!(["own", "unknown"].map(status), [200, 500]);
}
