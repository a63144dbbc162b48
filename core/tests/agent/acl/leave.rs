//! Servers that leave a closed cluster.

use tribune_api::http::Method::{Delete, Put};
use tribune_core::Input;
use tribune_core::rpc::{Call, CallId, IncomingId, Peer, Role};
use tribune_raft::Change;

use super::{ROOT, cluster, text};
use crate::world::{World, secs};

const LEAVE: &str = "agent/leave";
const AGENTS: &str = r#"agent_prefix "" { policy = "write" }"#;

impl World {
    /// Whether the leader has `server` in its configuration.
    fn has_server(&self, server: &str) -> bool {
        self.configuration(&self.leader().unwrap()).is_member(self.id(server))
    }

    /// A server leaves with a token that has no permissions of an operator. Returns whether it is removed.
    fn is_removed_by_leave(&mut self, server: &str) -> bool {
        let token = self.token(AGENTS);
        let left = self.send(server, &token.secret, Put, LEAVE, "");
        assert_eq!(left.status, 200, "{}", text(&left));
        assert!(self.has_stopped(server));
        self.stop(server);
        !self.has_server(server)
    }
}

#[test]
fn three_servers_shrink_to_one_which_can_leave_too() {
    let mut world = cluster();
    assert!(world.is_removed_by_leave(&world.follower()));
    assert!(world.is_removed_by_leave(&world.leader().unwrap()));
    assert_eq!(world.send("c9", ROOT, Put, "kv/a", "1").status, 200);
    let last = world.leader().unwrap();
    assert_eq!(world.send(&last, ROOT, Put, LEAVE, "").status, 200);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bug_that_leaves_without_a_removal_is_detected() {
    use tribune_base::bug::{Bug, with};
    let mut world = cluster();
    assert!(!with(Bug::M16, || world.is_removed_by_leave(&world.follower())));
}

#[test]
fn servers_can_leave_at_the_same_time() {
    for stays in [None, Some("n1"), Some("n2"), Some("n3")] {
        let mut world = cluster();
        let leaving = ["n1", "n2", "n3"].into_iter().filter(|it| Some(*it) != stays);
        let sent: Vec<_> = leaving.map(|it| world.begin(it, ROOT, Put, LEAVE, "")).collect();
        for left in sent.into_iter().map(|it| world.end(it)) {
            assert_eq!(left.status, 200, "{stays:?}: {}", text(&left));
        }
        assert!(stays.is_none_or(|it| world.configuration(it).is_lone_voter(world.id(it))));
    }
}

#[test]
fn a_server_whose_vote_is_needed_refuses_to_leave_and_keeps_running() {
    let mut world = cluster();
    let dead = world.follower();
    world.stop(&dead);
    world.run(secs(6));
    for server in ["n1", "n2", "n3"].into_iter().filter(|it| *it != dead) {
        let refused = world.send(server, ROOT, Put, LEAVE, "");
        assert_eq!(refused.status, 500);
        assert!(text(&refused).contains("would have no quorum"), "{}", text(&refused));
        world.run(secs(20));
        assert!(world.has_server(server) && !world.has_stopped(server));
        assert_eq!(world.send("c9", ROOT, Put, "kv/a", "1").status, 200);
    }
}

#[test]
fn a_voter_that_has_failed_just_before_a_leave_does_not_count() {
    let mut world = cluster();
    let (leader, dead) = (world.leader().unwrap(), world.follower());
    let other = ["n1", "n2", "n3"].into_iter().find(|it| *it != leader && *it != dead).unwrap();
    world.stop(&dead);
    let refused = world.send(other, ROOT, Put, LEAVE, "");
    assert!(text(&refused).contains("would have no quorum"), "{}", text(&refused));
    assert_eq!(world.send("c9", ROOT, Put, "kv/a", "1").status, 200);
}

#[test]
fn an_operator_can_remove_a_dead_server_but_not_one_whose_vote_is_needed() {
    for pause in [0, 6] {
        let mut world = cluster();
        let dead = world.follower();
        world.stop(&dead);
        world.run(secs(pause));
        let mut remove = |server: &str| {
            let peer = format!("operator/raft/peer?address={}", world.address(server));
            world.send("c9", ROOT, Delete, &peer, "")
        };
        for server in ["n1", "n2", "n3"].into_iter().filter(|it| *it != dead) {
            let refused = remove(server);
            assert!(text(&refused).contains("would have no quorum"), "{}", text(&refused));
        }
        assert_eq!(remove(&dead).status, 200);
        assert_eq!(world.send("c9", ROOT, Put, "kv/a", "1").status, 200);
    }
}

#[test]
fn a_server_without_a_vote_forgets_a_silent_leader() {
    let mut world = cluster();
    let (leader, follower) = (world.leader().unwrap(), world.follower());
    world.change_configuration(&leader, Change::Demote(world.id(&follower)));
    world.run(secs(1) / 2);
    assert!(!world.configuration(&follower).is_voter(world.id(&follower)));
    assert!(world.agent(&follower).view().leader_addr.is_some());
    world.stop(&leader);
    world.run(secs(2));
    assert_eq!(world.agent(&follower).view().leader_addr, None);
}

#[test]
fn without_a_leader_a_leave_fails_but_a_stop_does_not() {
    let mut world = cluster();
    ["n2", "n3"].into_iter().for_each(|it| world.stop(it));
    world.run(secs(6));
    let refused = world.send("n1", ROOT, Put, LEAVE, "");
    assert!(text(&refused).contains("no leader has confirmed"), "{}", text(&refused));
    assert!(!world.has_stopped("n1"));
    let sent = world.begin("n1", ROOT, Put, LEAVE, "");
    world.ask_to_stop("n1");
    assert_eq!(world.end(sent).status, 500);
    world.run(secs(4));
    assert!(world.has_stopped("n1"));
}

#[test]
fn a_server_that_an_operator_has_removed_can_leave() {
    let mut world = cluster();
    let follower = world.follower();
    let peer = format!("operator/raft/peer?address={}", world.address(&follower));
    world.manage(Delete, &peer, &serde_json::Value::Null);
    world.run(secs(10));
    let left = world.send(&follower, ROOT, Put, LEAVE, "");
    assert_eq!(left.status, 200, "{}", text(&left));
}

#[test]
fn a_server_removes_no_other_one() {
    let mut world = cluster();
    let (leader, follower) = (world.leader().unwrap(), world.follower());
    let mut leave_as = |node: &str| {
        for _ in 0..10 {
            let call = Call::Leave { server: world.id(&follower), cluster: None };
            let id = IncomingId { connection: 0, call: CallId(u64::MAX) };
            let peer = Peer { role: Role::Server, node: Some(node.into()) };
            world.input(&leader, Input::Call { id, peer, call });
            world.run(secs(1) / 10);
        }
        world.has_server(&follower)
    };
    assert!(leave_as("n4"));
    assert!(!leave_as(&follower));
}
