//! The requests of clients and of other agents. Those over HTTP run through an [`Exchange`].

use tribune_api::endpoint::Route;
use tribune_api::error::Error;
use tribune_api::http::{OwnedRequest, Response};
use tribune_base::id::Uuid;
use tribune_base::time::Duration;
use tribune_core::request::{Exchange, IncomingRequest, Requester};
use tribune_core::rpc::{self, Forward, IncomingId};
use tribune_core::{Answer, Call, Input, Reception, Reply, RequestId, Step, Tracking, WriteOrder};

use crate::exchange::{Progress, advance, environment};
use crate::{Effect, Shell};

/// A request that waits for the agent.
#[derive(Debug)]
pub(crate) struct Pending<T> {
    /// `None`: it has gone.
    sender: Option<Sender<T>>,
    exchange: Option<Exchange<'static>>,
}

#[derive(Debug)]
enum Sender<T> {
    Client(T),
    Agent(IncomingId, Option<Tracking>),
}

impl<T> Shell<T> {
    /// Serves an HTTP request.
    pub fn serve(&mut self, client: T, request: OwnedRequest, requester: Requester) {
        self.begin(Sender::Client(client), rpc::Request::Http(request), requester, None);
    }

    /// Serves an HTTP request that may have waited in its socket.
    pub fn serve_received(&mut self, client: T, request: OwnedRequest, reception: Reception) {
        let request = rpc::Request::Http(request);
        self.begin(Sender::Client(client), request, Requester::Internal, Some(reception));
    }

    /// Submits a call that is no HTTP request.
    pub fn submit(&mut self, client: T, call: Call) {
        self.call_agent(
            Pending { sender: Some(Sender::Client(client)), exchange: None },
            call,
            None,
            WriteOrder::Any,
        );
    }

    /// Serves a request that an agent of the datacenter `from` has forwarded, and for which it waits so long.
    pub fn on_forward(&mut self, id: IncomingId, from: &str, wait: Duration, forward: Forward) {
        let view = self.agent.view();
        let refusal = forward.refusal(from, &view);
        if let Some(result) = refusal.or_else(|| forward.check(&view).err().map(Err)) {
            return self.effects.push_back(Effect::Respond { to: id, result });
        }
        let (request, tracking) = forward.request.detach();
        let requester = Requester::Agent { recipient: forward.recipient, wait, tracking };
        self.begin(Sender::Agent(id, tracking), request, requester, None);
    }

    /// Tells the agent that these clients have gone. They still get a reply if the agent sends one.
    pub fn cancel(&mut self, has_gone: impl Fn(&T) -> bool) {
        let now = self.now();
        for (id, pending) in &self.requests {
            if matches!(&pending.sender, Some(Sender::Client(it)) if has_gone(it)) {
                self.agent.handle(now, Input::Cancel(*id));
            }
        }
    }

    /// These clients wait no longer. The agent does not notice that.
    pub fn forget(&mut self, has_gone: impl Fn(&T) -> bool) {
        for pending in self.requests.values_mut() {
            pending.sender.take_if(|it| matches!(it, Sender::Client(it) if has_gone(it)));
        }
    }

    /// Ends the forwarded requests of these calls. Returns whether there was one.
    pub(crate) fn cancel_forwarded(&mut self, has_ended: impl Fn(IncomingId) -> bool) -> bool {
        let (now, mut found) = (self.now(), false);
        for (id, pending) in &mut self.requests {
            if matches!(pending.sender, Some(Sender::Agent(call, _)) if has_ended(call)) {
                (pending.sender, found) = (None, true);
                self.agent.handle(now, Input::Cancel(*id));
            }
        }
        found
    }

    fn begin(
        &mut self,
        sender: Sender<T>,
        request: rpc::Request,
        requester: Requester,
        reception: Option<Reception>,
    ) {
        let (route, incoming) = match request {
            rpc::Request::Http(request) => (request.route(), IncomingRequest::OwnedHttp(request)),
            rpc::Request::Query(query) => (Route::NONE, IncomingRequest::Query(query)),
            rpc::Request::Page(request) => (Route::NONE, IncomingRequest::Page(request)),
            rpc::Request::Tracked(_) => unreachable!("the tracking is detached"),
            rpc::Request::Report
            | rpc::Request::ReportFor(_)
            | rpc::Request::Survey(_)
            | rpc::Request::Dns(_) => panic!("this model serves no report, survey or DNS"),
        };
        let view = self.agent.view();
        let mut exchange =
            Exchange::new(incoming, route, requester, &environment(&view, self.now()));
        exchange.on_received(reception);
        self.drive(sender, exchange);
    }

    /// Executes the actions of an exchange, until it waits for the agent or responds.
    fn drive(&mut self, sender: Sender<T>, mut exchange: Exchange<'static>) {
        let view = self.agent.view();
        let snapshot = environment(&view, self.now());
        loop {
            let new_id = &mut || Uuid::from_entropy(u128::from(self.rng.draw()) << 64);
            match advance(&mut exchange, &snapshot, new_id) {
                Progress::Tolerate(text) => self.handle(Input::Tolerated(text)),
                Progress::Execute(task) => {
                    if let Step::Submit(call) = task.step {
                        let pending = Pending { sender: Some(sender), exchange: Some(exchange) };
                        return self.call_agent(pending, call, task.wait_max, task.order);
                    }
                    let response = Response::text(599, "a step of the shell");
                    exchange.on_reply(Ok(response.into()), &snapshot);
                }
                Progress::Respond(result) => return self.finish(sender, result.map(Reply::from)),
            }
        }
    }

    fn call_agent(
        &mut self,
        pending: Pending<T>,
        call: Call,
        wait_max: Option<Duration>,
        order: WriteOrder,
    ) {
        self.last_request += 1;
        let id = RequestId(self.last_request);
        self.requests.insert(id, pending);
        self.handle(Input::Request { id, call, wait_max, order });
    }

    pub(crate) fn on_reply(&mut self, id: RequestId, result: Result<Reply, Error>) {
        let pending = self.requests.remove(&id).expect("each request gets one reply");
        let Some(sender) = pending.sender else { return };
        let Some(mut exchange) = pending.exchange else { return self.finish(sender, result) };
        exchange.on_reply(result, &environment(&self.agent.view(), self.now()));
        self.drive(sender, exchange);
    }

    fn finish(&mut self, sender: Sender<T>, result: Result<Reply, Error>) {
        let effect = match sender {
            Sender::Client(client) => Effect::Finished(client, result),
            Sender::Agent(to, tracking) => {
                let result = result.map(|it| Response::from(Answer::from(it)));
                let result = match tracking {
                    Some(tracking) => tracking.to_forward(result),
                    None => rpc::Reply::to_forward(result),
                };
                Effect::Respond { to, result }
            }
        };
        self.effects.push_back(effect);
    }
}
