//! Tests of secure client agents that reach only the servers, or for a moment only each other.
//!
//! `TRIBUNE_CLIENTS` and `TRIBUNE_SECONDS` set the size and the length of the first test.

use std::time::{Duration, Instant};
use std::{env, thread};

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::dns;
use tribune_tests::network::Network;

/// Three servers, and client agents with an instance of `web` and a session each.
struct Fleet {
    all: Datacenter,
    /// The client agents after the first.
    others: Vec<Agent>,
    network: Network,
}

impl Fleet {
    /// The client agents have the places from 3 on.
    fn start(clients: usize) -> Self {
        let network = Network::create(u8::try_from(3 + clients).unwrap());
        for one in 3..3 + clients {
            (3..one).for_each(|other| network.partition(one, other));
        }
        Self::start_in(network)
    }

    fn start_in(network: Network) -> Self {
        let clients = network.places.len() - 3;
        let all = Datacenter::start_at(Mode::Secure, &network.places, |_| {});
        let add = |n: usize| all.add_client_at(network.places[2 + n].clone(), &format!("c{n}"));
        let fleet = Self { others: (2..=clients).map(add).collect(), all, network };
        for client in fleet.clients() {
            client.run(&["services", "register", "-name=web", "-port=80"]);
            eventually("it has a session", || client.put("/v1/session/create", "{}").status == 200);
        }
        eventually("all instances pass", || passing(&fleet.all.client) == clients);
        fleet
    }

    fn clients(&self) -> impl Iterator<Item = &Agent> {
        [&self.all.client].into_iter().chain(&self.others)
    }

    /// Checks for some time that each running agent has all client agents and their instances.
    fn expect_calm(&self, time: Duration) {
        let (end, count) = (Instant::now() + time, self.clients().count());
        while Instant::now() < end {
            for agent in self.all.servers.iter().filter(|it| it.is_running()).chain(self.clients())
            {
                assert_eq!((passing(agent), failed_clients(agent)), (count, Vec::new()));
            }
            for client in self.clients() {
                let answer = client.dns_tcp(&dns::question("web.service.consul"));
                assert_eq!(usize::from(dns::answer_count(&answer)), count);
            }
            thread::sleep(Duration::from_secs(1));
        }
    }
}

fn rows(agent: &Agent, path: &str) -> Vec<serde_json::Value> {
    agent.get(path).json().as_array().unwrap().clone()
}

fn passing(agent: &Agent) -> usize {
    rows(agent, "/v1/health/service/web?passing&stale").len()
}

/// The client agents that `agent` does not list as alive.
fn failed_clients(agent: &Agent) -> Vec<String> {
    let members = rows(agent, "/v1/agent/members");
    let failed = members.iter().filter(|it| it["Tags"]["role"] == "node" && it["Status"] != 1);
    failed.map(|it| it["Name"].as_str().unwrap().to_owned()).collect()
}

fn setting(name: &str, default: u64) -> u64 {
    env::var(name).map_or(default, |it| it.parse().unwrap())
}

#[test]
#[ignore = "use .ci/run processes"]
fn client_agents_keep_their_services_and_sessions_until_they_die() {
    let count = setting("TRIBUNE_CLIENTS", 8) as usize;
    let mut fleet = Fleet::start(count);
    fleet.expect_calm(Duration::from_secs(setting("TRIBUNE_SECONDS", 40) / 2));
    for agent in [&fleet.all.client, &fleet.all.servers[0]] {
        eventually("the diagnosis has only the notice", || {
            let findings = agent.get("/v1/operator/diagnose").json()["Findings"].clone();
            findings.as_array().unwrap().iter().map(|it| &it["Kind"]).eq(["gossip_blocked"])
        });
    }
    let leader = fleet.all.leader();
    fleet.all.servers[leader].kill();
    fleet.expect_calm(Duration::from_secs(setting("TRIBUNE_SECONDS", 40) / 2));
    assert_eq!(rows(&fleet.all.client, "/v1/session/list").len(), count);

    fleet.others[0].kill();
    fleet.others[1].signal("STOP");
    fleet.others[2].run(&["leave"]);
    eventually("all three are gone", || passing(&fleet.all.client) == count - 3);
    eventually("their sessions end", || {
        rows(&fleet.all.client, "/v1/session/list").len() == count - 3
    });
    eventually("a client agent knows", || failed_clients(&fleet.all.client) == ["c2", "c3", "c4"]);
    assert_eq!(rows(&fleet.all.client, "/v1/health/node/c4").len(), 0, "it has left");
    fleet.others[1].signal("CONT");
    eventually("the frozen one returns", || passing(&fleet.all.client) == count - 2);
}

#[test]
#[ignore = "use .ci/run processes"]
fn one_server_keeps_a_client_agent_only_while_it_reaches_the_others() {
    let fleet = Fleet::start(4);
    let (leader, follower) = (&fleet.all.servers[fleet.all.leader()], fleet.all.follower());
    let others = || (0..3).filter(|it| *it != follower);
    others().for_each(|it| fleet.network.partition(it, 4));
    let end = Instant::now() + Duration::from_secs(20);
    while Instant::now() < end {
        assert_eq!(passing(leader), 4);
        thread::sleep(Duration::from_millis(200));
    }
    assert_eq!(rows(leader, "/v1/session/list").len(), 4);
    others().for_each(|it| fleet.network.partition(it, follower));
    eventually("its instance is gone", || passing(leader) == 3);
    assert_eq!(rows(leader, "/v1/health/node/c2")[0]["Status"], "critical");
    fleet.network.heal();
    eventually("it returns", || passing(leader) == 4);
}

/// A server probes each member once in 14 s, and slows down in a cut. A session ends only if all three have probed its
/// agent in time: about one in fifty. If hearsay confirmed a suspicion, it would be one in four.
#[test]
#[ignore = "use .ci/run processes"]
fn a_short_cut_from_the_servers_ends_few_sessions_and_a_death_ends_one_soon() {
    let mut fleet = Fleet::start_in(Network::create(3 + 11));
    let sessions = |fleet: &Fleet| rows(&fleet.all.servers[0], "/v1/session/list").len();
    for _ in 0..3 {
        for server in 0..3 {
            (3..3 + 11).for_each(|client| fleet.network.partition(server, client));
        }
        thread::sleep(Duration::from_secs(9));
        fleet.network.heal();
        // The servers probe at their usual rate again.
        thread::sleep(Duration::from_secs(12));
    }
    assert!(11 - 3 <= sessions(&fleet), "only {} sessions are left", sessions(&fleet));

    let session = fleet.others[0].put("/v1/session/create", "{}").json()["ID"].clone();
    let (path, killed) =
        (format!("/v1/session/info/{}", session.as_str().unwrap()), Instant::now());
    fleet.others[0].kill();
    eventually("its session ends", || rows(&fleet.all.servers[0], &path).is_empty());
    assert!(killed.elapsed() < Duration::from_secs(24), "no probe has confirmed the suspicion");
}
