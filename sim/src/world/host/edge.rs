//! The edge of an agent. It takes the requests of clients and of other agents, and passes each reply to its sender.

use tribune_api::error::Error;
use tribune_api::http::{OwnedRequest, Response};
use tribune_base::id::Uuid;
use tribune_base::time::Duration;
use tribune_core::background::join;
use tribune_core::request::dns;
use tribune_core::rpc::{self, Forward, IncomingId};
use tribune_core::{Answer, Call, Input, PoolKind, Reply, RequestId, WriteOrder};

use super::dns::question;
use super::{Host, World};
use crate::client::{self, Ticket};
use crate::workload::{Action, Lookup};
use crate::world::access::SCRIPT_ADDRESS;

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Sender {
    Client(Ticket),
    /// A user, with the number of its request.
    User(usize),
    /// Another agent that has forwarded the request, and how long it waits.
    Agent(IncomingId, Duration),
    /// The shell itself, which joins a pool.
    Join(PoolKind, join::Action),
    /// The shell itself, which stores the members of the pool.
    StoreMembers,
    /// The shell itself, which restores a backup.
    Upload(Uuid),
    /// The shell itself, which reloads the configuration.
    Reload,
    /// The operator during a lasting fault, who makes one request at a time.
    Operator,
    /// The command `leave`, or the shell after a signal.
    Leave {
        is_signal: bool,
    },
    /// The shell itself, with this number of a call about certificates and keys.
    Security(usize),
    /// The shell itself, which needs a new answer for the lookup with this id.
    Refresh(RequestId),
    /// A client that adds to the [load](crate::world::load).
    Load {
        /// How long it leaves its answer unread.
        reads_for: Duration,
    },
}

impl Host {
    pub(in crate::world) fn submit(&mut self, sender: Sender, call: Call) {
        self.submit_in_order(sender, call, WriteOrder::Any);
    }

    fn submit_in_order(&mut self, sender: Sender, call: Call, order: WriteOrder) {
        let id = RequestId(self.shell.next_request);
        self.shell.next_request += 1;
        self.shell.senders.insert(id, sender);
        let wait_max = if let Sender::Agent(_, wait) = sender { Some(wait) } else { None };
        self.handle(Input::Request { id, call, wait_max, order });
    }

    /// The id for a row that the next request creates. `n` is the number of this host.
    pub(super) fn new_id(&self, n: usize) -> Uuid {
        let request = u128::from(self.incarnation) << 32 | u128::from(self.shell.next_request);
        Uuid::from_entropy((n as u128) << 96 | request)
    }

    /// Cancels the forwarded requests whose calls satisfy `which`.
    pub(super) fn cancel_forwarded(&mut self, which: impl Fn(IncomingId) -> bool) {
        self.cancel(|it| matches!(it, Sender::Agent(call, _) if which(call)));
    }

    /// Cancels the requests whose senders satisfy `which`.
    pub(super) fn cancel(&mut self, which: impl Fn(Sender) -> bool) {
        let cancelled = self.shell.senders.extract_if(.., |_, it| which(*it));
        for (id, _) in cancelled.collect::<Vec<_>>() {
            self.shell.attempts.remove(&id);
            self.handle(Input::Cancel(id));
        }
    }
}

impl World {
    /// Serves the request of a client, unless the client has stopped waiting.
    pub(super) fn serve_client(&mut self, n: usize, ticket: Ticket) {
        let Some(request) = ticket.pending(&mut self.clients) else { return };
        // The agent may have restarted since the client sent the request.
        request.incarnation = self.hosts[n].incarnation;
        let (action, sender) = (request.action, Sender::Client(ticket));
        if let Action::Lookup(Lookup::Dns(_), ..) = action {
            let mut asked = question(format!("{}.service", action.subject()), SCRIPT_ADDRESS);
            asked.token = self.access.management_token();
            self.ask_dns(n, sender, asked);
        } else {
            let may_cache = self.plan.setup.asks_cached && request.forwarded;
            let http = client::http(request, may_cache && request.serial.is_multiple_of(2));
            self.serve_operator(n, sender, http);
        }
    }

    /// Serves a request with the management token.
    pub(in crate::world) fn serve_operator(
        &mut self,
        n: usize,
        sender: Sender,
        request: OwnedRequest,
    ) {
        let (token, remote) = (self.access.management_token(), Some(SCRIPT_ADDRESS));
        self.serve(n, sender, rpc::Request::Http(OwnedRequest { token, remote, ..request }), None);
    }

    /// Serves a request that another agent has forwarded.
    pub(super) fn serve_agent(
        &mut self,
        n: usize,
        id: IncomingId,
        wait: Duration,
        forward: &Forward,
    ) {
        if let Err(error) = forward.recipient.check(&self.hosts[n].view()) {
            return self.respond_to_call(n, id, Err(error));
        }
        let sender = Sender::Agent(id, wait);
        if let rpc::Request::Dns(it) = &forward.request {
            let attempt = dns::Attempt::forwarded(it, &forward.recipient);
            self.evaluate_dns(n, sender, dns::Exchange::new(attempt, *it.clone()));
        } else {
            self.serve(n, sender, forward.request.clone(), Some(forward.recipient.clone()));
        }
    }

    pub(super) fn submit(&mut self, n: usize, sender: Sender, call: Call, order: WriteOrder) {
        let host = &mut self.hosts[n];
        let id = RequestId(host.shell.next_request);
        if let Call::Lock(lock) | Call::TrackedLock(lock, _) = &call {
            self.oracles.of(n).locks.on_wait(n, id, &lock.request);
        }
        if let (Sender::Client(ticket), Call::Read { read, .. }) = (sender, &call)
            && let Some(request) = ticket.pending(&mut self.clients)
        {
            self.oracles.of(n).wakeup.on_read(request, id, read, host.shell.now);
        }
        host.submit_in_order(sender, call, order);
    }

    pub(super) fn on_reply(&mut self, n: usize, id: RequestId, result: Result<Reply, Error>) {
        if let Ok(reply) = &result {
            self.oracles.of(n).on_reply(n, id, reply);
        }
        if let Some((sender, it)) = self.hosts[n].resume(id) {
            return self.on_task_reply(n, id, sender, it, result);
        }
        if self.hosts[n].shell.questions.contains_key(&id) {
            return self.on_dns_reply(n, id, result);
        }
        match self.hosts[n].shell.senders.remove(&id) {
            Some(Sender::Join(pool, action)) => self.on_join_reply(n, pool, action, &result),
            Some(Sender::Operator) => self.operator_reply = Some(result),
            Some(Sender::StoreMembers) => self.store_members(n, &result),
            Some(Sender::Security(serial)) => self.on_security_reply(n, serial, result),
            Some(sender) => self.respond(n, sender, result.map(|it| Answer::from(it).into())),
            None => {}
        }
    }

    pub(super) fn respond(&mut self, n: usize, sender: Sender, result: Result<Response, Error>) {
        match sender {
            Sender::Client(ticket) => {
                self.respond_to_client(ticket, result.unwrap_or_else(Response::from));
            }
            Sender::Agent(call, _) => self.respond_to_call(n, call, rpc::Reply::to_forward(result)),
            Sender::User(serial) => {
                self.on_user_response(serial, &result.unwrap_or_else(Response::from));
            }
            Sender::Operator => self.operator_reply = Some(result.map(Reply::from)),
            Sender::Reload | Sender::Load { .. } => {}
            Sender::Refresh(id) => self.on_refreshed(n, id, result.unwrap_or_else(Response::from)),
            Sender::Leave { is_signal } => {
                self.on_leave_response(n, &result.unwrap_or_else(Response::from), is_signal);
            }
            Sender::Upload(id) => {
                self.on_upload_response(n, id, result.unwrap_or_else(Response::from));
            }
            Sender::Join(..) | Sender::StoreMembers | Sender::Security(_) => {
                unreachable!("{sender:?} gets no response")
            }
        }
    }
}
