//! The edge of an agent. It answers requests from the view, or submits them to the agent.

use std::net::Ipv4Addr;

use tribune_api::error::Error;
use tribune_api::http::{Request, Response};
use tribune_api::plan::{self, Plan};
use tribune_base::id::Uuid;
use tribune_base::time::{Duration, Instant};
use tribune_core::join;
use tribune_core::request::dns;
use tribune_core::rpc::{self, Forward, IncomingId, Recipient};
use tribune_core::{
    Answer, Arrival, Attempt, Call, Input, RenderJob, Rendered, Reply, RequestId, Step, View,
};

use super::dns::question;
use super::{Host, World};
use crate::client::{Http, Ticket};
use crate::workload::{Action, Lookup};

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Sender {
    Client(Ticket),
    /// The request with this number, in a run with access control.
    Access(usize),
    /// Another agent that has forwarded the request, and how long it waits.
    Agent(IncomingId, Duration),
    /// The shell itself, which joins a pool.
    Join(join::Action),
    /// The shell itself, which stores the members of the pool.
    StoreMembers,
    /// The shell itself, which restores a backup.
    Upload(Uuid),
    /// The shell itself, which reloads the configuration or leaves.
    Reload,
    /// The shell itself, with this number of a call about certificates and keys.
    Security(usize),
}

impl Host {
    pub(in crate::world) fn submit(&mut self, sender: Sender, call: Call) {
        let id = RequestId(self.shell.next_request);
        self.shell.next_request += 1;
        self.shell.senders.insert(id, sender);
        let wait_max = if let Sender::Agent(_, wait) = sender { Some(wait) } else { None };
        self.handle(Input::Request { id, call, wait_max });
    }

    /// The id for a row that the next request creates. `n` is the number of this host.
    pub(super) fn new_id(&self, n: usize) -> Uuid {
        let request = u128::from(self.incarnation) << 32 | u128::from(self.shell.next_request);
        Uuid::from_entropy((n as u128) << 96 | request)
    }

    /// Cancels the forwarded requests whose calls satisfy `which`.
    pub(super) fn cancel_forwarded(&mut self, which: impl Fn(IncomingId) -> bool) {
        let senders = &mut self.shell.senders;
        let cancelled =
            senders.extract_if(.., |_, it| matches!(it, Sender::Agent(call, _) if which(*call)));
        for (id, _) in cancelled.collect::<Vec<_>>() {
            self.handle(Input::Cancel(id));
        }
    }
}

impl World {
    /// Serves the request of a client, unless the client has stopped waiting.
    pub(super) fn serve_client(&mut self, n: usize, ticket: Ticket) {
        let Some(pending) = ticket.pending(&mut self.clients) else { return };
        // The agent may have restarted since the client sent the request.
        pending.request.incarnation = self.hosts[n].incarnation;
        let (action, sender) = (pending.request.action, Sender::Client(ticket));
        if let Action::Lookup(Lookup::Dns(_), ..) = action {
            let name = format!("{}.service", action.subject());
            self.ask_dns(n, sender, question(name, Ipv4Addr::LOCALHOST.into()));
        } else {
            let http = Http::of(&pending.request);
            self.serve_http(n, sender, &http.request(), None);
        }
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
        let (sender, from) = (Sender::Agent(id, wait), Some(&forward.recipient));
        match &forward.request {
            rpc::Request::Http(it) if self.access.is_none() => {
                self.serve_http(n, sender, &it.as_request(), from);
            }
            rpc::Request::Dns(it) => {
                let attempt = dns::Attempt::forwarded(it, &forward.recipient);
                self.attempt_dns(n, sender, *it.clone(), attempt);
            }
            request @ (rpc::Request::Http(_)
            | rpc::Request::Query(_)
            | rpc::Request::Report
            | rpc::Request::ReportFor(_)) => {
                self.serve_with_token(n, sender, request.clone(), from.cloned());
            }
        }
    }

    pub(super) fn serve_http(
        &mut self,
        n: usize,
        sender: Sender,
        request: &Request<'_>,
        from: Option<&Recipient>,
    ) {
        self.attempt_http(n, sender, request, (from, Attempt::default()));
    }

    /// Starts a read again that has waited for a local view, unless it was cancelled.
    pub(super) fn retry_lookup(&mut self, n: usize, id: RequestId) {
        let shell = &mut self.hosts[n].shell;
        if let Some((request, attempt)) = shell.lookups.remove(&id)
            && let Some(sender) = shell.senders.remove(&id)
        {
            self.attempt_http(n, sender, &request.as_request(), (None, attempt));
        }
    }

    fn attempt_http(
        &mut self,
        n: usize,
        sender: Sender,
        request: &Request<'_>,
        (from, mut attempt): (Option<&Recipient>, Attempt),
    ) {
        let view = self.hosts[n].view();
        let (shell, new_id) = (&self.hosts[n].shell, self.hosts[n].new_id(n));
        let now = shell.now;
        let arrival = Arrival { from, view: &view, now, answers: &shell.answers };
        match arrival.step(request, &mut attempt, &mut || new_id) {
            // VW-1 checks the local views, and the oracles of clients check their answers.
            Step::Done(answer) if !view.is_server => self.respond(n, sender, Ok(answer.into())),
            Step::Done(answer) => {
                let response = Response::from(answer);
                if response.meta.is_some()
                    && let Plan::Read(read) =
                        plan::plan(request, &plan::Caller::UNRESTRICTED, &view.context)
                {
                    self.oracle.on_rendered(view.snapshot.index(), &read.query, &response);
                }
                self.respond_from_view(n, sender, (&view, now), response);
            }
            Step::Submit(call) => {
                let shell = &mut self.hosts[n].shell;
                if matches!(call, Call::LookUp(_)) {
                    let request = request.to_owned("");
                    shell.lookups.insert(RequestId(shell.next_request), (request, attempt));
                }
                self.submit(n, sender, call);
            }
            step @ (Step::Join { .. } | Step::Download(_) | Step::Login(_)) => {
                unreachable!("no request causes {step:?}")
            }
        }
    }

    pub(super) fn submit(&mut self, n: usize, sender: Sender, call: Call) {
        let host = &mut self.hosts[n];
        let id = RequestId(host.shell.next_request);
        if let Call::Lock(lock) = &call {
            self.oracle.locks.on_wait(n, id, &lock.request);
        }
        if let Sender::Client(ticket) = sender
            && let Some(pending) = ticket.pending(&mut self.clients)
        {
            pending.id = Some(id);
            if let Call::Read { read, .. } = &call {
                self.oracle.wakeup.on_read(&pending.request, id, read, host.shell.now);
            }
        }
        host.submit(sender, call);
    }

    /// Renders one answer for all requests of a job. Returns the input that reports it to the agent.
    pub(super) fn render(&mut self, n: usize, view: &View, at: Instant, job: RenderJob) -> Input {
        let response = match job.run(view, at, &self.hosts[n].shell.answers) {
            Rendered::Unchanged(index) => return Input::Unchanged { ids: job.ids, index },
            Rendered::Answer(answer) => Response::from(answer),
        };
        if self.access.is_none() {
            self.oracle.on_rendered(view.snapshot.index(), &job.query, &response);
        }
        for id in &job.ids {
            if !self.confirm_dns(n, *id)
                && let Some(sender) = self.hosts[n].shell.senders.remove(id)
            {
                match self.hosts[n].shell.attempts.remove(id) {
                    Some(it) => self.finish_from_view(n, sender, &it, view, response.clone()),
                    None => self.respond_from_view(n, sender, (view, at), response.clone()),
                }
            }
        }
        Input::Rendered(job.ids)
    }

    pub(super) fn on_reply(&mut self, n: usize, id: RequestId, result: Result<Reply, Error>) {
        if let Some(it) = self.hosts[n].shell.attempts.remove(&id) {
            return self.on_attempt_reply(n, id, it, result);
        }
        if let (Ok(Reply::Restart(reason)), Some((_, attempt))) =
            (&result, self.hosts[n].shell.lookups.get_mut(&id))
        {
            attempt.restart(reason.clone());
            return self.retry_later(n, id);
        }
        if result.is_ok() && self.confirm_dns(n, id) {
            return;
        }
        if let Ok(reply) = &result {
            self.oracle.on_reply(n, id, reply);
        }
        match self.hosts[n].shell.senders.remove(&id) {
            Some(Sender::Join(action)) => self.on_join_reply(n, action, &result),
            Some(Sender::StoreMembers) => self.store_members(n, &result),
            Some(Sender::Security(serial)) => self.on_security_reply(n, serial, result),
            Some(sender) => self.respond(n, sender, result.map(|it| Answer::from(it).into())),
            None => {}
        }
    }

    /// Checks and sends a response that was rendered from a view at some time.
    fn respond_from_view(
        &mut self,
        n: usize,
        sender: Sender,
        source: (&View, Instant),
        response: Response,
    ) {
        if let (Sender::Client(ticket), Some(meta)) = (sender, &response.meta)
            && let Some(pending) = ticket.pending(&mut self.clients)
        {
            self.oracle.on_read_meta(&pending.request, source, meta);
        }
        self.respond(n, sender, Ok(response));
    }

    pub(super) fn respond(&mut self, n: usize, sender: Sender, result: Result<Response, Error>) {
        match sender {
            Sender::Client(ticket) => {
                self.respond_to_client(ticket, result.unwrap_or_else(Response::from));
            }
            Sender::Agent(call, _) => self.respond_to_call(n, call, rpc::Reply::to_forward(result)),
            Sender::Access(serial) => {
                self.on_access_response(serial, &result.unwrap_or_else(Response::from));
            }
            Sender::Reload => {}
            Sender::Security(_) => unreachable!("the shell takes the reply itself"),
            Sender::Upload(id) => {
                self.on_upload_response(n, id, result.unwrap_or_else(Response::from));
            }
            Sender::Join(_) | Sender::StoreMembers => unreachable!("{sender:?} gets no response"),
        }
    }
}
