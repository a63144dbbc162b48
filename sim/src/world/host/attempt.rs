//! Drives the [`Exchange`] of each HTTP request, as the edge of the real shell does.

use std::net::IpAddr;
use std::sync::Arc;

use tribune_acl::{Caller, Visibility};
use tribune_api::cached;
use tribune_api::endpoint::Route;
use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_api::plan::{self, Plan};
use tribune_base::id::Index;
use tribune_base::time::Instant;
use tribune_core::request::{Action, AgentSnapshot, Exchange, IncomingRequest, Requester, Task};
use tribune_core::rpc::{Recipient, Request};
use tribune_core::{Answer, Input, RenderJob, Rendered, Reply, RequestId, Step, View};

use super::doubt::Start;
use super::memory::Reservation;
use super::{Host, HostEvent, Sender, Subject, World};
use crate::world::access::user_at;

/// A request without a response.
#[derive(Debug)]
pub(super) struct InProgress {
    pub(super) exchange: Exchange<'static>,
    pub(super) reservations: Vec<Reservation>,
    /// An action that has to wait for the next step of the host.
    deferred: Option<Action>,
    /// Of a write whose outcome this agent has to find out.
    start: Option<Start>,
    /// The index of the state in which the last attempt has begun.
    index: Index,
    /// The view and the time from which its answer was rendered.
    rendered: Option<(Arc<View>, Instant)>,
    /// Whether it is a write that has had its result.
    is_executed: bool,
}

impl InProgress {
    fn client(&self) -> Option<IpAddr> {
        self.exchange.request()?.remote
    }
}

impl Host {
    /// The clients of the parked reads, each with the index of the state that has authorised it.
    pub(in crate::world) fn parked(&self) -> impl Iterator<Item = (IpAddr, Index)> {
        let is_parked = |id| self.agent().is_some_and(|it| it.is_parked(id));
        let parked = self.shell.attempts.iter().filter(move |it| is_parked(*it.0));
        parked.filter_map(|(_, it)| Some((it.client()?, it.index)))
    }

    /// Passes an input to an exchange, with the agent as it is now.
    pub(super) fn with_snapshot<T>(&mut self, input: impl FnOnce(&AgentSnapshot<'_>) -> T) -> T {
        input(&AgentSnapshot {
            view: &self.view(),
            now: self.shell.now,
            answers: &self.shell.answers,
            budget_max: self.shell.memory.max(),
            has_stored_answers: self.shell.fallback.store.memory_len() != 0,
        })
    }

    /// Keeps a request that waits for something else than the agent. Returns the id under which it goes on.
    pub(super) fn suspend(&mut self, sender: Sender, it: InProgress) -> RequestId {
        let id = RequestId(self.shell.next_request);
        self.shell.next_request += 1;
        self.shell.senders.insert(id, sender);
        self.shell.attempts.insert(id, it);
        id
    }

    /// Takes a request that has waited, unless it was cancelled.
    pub(super) fn resume(&mut self, id: RequestId) -> Option<(Sender, InProgress)> {
        let it = self.shell.attempts.remove(&id)?;
        Some((self.shell.senders.remove(&id)?, it))
    }
}

impl World {
    /// Serves a request. `from`: another agent has forwarded it.
    pub(in crate::world) fn serve(
        &mut self,
        n: usize,
        sender: Sender,
        request: Request,
        from: Option<Recipient>,
    ) {
        let (request, tracking) = request.detach();
        let start = self.start_of_write(n, &request).filter(|_| from.is_none());
        let requester = match (from, sender) {
            (Some(recipient), Sender::Agent(_, wait)) => {
                Requester::Agent { recipient, wait, tracking }
            }
            (_, Sender::Upload(_)) => Requester::Internal,
            _ => Requester::Client,
        };
        let is_client =
            matches!(requester, Requester::Client) && !matches!(sender, Sender::Refresh(_));
        let mut cached = None;
        let (route, incoming) = match request {
            Request::Http(it) => {
                cached = (is_client && cached::may_be_asked(&it.query)).then(|| it.clone());
                (it.route(), IncomingRequest::OwnedHttp(it))
            }
            Request::Query(query) => (Route::NONE, IncomingRequest::Query(query)),
            Request::Page(request) => (Route::NONE, IncomingRequest::Page(request)),
            Request::Tracked(_)
            | Request::Dns(_)
            | Request::Report
            | Request::ReportFor(_)
            | Request::Survey(_) => {
                unreachable!("{request:?} has no exchange")
            }
        };
        let it = InProgress {
            exchange: self.hosts[n]
                .with_snapshot(|snapshot| Exchange::new(incoming, route, requester, snapshot)),
            reservations: Vec::new(),
            deferred: None,
            start,
            index: Index(0),
            rendered: None,
            is_executed: false,
        };
        match cached {
            Some(request) => self.serve_cached(n, sender, it, &request),
            None => self.drive(n, sender, it, None),
        }
    }

    /// Another thread makes the next attempt of a request, so the state may change before it.
    pub(super) fn retry_later(&mut self, n: usize, id: RequestId) {
        let delay = self.choice(Subject::Retry, n, id.0).up_to(self.plan.knobs.render_max);
        self.schedule(n, self.now + delay, HostEvent::Retry(id));
    }

    /// Continues a request, unless it was cancelled.
    pub(super) fn retry(&mut self, n: usize, id: RequestId) {
        self.retry_dns(n, id);
        if let Some((sender, it)) = self.hosts[n].resume(id) {
            self.drive(n, sender, it, None);
        }
    }

    /// Executes the actions of a request until it waits or ends. If it has waited under the id `resumed`, the agent takes
    /// no input now, because its outputs are being executed.
    pub(super) fn drive(
        &mut self,
        n: usize,
        sender: Sender,
        mut it: InProgress,
        resumed: Option<RequestId>,
    ) {
        loop {
            let host = &mut self.hosts[n];
            match it.deferred.take().unwrap_or_else(|| it.exchange.poll()) {
                action @ (Action::Evaluate { .. } | Action::Execute(_))
                    if let Some(id) = resumed =>
                {
                    it.deferred = Some(action);
                    host.shell.senders.insert(id, sender);
                    host.shell.attempts.insert(id, it);
                    return self.retry_later(n, id);
                }
                Action::Reserve { claim, timeout: Some(timeout) } => {
                    return self.wait_for_memory(n, sender, it, claim, timeout);
                }
                Action::Reserve { claim, timeout: None } => {
                    match host.shell.memory.try_reserve(host.shell.now, claim) {
                        Ok(reservation) => it.reservations.push(reservation),
                        Err(error) => it.exchange.on_refused(error),
                    }
                }
                Action::ReleaseMemory => it.reservations.retain(Reservation::is_for_body),
                Action::Evaluate { .. } => self.evaluate(n, &mut it),
                Action::Execute(task) => {
                    let reserve = |claim| host.shell.memory.try_reserve(host.shell.now, claim);
                    match task.claim.map(reserve).transpose() {
                        Ok(reservation) => {
                            it.reservations.extend(reservation);
                            return self.execute_task(n, sender, it, *task);
                        }
                        Err(error) => {
                            host.with_snapshot(|snapshot| {
                                it.exchange.on_reply(Err(error), snapshot);
                            });
                        }
                    }
                }
                Action::Hold { mut answer, rank } => {
                    let held = host.shell.memory.hold(answer.first_piece_mut().len(), rank);
                    host.with_snapshot(|snapshot| {
                        it.exchange.on_held(answer, held.is_some(), snapshot);
                    });
                    it.reservations.retain(Reservation::is_for_body);
                    it.reservations.extend(held);
                }
                Action::Tolerate(text) => host.handle(Input::Tolerated(text)),
                Action::ReleaseList(request) => {
                    unreachable!("no server holds a list for {request:?}")
                }
                Action::Retract(retraction) => host.change_store(|it| it.retract(&retraction)),
                Action::Record { key, asked, verdict, response } => {
                    host.record(&key, asked, verdict, &response);
                }
                Action::Respond(result) => return self.finish(n, sender, it, result),
            }
        }
    }

    fn evaluate(&mut self, n: usize, it: &mut InProgress) {
        self.oracles.of(n).report.require(!it.is_executed, "AD-4", || {
            format!("host {} repeats {:?} after its result", n + 1, it.exchange.request())
        });
        let (view, id) = (self.hosts[n].view(), self.hosts[n].new_id(n));
        self.access.on_view(it.client(), &view, false);
        it.index = view.snapshot.index();
        self.hosts[n].with_snapshot(|snapshot| it.exchange.evaluate(snapshot, &mut || id));
        it.rendered = Some((view, self.hosts[n].shell.now));
    }

    fn execute_task(&mut self, n: usize, sender: Sender, mut it: InProgress, task: Task) {
        let Step::Submit(call) = task.step else { unreachable!("no request causes {task:?}") };
        it.rendered = None;
        let shell = &mut self.hosts[n].shell;
        shell.attempts.insert(RequestId(shell.next_request), it);
        self.submit(n, sender, call, task.order);
    }

    /// Renders one answer for all requests of a job. Returns the input that reports it to the agent.
    pub(super) fn render(
        &mut self,
        n: usize,
        view: &Arc<View>,
        at: Instant,
        job: RenderJob,
    ) -> Input {
        let response = match job.run(view, at, &self.hosts[n].shell.answers) {
            Rendered::Unchanged(index) => return Input::Unchanged { ids: job.ids, index },
            Rendered::Answer(answer) => Response::from(answer),
        };
        if job.visibility == Visibility::All {
            self.oracles.of(n).on_rendered(view.snapshot.index(), &job.query, &response);
        }
        for id in &job.ids {
            if self.hosts[n].shell.questions.contains_key(id) {
                self.on_dns_reply(n, *id, Ok(response.clone().into()));
            } else if let Some((sender, mut it)) = self.hosts[n].resume(*id) {
                it.rendered = Some((Arc::clone(view), at));
                self.on_task_reply(n, *id, sender, it, Ok(response.clone().into()));
            }
        }
        Input::Rendered(job.ids)
    }

    pub(super) fn on_task_reply(
        &mut self,
        n: usize,
        id: RequestId,
        sender: Sender,
        mut it: InProgress,
        result: Result<Reply, Error>,
    ) {
        it.is_executed = match &result {
            Ok(Reply::Answer(answer)) => answer.response.committed.is_some(),
            Ok(reply) => matches!(reply, Reply::Committed { .. }),
            Err(_) => false,
        };
        it.reservations.retain(|it| !it.is_for_task());
        self.hosts[n].with_snapshot(|snapshot| it.exchange.on_reply(result, snapshot));
        self.drive(n, sender, it, Some(id));
    }

    fn finish(&mut self, n: usize, sender: Sender, it: InProgress, result: Result<Answer, Error>) {
        let result = result.map(Response::from);
        let is_refused = matches!(result, Err(Error::Limited { .. }));
        self.oracles.of(n).report.require(!(it.is_executed && is_refused), "AD-4", || {
            format!("host {} refuses {:?} after its result", n + 1, it.exchange.request())
        });
        if let (Some((view, at)), Ok(response)) = (&it.rendered, &result) {
            self.check_rendered(n, sender, &it, view, *at, response);
        } else if let Some(start) = it.start {
            self.check_doubt(n, start, &it.exchange.request(), &result);
        }
        if let Sender::Load { reads_for } = sender {
            let shell = &mut self.hosts[n].shell;
            return shell.memory.add_reader(shell.now, reads_for, it.reservations);
        }
        let (Sender::Agent(call, _), &Requester::Agent { tracking: Some(tracking), .. }) =
            (sender, it.exchange.requester())
        else {
            return self.respond(n, sender, result);
        };
        if tracking.is_inquiry() {
            self.count_inquiry(&result);
        }
        self.respond_to_call(n, call, tracking.to_forward(result));
    }

    /// Checks a response that was rendered from a view at some time.
    fn check_rendered(
        &mut self,
        n: usize,
        sender: Sender,
        it: &InProgress,
        view: &View,
        at: Instant,
        response: &Response,
    ) {
        // VW-1 checks the local views, and AC-1 the answers that a token may limit.
        if let Some(request) = it.exchange.request().filter(|_| it.exchange.is_from_view())
            && view.is_server
            && request.path.starts_with("/v1/health/")
            && user_at(request.remote).is_none()
            && let Plan::Read(read) = plan::plan(&request, &Caller::UNRESTRICTED, &view.context)
        {
            self.oracles.of(n).on_rendered(it.index, &read.query, response);
        }
        self.access.on_view(it.client(), view, true);
        match (&response.meta, &view.local_views, sender) {
            (Some(_), Some(views), _) => {
                let confirmed = self.oracles.of(n).local_views.confirmed(n, views);
                self.access.on_local_answer(it.client(), views, confirmed, at);
            }
            (Some(meta), None, Sender::Client(ticket)) if view.is_server => {
                if let Some(request) = ticket.pending(&mut self.clients) {
                    self.oracles.of(n).on_read_meta(request, (view, at), meta);
                }
            }
            _ => {}
        }
        self.oracles.of(n).on_answer_from(n, response);
        if view.is_server && it.exchange.request().is_some_and(|it| cached::may_be_asked(it.query))
        {
            self.oracles.of(n).on_cached_read_at_server(response);
        }
    }
}
