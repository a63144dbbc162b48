//! The way of an HTTP request through an agent. It is answered from the view, or submitted. It starts again after its
//! token or a local view was confirmed, or its permissions have changed.

use std::net::IpAddr;

use tribune_acl::{Caller, Visibility};
use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_api::plan::{self, Plan};
use tribune_base::id::Index;
use tribune_base::time::Instant;
use tribune_core::rpc::{Recipient, Request};
use tribune_core::{
    Answer, Arrival, Attempt, Input, RenderJob, Rendered, Reply, RequestId, Step, Tracking, View,
};

use super::doubt::Start;
use super::{Host, HostEvent, Sender, Subject, World};
use crate::world::access::user_at;

/// A request between its attempts.
#[derive(Debug)]
pub(super) struct InProgress {
    request: Request,
    from: Option<Recipient>,
    tracking: Option<Tracking>,
    /// Of a write whose outcome this agent has to find out.
    start: Option<Start>,
    attempt: Attempt,
    /// The index of the state in which the last attempt has begun.
    index: Index,
}

impl InProgress {
    const fn client(&self) -> Option<IpAddr> {
        if let Request::Http(it) = &self.request { it.remote } else { None }
    }
}

impl Host {
    /// The clients of the parked reads, each with the index of the state that has authorised it.
    pub(in crate::world) fn parked(&self) -> impl Iterator<Item = (IpAddr, Index)> {
        let is_parked = |id| self.agent().is_some_and(|it| it.is_parked(id));
        let parked = self.shell.attempts.iter().filter(move |it| is_parked(*it.0));
        parked.filter_map(|(_, it)| Some((it.client()?, it.index)))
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
        let (attempt, index) = (Attempt::with(tracking), Index(0));
        self.attempt(n, sender, InProgress { request, from, tracking, start, attempt, index });
    }

    /// Another thread makes the next attempt of a request, so the state may change before it.
    pub(super) fn retry_later(&mut self, n: usize, id: RequestId) {
        let delay = self.choice(Subject::Retry, n, id.0).up_to(self.plan.knobs.render_max);
        self.schedule(n, self.now + delay, HostEvent::Retry(id));
    }

    /// Starts a request again, unless it was cancelled.
    pub(super) fn retry(&mut self, n: usize, id: RequestId) {
        self.retry_dns(n, id);
        let shell = &mut self.hosts[n].shell;
        if let (Some(sender), Some(it)) = (shell.senders.remove(&id), shell.attempts.remove(&id)) {
            self.attempt(n, sender, it);
        }
    }

    fn attempt(&mut self, n: usize, sender: Sender, mut it: InProgress) {
        let view = self.hosts[n].view();
        self.access.on_view(it.client(), &view, false);
        it.index = view.snapshot.index();
        let host = &mut self.hosts[n];
        let (now, answers) = (host.shell.now, &host.shell.answers);
        let arrival = Arrival { from: it.from.as_ref(), view: &view, now, answers };
        let step = match &it.request {
            Request::Http(http)
                if let Some(tracking) = it.tracking.filter(|it| it.is_inquiry()) =>
            {
                match arrival.inquiry(&http.as_request(), tracking, &mut it.attempt) {
                    Ok(call) => Step::Submit(call),
                    Err(error) => return self.finish(n, sender, &it, Err(error)),
                }
            }
            Request::Http(http) => {
                arrival.step(&http.as_request(), &mut it.attempt, &mut || host.new_id(n))
            }
            Request::Query(query) => arrival.remote_query(query, &it.attempt),
            request @ (Request::Tracked(_)
            | Request::Dns(_)
            | Request::Report
            | Request::ReportFor(_)) => {
                unreachable!("{request:?} has no attempts")
            }
        };
        if let Some(text) = it.attempt.tolerated.take() {
            host.handle(Input::Tolerated(text));
        }
        match step {
            Step::Done(answer) => {
                let response = Response::from(answer);
                // VW-1 checks the local views, and AC-1 the answers that a token may limit.
                if let Request::Http(http) = &it.request
                    && view.is_server
                    && http.path.starts_with("/v1/health/")
                    && user_at(http.remote).is_none()
                    && let Plan::Read(read) =
                        plan::plan(&http.as_request(), &Caller::UNRESTRICTED, &view.context)
                {
                    self.oracles.of(n).on_rendered(it.index, &read.query, &response);
                }
                self.finish_from_view(n, sender, &it, (&view, now), response);
            }
            Step::Submit(call) => {
                host.shell.attempts.insert(RequestId(host.shell.next_request), it);
                self.submit(n, sender, call);
            }
            Step::Join { .. } | Step::Download(_) | Step::Login(_) => {
                unreachable!("no request causes {step:?}")
            }
        }
    }

    /// Renders one answer for all requests of a job. Returns the input that reports it to the agent.
    pub(super) fn render(&mut self, n: usize, view: &View, at: Instant, job: RenderJob) -> Input {
        let response = match job.run(view, at, &self.hosts[n].shell.answers) {
            Rendered::Unchanged(index) => return Input::Unchanged { ids: job.ids, index },
            Rendered::Answer(answer) => Response::from(answer),
        };
        if job.visibility == Visibility::All {
            self.oracles.of(n).on_rendered(view.snapshot.index(), &job.query, &response);
        }
        for id in &job.ids {
            if !self.confirm_dns(n, *id)
                && let Some(it) = self.hosts[n].shell.attempts.remove(id)
                && let Some(sender) = self.hosts[n].shell.senders.remove(id)
            {
                self.finish_from_view(n, sender, &it, (view, at), response.clone());
            }
        }
        Input::Rendered(job.ids)
    }

    pub(super) fn on_attempt_reply(
        &mut self,
        n: usize,
        id: RequestId,
        mut it: InProgress,
        result: Result<Reply, Error>,
    ) {
        let mut result = match result {
            Ok(Reply::Restart(reason)) => {
                it.attempt.restart(reason);
                self.hosts[n].shell.attempts.insert(id, it);
                return self.retry_later(n, id);
            }
            Ok(reply) => Ok(Answer::from(reply).into()),
            Err(error)
                if error.status() == 403 && !it.tracking.is_some_and(Tracking::is_inquiry) =>
            {
                Ok(error.into())
            }
            Err(error) => Err(error),
        };
        if let Ok(response) = &mut result {
            it.attempt.finish(response);
        }
        if let Some(sender) = self.hosts[n].shell.senders.remove(&id) {
            self.finish(n, sender, &it, result);
        }
    }

    fn finish(
        &mut self,
        n: usize,
        sender: Sender,
        it: &InProgress,
        result: Result<Response, Error>,
    ) {
        if let Some(start) = it.start {
            self.check_doubt(n, start, &it.request, &result);
        }
        let (Sender::Agent(call, _), Some(tracking)) = (sender, it.tracking) else {
            return self.respond(n, sender, result);
        };
        if tracking.is_inquiry() {
            self.count_inquiry(&result);
        }
        self.respond_to_call(n, call, tracking.to_forward(result));
    }

    /// Checks and sends a response that was rendered from a view at some time.
    fn finish_from_view(
        &mut self,
        n: usize,
        sender: Sender,
        it: &InProgress,
        (view, at): (&View, Instant),
        mut response: Response,
    ) {
        self.access.on_view(it.client(), view, true);
        match (&response.meta, &view.local_views, sender) {
            (Some(_), Some(views), _) => self.access.on_local_answer(it.client(), views, at),
            (Some(meta), None, Sender::Client(ticket)) if view.is_server => {
                if let Some(request) = ticket.pending(&mut self.clients) {
                    self.oracles.of(n).on_read_meta(request, (view, at), meta);
                }
            }
            _ => {}
        }
        it.attempt.finish(&mut response);
        self.oracles.of(n).on_answer_from(n, &response);
        self.respond(n, sender, Ok(response));
    }
}
