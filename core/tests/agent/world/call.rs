//! Calls between the agents of a [`World`], and their failure when a connection breaks.

use tribune_api::http::Method;
use tribune_base::id::ServerId;
use tribune_base::time::Duration;
use tribune_core::Input;
use tribune_core::rpc::{self, CallId, Channel, Forward, IncomingId, Peer, Recipient, RpcError};
use tribune_core::shell::ShellInput;

use super::net::Net;
use super::request::http_request;
use super::{Arrival, Sent, World};

impl World {
    /// Delivers a request to `at` that the server `from` has forwarded to `datacenter`.
    pub fn deliver_forwarded(&mut self, at: &str, from: &str, datacenter: &str, target: &str) {
        let recipient = Recipient::Datacenter(datacenter.to_owned());
        let request = rpc::Request::Http(http_request(Method::Get, target, ""));
        let id = IncomingId { connection: self.connection_of(from), call: CallId(u64::MAX) };
        let wait = Duration::from_secs(10);
        self.handle_forwarded(at, id, wait, Forward { request, recipient });
    }

    /// Handles a request that another agent has forwarded, as the shell does.
    pub(super) fn handle_forwarded(
        &mut self,
        name: &str,
        call: IncomingId,
        wait: Duration,
        forward: Forward,
    ) {
        let id = self.next_request();
        let host = self.hosts.get_mut(name).unwrap();
        if let Some(backlog) = &mut host.backlog {
            return backlog.push(Arrival::Forward { id: call, wait, forward });
        }
        let view = host.agent.as_ref().expect("the agent is running").view();
        let Forward { request, recipient } = forward;
        if let Err(error) = recipient.check(&view) {
            return self.respond_to(name, call, Err(error));
        }
        host.forwarded.insert(id, call);
        self.handle_request(name, id, request, Some((&recipient, wait)));
    }

    /// Sends the result of a call to the agent that made it.
    pub(super) fn respond_to(
        &mut self,
        name: &str,
        call: IncomingId,
        result: Result<rpc::Reply, RpcError>,
    ) {
        let address = self.address(&self.callers[call.connection as usize].0);
        let (now, from) = (self.now, self.id(name));
        let mut net = Net {
            losses: &mut self.losses,
            datacenter: self.hosts[name].datacenter,
            messages: &mut self.messages,
            packets: &mut self.packets,
        };
        net.send(now, from, &address, Sent::Response { id: call, result });
    }

    /// Cancels the forwarded requests whose calls `which` selects.
    fn cancel_forwarded(&mut self, name: &str, which: impl Fn(&IncomingId) -> bool) {
        let host = self.hosts.get_mut(name).unwrap();
        let cancelled: Vec<_> = host.forwarded.extract_if(.., |_, it| which(it)).collect();
        for (id, _) in cancelled {
            self.input(name, Input::Cancel(id));
        }
    }

    /// The id of the connections that an agent opens until its next restart.
    pub(super) fn connection_of(&mut self, name: &str) -> u64 {
        let caller = (name.to_owned(), self.hosts[name].incarnation);
        let known = self.callers.iter().position(|it| *it == caller);
        let at = known.unwrap_or_else(|| {
            self.callers.push(caller);
            self.callers.len() - 1
        });
        at as u64
    }

    /// Delivers a message to the agent that listens at the address `to`.
    pub(super) fn deliver(&mut self, to: &str, from: ServerId, sent: Sent) {
        match (sent, self.listener(to)) {
            (Sent::Message(message), Some(name)) => {
                self.check_datacenter(&name, from);
                self.input(&name, Input::Message { from, peer: Peer::UNPROVEN, message });
            }
            (Sent::Call { id, wait, call }, Some(name)) => {
                if call.channel() == Channel::Wan {
                    self.forwards += usize::from(matches!(call, rpc::Call::Forward(_)));
                } else {
                    self.check_datacenter(&name, from);
                }
                self.report_handshake(id, to, &name);
                self.pending.insert(id, name.clone());
                if let rpc::Call::Forward(forward) = call {
                    self.handle_forwarded(&name, id, wait, forward);
                } else {
                    self.input(&name, Input::Call { id, peer: Peer::UNPROVEN, call });
                }
            }
            (Sent::Call { id, .. }, None) => self.respond(id, Err(RpcError::Unsent)),
            (Sent::Cancel(id), Some(name)) => {
                self.pending.remove(&id);
                self.cancel_forwarded(&name, |it| *it == id);
                self.input(&name, Input::CallCancelled(id));
            }
            (Sent::Response { id, result }, Some(_)) if self.pending.remove(&id).is_some() => {
                self.respond(id, result);
            }
            (Sent::Message(_) | Sent::Cancel(_) | Sent::Response { .. }, _) => {}
        }
    }

    /// Tells a caller the clusters of the agent `name`, which it has called at `address`.
    fn report_handshake(&mut self, id: IncomingId, address: &str, name: &str) {
        let clusters = self.agent(name).clusters().to_vec();
        let caller = self.hosts.get_mut(&self.callers[id.connection as usize].0).unwrap();
        if let Some(agent) = &mut caller.agent {
            agent.handle_shell(
                self.now,
                ShellInput::Handshake { address: address.into(), clusters },
            );
        }
    }

    /// Checks that a message comes from an agent of the same datacenter.
    fn check_datacenter(&self, at: &str, from: ServerId) {
        let own = self.names().into_iter().find(|it| self.id(it) == from);
        let own = own.map_or(1, |it| self.hosts[&it].datacenter);
        assert_eq!(own, self.hosts[at].datacenter, "a message from another datacenter");
    }

    /// Passes the result of a call to the agent that made it, unless that agent has restarted.
    fn respond(&mut self, id: IncomingId, mut result: Result<rpc::Reply, RpcError>) {
        if self.in_pieces
            && let Ok(rpc::Reply::Response(response)) = &mut result
        {
            response.next = Some("piece=2".to_owned());
        }
        let (name, incarnation) = self.callers[id.connection as usize].clone();
        let host = &self.hosts[&name];
        if host.incarnation == incarnation && host.agent.is_some() && !host.stopped {
            self.input(&name, Input::Response { id: id.call, result });
        }
    }

    /// Breaks the connection that the agent `at` has opened to `to`.
    pub fn break_connection(&mut self, at: &str, to: &str) {
        let connection = self.connection_of(at);
        self.break_calls(|id, name| id.connection == connection && name == to);
        self.cancel_forwarded(to, |it| it.connection == connection);
        self.input(to, Input::ConnectionClosed { connection });
    }

    /// The calls of `at` lose their responses. Their recipients do not notice that, and go on with them.
    pub fn lose_responses(&mut self, at: &str) {
        let connection = self.connection_of(at);
        self.break_calls(|id, _| id.connection == connection);
    }

    /// Ends the calls that `which` selects, because their connections are lost.
    pub(super) fn break_calls(&mut self, which: impl Fn(&IncomingId, &str) -> bool) {
        let broken: Vec<_> = self.pending.extract_if(.., |id, it| which(id, it)).collect();
        for (id, _) in broken {
            self.respond(id, Err(RpcError::ConnectionLost));
        }
    }
}
