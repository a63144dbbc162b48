//! Measures how soon a secure datacenter with the default timeouts recovers from the failure of its leader, from a
//! network gap, and from the loss of a server. It needs root. `TRIBUNE_BINARY` selects another release.

#![allow(clippy::print_stdout, clippy::unwrap_used)]

use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use tribune_tests::agent::Agent;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::network::Network;

fn main() {
    for fault in [Fault::Stop, Fault::Kill, Fault::Disconnect, Fault::Freeze] {
        report(&format!("a write after the leader's fault {fault:?}"), fail_over(fault));
    }
    scope(|scope| {
        for length in [1, 3, 5, 12, 40] {
            scope.spawn(move || report(&format!("a write after a gap of {length} s"), gap(length)));
        }
    });
    scope(|scope| {
        for change in ["disk", "name", "address", "log"] {
            scope.spawn(move || {
                report(&format!("a vote for a server with a new {change}"), replace(change));
            });
        }
    });
}

fn report(what: &str, mut times: [Duration; ROUNDS]) {
    times.sort();
    println!("{what}: median {:.2?}, worst {:.2?}", times[ROUNDS / 2], times[ROUNDS - 1]);
}

fn use_defaults(agent: &mut Agent) {
    agent.add_argument("-hcl=performance { raft_multiplier = 5 }");
    agent.add_argument(r#"-hcl=autopilot { server_stabilization_time = "10s" }"#);
}

/// The time until a condition holds.
fn time_until(mut condition: impl FnMut() -> bool) -> Duration {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < Duration::from_mins(3), "the datacenter does not recover");
        sleep(Duration::from_millis(20));
    }
    start.elapsed()
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Stop,
    Kill,
    Disconnect,
    Freeze,
}

/// The time from a fault of the leader until the first write that another leader acknowledges.
fn fail_over(fault: Fault) -> [Duration; ROUNDS] {
    std::array::from_fn(|_| {
        let network = Network::create(4);
        let all = Datacenter::start_at(Mode::Secure, &network.places, use_defaults);
        let follower = &all.servers[all.put_client_at_follower()];
        // A busy agent sends its writes straight to the leader.
        for _ in 0..20 {
            assert_eq!(all.client.put("/v1/kv/a", "").status, 200);
            sleep(Duration::from_millis(100));
        }
        let (leader, old) = (all.leader(), follower.get("/v1/status/leader").json());
        match fault {
            Fault::Stop => all.servers[leader].signal("TERM"),
            Fault::Kill => all.servers[leader].signal("KILL"),
            Fault::Disconnect => network.isolate(leader),
            Fault::Freeze => all.servers[leader].signal("STOP"),
        }
        time_until(|| {
            all.client.put("/v1/kv/a", "").status == 200
                && follower.get("/v1/status/leader").json() != old
        })
    })
}

/// Drops all packets between the agents for so many seconds.
fn gap(length: u64) -> [Duration; ROUNDS] {
    let network = Network::create(4);
    let all = Datacenter::start_at(Mode::Secure, &network.places, use_defaults);
    std::array::from_fn(|round| {
        sleep(Duration::from_secs(6));
        all.put_client_at_follower();
        (0..3).for_each(|it| network.isolate(it));
        sleep(Duration::from_secs(length) + Duration::from_millis(230) * round as u32);
        network.heal();
        time_until(|| all.client.put("/v1/kv/a", "").status == 200)
    })
}

/// Kills a follower, and starts an empty one at once. With a new `log`, it keeps its id.
fn replace(change: &str) -> [Duration; ROUNDS] {
    let mut all = Datacenter::start_with(Mode::Secure, use_defaults);
    std::array::from_fn(|round| {
        let old = all.follower();
        let name = all.servers[old].arguments[1].clone();
        all.servers[old].kill();
        let lost = all.servers[old].data().join(if change == "log" { "raft" } else { "" });
        std::fs::remove_dir_all(lost).unwrap();
        let new = if change == "address" { all.prepare_server() } else { old };
        let server = &mut all.servers[new];
        server.arguments[1] = if change == "name" { format!("-node=new{round}") } else { name };
        server.spawn();
        let time = time_until(|| {
            sleep(Duration::from_millis(100));
            let own = std::fs::read_to_string(server.data().join("node-id")).unwrap_or_default();
            let has_vote = |it: &serde_json::Value| it["ID"] == own && it["Voter"] == true;
            let group = server.try_call("GET", "/v1/operator/raft/configuration", b"").ok();
            group.is_some_and(|it| {
                it.status == 200 && it.json()["Servers"].as_array().unwrap().iter().any(has_vote)
            })
        });
        all.wait_for_voters(3);
        time
    })
}

const ROUNDS: usize = 5;
