//! A server executes only what the role of the sender permits.

use tribune_base::id::{Index, NodeId, ServerId, Term, Uuid};
use tribune_base::time::Instant;
use tribune_core::rpc::{Call, CallId, IncomingId, Peer, Role, RpcError};
use tribune_core::{Agent, Input, Output, Restored, ServerMessage};
use tribune_raft::{Message, Round};

use crate::world::server_config;

/// Passes an input to a server that has just founded a cluster. Returns the server and its outputs.
fn receive(input: impl FnOnce(&Agent) -> Input) -> (Agent, Vec<Output>) {
    let mut config = server_config("n1", NodeId(Uuid(1)), "10.0.0.1", "dc1");
    config.bootstrap_expect = 1;
    let mut agent =
        Agent::start(config, Restored::default(), crate::world::plain_start(1, Instant::START))
            .agent;
    agent.handle_timeout(Instant::START);
    while agent.poll_output().is_some() {}
    agent.handle(Instant::START, input(&agent));
    let outputs = std::iter::from_fn(|| agent.poll_output()).collect();
    (agent, outputs)
}

fn heartbeat(commit: Index) -> Message {
    let (term, round) = (Term(9), Round { serial: 1, sent: Instant::START });
    Message::Heartbeat { term, round, commit, horizon: commit, abandoned: 0, lease_ms: 2_750 }
}

fn follows_heartbeat_of(role: Role) -> bool {
    let (agent, _) = receive(|agent| {
        let message = ServerMessage::Raft(agent.clusters()[0], heartbeat(Index(0)));
        Input::Message { from: ServerId(2), peer: Peer { role, node: None }, message }
    });
    agent.raft().term() == Term(9)
}

#[test]
fn only_servers_of_the_datacenter_take_part_in_raft() {
    let roles = [Role::Server, Role::Agent, Role::Member, Role::OtherDatacenter("dc2".into())];
    assert_eq!(roles.map(follows_heartbeat_of), [true, false, false, false]);
}

#[test]
fn a_server_ignores_a_vote_for_the_previous_holder_of_its_address() {
    let is_received = |is_own: bool| {
        let (agent, _) = receive(|agent| {
            let candidate = if is_own { agent.raft().id() } else { ServerId(3) };
            let granted = Message::RequestVoteResponse { term: Term(9), granted: true };
            let message = ServerMessage::Vote(agent.clusters()[0], granted, candidate);
            Input::Message { from: ServerId(2), peer: Peer::UNPROVEN, message }
        });
        agent.raft().term() == Term(9)
    };
    assert_eq!([true, false].map(is_received), [true, false]);
}

#[test]
fn a_heartbeat_for_the_previous_holder_of_an_address_shows_no_loss_of_entries() {
    let repairs = |is_own: bool| {
        let (agent, _) = receive(|agent| {
            let to = if is_own { agent.raft().id() } else { ServerId(3) };
            let message = ServerMessage::Vote(agent.clusters()[0], heartbeat(Index(99)), to);
            Input::Message { from: ServerId(2), peer: Peer::UNPROVEN, message }
        });
        agent.raft().is_repairing()
    };
    assert_eq!([true, false].map(repairs), [true, false]);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bug_that_accepts_raft_messages_of_client_agents_is_detected() {
    use tribune_base::bug::{Bug, with};
    assert!(with(Bug::A09, || follows_heartbeat_of(Role::Agent)));
}

#[test]
fn a_call_is_denied_unless_the_role_and_the_node_of_its_caller_permit_it() {
    let other = || Role::OtherDatacenter("dc2".into());
    let cases = [
        (Role::Server, Call::ClusterKey, false),
        (Role::Agent, Call::ClusterKey, true),
        (other(), Call::ClusterKey, true),
        (Role::Agent, Call::Leave { server: ServerId(1), cluster: None }, true),
        (other(), Call::Leave { server: ServerId(1), cluster: None }, true),
        (Role::Agent, Call::Propose(Vec::new()), true),
        (other(), Call::Propose(Vec::new()), true),
        (Role::Agent, Call::ReadNode("C1".into(), None), false),
        (Role::Agent, Call::ReadNode("c2".into(), None), true),
        (other(), Call::ReadNode("c1".into(), None), true),
    ];
    for (role, call, want) in cases {
        let (name, id) =
            (format!("{call:?} of {role:?}"), IncomingId { connection: 1, call: CallId(1) });
        let peer = Peer { role, node: Some("c1".into()) };
        let (_, outputs) = receive(|_| Input::Call { id, peer, call });
        let is_denial =
            |it: &Output| matches!(it, Output::Respond { result: Err(RpcError::Denied), .. });
        assert_eq!(outputs.iter().any(is_denial), want, "{name}");
    }
}
