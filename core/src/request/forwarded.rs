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

/// The agent's thread executes changes and sends responses, so a short request saves two thread switches there.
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
    /// `has_backlog` says whether responses wait on the connection of the request. `own_tasks` is the number of those in
    /// progress on the agent's thread.
    pub fn of(request: &Request, has_backlog: impl FnOnce() -> bool, own_tasks: usize) -> Self {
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
        let is_short = match route.cost {
            Cost::Key => true,
            Cost::Body => http.body.len() <= SHORT_BODY_LEN && own_tasks < OWN_TASKS_MAX,
            Cost::Rows | Cost::Transaction => false,
        };
        let thread = if !is_short || SHORT_QUERY_LEN <= http.query.len() {
            Executor::Edge
        } else if changes || route.cost == Cost::Body {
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
const SHORT_BODY_LEN: usize = 2_000;

/// More requests at once share their wake-ups, and gain more if other threads parse them.
const OWN_TASKS_MAX: usize = 8;

const ATTEMPTS_MAX: u32 = 60;
const PAUSE: Duration = Duration::from_millis(500);

#[test]
fn only_a_short_request_that_does_not_wait_runs_on_the_thread_of_the_agent() {
    use tribune_api::http::{Method, OwnedRequest};

    // The length of the body, whether the connection has a backlog, and the agent's own tasks.
    let (idle, backlog, busy) = ((0, false, 0), (0, true, 0), (0, false, 8));
    let cases = [
        (Method::Get, "/v1/kv/a", "", idle, Executor::Inline, true),
        (Method::Get, "/v1/kv/a", "", backlog, Executor::Edge, true),
        (Method::Get, "/v1/kv/a", "index=7", idle, Executor::Edge, true),
        (Method::Get, "/v1/catalog/nodes", "", idle, Executor::Edge, true),
        (Method::Put, "/v1/kv/a", "", (0, true, 8), Executor::Agent, false),
        (Method::Put, "/v1/session/renew/a", "", idle, Executor::Agent, true),
        (Method::Put, "/v1/catalog/register", "", (500, false, 7), Executor::Agent, false),
        (Method::Put, "/v1/catalog/register", "", busy, Executor::Edge, false),
        (Method::Put, "/v1/catalog/register", "", (9_000, false, 0), Executor::Edge, false),
        (Method::Put, "/v1/txn", "", idle, Executor::Edge, false),
        (Method::Get, "/v1/operator/raft/configuration", "", idle, Executor::Edge, false),
    ];
    for (method, path, query, (body_len, has_backlog, own_tasks), thread, may_refuse) in cases {
        let request = Request::Http(OwnedRequest {
            method,
            path: path.to_owned(),
            query: query.to_owned(),
            token: None,
            body: vec![0; body_len].into(),
            query_source: tribune_api::query::QuerySource::default(),
            remote: None,
        });
        let policy = DispatchPolicy::of(&request, || has_backlog, own_tasks);
        assert_eq!((policy.thread, policy.may_refuse), (thread, may_refuse), "{path}?{query}");
    }
}
