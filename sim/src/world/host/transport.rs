//! Sends traffic between hosts, and passes arriving traffic to the agent.

use std::net::SocketAddr;

use bytes::Bytes;
use tribune_base::cbor;
use tribune_base::id::ServerId;
use tribune_base::time::Duration;
use tribune_core::rpc::{Call, IncomingId, Peer, Reply, Role, RpcError};
use tribune_core::{Input, PoolKind, ServerMessage};

use super::config::{DATACENTERS, host_at, pool_address};
use super::{Event, Host, RESET, World};
use crate::client::{self, Ticket};
use crate::time::SimTime;
use crate::trace::Place;
use crate::world::describe;
use crate::world::net::Fate;

/// Data that reaches a host.
#[derive(Debug)]
pub(crate) enum Arrival {
    Request(Ticket),
    Traffic { from: usize, sent: SimTime, traffic: Traffic },
}

/// Data that one host sends to another.
#[derive(Clone, Debug)]
pub(crate) enum Traffic {
    /// With the id of its sender.
    Message(ServerId, Box<ServerMessage>),
    Packet(PoolKind, Bytes),
    Call {
        id: IncomingId,
        wait: Duration,
        call: Box<Call>,
    },
    Response {
        id: IncomingId,
        result: Box<Result<Reply, RpcError>>,
    },
    Cancel(IncomingId),
}

impl Traffic {
    fn is_gossip(&self) -> bool {
        matches!(self, Self::Packet(..))
            || matches!(self, Self::Call { call, .. } if matches!(**call, Call::Exchange { .. }))
            || matches!(self, Self::Response { result, .. } if matches!(**result, Ok(Reply::Exchange { .. })))
    }
}

impl World {
    pub(super) fn send_message(&mut self, n: usize, address: &str, message: ServerMessage) {
        if let Some(message) = message.raft() {
            self.oracles.of(n).on_send(&self.hosts[n].after(n), message, &self.disks[n]);
        }
        if self.plan.knobs.through_bytes {
            let decoded = cbor::decode(&cbor::encode(&message));
            assert_eq!(decoded.as_ref(), Ok(&message), "encoding changes a message");
        }
        if let Some(to) = self.machine_at(address) {
            self.send(n, to, Traffic::Message(self.hosts[n].id.into(), Box::new(message)));
        }
    }

    pub(super) fn send_packet(
        &mut self,
        n: usize,
        pool: PoolKind,
        address: SocketAddr,
        packet: Bytes,
    ) {
        if let Some(to) = self.outsider_at(address.ip()).or_else(|| host_at(&self.hosts, address)) {
            self.send(n, to, Traffic::Packet(pool, packet));
        }
    }

    /// Returns the number of the host at `host:port`.
    pub(in crate::world) fn resolve(&self, address: &str) -> Option<usize> {
        host_at(&self.hosts, address.parse().ok()?)
    }

    /// The same, or the number of an outsider.
    pub(super) fn machine_at(&self, address: &str) -> Option<usize> {
        let address: SocketAddr = address.parse().ok()?;
        self.outsider_at(address.ip()).or_else(|| host_at(&self.hosts, address))
    }

    /// Sends traffic, which may be lost or delayed. Raft messages and packets may also arrive twice.
    pub(super) fn send(&mut self, from: usize, to: usize, mut traffic: Traffic) {
        if !self.is_readable(from, to, &traffic) {
            return self.lose(from, to, &traffic);
        }
        let fate = match from.max(to) < self.hosts.len() {
            true => self.net.fate(self.now, from, to, &self.plan.knobs),
            false => {
                Fate { first: self.passes_outside(from, to).then(|| self.now + RESET), again: None }
            }
        };
        let fate = self.apply_link_fault(from, to, &mut traffic, fate);
        let Some(first) = fate.first else { return self.lose(from, to, &traffic) };
        let may_repeat = matches!(&traffic, Traffic::Message(_, it) if it.raft().is_some())
            || matches!(traffic, Traffic::Packet(..));
        let sent = self.now;
        let event =
            |traffic| Event::Arrive { host: to, what: Arrival::Traffic { from, sent, traffic } };
        match fate.again {
            Some(again) if may_repeat => self.heap.push(again, event(traffic.clone())),
            Some(_) => self.net.withdraw(from, to),
            None => {}
        }
        self.heap.push(first, event(traffic));
    }

    /// Whether the keys and certificates of two hosts let this traffic pass.
    fn is_readable(&self, from: usize, to: usize, traffic: &Traffic) -> bool {
        match traffic {
            Traffic::Packet(..) => self.reads_gossip(to, from),
            Traffic::Call { call, .. } if matches!(**call, Call::Exchange { .. }) => {
                self.gossips(from, to)
            }
            Traffic::Call { .. } | Traffic::Message(..) => self.shakes_hands(from, to),
            Traffic::Response { .. } | Traffic::Cancel(_) => true,
        }
    }

    /// Whether two agents can complete an exchange of gossip.
    pub(in crate::world) fn gossips(&self, a: usize, b: usize) -> bool {
        self.shakes_hands(a, b)
            && self.reads_gossip(a, b)
            && self.reads_gossip(b, a)
            && !self.is_muted(a, b)
    }

    fn is_muted(&self, a: usize, b: usize) -> bool {
        self.oracles.primary.detection.muted.is_some_and(|it| it.0 == a || it.0 == b)
    }

    fn lose(&mut self, from: usize, to: usize, traffic: &Traffic) {
        match traffic {
            Traffic::Message(..) if self.hosts.len() <= from.max(to) => {}
            Traffic::Message(_, message) => self.note(Place::Host(from), "lost", to as u64, || {
                format!("to {}: {}", Place::Host(to), describe::message(message))
            }),
            Traffic::Call { id, .. } | Traffic::Response { id, .. } => self.break_call(*id),
            Traffic::Packet(..) | Traffic::Cancel(_) => {}
        }
    }

    /// Passes `first` to the agent, with all that arrives at the same time. They share a step, and so a log
    /// batch.
    pub(crate) fn arrive(&mut self, n: usize, first: Arrival) {
        if !self.admit(n, &first) {
            return;
        }
        let mut others = Vec::new();
        while others.len() + 1 < BATCH_MAX
            && matches!(self.heap.peek_at(self.now), Some(Event::Arrive { host, .. }) if *host == n)
            && let Some((_, Event::Arrive { what, .. })) = self.heap.pop()
        {
            if self.admit(n, &what) {
                others.push(what);
            }
        }
        self.step(n, |world| {
            for arrival in std::iter::once(first).chain(others) {
                match arrival {
                    Arrival::Request(ticket) => world.serve_client(n, ticket),
                    Arrival::Traffic { from, sent, traffic } => {
                        world.receive(n, from, sent, traffic);
                    }
                }
            }
        });
    }

    /// Returns whether the agent receives `arrival`. Otherwise a sender with a connection gets an error.
    fn admit(&mut self, n: usize, arrival: &Arrival) -> bool {
        let is_up = self.hosts[n].is_running();
        let (from, sent, traffic) = match arrival {
            Arrival::Traffic { from, sent, traffic } => (*from, *sent, traffic),
            Arrival::Request(ticket) => {
                if !is_up {
                    self.reply_to_client(*ticket, client::Reply::Refused, RESET);
                }
                return is_up;
            }
        };
        let is_linked = if from < self.hosts.len() {
            self.net.arrive(from, n)
        } else {
            self.passes_outside(from, n)
        };
        let is_dropped =
            self.is_left_over(sent, traffic) || self.is_muted(from, n) && traffic.is_gossip();
        let arrives = is_linked && !is_dropped;
        if let (Traffic::Call { id, .. }, false) = (traffic, is_up) {
            self.fail_call(*id, RpcError::Unsent, RESET);
        } else if !arrives {
            self.lose(from, n, traffic);
        } else if let Traffic::Response { id, .. } = traffic {
            // The caller may have cancelled the call, or crashed.
            return self.calls.remove(id).is_some();
        }
        arrives && is_up
    }

    /// Whether traffic from before the faults were healed arrives too late after that. Old heartbeats would
    /// delay the election of a leader beyond its time limit.
    fn is_left_over(&self, sent: SimTime, traffic: &Traffic) -> bool {
        let is_late = |healed: SimTime| sent < healed && healed + LEFT_OVER_MAX < self.now;
        self.oracles.primary.liveness.healed.is_some_and(is_late)
            && !matches!(traffic, Traffic::Packet(..) | Traffic::Cancel(_))
    }

    /// What the certificate of `from` proves to `to`.
    pub(super) fn peer(&self, from: usize, to: usize) -> Peer {
        let Host { name, is_server, datacenter, .. } = self.machine(from);
        let role = match is_server {
            _ if !self.plan.setup.has_certificates() => return Peer::UNPROVEN,
            false => Role::Agent,
            true if *datacenter == self.machine(to).datacenter => Role::Server,
            true => Role::OtherDatacenter(DATACENTERS[*datacenter].into()),
        };
        Peer { role, node: Some(name.as_str().into()) }
    }

    fn receive(&mut self, n: usize, from: usize, sent: SimTime, traffic: Traffic) {
        let (now, place, sender) = (
            self.now,
            Place::Host(n),
            (from < self.hosts.len()).then_some((Place::Host(from), sent)),
        );
        let input = match traffic {
            Traffic::Message(id, message) => {
                if let Some(message) = message.raft() {
                    self.oracles.of(n).on_receive(&self.hosts[n].after(n), id, message);
                }
                let (digest, text) = (describe::digest(&message), || describe::message(&message));
                self.trace.note_from(now, place, "deliver", sender, digest, text);
                Input::Message { from: id, peer: self.peer(from, n), message: *message }
            }
            Traffic::Packet(pool, packet) => {
                let from = pool_address(pool, self.machine(from).place, self.machine(from).subnet);
                Input::Packet { pool, from, packet }
            }
            Traffic::Call { id, wait, call } => {
                self.trace.note_from(now, place, "call", sender, 1, || format!("{call:?}"));
                let peer = self.peer(from, n);
                if let Call::Forward(forward) = &*call
                    && call.route().admits(&peer)
                {
                    return self.serve_agent(n, id, wait, forward);
                }
                Input::Call { id, peer, call: *call }
            }
            Traffic::Response { id, result } => {
                self.trace.note_from(now, place, "call", sender, 1, || format!("{result:?}"));
                if self.hosts[n].agent().is_some_and(|it| it.is_comparison(id.call)) {
                    self.oracles.of(n).entropy.on_comparison(n, &result);
                }
                Input::Response { id: id.call, result: *result }
            }
            Traffic::Cancel(id) => {
                self.hosts[n].cancel_forwarded(|it| it == id);
                Input::CallCancelled(id)
            }
        };
        self.hosts[n].handle(input);
    }
}

/// How long traffic may still arrive that was in flight when the faults were healed.
const LEFT_OVER_MAX: Duration = Duration::from_secs(1);

/// The maximum number of arrivals in one step.
const BATCH_MAX: usize = 256;
