//! Sending requests to agents, and collecting their responses.

use bytes::Bytes;
use tribune_api::acl::split_token;
use tribune_api::agent::{AgentCall, Stats};
use tribune_api::http::{Method, OwnedRequest, Response};
use tribune_api::plan::Read;
use tribune_api::query::QuerySource;
use tribune_base::id::Index;
use tribune_base::time::Duration;
use tribune_core::request::Requester;
use tribune_core::{Call, Reception, RequestId};
use tribune_state::Command;

use super::{World, register_call, stale, write_call};

/// Identifies a request for [`World::reply`]: the agent that received it, and its id.
pub type Ticket = (String, RequestId);

impl World {
    /// Sends an HTTP request to an agent.
    pub fn ask(&mut self, name: &str, method: Method, target: &str, body: &str) -> Ticket {
        self.ask_with_bytes(name, method, target, body.as_bytes())
    }

    pub fn ask_with_bytes(
        &mut self,
        name: &str,
        method: Method,
        target: &str,
        body: &[u8],
    ) -> Ticket {
        let id = self.next_request();
        let request = http_request(method, target, body);
        self.step(name, move |it| it.serve(id, request, Requester::Internal));
        (name.to_owned(), id)
    }

    /// Sends an HTTP request whose client has gone when the agent reads it.
    pub fn abandon(&mut self, name: &str, method: Method, target: &str, body: &str) {
        let id = self.next_request();
        let request = http_request(method, target, body.as_bytes());
        self.step(name, move |it| {
            it.serve(id, request, Requester::Internal);
            it.forget(|client| *client == id);
        });
    }

    /// Like [`Self::abandon`], for a write that the operating system has received `age` before now.
    pub fn abandon_received(&mut self, name: &str, age: Duration, target: &str, body: &str) {
        let (id, time) = (self.next_request(), self.time());
        let request = http_request(Method::Put, target, body.as_bytes());
        self.step(name, move |it| {
            let latest = it.clock(time) - age;
            let reception = Reception { earliest: latest - Duration::from_millis(20), latest };
            it.serve_received(id, request, reception);
            it.forget(|client| *client == id);
        });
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
        let id = *id;
        self.step(name, move |it| it.cancel(|client| *client == id));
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
        self.step(name, move |it| it.submit(id, call));
        (name.to_owned(), id)
    }

    /// The numbers and the findings of an agent.
    pub fn stats(&mut self, name: &str) -> Stats {
        self.call(name, Call::Stats);
        *self.hosts.get_mut(name).unwrap().stats.take().expect("the agent replies at once")
    }

    const fn next_request(&mut self) -> RequestId {
        self.next_request += 1;
        RequestId(self.next_request)
    }
}

/// Builds a request. `target` is a path with an optional query string.
pub(super) fn http_request(method: Method, target: &str, body: &[u8]) -> OwnedRequest {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    // Only agents may use the internal endpoints.
    let agent = if path.contains("/internal/") { "n1" } else { "" };
    let (query, token) = split_token(query);
    OwnedRequest {
        method,
        path: path.to_owned(),
        query: query.into_owned(),
        token,
        body: Bytes::copy_from_slice(body),
        query_source: QuerySource { agent: agent.to_owned(), ip: None },
        remote: None,
    }
}
