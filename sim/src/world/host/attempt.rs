//! Requests with access control. One starts again after its token was confirmed, or its permissions have changed.

use std::net::IpAddr;

use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_base::id::Index;
use tribune_core::rpc::{Recipient, Request};
use tribune_core::{Answer, Arrival, Attempt, Input, Reply, RequestId, Step, View};

use super::{Host, HostEvent, Sender, Subject, World};

/// A request between its attempts.
#[derive(Debug)]
pub(super) struct InProgress {
    request: Request,
    from: Option<Recipient>,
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
    pub(in crate::world) fn serve_with_token(
        &mut self,
        n: usize,
        sender: Sender,
        request: Request,
        from: Option<Recipient>,
    ) {
        let (attempt, index) = Default::default();
        self.attempt(n, sender, InProgress { request, from, attempt, index });
    }

    /// Another thread makes the next attempt of a request, so the state may change before it.
    pub(super) fn retry_later(&mut self, n: usize, id: RequestId) {
        let delay = self.choice(Subject::Retry, n, id.0).up_to(self.plan.knobs.render_max);
        self.schedule(n, self.now + delay, HostEvent::Retry(id));
    }

    /// Starts a request again, unless it was cancelled.
    pub(super) fn retry(&mut self, n: usize, id: RequestId) {
        self.retry_dns(n, id);
        self.retry_lookup(n, id);
        let shell = &mut self.hosts[n].shell;
        if let (Some(sender), Some(it)) = (shell.senders.remove(&id), shell.attempts.remove(&id)) {
            self.attempt(n, sender, it);
        }
    }

    fn attempt(&mut self, n: usize, sender: Sender, mut it: InProgress) {
        let view = self.hosts[n].view();
        self.access().on_view(it.client(), &view, false);
        it.index = view.snapshot.index();
        let host = &mut self.hosts[n];
        let (now, answers) = (host.shell.now, &host.shell.answers);
        let arrival = Arrival { from: it.from.as_ref(), view: &view, now, answers };
        let step = match &it.request {
            Request::Http(http) => {
                arrival.step(&http.as_request(), &mut it.attempt, &mut || host.new_id(n))
            }
            Request::Query(query) => arrival.remote_query(query, &it.attempt),
            request @ (Request::Dns(_) | Request::Report | Request::ReportFor(_)) => {
                unreachable!("{request:?} has no attempts")
            }
        };
        if let Some(text) = it.attempt.tolerated.take() {
            host.handle(Input::Tolerated(text));
        }
        match step {
            Step::Done(answer) => self.finish_from_view(n, sender, &it, &view, answer.into()),
            Step::Submit(call) => {
                host.shell.attempts.insert(RequestId(host.shell.next_request), it);
                host.submit(sender, call);
            }
            Step::Join { .. } | Step::Download(_) | Step::Login(_) => {
                unreachable!("no request causes {step:?}")
            }
        }
    }

    pub(super) fn on_attempt_reply(
        &mut self,
        n: usize,
        id: RequestId,
        mut it: InProgress,
        result: Result<Reply, Error>,
    ) {
        let result = match result {
            Ok(Reply::Restart(reason)) => {
                it.attempt.restart(reason);
                self.hosts[n].shell.attempts.insert(id, it);
                return self.retry_later(n, id);
            }
            Ok(reply) => Ok(Answer::from(reply).into()),
            Err(error) if error.status() == 403 => Ok(error.into()),
            Err(error) => Err(error),
        };
        if let Some(sender) = self.hosts[n].shell.senders.remove(&id) {
            self.finish(n, sender, &it, result);
        }
    }

    pub(super) fn finish_from_view(
        &mut self,
        n: usize,
        sender: Sender,
        it: &InProgress,
        view: &View,
        response: Response,
    ) {
        self.access().on_view(it.client(), view, true);
        if let (Some(views), Some(client), Some(_)) =
            (&view.local_views, it.client(), response.meta)
        {
            let now = self.hosts[n].shell.now;
            self.access().on_local_answer(client, views, now);
        }
        self.finish(n, sender, it, Ok(response));
    }

    fn finish(
        &mut self,
        n: usize,
        sender: Sender,
        it: &InProgress,
        mut result: Result<Response, Error>,
    ) {
        if let Ok(response) = &mut result {
            it.attempt.finish(response);
        }
        self.respond(n, sender, result);
    }
}
