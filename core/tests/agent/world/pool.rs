//! Joining the gossip pools, and listing their members.

use std::net::{IpAddr, SocketAddr};

use tribune_api::agent::AgentCall;
use tribune_base::cbor;
use tribune_base::id::NodeId;
use tribune_core::{Agent, Call, Input, PoolKind};
use tribune_gossip::Tags;
use tribune_gossip::codec::VERSION;
use tribune_gossip::message::{Alive, Message};

use super::{Host, Ticket, World};

// The values of `Status` in `/v1/agent/members`.
pub const ALIVE: u8 = 1;
pub const LEFT: u8 = 3;
pub const FAILED: u8 = 4;

/// News of a member, with a greater incarnation than the member has.
pub fn alive(name: &str, id: NodeId, ip: IpAddr, tags: &Tags) -> Message {
    let (name, addr, tags) = (name.into(), (ip, 8_301).into(), cbor::encode(tags));
    Message::Alive(Alive { incarnation: 100, name, id, addr, tags })
}

impl World {
    /// Delivers a gossip message to all agents, from an address without an agent.
    pub fn forge(&mut self, pool: PoolKind, message: &Message) {
        let label = if pool == PoolKind::Wan { tribune_gossip::WAN } else { "dc1" };
        let packet = [cbor::encode(&VERSION), cbor::encode(&label), cbor::encode(message)].concat();
        for name in self.names() {
            let (from, packet) = (([10, 0, 0, 66], 8_301).into(), packet.clone().into());
            self.input(&name, Input::Packet { pool, from, packet });
        }
    }

    /// Makes the agent `name` join the LAN pool through `other`.
    pub fn join(&mut self, name: &str, other: &str) -> Ticket {
        let addrs = vec![SocketAddr::new(self.hosts[other].ip().parse().unwrap(), 8_301)];
        self.call(name, Call::Join { pool: PoolKind::Lan, addrs })
    }

    /// Makes the server `name` join the WAN pool through `other`.
    pub fn join_wan(&mut self, name: &str, other: &str) -> Ticket {
        let addrs = vec![SocketAddr::new(self.hosts[other].ip().parse().unwrap(), 8_302)];
        self.call(name, Call::Join { pool: PoolKind::Wan, addrs })
    }

    /// Whether the shell should make the agent join the LAN pool again.
    pub fn needs_rejoin(&mut self, name: &str) -> bool {
        let asked = self.call(name, Call::NeedsRejoin { pool: PoolKind::Lan });
        self.reply(asked);
        self.needs_rejoin
    }

    /// The name and status of each member of the LAN pool, as `at` sees them.
    pub fn members(&mut self, at: &str) -> Vec<(String, u8)> {
        self.members_of(at, false)
    }

    /// The name and status of each member of the WAN pool, as `at` sees them.
    pub fn members_wan(&mut self, at: &str) -> Vec<(String, u8)> {
        self.members_of(at, true)
    }

    /// The answer of `at` to a request for the members of a pool.
    pub fn member_rows(&mut self, at: &str, wan: bool) -> Vec<serde_json::Value> {
        let call = AgentCall::Members { wan, filter: None, pretty: false };
        let asked = self.call_agent(at, call);
        serde_json::from_slice(&self.reply(asked).body).unwrap()
    }

    fn members_of(&mut self, at: &str, wan: bool) -> Vec<(String, u8)> {
        let row = |it: &serde_json::Value| {
            (it["Name"].as_str().unwrap().to_owned(), it["Status"].as_u64().unwrap() as u8)
        };
        self.member_rows(at, wan).iter().map(row).collect()
    }

    /// From now on, the servers run as without `retry_join`.
    pub fn end_retry_joins(&mut self) {
        self.join_target = None;
    }

    /// Makes the servers join the LAN pool that need to, as the shell's `retry_join` does.
    pub(super) fn retry_joins(&mut self) {
        if self.join_target.is_none() {
            return;
        }
        for name in self.names() {
            let host = &self.hosts[&name];
            let is_up = host.agent().is_some_and(Agent::is_acting)
                && host.backlog.is_none()
                && !host.stopped;
            if is_up && !host.is_client && self.needs_rejoin(&name) {
                let addrs = self.seeds(&name);
                self.call(&name, Call::Join { pool: PoolKind::Lan, addrs });
            }
        }
    }

    /// The addresses that a server is told to join.
    fn seeds(&self, name: &str) -> Vec<SocketAddr> {
        let host = &self.hosts[name];
        let only_target = host.datacenter == 1 && self.leader().is_none();
        let is_peer = |it: &Host| it.datacenter == host.datacenter && !it.is_client;
        let peers = self.hosts.iter().filter(|(_, it)| is_peer(it));
        let seeds = peers.filter(|(it, _)| !only_target || Some(*it) == self.join_target.as_ref());
        seeds.map(|(_, it)| SocketAddr::new(it.ip().parse().unwrap(), 8_301)).collect()
    }
}
