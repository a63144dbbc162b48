//! Calls between agents. A connection carries a call and its response. If one of them is lost, the
//! connection breaks, and the caller gets an error.

use std::collections::BTreeSet;

use tribune_base::cbor;
use tribune_base::time::Duration;
use tribune_core::Input;
use tribune_core::rpc::{Call, CallId, Frame, IncomingId, Kinship, Reply, RpcError};

use super::config::DATACENTERS;
use super::transport::Traffic;
use super::{Event, Host, HostEvent, RESET, Sender, Subject, World};

impl World {
    /// Returns the connection id of the calls that an agent makes, which changes when the agent restarts.
    pub(super) fn connection(&self, n: usize) -> u64 {
        (n as u64) << 32 | u64::from(self.machine(n).incarnation)
    }

    /// Sends a call to the agent at `address`.
    pub(super) fn call(&mut self, n: usize, address: &str, id: CallId, wait: Duration, call: Call) {
        let node = (self.hosts[n].name.as_str(), self.hosts[n].id);
        let oracle = self.oracles.of(n);
        oracle.addresses.on_call(node.1.into(), &call);
        oracle.entropy.on_call(&mut oracle.report, n, node, &call);
        self.check_encoding(|| Frame::Request { id, wait_ms: 0, call: call.clone() });
        let id = IncomingId { connection: self.connection(n), call: id };
        self.send_call(n, address, id, wait, call);
    }

    /// What the handshake tells the agent `n` about the agent `to`.
    fn kinship(&self, n: usize, to: usize) -> Kinship {
        let (caller, other) = (self.machine(n), self.machine(to));
        let Some((own, theirs)) = caller.agent().zip(other.agent()) else { return Kinship::Own };
        let founded = own.clusters().first().zip(theirs.clusters().first());
        if caller.id == other.id {
            Kinship::Twin
        } else if caller.datacenter == other.datacenter && founded.is_some_and(|it| it.0 != it.1) {
            Kinship::Stranger
        } else if caller.datacenter == other.datacenter {
            Kinship::in_own_datacenter(
                own.origins(),
                DATACENTERS[other.datacenter],
                theirs.clusters(),
            )
        } else {
            Kinship::of(own.origins(), DATACENTERS[other.datacenter], theirs.clusters())
        }
    }

    pub(super) fn send_call(
        &mut self,
        n: usize,
        address: &str,
        id: IncomingId,
        wait: Duration,
        call: Call,
    ) {
        let Some(to) = self.machine_at(address) else {
            return self.fail_call(id, RpcError::Unsent, NO_HOST);
        };
        if let Some(clusters) = self.machine(to).agent().map(|it| it.clusters().to_vec())
            && let Some(Host { agent: Some(caller), shell, .. }) = self.hosts.get_mut(n)
        {
            caller.handle(shell.now, Input::Handshake { address: address.into(), clusters });
        }
        if self.kinship(n, to) < call.kinship() {
            return self.fail_call(id, RpcError::Unsent, RESET);
        }
        self.calls.insert(id, to);
        self.send(n, to, Traffic::Call { id, wait, call: Box::new(call) });
    }

    /// Sends the result of a call to the caller.
    pub(super) fn respond_to_call(
        &mut self,
        n: usize,
        id: IncomingId,
        result: Result<Reply, RpcError>,
    ) {
        if self.access.takes_result(id, &result) {
            return;
        }
        self.check_encoding(|| Frame::Response { id: id.call, result: result.clone() });
        self.send(n, caller(id), Traffic::Response { id, result: Box::new(result) });
    }

    /// Tells the called agent that the caller no longer needs the result. If this frame is lost, the call ends
    /// at its deadline.
    pub(super) fn cancel_call(&mut self, n: usize, call: CallId) {
        let id = IncomingId { connection: self.connection(n), call };
        if let Some(to) = self.calls.remove(&id) {
            self.send(n, to, Traffic::Cancel(id));
        }
    }

    fn check_encoding(&self, frame: impl FnOnce() -> Frame) {
        if self.plan.knobs.through_bytes {
            let frame = frame();
            assert_eq!(cbor::decode(&cbor::encode(&frame)), Ok(frame), "encoding changes a frame");
        }
    }

    /// Breaks the connection of a call. The caller notices it some time later.
    pub(super) fn break_call(&mut self, id: IncomingId) {
        let delay = self.choice(Subject::BrokenCall, caller(id), id.call.0).up_to(BROKEN_MAX);
        self.fail_call(id, RpcError::ConnectionLost, RESET + delay);
    }

    pub(super) fn fail_call(&mut self, id: IncomingId, error: RpcError, after: Duration) {
        self.calls.remove(&id);
        let what = HostEvent::Input(Box::new(Input::Response { id: id.call, result: Err(error) }));
        self.after(
            after,
            Event::Host { host: caller(id), incarnation: id.connection as u32, what },
        );
    }

    /// Closes all connections of a crashed agent, at both ends.
    pub(super) fn close_connections(&mut self, n: usize) {
        for (id, _) in self.calls.extract_if(.., |_, to| *to == n).collect::<Vec<_>>() {
            self.fail_call(id, RpcError::ConnectionLost, RESET);
        }
        let connection = self.connection(n);
        let called = self.calls.extract_if(.., |id, _| id.connection == connection);
        for to in called.map(|(_, to)| to).collect::<BTreeSet<_>>() {
            let input = Box::new(Input::ConnectionClosed { connection });
            self.schedule(to, self.now + RESET, HostEvent::Input(input));
        }
    }

    /// The number of calls from the secondary datacenter that this server has not answered. They never end, because
    /// the copies there wait for the next change.
    pub(in crate::world) fn remote_calls(&self, n: usize) -> usize {
        let is_remote = |it: &&Sender| matches!(it, Sender::Agent(id, _) if self.machine(caller(*id)).datacenter != 0);
        self.hosts[n].shell.senders.values().filter(is_remote).count()
    }

    /// Breaks the pending calls from and to the hosts that were not healed.
    pub(crate) fn break_calls_of_cut_hosts(&mut self) {
        let is_cut = |n| !self.healed.contains(&n);
        let broken = self.calls.extract_if(.., |id, to| is_cut(caller(*id)) || is_cut(*to));
        for (id, _) in broken.collect::<Vec<_>>() {
            self.break_call(id);
        }
    }
}

/// Returns the number of the host that made a call.
const fn caller(id: IncomingId) -> usize {
    (id.connection >> 32) as usize
}

/// How long a caller takes to notice that no host has the address.
const NO_HOST: Duration = Duration::from_secs(1);

/// How long a caller takes at most to notice that a connection is broken.
const BROKEN_MAX: Duration = Duration::from_secs(4);
