//! Sending requests to agents, and collecting their responses.

use bytes::Bytes;
use tribune_api::acl::split_token;
use tribune_api::agent::AgentCall;
use tribune_api::endpoint::Route;
use tribune_api::error::Error;
use tribune_api::http::{Method, OwnedRequest, Response};
use tribune_api::plan::Read;
use tribune_api::query::QuerySource;
use tribune_base::id::{Index, Uuid};
use tribune_base::time::Duration;
use tribune_core::request::{Exchange, IncomingRequest, Requester};
use tribune_core::rpc::{self, Recipient};
use tribune_core::{Answer, Call, Input, Reply, RequestId, Step, Tracking};
use tribune_state::Command;

use super::exchange::{Progress, advance, environment};
use super::{World, register_call, stale, write_call};

/// Identifies a request for [`World::reply`]: the agent that received it, and its id.
pub type Ticket = (String, RequestId);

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

    /// Serves a request, as the shell does. `from` has the recipient of a forwarded request, and how long its sender
    /// waits.
    pub(super) fn handle_request(
        &mut self,
        name: &str,
        id: RequestId,
        request: rpc::Request,
        from: Option<(&Recipient, Duration)>,
    ) {
        let (request, tracking) = request.detach();
        let requester = match from {
            Some((recipient, wait)) => {
                Requester::Agent { recipient: recipient.clone(), wait, tracking }
            }
            None => Requester::Internal,
        };
        let (route, incoming) = match request {
            rpc::Request::Http(request) => (request.route(), IncomingRequest::OwnedHttp(request)),
            rpc::Request::Query(query) => (Route::NONE, IncomingRequest::Query(query)),
            rpc::Request::Tracked(_) => unreachable!("the tracking is detached"),
            rpc::Request::Report | rpc::Request::ReportFor(_) | rpc::Request::Survey(_) => {
                panic!("only processes diagnose and survey")
            }
            rpc::Request::Dns(_) => panic!("no agent here has a DNS server"),
        };
        let view = self.agent(name).view();
        let exchange = Exchange::new(incoming, route, requester, &environment(&view, self.now));
        self.drive(name, id, exchange);
    }

    fn drive(&mut self, name: &str, id: RequestId, mut exchange: Exchange<'static>) {
        let mut ids = (u128::from(id.0) << 96..).map(Uuid::from_entropy);
        let view = self.agent(name).view();
        match advance(&mut exchange, &environment(&view, self.now), &mut || ids.next().unwrap()) {
            Progress::Tolerate(text) => {
                self.input(name, Input::Tolerated(text));
                self.drive(name, id, exchange);
            }
            Progress::Execute(task) => {
                self.requests.insert(id, exchange);
                if let Step::Submit(call) = task.step {
                    self.input(name, Input::Request { id, call, wait_max: task.wait_max });
                } else {
                    self.finish(name, id, Ok(Response::text(599, "a step of the shell").into()));
                }
            }
            Progress::Respond(result) => {
                let tracking = match exchange.requester() {
                    Requester::Agent { tracking, .. } => *tracking,
                    Requester::Client | Requester::Internal => None,
                };
                self.send_result(name, id, tracking, result.map(Response::from));
            }
        }
    }

    /// The agent has replied to a call.
    pub(super) fn finish(&mut self, name: &str, id: RequestId, result: Result<Reply, Error>) {
        let Some(mut exchange) = self.requests.remove(&id) else {
            return self.send_result(name, id, None, result.map(|it| Answer::from(it).into()));
        };
        exchange.on_reply(result, &environment(&self.agent(name).view(), self.now));
        self.drive(name, id, exchange);
    }

    /// Sends the result of a request to its client, or to the agent that has forwarded it.
    fn send_result(
        &mut self,
        name: &str,
        id: RequestId,
        tracking: Option<Tracking>,
        result: Result<Response, Error>,
    ) {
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
