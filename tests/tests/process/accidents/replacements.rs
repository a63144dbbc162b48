//! New servers, and when they get their votes. `TRIBUNE_ROUNDS` sets the number of replacements in turn.

use std::time::{Duration, Instant};
use std::{env, thread};

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::Datacenter;

use super::{expect_keys, failure, finding, has_key, recovery_token, restart, start, write_keys};

fn await_vote(server: &Agent) {
    eventually("the server is ready", || {
        server.cli(&["ready", "-voter", &recovery_token(server)]).status.success()
    });
}

/// Starts another server, with further arguments. Returns its position.
fn add_server(all: &mut Datacenter, arguments: &[&str]) -> usize {
    let new = all.prepare_server();
    for argument in arguments {
        all.servers[new].add_argument(*argument);
    }
    all.servers[new].spawn();
    new
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_next_server_may_go_as_soon_as_a_new_one_is_ready() {
    let mut all = start();
    for old in 0..env::var("TRIBUNE_ROUNDS").map_or(3, |it| it.parse().unwrap()) {
        all.servers[old].kill();
        thread::sleep(Duration::from_millis(old as u64 * 3_700 % 10_000));
        let new = add_server(&mut all, &[]);
        await_vote(&all.servers[new]);
        assert_eq!(all.voters(new), 3);
    }
    write_keys(&all.client, "afterwards");
    assert!(has_key(&all.client));
}

#[test]
#[ignore = "use .ci/run processes"]
fn only_the_new_server_is_not_ready_beside_a_dead_voter_that_stays() {
    let mut all = start();
    all.client.run(&["operator", "autopilot", "set-config", "-cleanup-dead-servers=false"]);
    all.servers[0].kill();
    let new = add_server(&mut all, &[]);
    all.servers[new].wait_until_ready();
    all.wait_for_voters(4);
    let server = &all.servers[new];
    assert!(failure(server, &["ready", "-voter", &recovery_token(server)]).contains("dead voter"));
    await_vote(&all.servers[1]);

    let address = format!("-address={}", all.servers[0].server);
    eventually("it is removed", || {
        all.client.cli(&["operator", "raft", "remove-peer", &address]).status.success()
    });
    await_vote(server);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_read_replica_answers_and_gets_no_vote_but_keeps_one() {
    let mut all = start();
    let replica = add_server(&mut all, &["-read-replica"]);
    write_keys(&all.client, "replicated");
    expect_keys(&all.servers[replica], "replicated");
    // Autopilot has passed over the replica when a later server has its vote.
    let voter = add_server(&mut all, &[]);
    await_vote(&all.servers[voter]);
    assert_eq!(all.voters(voter), 4);
    let state = all.client.get("/v1/operator/autopilot/state");
    assert_eq!(state.text().matches(r#""ReadReplica":true"#).count(), 1, "{}", state.text());

    all.servers[voter].add_argument("-read-replica");
    restart(&mut all.servers[voter]);
    assert!(finding(&all.client, "replica_votes").contains("n5"));
    await_vote(&all.servers[voter]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_client_agent_that_only_writes_leaves_a_follower_whose_disk_hangs() {
    let mut all = start();
    let follower = all.put_client_at_follower();
    all.servers[follower].delay_flushes(Duration::from_secs(100));
    // Such a follower holds each result back for a second.
    let is_held = |client: &Agent| {
        let began = Instant::now();
        client.put("/v1/kv/key", "");
        Duration::from_secs(1) <= began.elapsed()
    };
    eventually("the disk hangs", || is_held(&all.servers[follower]));
    eventually("the client agent uses another server", || (0..5).all(|_| !is_held(&all.client)));
    all.servers[follower].end_flush_delay();
}
