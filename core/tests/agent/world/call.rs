//! Calls between the agents of a [`World`], and their failure when a connection breaks.

use tribune_api::http::Method;
use tribune_base::id::ServerId;
use tribune_base::time::Duration;
use tribune_core::Input;
use tribune_core::rpc::{self, CallId, Channel, Forward, IncomingId, Peer, Recipient, RpcError};

use super::request::http_request;
use super::{Sent, World};

impl World {
    /// Delivers a request to `at` that the server `from` has forwarded to `datacenter`.
    pub fn deliver_forwarded(&mut self, at: &str, from: &str, datacenter: &str, target: &str) {
        let recipient = Recipient::Datacenter(datacenter.to_owned());
        let request = rpc::Request::Http(http_request(Method::Get, target, b""));
        let id = IncomingId { connection: self.connection_of(from), call: CallId(u64::MAX) };
        let wait = Duration::from_secs(10);
        let from = self.datacenter_of(id);
        self.step(at, move |it| it.on_forward(id, &from, wait, Forward { request, recipient }));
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

    /// The datacenter of the agent that has made a call.
    fn datacenter_of(&self, id: IncomingId) -> String {
        format!("dc{}", self.hosts[&self.callers[id.connection as usize].0].datacenter)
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
                    let caller = self.callers[id.connection as usize].0.clone();
                    self.recipients.insert(caller, name.clone());
                    let from = self.datacenter_of(id);
                    self.step(&name, move |it| it.on_forward(id, &from, wait, forward));
                } else {
                    self.input(&name, Input::Call { id, peer: Peer::UNPROVEN, call });
                }
            }
            (Sent::Call { id, .. }, None) => self.respond(id, Err(RpcError::Unsent)),
            (Sent::Cancel(id), Some(name)) => {
                self.pending.remove(&id);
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
        if let Some(shell) = &mut caller.shell {
            shell.agent.handle(self.now, Input::Handshake { address: address.into(), clusters });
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
        if host.incarnation == incarnation && host.shell.is_some() && !host.stopped {
            self.input(&name, Input::Response { id: id.call, result });
        }
    }

    /// Breaks the connection that the agent `at` has opened to `to`.
    pub fn break_connection(&mut self, at: &str, to: &str) {
        let connection = self.connection_of(at);
        self.break_calls(|id, name| id.connection == connection && name == to);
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
