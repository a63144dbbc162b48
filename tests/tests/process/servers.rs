//! The changes of servers that the book describes, in an open and in a secure datacenter. Requests go through a
//! client agent that uses a follower.

use std::fs;

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::in_both_modes;

use crate::backup::lock;
use crate::tls::text;

in_both_modes!(
    #[ignore = "use .ci/run processes"]
    three_servers_grow_to_five_and_leave_until_one_is_left,
    #[ignore = "use .ci/run processes"]
    servers_replace_one_that_is_dead_and_one_that_has_lost_its_disk,
    #[ignore = "use .ci/run processes"]
    one_survivor_recovers_with_peers_json_and_gets_new_peers,
    #[ignore = "use .ci/run processes"]
    new_servers_restore_the_backup_of_lost_ones,
);

/// Starts a datacenter with a key, and with a service at its client agent.
fn start(mode: Mode) -> Datacenter {
    // A busy machine must not cause an election.
    let all = Datacenter::start_with(mode, |it| {
        it.add_argument("-hcl=performance { raft_multiplier = 3 }");
    });
    all.client.run(&["kv", "put", "colour", "blue"]);
    all.client.run(&["services", "register", "-name=web"]);
    eventually("the catalog has the service", || has_service(&all.client));
    all
}

fn has_service(agent: &Agent) -> bool {
    agent.get("/v1/health/service/web?passing").text().contains(r#""Node":"c1""#)
}

/// Checks that the key and the service are there, and that a new write reaches the own state of each running agent.
fn check_serves(all: &mut Datacenter) {
    all.wait_until_ready();
    all.client.wait_until_ready();
    assert_eq!(all.client.run(&["kv", "get", "colour"]), "blue\n");
    eventually("the catalog has the service", || has_service(&all.client));
    let value = all.client.get("/v1/kv/?keys").index().to_string();
    all.client.run(&["kv", "put", "last", &value]);
    for agent in all.servers.iter().filter(|it| it.is_running()).chain([&all.client]) {
        eventually("the agent has the write", || {
            agent.get("/v1/kv/last?stale&raw").text() == value
        });
    }
}

/// The names in `operator raft list-peers`, sorted. A star marks a server without a vote.
fn peers(agent: &Agent) -> Vec<String> {
    let listed = text(agent.cli(&["operator", "raft", "list-peers"]));
    let name = |line: &str| {
        let mark = if line.contains(" true") { "" } else { "*" };
        format!("{}{mark}", line.split(' ').next().unwrap())
    };
    let mut names: Vec<_> = listed.lines().skip(1).map(name).collect();
    names.sort();
    names
}

fn running(all: &Datacenter) -> Vec<String> {
    let numbered = all.servers.iter().zip(1..);
    numbered.filter(|it| it.0.is_running()).map(|it| format!("n{}", it.1)).collect()
}

/// Starts new servers, and waits until the running servers are the only peers, and all vote.
fn add_servers(all: &mut Datacenter, count: usize) {
    for _ in 0..count {
        let server = all.prepare_server();
        all.servers[server].spawn();
    }
    all.wait_until_ready();
    eventually("the running servers vote", || peers(&all.client) == running(all));
}

fn three_servers_grow_to_five_and_leave_until_one_is_left(mode: Mode) {
    let mut all = start(mode);
    add_servers(&mut all, 2);
    check_serves(&mut all);
    for round in 0..4 {
        let leaving = if round % 2 == 0 { all.put_client_at_follower() } else { all.leader() };
        all.servers[leaving].run(&["leave"]);
        assert_eq!(all.servers[leaving].wait(), Some(0));
        // The command has had its effect, so nothing may need a second attempt.
        assert_eq!(peers(&all.client), running(&all));
        all.client.run(&["kv", "put", "round", &round.to_string()]);
    }
    check_serves(&mut all);
    eventually("the catalog has only the last server", || {
        let nodes = all.client.get("/v1/catalog/nodes").json();
        let names = nodes.as_array().unwrap().iter().map(|it| it["Node"].as_str().unwrap());
        names.eq(["c1", &running(&all)[0]])
    });
}

fn servers_replace_one_that_is_dead_and_one_that_has_lost_its_disk(mode: Mode) {
    let mut all = start(mode);
    let dead = all.put_client_at_follower();
    all.servers[dead].kill();
    add_servers(&mut all, 1);
    check_serves(&mut all);

    let lost = all.put_client_at_follower();
    all.servers[lost].kill();
    all.wipe(lost);
    all.servers[lost].spawn();
    check_serves(&mut all);
    let id = fs::read_to_string(all.servers[lost].data().join("node-id")).unwrap();
    eventually("the server votes with its new id", || {
        let listed = text(all.client.cli(&["operator", "raft", "list-peers"]));
        listed.contains(id.trim()) && peers(&all.client) == running(&all)
    });

    // The list has the vote before the change is committed, and until then the cluster survives no failure. The change
    // has two entries, and each write commits one.
    (0..2).for_each(|it| assert_eq!(all.client.put("/v1/kv/voted", it.to_string()).text(), "true"));

    // Each further write needs a new server.
    let leader = all.leader();
    all.servers[leader].kill();
    check_serves(&mut all);
}

fn one_survivor_recovers_with_peers_json_and_gets_new_peers(mode: Mode) {
    let mut all = start(mode);
    let (used, leader) = (all.put_client_at_follower(), all.leader());
    // With two servers left, an acknowledged write is on the disks of both.
    all.servers[used].kill();
    all.client.wait_until_ready();
    let backup = all.client.dir().join("before-recovery.snap").display().to_string();
    all.servers[3 - used - leader].run(&["snapshot", "save", "-stale", &backup]);
    // The survivor lacks the last writes.
    all.servers[3 - used - leader].kill();
    all.servers[used].spawn();
    all.client.wait_until_ready();
    (0..50).for_each(|it| _ = all.client.put("/v1/kv/later", it.to_string()));
    let token = lock(&all.client, "lock?");
    all.servers.iter_mut().for_each(Agent::kill);

    let survivor = &mut all.servers[3 - used - leader];
    let id = fs::read_to_string(survivor.data().join("node-id")).unwrap();
    let file = survivor.data().join("raft/peers.json");
    let peers = format!(r#"[{{ "id": "{}", "address": "{}" }}]"#, id.trim(), survivor.server);
    fs::write(&file, peers).unwrap();
    survivor.spawn();
    check_serves(&mut all);
    eventually("the server has deleted peers.json", || !file.exists());
    all.client.run(&["snapshot", "restore", "-only=autopilot", &backup]);
    assert!(token < lock(&all.client, "lock?"));

    add_servers(&mut all, 2);
    all.servers[3 - used - leader].kill();
    check_serves(&mut all);
}

fn new_servers_restore_the_backup_of_lost_ones(mode: Mode) {
    let mut all = start(mode);
    let file = all.client.dir().join("backup.snap").display().to_string();
    all.client.run(&["snapshot", "save", &file]);
    (0..50).for_each(|it| _ = all.client.put("/v1/kv/later", it.to_string()));
    let token = lock(&all.client, "lock?");

    all.servers.iter_mut().for_each(Agent::kill);
    (0..3).for_each(|it| all.wipe(it));
    all.servers.iter_mut().for_each(Agent::spawn);
    all.wait_until_ready();
    all.wait_for_voters(3);
    all.client.wait_until_ready();
    all.put_client_at_follower();
    assert_eq!(all.client.get("/v1/kv/colour").status, 404);
    all.client.run(&["snapshot", "restore", &file]);
    check_serves(&mut all);
    assert_eq!(all.client.get("/v1/kv/later").status, 404);

    let leader = all.leader();
    all.servers[leader].kill();
    check_serves(&mut all);
    assert!(token < lock(&all.client, "lock?"));
    // These wait for indexes of the state, which are now ahead of those of the log.
    lock(&all.client, "queue?ttl=1s");
    assert!(token < lock(&all.client, "queue?queue=20s"));
}
