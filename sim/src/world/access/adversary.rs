//! An adversary that has a certificate of each role for the node `x`, and no token. The oracles for entries
//! check what its calls achieve.

use bytes::Bytes;
use tribune_api::http::{self, Content, Method};
use tribune_base::cbor;
use tribune_base::id::{Index, NodeId, Term};
use tribune_core::rpc::{
    Call, CallId, Forward, IncomingId, Peer, Recipient, Reply, Request, Role, RpcError, SyncTokens,
};
use tribune_core::{Input, PoolKind, ServerMessage};
use tribune_raft::{Message, Round};
use tribune_state::{Command, Deregistration, Entry, Registration, Service, kv};

use super::Access;
use super::request::{NODES, node_id};
use crate::trace::Place;
use crate::world::World;
use crate::world::host::config::{pool_address, server_id};

/// A call of the adversary.
#[derive(Clone, Debug)]
pub(super) struct Attack {
    role: Role,
    call: Call,
    is_permitted: bool,
}

impl World {
    /// Sends a call or a Raft message to a server.
    pub(super) fn attack(&mut self) {
        let (n, run) = (self.any_server(), &mut self.access);
        let attack = run.draw_attack();
        let is_message = attack.role != Role::Server && run.choice.permille(200);
        let peer = Peer { role: attack.role.clone(), node: Some(NODE.into()) };
        if !self.hosts[n].is_running() {
            return;
        }
        self.step(n, |world| {
            if is_message {
                world.forge_heartbeat(n, &peer);
            } else {
                world.make_call(n, peer, attack);
            }
        });
    }

    fn make_call(&mut self, n: usize, peer: Peer, attack: Attack) {
        self.note(Place::Host(n), "attack", 0, || format!("{attack:?}"));
        let id =
            IncomingId { connection: CONNECTION, call: CallId(self.access.attacks.len() as u64) };
        let (agent, now) = self.hosts[n].stepping();
        // The shell answers forwarded requests, and a pool refuses unknown contents, so only the admission counts.
        if matches!(attack.call, Call::Forward(_) | Call::Exchange { .. } | Call::Keyring { .. }) {
            let route = attack.call.route();
            let holds = route.admits(&peer) == attack.is_permitted;
            if !route.admits(&peer) {
                agent.handle(now, Input::Denied { peer, what: route.name });
            }
            self.access
                .checks
                .require(holds, ("AC-6", "admissions of calls"), || format!("{attack:?}"));
        } else {
            agent.handle(now, Input::Call { id, peer, call: attack.call.clone() });
            self.access.attacks.push(attack);
        }
    }

    fn forge_heartbeat(&mut self, n: usize, peer: &Peer) {
        self.note(Place::Host(n), "attack", 1, || format!("a heartbeat of {peer}"));
        let (agent, now) = self.hosts[n].stepping();
        let (term, round) = (Term(1_000), Round { serial: 1, sent: now });
        let message = Message::Heartbeat {
            term,
            round,
            commit: Index(0),
            horizon: Index(0),
            abandoned: 0,
            lease_ms: 100,
        };
        let message =
            ServerMessage::Raft(agent.clusters().last().copied().unwrap_or_default(), message);
        agent.handle(now, Input::Message { from: server_id(n ^ 1), peer: peer.clone(), message });
        let holds = agent.raft().term() != term;
        self.access.checks.require(holds, ("AC-6", "forged Raft messages"), || {
            format!("a server follows {peer}")
        });
    }
}

impl Access {
    /// Checks the result of any call. Returns whether it is for the adversary.
    pub(in crate::world) fn takes_result(
        &mut self,
        id: IncomingId,
        result: &Result<Reply, RpcError>,
    ) -> bool {
        // JSON is for a client, which checks it.
        if self.has_tokens()
            && !matches!(result, Ok(Reply::Response(it)) if it.content == Content::Json)
        {
            self.check_no_secret("messages", &cbor::encode(result));
        }
        if id.connection == CONNECTION {
            let attack = &self.attacks[id.call.0 as usize];
            let holds = attack.is_permitted != matches!(result, Err(RpcError::Denied));
            let check = if matches!(attack.call, Call::Sync { .. }) {
                ("AC-7", "changes that the adversary sends")
            } else {
                ("AC-6", "results of calls")
            };
            self.checks.require(holds, check, || format!("{attack:?} gets {result:?}"));
        }
        id.connection == CONNECTION
    }

    fn draw_attack(&mut self) -> Attack {
        let roles = [
            Role::Member,
            Role::Agent,
            Role::Agent,
            Role::Server,
            Role::OtherDatacenter("dc3".into()),
        ];
        let role = roles[self.choice.below(roles.len() as u64) as usize].clone();
        let (is_server, is_remote) =
            (role == Role::Server, matches!(role, Role::OtherDatacenter(_)));
        let is_agent = is_server || role == Role::Agent;
        let (node, pool) = (
            self.choice.pick(&[NODE, NODE, NODES[0]]),
            self.choice.pick(&[PoolKind::Lan, PoolKind::Wan]),
        );
        let in_pool = |in_lan| if pool == PoolKind::Lan { in_lan } else { is_server || is_remote };
        let request = Request::Http(
            http::Request::new(Method::Get, "/v1/kv/c", "", Bytes::new()).to_owned(NODE),
        );
        let forward = |recipient| Call::Forward(Forward { request, recipient });
        let (entry, is_own) = self.draw_entry();
        let (call, is_permitted) = match self.choice.below(16) {
            0 => (forward(Recipient::AnyServer), is_agent),
            1 => (forward(Recipient::Leader), is_server),
            2 => (forward(Recipient::Agent("n1".into())), is_server),
            3 => (forward(Recipient::Datacenter("dc1".into())), is_server || is_remote),
            4 => (
                Call::Exchange { pool, from: pool_address(pool, 99, 0), payload: Bytes::new() },
                in_pool(!is_remote),
            ),
            5 => (Call::Keyring { pool, query: 1 }, in_pool(is_agent)),
            6 => (Call::ClusterKey, is_server),
            7 => (Call::ReadNode(node.into(), None), is_agent && node == NODE),
            // Servers trust each other with any entry.
            8 | 9 if !is_server => (Call::Propose(vec![entry.into()]), false),
            _ => (
                Call::Sync { node: node.into(), command: entry, tokens: SyncTokens::default() },
                is_agent && node == NODE && is_own,
            ),
        };
        Attack { role, call, is_permitted }
    }

    /// Returns an encoded entry, and whether it names only the adversary's node.
    fn draw_entry(&mut self) -> (Bytes, bool) {
        let own = Registration {
            node: NODE.into(),
            address: "10.6.6.6".into(),
            ..Registration::default()
        };
        let first = self.choice.permille(500).then(|| own.clone().into());
        let (command, is_own): (Command, _) = match self.choice.below(5) {
            0 => (kv::Command::DeleteTree { prefix: Bytes::new() }.into(), false),
            1 => (
                Deregistration { node: NODES[0].into(), ..Deregistration::default() }.into(),
                false,
            ),
            2 => (Registration { node: NODES[0].into(), ..own }.into(), false),
            // The id of another node would rename that one. In an open cluster, any client may do that.
            3 if self.is_closed() => {
                (Registration { id: Some(NodeId(node_id(NODES[0]))), ..own }.into(), true)
            }
            _ => {
                let service =
                    Service { id: "worker".into(), name: "worker".into(), ..Service::default() };
                (Registration { services: vec![service], ..own }.into(), true)
            }
        };
        (Entry::from(first.into_iter().chain([command]).collect::<Vec<_>>()).encode(), is_own)
    }
}

const NODE: &str = "x";

/// The connection of the adversary's calls.
const CONNECTION: u64 = u64::MAX;
