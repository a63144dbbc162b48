//! Runs the scripts of clients, and carries their requests and responses.

use tribune_api::http::Response;
use tribune_base::id::Index;
use tribune_base::time::Duration;

use super::host::{Arrival, HostEvent};
use super::{Event, Subject, World};
use crate::client::{self, Reply, Ticket};
use crate::oracle::{Observation, Outcome};
use crate::trace::Place;
use crate::workload::{Action, Local, Op};

/// An event at a client. It is dropped if the client has sent another request since it was scheduled.
#[derive(Debug)]
pub(super) enum ClientEvent {
    /// The client sends the next request of its script.
    Send,
    /// The client learns the outcome of its request.
    Reply(Reply),
    /// The client stops waiting for a response.
    Timeout,
}

impl World {
    pub(super) fn on_client_event(&mut self, ticket: Ticket, event: ClientEvent) {
        match event {
            ClientEvent::Send => self.send_request(ticket),
            ClientEvent::Reply(reply) => self.receive_reply(ticket, reply),
            ClientEvent::Timeout => self.disconnect(ticket),
        }
    }

    /// Schedules the next request of a client's script.
    pub(super) fn schedule_next(&mut self, client: usize) {
        let ticket = Ticket { client, generation: self.clients[client].generation };
        if let Some(op) = self.clients[client].next() {
            self.after(op.gap, Event::Client { ticket, what: ClientEvent::Send });
        }
    }

    fn send_request(&mut self, Ticket { client, generation }: Ticket) {
        let it = &self.clients[client];
        let is_ready = it.generation == generation && it.pending.is_none();
        let Some(op) = it.next().filter(|_| is_ready) else { return };
        let n = self.receiver(op);
        let host = &self.hosts[n];
        // Only the faults of the plan change the Raft group.
        if op.action == Action::Local(Local::Leave) && host.is_server {
            self.clients[client].skip();
            return self.schedule_next(client);
        }
        self.access.is_calm &= op.action != Action::Local(Local::Leave);
        let (to, floor) = ((n, host.incarnation, !host.is_server), self.oracles.primary.kv.floor());
        let request = self.clients[client].begin(self.now, client, op, to, floor);
        self.oracles.primary.on_request(request);
        let (action, known) = (request.action, request.known);
        self.note(Place::Client(client), "request", (n as u64) << 32 | known, || {
            format!("{}: {} {:?} {known}", Place::Host(n), action.name(), action.subject())
        });
        let ticket = Ticket { client, generation: self.clients[client].generation };
        let latency = self.client_latency(Subject::Request, ticket);
        self.after(latency, Event::Arrive { host: n, what: Arrival::Request(ticket) });
        // Some clients of a script wait as long as their agent tries to learn what became of a write.
        let is_patient = op.serial % 8 == 1
            && action.mode().is_none()
            && action.wait_time().is_none()
            && !self.is_healed();
        let timeout = if is_patient { PATIENCE } else { client::timeout(action) };
        self.after(timeout, Event::Client { ticket, what: ClientEvent::Timeout });
    }

    /// Returns the host that gets a request. Without a leader, a request for it goes to any reachable host.
    fn receiver(&self, op: Op) -> usize {
        let serial = op.serial as usize;
        let named = op.server.map(|it| it as usize % (self.plan.servers + self.plan.agents));
        match named.or_else(|| self.leader()) {
            Some(n) => n,
            None if self.is_healed() => {
                self.healed[serial % (self.healed.len() - self.plan.setup.secondary)]
            }
            None => serial % self.plan.servers,
        }
    }

    fn client_latency(&self, subject: Subject, ticket: Ticket) -> Duration {
        let max = self.plan.knobs.latency_max.min(LATENCY_MAX);
        LATENCY_MIN + self.choice(subject, ticket.client, ticket.generation.into()).up_to(max)
    }

    pub(super) fn respond_to_client(&mut self, ticket: Ticket, response: Response) {
        self.end_blocking_query(ticket, response.meta.map(|it| it.index));
        let latency = self.client_latency(Subject::Response, ticket);
        self.reply_to_client(ticket, Reply::Response(Box::new(response)), latency);
    }

    pub(super) fn reply_to_client(&mut self, ticket: Ticket, reply: Reply, latency: Duration) {
        self.after(latency, Event::Client { ticket, what: ClientEvent::Reply(reply) });
    }

    /// Checks the end of a request, if it is a blocking query. `index` is that of its response.
    fn end_blocking_query(&mut self, ticket: Ticket, index: Option<Index>) {
        let Some(request) = ticket.pending(&mut self.clients) else { return };
        let (n, report) = (request.server, &mut self.oracles.primary.report);
        let local = self.hosts[n].clock.local(self.now);
        self.oracles.primary.wakeup.on_answer(report, (ticket.client, n), local, index);
    }

    /// Closes the connection of a pending request, which may still take effect.
    fn disconnect(&mut self, ticket: Ticket) {
        let Some(request) = ticket.pending(&mut self.clients) else { return };
        let (host, incarnation) = (request.server, request.incarnation);
        if !self.hosts[host].is_paused() {
            self.oracles.primary.check_wait(request, false);
        }
        let latency = self.client_latency(Subject::Disconnect, ticket);
        let what = HostEvent::Disconnected(ticket);
        self.after(latency, Event::Host { host, incarnation, what });
        self.end_blocking_query(ticket, None);
        self.note(Place::Client(ticket.client), "timeout", 0, String::new);
        self.finish_request(ticket.client, false, Observation::default(), None);
    }

    fn receive_reply(&mut self, ticket: Ticket, reply: Reply) {
        let Some(request) = ticket.pending(&mut self.clients) else { return };
        let action = request.action;
        let (status, observation, value) = match reply {
            Reply::Refused => {
                (1, Observation { outcome: Outcome::Refused, ..Observation::default() }, None)
            }
            Reply::Reset => (2, Observation::default(), None),
            Reply::Response(it) => {
                let observation = self.oracles.primary.on_response(request, &it);
                let is_calm =
                    self.access.is_calm && self.hosts[request.server].is_settled(request.sent);
                self.oracles.primary.check_order(request, (&it, observation), is_calm);
                self.oracles.primary.check_wait(request, is_calm);
                self.count_request(action, &it, observation.outcome);
                (it.status, observation, value_of(action, &it))
            }
        };
        let payload = observation.index.unwrap_or(0) << 16 | u64::from(status);
        self.note(Place::Client(ticket.client), "response", payload, || {
            format!("{status} {:?} {observation:?}", action.name())
        });
        self.finish_request(ticket.client, true, observation, value);
    }

    fn finish_request(
        &mut self,
        client: usize,
        returned: bool,
        observation: Observation,
        value: Option<String>,
    ) {
        self.clients[client].end(self.now, returned, observation, value);
        if client + 1 == self.clients.len() {
            self.probed(observation);
        }
        self.schedule_next(client);
    }
}

/// Returns the value in the response to a read of one key, in base64.
fn value_of(action: Action, response: &Response) -> Option<String> {
    if !matches!(action, Action::Get(..)) {
        return None;
    }
    let body = std::str::from_utf8(&response.body).ok()?;
    let (_, rest) = body.split_once("\"Value\":\"")?;
    Some(rest.split('"').next()?.to_owned())
}

const PATIENCE: Duration = Duration::from_secs(35);

/// The limits of the latency between a client and its agent.
const LATENCY_MIN: Duration = Duration::from_micros(50);
const LATENCY_MAX: Duration = Duration::from_millis(20);
