//! The requests of clients, of the operator and of other agents. Those over HTTP run through an [`Exchange`].

use bytes::Bytes;
use tribune_api::diagnosis::Finding;
use tribune_api::error::Error;
use tribune_api::http::{Method, OwnedRequest, Response};
use tribune_api::query::QuerySource;
use tribune_base::id::Uuid;
use tribune_base::time::{Duration, Instant};
use tribune_core::request::{self, Action, AgentSnapshot, Exchange, IncomingRequest};
use tribune_core::rpc::{self, IncomingId};
use tribune_core::{Answer, Call, Input, Reply, RequestId, Step, Uncached, View, join};

use super::machine::Requester;
use super::network::Network;

impl Network {
    /// Lets a client of this machine write a key.
    pub(super) fn write(&mut self, n: usize, key: u64) {
        let request = put(format!("/v1/kv/{}", key_name(key)), value(key).into());
        self.serve(n, Requester::Writer(key), request, request::Requester::Client);
        self.step(n, None);
    }

    /// No client waits for its write any longer. The agents do not notice that.
    pub(super) fn give_up_writes(&mut self) {
        for process in self.machines.iter_mut().flat_map(|it| &mut it.process) {
            process.requests.retain(|_, it| !matches!(it.0, Requester::Writer(_)));
        }
    }

    /// Submits a call of the operator.
    pub(super) fn operate(&mut self, n: usize, call: Call) {
        self.operator_result = None;
        self.submit(n, Requester::Operator, call);
        self.step(n, None);
    }

    /// Sends the request of `tribune operator raft abandon`.
    pub(super) fn abandon(&mut self, n: usize) {
        self.operator_result = None;
        let request = put("/v1/operator/raft/abandon".to_owned(), Bytes::new());
        self.serve(n, Requester::Operator, request, request::Requester::Client);
        self.step(n, None);
    }

    /// The findings that an agent has without asking others.
    pub(super) fn diagnose(&mut self, n: usize) -> Vec<Finding> {
        self.diagnosis.clear();
        self.submit(n, Requester::Diagnosis, Call::Stats);
        self.step(n, None);
        std::mem::take(&mut self.diagnosis)
    }

    pub(super) fn on_forward(
        &mut self,
        n: usize,
        id: IncomingId,
        wait: Duration,
        forward: rpc::Forward,
    ) {
        let Some(agent) = self.machines[n].agent() else { return };
        if let Err(error) = forward.check(&agent.view()) {
            return self.respond(id, Err(error));
        }
        let (rpc::Request::Http(request), tracking) = forward.request.detach() else {
            unreachable!("clients only use HTTP")
        };
        let sender = request::Requester::Agent { recipient: forward.recipient, wait, tracking };
        self.serve(n, Requester::Forwarder(id, tracking), request, sender);
    }

    fn serve(
        &mut self,
        n: usize,
        requester: Requester,
        request: OwnedRequest,
        sender: request::Requester,
    ) {
        let Some(process) = &self.machines[n].process else { return };
        let (view, now) = (process.agent.view(), process.clock(self.now));
        let route = request.route();
        let incoming = IncomingRequest::OwnedHttp(request);
        self.advance(n, requester, Exchange::new(incoming, route, sender, &snapshot(&view, now)));
    }

    /// Executes the actions of an exchange, until it waits for the agent or responds.
    fn advance(&mut self, n: usize, requester: Requester, mut exchange: Exchange<'static>) {
        let Some(process) = &mut self.machines[n].process else { return };
        let (view, now) = (process.agent.view(), process.clock(self.now));
        let snapshot = &snapshot(&view, now);
        loop {
            match exchange.poll() {
                Action::Evaluate { .. } => {
                    exchange.evaluate(snapshot, &mut || Uuid(self.rng.draw().into()));
                }
                Action::Hold { answer, .. } => exchange.on_held(answer, true, snapshot),
                Action::Execute(task) => {
                    let Step::Submit(call) = task.step else { unreachable!("{:?}", task.step) };
                    self.serial += 1;
                    let id = RequestId(self.serial);
                    process.requests.insert(id, (requester, Some(exchange)));
                    let input = Input::Request { id, call, wait_max: task.wait_max };
                    return process.agent.handle(now, input);
                }
                Action::Respond(result) => {
                    return self.finish(n, requester, result.map(Reply::from));
                }
                // Memory has no limit, no token is checked, and no answer is stored.
                Action::Reserve { .. }
                | Action::ReleaseMemory
                | Action::Tolerate(_)
                | Action::ReleaseList(_)
                | Action::Retract(_)
                | Action::Record { .. } => {}
            }
        }
    }

    /// Submits a call that is no HTTP request.
    pub(super) fn submit(&mut self, n: usize, requester: Requester, call: Call) {
        let Some(process) = &mut self.machines[n].process else { return };
        self.serial += 1;
        let (id, now) = (RequestId(self.serial), process.clock(self.now));
        process.requests.insert(id, (requester, None));
        process.agent.handle(now, Input::Request { id, call, wait_max: None });
    }

    pub(super) fn on_reply(&mut self, n: usize, id: RequestId, result: Result<Reply, Error>) {
        let Some(process) = &mut self.machines[n].process else { return };
        match process.requests.remove(&id) {
            Some((requester, Some(mut exchange))) => {
                let (view, now) = (process.agent.view(), process.clock(self.now));
                exchange.on_reply(result, &snapshot(&view, now));
                self.advance(n, requester, exchange);
            }
            Some((requester, None)) => self.finish(n, requester, result),
            None => {}
        }
    }

    fn finish(&mut self, n: usize, requester: Requester, result: Result<Reply, Error>) {
        let Some(process) = &mut self.machines[n].process else { return };
        let now = process.clock(self.now);
        let response = |reply| Response::from(Answer::from(reply));
        match requester {
            Requester::Joiner(join::Action::Check) => {
                process.joiner.on_checked(now, matches!(result, Ok(Reply::NeedsRejoin(true))));
            }
            Requester::Joiner(join::Action::Join(source)) => {
                _ = process.joiner.on_joined(now, source, result.is_ok());
            }
            Requester::Forwarder(id, Some(tracking)) => {
                self.respond(id, tracking.to_forward(result.map(response)));
            }
            Requester::Forwarder(id, None) => {
                self.respond(id, rpc::Reply::to_forward(result.map(response)));
            }
            Requester::Operator => {
                self.operator_result = Some(result.is_ok_and(|it| response(it).status == 200));
            }
            Requester::Diagnosis => {
                if let Ok(Reply::Stats(stats)) = result {
                    self.diagnosis = stats.findings;
                }
            }
            Requester::Writer(key) => {
                if result.is_ok_and(|it| response(it).status == 200) {
                    self.acknowledged.insert(key, n);
                    self.acknowledged_count += 1;
                }
            }
        }
    }
}

fn put(path: String, body: Bytes) -> OwnedRequest {
    OwnedRequest {
        method: Method::Put,
        path,
        query: String::new(),
        token: None,
        body,
        query_source: QuerySource::default(),
        remote: None,
    }
}

const fn snapshot(view: &View, now: Instant) -> AgentSnapshot<'_> {
    AgentSnapshot {
        view,
        now,
        answers: &Uncached,
        budget_max: usize::MAX,
        has_stored_answers: false,
    }
}

pub(super) fn key_name(key: u64) -> String {
    format!("k/{key}")
}

/// The value of a key. No other one contains it.
pub(super) fn value(key: u64) -> String {
    format!("<value {key}>")
}
