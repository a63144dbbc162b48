//! How an agent treats a request that another one has forwarded, and when it asks again for a list that a server holds.

use tribune_api::endpoint::{Cost, Priority, Route};
use tribune_api::error::Outcome;
use tribune_api::http::Response;
use tribune_base::time::Duration;

use crate::wire::rpc::Request;

/// What follows from the kind of a forwarded request.
#[derive(Clone, Copy, Debug)]
pub struct DispatchPolicy {
    /// Its route, if it is an HTTP request.
    pub route: Route,
    /// Whether it is refused when it has waited for too long, so that its sender can ask another server.
    pub may_refuse: bool,
    /// Whether it may wait for a thread that evaluates costly reads.
    pub may_be_costly: bool,
    /// Where it runs.
    pub thread: Executor,
}

/// The agent's thread executes changes and sends responses, so a request for one key saves two thread switches there.
/// Other requests can take long to parse or to render, or end by the thousand, and would delay heartbeats.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Executor {
    /// On the agent's thread, and without a task unless it has to wait.
    Inline,
    /// In a task on the agent's thread.
    Agent,
    /// In a task on another thread.
    Edge,
}

impl DispatchPolicy {
    /// `has_backlog` says whether responses wait on the connection of the request.
    pub fn of(request: &Request, has_backlog: impl FnOnce() -> bool) -> Self {
        let Request::Http(http) = request else {
            return Self {
                route: Route::NONE,
                may_refuse: false,
                may_be_costly: false,
                thread: Executor::Edge,
            };
        };
        let (route, changes) = (http.route(), request.changes());
        let may_be_costly = route.may_be_costly(&http.as_request());
        // A request that may be repeated although its method changes something waits for a lock.
        let may_wait = http.method.changes() || route.may_block(&http.query);
        let thread = if route.cost != Cost::Key || SHORT_QUERY_LEN <= http.query.len() {
            Executor::Edge
        } else if changes {
            Executor::Agent
        } else if may_be_costly || may_wait || has_backlog() {
            Executor::Edge
        } else {
            Executor::Inline
        };
        Self {
            route,
            may_refuse: !changes && route.priority != Priority::Essential,
            may_be_costly,
            thread,
        }
    }
}

/// The pause before another request for a list that a server holds, after so many `attempts`. `None`: the response is
/// final. A server that passes pieces on counts each of them, and its limits must slow the list down instead of breaking it.
pub fn pause_after(response: &Response, attempts: u32) -> Option<Duration> {
    (response.outcome() == Outcome::Declined && attempts < ATTEMPTS_MAX).then_some(PAUSE)
}

const SHORT_QUERY_LEN: usize = 1_000;

const ATTEMPTS_MAX: u32 = 60;
const PAUSE: Duration = Duration::from_millis(500);

#[test]
fn only_a_request_for_one_key_that_does_not_wait_runs_on_the_thread_of_the_agent() {
    use tribune_api::http::{Method, OwnedRequest};

    let cases = [
        (Method::Get, "/v1/kv/a", "", false, Executor::Inline, true),
        (Method::Get, "/v1/kv/a", "", true, Executor::Edge, true),
        (Method::Get, "/v1/kv/a", "index=7", false, Executor::Edge, true),
        (Method::Get, "/v1/catalog/nodes", "", false, Executor::Edge, true),
        (Method::Put, "/v1/kv/a", "", true, Executor::Agent, false),
        (Method::Get, "/v1/operator/raft/configuration", "", false, Executor::Edge, false),
    ];
    for (method, path, query, has_backlog, thread, may_refuse) in cases {
        let request = Request::Http(OwnedRequest {
            method,
            path: path.to_owned(),
            query: query.to_owned(),
            token: None,
            body: bytes::Bytes::new(),
            query_source: tribune_api::query::QuerySource::default(),
            remote: None,
        });
        let policy = DispatchPolicy::of(&request, || has_backlog);
        assert_eq!((policy.thread, policy.may_refuse), (thread, may_refuse), "{path}?{query}");
    }
}
