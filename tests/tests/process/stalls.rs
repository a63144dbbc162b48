//! Servers that have stalled or were cut off, and whose knowledge of each other is out of date.

use std::fs;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::cluster::Cluster;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::in_both_modes;
use tribune_tests::network::Network;
use tribune_tests::secure::secret;

in_both_modes!(
    #[cfg_attr(lacks = "root", ignore = "needs network namespaces")]
    a_server_that_stalls_keeps_its_vote_while_gossip_packets_are_lost,
    #[cfg_attr(lacks = "root", ignore = "needs network namespaces")]
    a_server_catches_up_after_the_others_have_exchanged_their_addresses_without_it,
    heartbeats_that_have_waited_do_not_make_a_follower_current,
);

/// Without packets, the leader's copy of the member tags still says that the followers have no log.
fn a_server_that_stalls_keeps_its_vote_while_gossip_packets_are_lost(mode: Mode) {
    // The rules apply only in the namespace that this thread enters here.
    let _network = Network::create(0);
    for rule in ["add pref 2 lookup local", "add pref 1 ipproto udp blackhole", "del pref 0"] {
        assert!(Command::new("ip").arg("rule").args(rule.split(' ')).status().unwrap().success());
    }
    let all = Datacenter::start(mode);
    let leader = all.leader();
    for follower in (0..3).filter(|it| *it != leader) {
        stall(&all.servers[follower], Duration::from_secs(3));
        assert_eq!(all.servers[follower].put("/v1/kv/a", "").status, 200);
    }
    let logs: String = all.servers.iter().map(Agent::log).collect();
    assert!(!logs.contains("server removed"), "{logs}");
    all.wait_for_voters(3);
}

fn stall(server: &Agent, length: Duration) {
    server.signal("STOP");
    sleep(length);
    server.signal("CONT");
}

fn a_server_catches_up_after_the_others_have_exchanged_their_addresses_without_it(mode: Mode) {
    let network = Network::create(2);
    let mut cluster = start_apart(&network, mode);
    network.partition(0, 1);
    let [old, one, other] = &mut cluster.servers[..] else { panic!("there are three servers") };
    for server in [&mut *one, &mut *other] {
        server.kill();
    }
    std::mem::swap(&mut one.server, &mut other.server);
    std::mem::swap(&mut one.lan, &mut other.lan);
    for server in [&mut *one, &mut *other] {
        server.add_argument(format!("-server-port={}", server.server.port()));
        server.add_argument(format!("-serf-lan-port={}", server.lan.port()));
        server.spawn();
    }
    one.wait_until_ready();
    eventually("the third server has given the others up", || {
        old.get("/v1/agent/members").text().matches("\"Status\":4").count() == 2
    });
    assert_eq!(one.put("/v1/kv/x", "1").status, 200);
    network.heal();
    // The servers try every two seconds, and the pool only every thirty.
    let deadline = Instant::now() + Duration::from_secs(12);
    eventually("the third server has the write", || {
        assert!(Instant::now() < deadline, "{}", old.log());
        old.get("/v1/kv/x?stale").status == 200
    });
}

/// Starts a leader at the first place of the network, and two followers at the second one.
fn start_apart(network: &Network, mode: Mode) -> Cluster {
    let prepare = |(name, place): (&str, usize)| {
        let place = network.places[place].clone();
        let (bind, quick) =
            (format!("-bind={}", place.ip), "-hcl=performance { raft_multiplier = 1 }");
        Agent::prepare_at(place, name, &["-server", "-bootstrap-expect=3", &bind, quick])
    };
    let mut cluster = Cluster { servers: [("n1", 0), ("n2", 1), ("n3", 1)].map(prepare).into() };
    let (key, first) = (cluster.servers[0].dir().join("key"), cluster.servers[0].lan);
    fs::write(&key, cluster.servers[0].run(&["keygen"])).unwrap();
    for server in &mut cluster.servers {
        server.add_argument(format!("-retry-join={first}"));
        if mode == Mode::Secure {
            let key = format!("-cluster-key-file={}", key.display());
            server.arguments.extend(["-secure".to_owned(), key]);
            server.add_argument("-https-port=-1");
            server.add_argument(format!(r#"-hcl=addresses {{ http = "{}" }}"#, server.http.ip()));
        }
        server.spawn();
    }
    if mode == Mode::Secure {
        let first = &cluster.servers[0];
        eventually("there is a token", || first.data().join("management.token").exists());
        let token = secret(first, "management.token");
        cluster.servers.iter_mut().for_each(|it| it.token = Some(token.clone()));
    }
    cluster.wait_until_ready();
    let id = fs::read_to_string(cluster.servers[0].data().join("node-id")).unwrap();
    eventually("the first server leads", || {
        cluster.servers[0].put(&format!("/v1/operator/raft/transfer-leader?id={}", id.trim()), "");
        cluster.leader() == 0
    });
    cluster
}

fn heartbeats_that_have_waited_do_not_make_a_follower_current(mode: Mode) {
    let all = Datacenter::start(mode);
    let position = all.follower();
    let (follower, stall) = (&all.servers[position], Duration::from_secs(2));
    let others = || (0..3).filter(|it| *it != position).map(|it| &all.servers[it]);
    let age = || {
        let response = follower.get("/v1/kv/a?stale");
        Duration::from_millis(response.header("x-consul-lastcontact").unwrap().parse().unwrap())
    };
    eventually("the follower is current", || age() < stall);
    // Heartbeats gather in its socket, and no newer one follows them.
    follower.signal("STOP");
    sleep(Duration::from_millis(500));
    others().for_each(|it| it.signal("STOP"));
    sleep(stall);
    follower.signal("CONT");
    let mut least = Duration::MAX;
    eventually("the follower has read its socket and given up the leader", || {
        least = least.min(age());
        follower.get("/v1/status/leader").text() == "\"\"" && stall * 2 < age()
    });
    assert!(stall <= least, "{least:?}");
    others().for_each(|it| it.signal("CONT"));
    eventually("the follower is current again", || age() < stall);
}
