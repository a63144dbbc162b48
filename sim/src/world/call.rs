//! Calls between agents. A connection carries a call and its response. If one of them is lost, the
//! connection breaks, and the caller gets an error.

use tribune_base::cbor;
use tribune_base::time::Duration;
use tribune_core::Input;
use tribune_core::rpc::{Call, CallId, Forward, Frame, IncomingId, Reply, RpcError};

use super::{Event, RESET, World};
use crate::choice::SeededChoice;
use crate::time::SimTime;
use crate::trace::Place;

/// What reaches an agent over a connection.
#[derive(Debug)]
pub(crate) enum Arrived {
    /// An input for the agent.
    Input(Input),
    /// A forwarded request for its edge, and how long the sender waits.
    Forward { id: IncomingId, wait: Duration, forward: Forward },
}

impl World {
    /// Returns the connection id of the calls that an agent makes, which changes when the agent restarts.
    fn connection(&self, place: usize) -> u64 {
        (place as u64) << 32 | u64::from(self.life_of(place))
    }

    /// Sends a call of the agent `from` to the agent at `address`.
    pub(super) fn call(
        &mut self,
        from: usize,
        address: &str,
        id: CallId,
        wait: Duration,
        call: Call,
    ) {
        let id = IncomingId { connection: self.connection(from), call: id };
        let Some(to) = self.place_at(address) else {
            return self.fail_call(id, RpcError::Unsent, NO_MACHINE);
        };
        self.calls.insert(id, to);
        let frame = Frame::Request { id: id.call, wait_ms: 0, call };
        self.check_bytes(&frame);
        let Frame::Request { call, .. } = frame else { unreachable!("the frame is a request") };
        match self.arrival(from, to) {
            Some(at) => {
                let (sent, call) = (self.now, Box::new(call));
                self.heap.push(at, Event::Call { from, to, sent, id, wait, call });
            }
            None => self.break_call(id),
        }
    }

    /// Sends the result of a call from the called agent `from` to the caller.
    pub(super) fn respond_to_call(
        &mut self,
        from: usize,
        id: IncomingId,
        result: Result<Reply, RpcError>,
    ) {
        let frame = Frame::Response { id: id.call, result };
        self.check_bytes(&frame);
        let Frame::Response { result, .. } = frame else { unreachable!("the frame is a response") };
        let to = place_of(id);
        match self.arrival(from, to) {
            Some(at) => {
                let (sent, result) = (self.now, Box::new(result));
                self.heap.push(at, Event::Response { from, to, sent, id, result });
            }
            None => self.break_call(id),
        }
    }

    /// Tells the called agent that the caller `from` no longer needs the result. If this message is lost, the
    /// call ends at its deadline.
    pub(super) fn cancel_call(&mut self, from: usize, call: CallId) {
        let id = IncomingId { connection: self.connection(from), call };
        let Some(to) = self.calls.remove(&id) else { return };
        if let Some(at) = self.arrival(from, to) {
            self.heap.push(at, Event::CancelCall { from, to, id });
        }
    }

    /// Returns when a frame arrives, unless it is lost. A connection delivers no frame twice.
    fn arrival(&mut self, from: usize, to: usize) -> Option<SimTime> {
        let fate = self.net.fate(self.now, from, to, &self.plan.knobs);
        if fate.again.is_some() {
            self.net.withdraw(from, to);
        }
        fate.first
    }

    /// Checks that the frame does not change when it is encoded and decoded.
    fn check_bytes(&self, frame: &Frame) {
        if !self.plan.knobs.through_bytes {
            return;
        }
        let read = cbor::decode(&cbor::encode(frame)).expect("an encoded frame can be decoded");
        assert_eq!(*frame, read, "a frame changes when it is encoded and decoded");
    }

    /// Returns the agent that receives a frame, unless the frame is lost or no agent needs it. If a frame
    /// is lost, the call fails.
    pub(super) fn admit_call(&mut self, event: &Event) -> Option<usize> {
        if let Event::Call { from, to, id, .. } = event {
            let arrives = self.net.arrive(*from, *to) && !self.is_belated(event);
            if !self.is_well(*to) {
                self.fail_call(*id, RpcError::Unsent, RESET);
                return None;
            }
            if !arrives {
                self.break_call(*id);
            }
            return arrives.then_some(*to);
        }
        if let Event::Response { from, to, id, .. } = event {
            if !self.net.arrive(*from, *to) || self.is_belated(event) {
                self.break_call(*id);
                return None;
            }
            let expected = self.calls.remove(id).is_some();
            let waits = self.is_well(*to) && self.connection(*to) == id.connection;
            return (expected && waits).then_some(*to);
        }
        let Event::CancelCall { from, to, .. } = event else { return None };
        let arrives = self.net.arrive(*from, *to);
        (arrives && self.is_well(*to)).then_some(*to)
    }

    /// Converts a frame that arrives at an agent to an input or a forwarded request.
    pub(super) fn input_of_call(&mut self, place: usize, event: Event) -> Option<Arrived> {
        let (from, sent, text, arrived) =
            if let Event::Call { from, sent, id, wait, call, .. } = event {
                let text = format!("{call:?}");
                let call = *call;
                let arrived = match call {
                    Call::Forward(forward) => Arrived::Forward { id, wait, forward },
                    Call::Propose(_)
                    | Call::Sync { .. }
                    | Call::ReadNode(_)
                    | Call::Exchange { .. } => Arrived::Input(Input::Call { id, call }),
                };
                (from, sent, text, arrived)
            } else if let Event::Response { from, sent, id, result, .. } = event {
                self.oracle.entropy.on_response(place, &result);
                let text = format!("{result:?}");
                let input = Input::Response { id: id.call, result: *result };
                (from, sent, text, Arrived::Input(input))
            } else {
                let Event::CancelCall { id, .. } = event else { return None };
                return Some(Arrived::Input(Input::CallCancelled(id)));
            };
        let from = Some((Place::Server(from), sent));
        self.trace.note_from(self.now, Place::Server(place), "call", from, 1, || text);
        Some(arrived)
    }

    /// Breaks the connection of a call. The caller notices it some time later.
    fn break_call(&mut self, id: IncomingId) {
        let subject = [BROKEN, id.connection, id.call.0];
        let delay = SeededChoice::about(self.plan.seed, &subject).up_to(BROKEN_MAX);
        self.fail_call(id, RpcError::ConnectionLost, RESET + delay);
    }

    fn fail_call(&mut self, id: IncomingId, error: RpcError, after: Duration) {
        self.calls.remove(&id);
        let input = Box::new(Input::Response { id: id.call, result: Err(error) });
        let (place, life) = (place_of(id), id.connection as u32);
        self.after(after, Event::Connection { place, life, input });
    }

    /// Closes all connections of a crashed agent, at both ends.
    pub(super) fn close_connections(&mut self, place: usize) {
        let lost = self.calls.iter().filter(|(_, it)| **it == place).map(|(id, _)| *id);
        for id in lost.collect::<Vec<_>>() {
            self.fail_call(id, RpcError::ConnectionLost, RESET);
        }
        let connection = self.connection(place);
        let own = |id: &IncomingId| id.connection == connection;
        let called = self.calls.extract_if(.., |id, _| own(id)).map(|(_, it)| it);
        let called: std::collections::BTreeSet<_> = called.collect();
        for it in called {
            let (life, input) = (self.life_of(it), Box::new(Input::HangUp { connection }));
            self.after(RESET, Event::Connection { place: it, life, input });
        }
    }

    /// Breaks the connections of pending calls between agents for which `connected` returns false.
    pub(super) fn break_calls_between(&mut self, connected: impl Fn(usize, usize) -> bool) {
        let is_cut = |(id, to): &(&IncomingId, &usize)| !connected(place_of(**id), **to);
        let broken = self.calls.iter().filter(is_cut).map(|(id, _)| *id);
        for id in broken.collect::<Vec<_>>() {
            self.break_call(id);
        }
    }

    /// Passes an input about a connection to an agent, unless the agent has restarted since.
    pub(super) fn on_connection(&mut self, place: usize, life: u32, input: Input) {
        if self.life_of(place) != life {
            return;
        }
        if self.agent_at(place).is_some() {
            self.step_agent(place, |_, core, local| core.handle(local, input));
        } else {
            self.step(place, |world, node, local| {
                if let Input::HangUp { connection } = input {
                    world.cancel_forwarded(place, node, local, |it| it.connection == connection);
                }
                node.handle(local, input);
            });
        }
    }
}

/// Returns the number of the agent that made a call.
const fn place_of(id: IncomingId) -> usize {
    (id.connection >> 32) as usize
}

/// How long a caller takes to notice that no agent has the address.
const NO_MACHINE: Duration = Duration::from_secs(1);

/// How long a caller takes at most to notice that a connection is broken.
const BROKEN_MAX: Duration = Duration::from_secs(4);

/// The subject of random decisions about broken connections.
const BROKEN: u64 = 10;
