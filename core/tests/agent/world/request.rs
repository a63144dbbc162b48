//! Sending requests to agents, and collecting their responses.

use bytes::Bytes;
use tribune_api::acl::split_token;
use tribune_api::agent::AgentCall;
use tribune_api::error::Error;
use tribune_api::http::{Method, OwnedRequest, Response};
use tribune_api::plan::Read;
use tribune_api::query::QuerySource;
use tribune_base::id::{Index, Uuid};
use tribune_base::time::Duration;
use tribune_core::rpc::{self, Recipient};
use tribune_core::{
    Answer, Arrival, Attempt, Call, Input, Reply, RequestId, Step, Tracking, Uncached,
};
use tribune_state::Command;

use super::{World, register_call, stale, write_call};

/// Identifies a request for [`World::reply`]: the agent that received it, and its id.
pub type Ticket = (String, RequestId);

/// A request. If it was forwarded, `from` has its recipient and how long its sender waits.
pub(super) struct InProgress {
    request: rpc::Request,
    from: Option<(Recipient, Duration)>,
    tracking: Option<Tracking>,
    attempt: Attempt,
}

impl World {
    /// Sends an HTTP request to an agent.
    pub fn ask(&mut self, name: &str, method: Method, target: &str, body: &str) -> Ticket {
        let id = self.next_request();
        let request = rpc::Request::Http(http_request(method, target, body));
        self.handle_request(name, id, request, None);
        (name.to_owned(), id)
    }

    pub fn write(&mut self, name: &str, command: Command) -> Ticket {
        self.call(name, write_call(command))
    }

    pub fn read(&mut self, name: &str, read: Read) -> Ticket {
        self.call(name, Call::Read { read, seen: None })
    }

    /// Sends a stale blocking query that waits for an index above `min_index`.
    pub fn watch(&mut self, name: &str, read: Read, min_index: Index) -> Ticket {
        self.read(name, Read { min_index, wait: Duration::from_secs(60), ..stale(read) })
    }

    pub fn call_agent(&mut self, name: &str, call: AgentCall) -> Ticket {
        self.call(name, Call::from(call))
    }

    /// Registers a service with an agent.
    pub fn register(&mut self, name: &str, service: &str) -> Ticket {
        let json = format!(r#"{{"Name":"{service}","Port":80}}"#);
        self.call(name, register_call(&json))
    }

    /// Sends an HTTP request about events.
    pub fn events(&mut self, name: &str, target: &str, body: &str) -> Ticket {
        let method = if target.starts_with("fire/") { Method::Put } else { Method::Get };
        self.ask(name, method, &format!("/v1/event/{target}"), body)
    }

    /// Cancels a request, as the shell does when its client disconnects.
    pub fn cancel(&mut self, (name, id): &Ticket) {
        self.input(name, Input::Cancel(*id));
    }

    pub fn is_answered(&self, (name, id): &Ticket) -> bool {
        self.hosts[name].replies.contains_key(id)
    }

    /// Takes the response to a request. Panics if there is none yet.
    pub fn reply(&mut self, (name, id): Ticket) -> Response {
        let host = self.hosts.get_mut(&name).unwrap();
        host.replies.remove(&id).expect("the request has been answered")
    }

    pub fn call(&mut self, name: &str, call: Call) -> Ticket {
        let id = self.next_request();
        self.input(name, Input::Request { id, call, wait_max: None });
        (name.to_owned(), id)
    }

    /// Takes the first step of a request, as the shell does. `from` has the recipient of a forwarded
    /// request, and how long its sender waits.
    pub(super) fn handle_request(
        &mut self,
        name: &str,
        id: RequestId,
        request: rpc::Request,
        from: Option<(&Recipient, Duration)>,
    ) {
        let from = from.map(|(recipient, wait)| (recipient.clone(), wait));
        let (request, tracking) = request.detach();
        self.attempt(
            name,
            id,
            InProgress { request, from, tracking, attempt: Attempt::with(tracking) },
        );
    }

    fn attempt(&mut self, name: &str, id: RequestId, mut it: InProgress) {
        let (from, wait_max) = it.from.as_ref().map(|(from, wait)| (from, *wait)).unzip();
        let arrival =
            Arrival { from, view: &self.agent(name).view(), now: self.now, answers: &Uncached };
        let mut ids = (u128::from(id.0) << 96..).map(Uuid::from_entropy);
        let step = match &it.request {
            rpc::Request::Http(request)
                if let Some(tracking) = it.tracking.filter(|it| it.is_inquiry()) =>
            {
                match arrival.inquiry(&request.as_request(), tracking, &mut it.attempt) {
                    Ok(call) => Step::Submit(call),
                    Err(error) => {
                        self.requests.insert(id, it);
                        return self.finish(name, id, Err(error));
                    }
                }
            }
            rpc::Request::Tracked(_) => unreachable!("the tracking is detached"),
            rpc::Request::Http(request) => {
                arrival.step(&request.as_request(), &mut it.attempt, &mut || ids.next().unwrap())
            }
            rpc::Request::Query(query) => arrival.remote_query(query, &it.attempt),
            rpc::Request::Report | rpc::Request::ReportFor(_) => panic!("only processes diagnose"),
            rpc::Request::Dns(_) => panic!("no agent here has a DNS server"),
        };
        if let Some(text) = it.attempt.tolerated.take() {
            self.input(name, Input::Tolerated(text));
        }
        self.requests.insert(id, it);
        self.take_step(name, id, step, wait_max);
    }

    fn take_step(&mut self, name: &str, id: RequestId, step: Step, wait_max: Option<Duration>) {
        match step {
            Step::Done(answer) => self.finish(name, id, Ok(answer.into())),
            Step::Submit(call) => self.input(name, Input::Request { id, call, wait_max }),
            Step::Download(_) | Step::Login(_) | Step::Join { .. } => {
                self.finish(name, id, Ok(Response::text(599, "a step of the shell").into()));
            }
        }
    }

    /// Sends the result of a request to its client, or to the agent that has forwarded it.
    pub(super) fn finish(&mut self, name: &str, id: RequestId, result: Result<Reply, Error>) {
        let tracking = self.requests.get(&id).and_then(|it| it.tracking);
        let result = match (result, self.requests.remove(&id)) {
            (Ok(Reply::Restart(reason)), Some(mut it)) => {
                it.attempt.restart(reason);
                return self.attempt(name, id, it);
            }
            (result, request) => result.map(|reply| {
                let mut response = Answer::from(reply).into();
                request.inspect(|it| it.attempt.finish(&mut response));
                response
            }),
        };
        let host = self.hosts.get_mut(name).unwrap();
        if let Some(call) = host.forwarded.remove(&id) {
            let result = if let Some(it) = tracking {
                it.to_forward(result)
            } else {
                rpc::Reply::to_forward(result)
            };
            return self.respond_to(name, call, result);
        }
        let before = host.replies.insert(id, result.unwrap_or_else(Response::from));
        assert_eq!(before, None, "{id:?} was answered twice");
    }

    pub(super) const fn next_request(&mut self) -> RequestId {
        self.next_request += 1;
        RequestId(self.next_request)
    }
}

/// Builds a request. `target` is a path with an optional query string.
pub(super) fn http_request(method: Method, target: &str, body: &str) -> OwnedRequest {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    // Only agents may use the internal endpoints.
    let agent = if path.contains("/internal/") { "n1" } else { "" };
    let (query, token) = split_token(query);
    OwnedRequest {
        method,
        path: path.to_owned(),
        query: query.into_owned(),
        token,
        body: Bytes::copy_from_slice(body.as_bytes()),
        query_source: QuerySource { agent: agent.to_owned(), ip: None },
        remote: None,
    }
}
