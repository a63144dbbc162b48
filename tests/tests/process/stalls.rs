//! Servers that have stalled or were cut off, and whose knowledge of each other is out of date.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use tribune_tests::agent::{Agent, Place, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::cluster::Cluster;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::in_both_modes;
use tribune_tests::network::Network;
use tribune_tests::secure::secret;

in_both_modes!(
    #[ignore = "needs network namespaces: use .ci/run processes"]
    a_server_that_stalls_keeps_its_vote_while_gossip_packets_are_lost,
    #[ignore = "needs network namespaces: use .ci/run processes"]
    a_server_catches_up_after_the_others_have_exchanged_their_addresses_without_it,
    #[ignore = "use .ci/run processes"]
    heartbeats_that_have_waited_do_not_make_a_follower_current,
);

/// Without packets, the leader's copy of the member tags still says that the followers have no log.
fn a_server_that_stalls_keeps_its_vote_while_gossip_packets_are_lost(mode: Mode) {
    // The rules apply only in the namespace that this thread enters here.
    let _network = Network::create(0);
    for change in ["add pref 2 lookup local", "add pref 1 ipproto udp blackhole", "del pref 0"] {
        rule(&Place::here(), change);
    }
    // Each exchange over a stream brings newer tags. So no client agent joins, and the first stall begins at once.
    let cluster = start([Place::here(), Place::here(), Place::here()], mode);
    let leader = cluster.leader();
    let members = cluster.servers[leader].get("/v1/agent/members").json();
    let has_old_tags = |server: usize| {
        let mut members = members.as_array().unwrap().iter();
        members.any(|it| it["Name"] == format!("n{}", server + 1) && it["Tags"]["fresh"] == "1")
    };
    let mut followers: Vec<_> = (0..3).filter(|it| *it != leader).collect();
    followers.sort_by_key(|it| !has_old_tags(*it));
    for follower in followers.into_iter().map(|it| &cluster.servers[it]) {
        follower.signal("STOP");
        sleep(Duration::from_secs(3));
        follower.signal("CONT");
        write(follower, "a");
    }
    let logs: String = cluster.servers.iter().map(Agent::log).collect();
    assert!(!logs.contains("server removed"), "{logs}");
    cluster.wait_for_voters(3);
}

fn a_server_catches_up_after_the_others_have_exchanged_their_addresses_without_it(mode: Mode) {
    let network = Network::create(2);
    let (here, there) = (&network.places[0], &network.places[1]);
    let mut cluster = start([here, there, there].map(Place::clone), mode);
    let id = fs::read_to_string(cluster.servers[0].data().join("node-id")).unwrap();
    eventually("the first server leads", || {
        cluster.servers[0].put(&format!("/v1/operator/raft/transfer-leader?id={}", id.trim()), "");
        cluster.leader() == 0
    });
    network.partition(0, 1);
    let [old, one, other] = &mut cluster.servers[..] else { panic!("there are three servers") };
    // The gossip ports stay closed between the places, so that no exchange of the pool helps by chance.
    for (from, to) in [(here, &*one), (here, &*other), (there, &*old)] {
        rule(from, &format!("add pref 1 dport {} blackhole", to.lan.port()));
    }
    // The first server opens no connection either, until it has heard from the new leader.
    for to in [&*one, &*other] {
        rule(here, &format!("add pref 2 dport {} blackhole", to.server.port()));
    }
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
    write(one, "x");
    network.heal();
    eventually("the first server knows the new leader", || {
        old.get("/v1/status/leader").text().contains(&there.ip.to_string())
    });
    rule(here, "flush pref 2");
    // The servers look for each other every two seconds. A slow machine also stretches these rounds.
    let has_caught_up = (0..150).any(|_| {
        write(one, "y");
        sleep(Duration::from_millis(100));
        old.get("/v1/kv/x?stale").status == 200
    });
    assert!(has_caught_up, "{}", old.log());
}

/// Changes the routing rules of the network namespace of `place`.
fn rule(place: &Place, change: &str) {
    let mut ip = clean_command("ip");
    ip.args(place.namespace.iter().flat_map(|it| ["-n", it]));
    assert!(ip.arg("rule").args(change.split(' ')).status().unwrap().success());
}

/// Writes a key, and tries again if the request meets an election.
fn write(server: &Agent, key: &str) {
    eventually("a write succeeds", || server.put(&format!("/v1/kv/{key}"), "").status == 200);
}

/// Starts three servers that do not probe each other, so that none of them counts as failed.
fn start(places: [Place; 3], mode: Mode) -> Cluster {
    let prepare = |(place, name): (Place, &str)| {
        let bind = format!("-bind={}", place.ip);
        let quick = "-hcl=performance { raft_multiplier = 1 }";
        let patient = r#"-hcl=gossip_lan { probe_interval = "1h" }"#;
        Agent::prepare_at(place, name, &["-server", "-bootstrap-expect=3", &bind, quick, patient])
    };
    let servers = places.into_iter().zip(["n1", "n2", "n3"]).map(prepare).collect();
    let mut cluster = Cluster { servers };
    let key = cluster.servers[0].dir().join("key");
    fs::write(&key, cluster.servers[0].run(&["keygen"])).unwrap();
    let mut earlier = Vec::new();
    for server in &mut cluster.servers {
        server.arguments.extend(earlier.iter().map(|it| format!("-retry-join={it}")));
        earlier.push(server.lan);
        if mode == Mode::Secure {
            let key = format!("-cluster-key-file={}", key.display());
            server.arguments.extend(["-secure".to_owned(), key]);
            server.add_argument("-https-port=-1");
            server.add_argument(format!(r#"-hcl=addresses {{ http = "{}" }}"#, server.http.ip()));
        }
        server.spawn();
        // The next server then joins at its first attempt.
        eventually("the server answers", || {
            server.try_call("GET", "/v1/status/leader", b"").is_ok()
        });
    }
    if mode == Mode::Secure {
        let first = &cluster.servers[0];
        eventually("there is a token", || first.data().join("management.token").exists());
        let token = secret(first, "management.token");
        cluster.servers.iter_mut().for_each(|it| it.token = Some(token.clone()));
    }
    cluster.wait_until_ready();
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
