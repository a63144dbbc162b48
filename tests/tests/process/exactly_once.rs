//! Applications at a client agent notice no failure of a server: no request fails, no write is lost or takes effect
//! twice, and no lock is lost.
//!
//! `TRIBUNE_ROUNDS` sets the number of faults, and `TRIBUNE_OVERLOAD_SECONDS` the length of the overload.

mod load;

use std::thread::{self, sleep};
use std::time::{Duration, Instant};
use std::{env, hint};

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::in_both_modes;
use tribune_tests::network::Network;

use load::Load;

in_both_modes!(
    #[ignore = "needs network namespaces: use .ci/run processes"]
    no_request_notices_the_failure_of_a_server,
    #[ignore = "takes all processors for five minutes: use tests/check-release load"]
    overloaded_processors_cause_no_election,
);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Freeze,
    Isolation,
}

fn no_request_notices_the_failure_of_a_server(mode: Mode) {
    let network = Network::create(4);
    let mut all = Datacenter::start_at(mode, &network.places, default_timing);
    Load::new(&all.client, "dc1").run(|load| {
        for round in 0..setting("TRIBUNE_ROUNDS", 6) {
            let victim = match round % 2 {
                0 => (all.leader(), "the leader"),
                _ => (all.server_of_client(), "the agent's server"),
            };
            fail_and_heal(&mut all, &network, load, round, victim);
        }
    });
}

#[test]
#[ignore = "needs network namespaces: use .ci/run processes"]
fn no_request_notices_the_failure_of_a_server_in_another_datacenter() {
    let network = Network::create(5);
    let mut far = Datacenter::start_at(Mode::Open, &network.places, |it| {
        default_timing(it);
        it.add_argument("-datacenter=dc2");
    });
    let start = |name, arguments: &[&str]| {
        let mut agent = Agent::prepare_at(network.places[4].clone(), name, arguments);
        agent.add_argument(format!("-bind={}", network.places[4].ip));
        agent.spawn();
        agent.wait_until_ready();
        agent
    };
    let server = start("m1", &["-server", "-bootstrap-expect=1"]);
    let client = start("c2", &[&format!("-retry-join={}", server.lan)]);
    far.servers.iter().for_each(|it| _ = server.run(&["join", "-wan", &it.wan.to_string()]));
    eventually("the datacenters are joined", || client.get("/v1/kv/none?dc=dc2").status == 404);
    Load::new(&client, "dc2").run(|load| {
        for round in 0..setting("TRIBUNE_ROUNDS", 6) {
            let victim = match round % 2 {
                0 => (far.leader(), "the leader"),
                _ => (far.follower(), "a follower"),
            };
            fail_and_heal(&mut far, &network, load, round, victim);
        }
    });
}

fn overloaded_processors_cause_no_election(mode: Mode) {
    let all = Datacenter::start_with(mode, default_timing);
    let term = |it: &Agent| -> u64 {
        let own = it.get("/v1/agent/self").json();
        own["Stats"]["raft"]["term"].as_str().unwrap().parse().unwrap()
    };
    let before = term(&all.servers[all.leader()]);
    Load::new(&all.client, "dc1").run(|load| {
        load.begin("overload".to_owned());
        let length = Duration::from_secs(setting("TRIBUNE_OVERLOAD_SECONDS", 300) as u64);
        let start = Instant::now();
        thread::scope(|scope| {
            for _ in 0..4 * thread::available_parallelism().unwrap().get() {
                scope.spawn(|| {
                    while start.elapsed() < length {
                        hint::spin_loop();
                    }
                });
            }
        });
        all.servers.iter().for_each(|it| assert_eq!(term(it), before, "{}", it.log()));
    });
}

/// Keeps a fault up until all applications have got past it, and then waits until the server is back.
fn fail_and_heal(
    all: &mut Datacenter,
    network: &Network,
    load: &Load,
    round: usize,
    (victim, role): (usize, &str),
) {
    let fault = [Fault::Kill, Fault::Freeze, Fault::Isolation][round % 3];
    load.begin(format!("round {round}, {fault:?} of {role} (n{})", victim + 1));
    let server = &mut all.servers[victim];
    match fault {
        Fault::Kill => server.kill(),
        Fault::Freeze => server.signal("STOP"),
        Fault::Isolation => network.isolate(victim),
    }
    sleep(Duration::from_secs(1));
    load.wait_for_progress();
    match fault {
        Fault::Kill => server.spawn(),
        Fault::Freeze => server.signal("CONT"),
        Fault::Isolation => network.heal(),
    }
    all.wait_until_ready();
    all.wait_for_voters(3);
    eventually("the cluster tolerates a failure again", || {
        let health = all.servers[victim].get("/v1/operator/autopilot/health");
        health.status == 200 && health.json()["FailureTolerance"] == 1
    });
    load.wait_for_progress();
}

/// Other tests shorten the election timeout.
fn default_timing(agent: &mut Agent) {
    agent.add_argument("-hcl=performance { raft_multiplier = 5 }");
}

fn setting(variable: &str, default: usize) -> usize {
    env::var(variable).map_or(default, |it| it.parse().unwrap())
}
