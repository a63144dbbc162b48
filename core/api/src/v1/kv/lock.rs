//! `PUT /v1/kv/:key?acquire=:session&queue=:duration`: a request that waits for a lock.
//!
//! Between agents, the duration is always in `wait`, which all releases understand.

use std::borrow::Cow;

use tribune_acl::Caller;
use tribune_base::id::Index;
use tribune_state::kv::LockRequest;
use tribune_state::txn::Row;
use tribune_state::{Outcome, Reply};

use crate::endpoint::Kind;
use crate::plan::Context;
use crate::wire::error::Error;
use crate::wire::http::{FENCING_TOKEN, Method, Request, Response};
use crate::wire::json::Json;
use crate::wire::parameter::{decode, pairs, signed_duration};

/// A client that waits for a lock.
#[derive(Clone, Debug)]
pub struct LockWait {
    /// The server sets the ticket.
    pub request: LockRequest,
    /// The client.
    pub caller: Caller,
    /// Whether the client wants indented JSON.
    pub pretty: bool,
    /// See [`queues_by_wait`].
    pub is_by_wait: bool,
}

impl LockWait {
    /// The fencing token in the outcomes of `Enqueue`. `None`: the session is in the queue.
    ///
    /// # Errors
    ///
    /// The state has refused the request.
    pub fn token(mut outcomes: Vec<Outcome>) -> Result<Option<Index>, Error> {
        if let Some(Reply::Rows(rows)) = outcomes.pop().transpose()?
            && let [Row::Key(entry)] = &rows[..]
        {
            return Ok(entry.lock().map(|it| it.acquired));
        }
        Ok(None)
    }
}

/// The response to a request for a lock: `true` with the fencing token, or `false`.
pub fn lock_response(token: Option<Index>, pretty: bool) -> Response {
    let response = Json::of(&token.is_some()).response(pretty);
    match token {
        Some(token) => response.with_header(FENCING_TOKEN, token.to_string()),
        None => response,
    }
}

/// The parameters of a request for a lock, with the time for which it may queue in `wait`. `None`: they are right as
/// they are.
#[inline]
pub fn lock_parameters(request: &Request<'_>, context: &Context) -> Option<String> {
    let [queue, wait] = lock_durations(request)?;
    if queue == wait || queue.is_none() && !context.acquire_ignores_wait {
        return None;
    }
    let name = |pair: &str| decode(pair.split('=').next().unwrap_or_default()).into_owned();
    let pairs = || request.query.split(['&', ';']);
    let queue = pairs().find(|it| name(it) == "queue");
    let wait = queue.map(|it| format!("wait={}", it.split_once('=').unwrap_or_default().1));
    Some(
        pairs()
            .filter(|it| name(it) != "wait")
            .chain(wait.as_deref())
            .collect::<Vec<_>>()
            .join("&"),
    )
}

/// Whether a request queues only because of `wait`, which some libraries add to all their requests.
pub fn queues_by_wait(request: &Request<'_>) -> bool {
    waits_for_lock(request) && lock_durations(request).is_some_and(|[queue, _]| queue.is_none())
}

/// Whether a request waits for a lock. Agents forward and repeat it like a blocking query.
pub(crate) fn waits_for_lock(request: &Request<'_>) -> bool {
    lock_durations(request).and_then(|[_, wait]| signed_duration(&wait?)?).is_some()
}

/// The parameters `queue` and `wait`, if the request is for a lock.
fn lock_durations<'a>(request: &Request<'a>) -> Option<[Option<Cow<'a, str>>; 2]> {
    let param = |name| pairs(request.query).find(|it| decode(it.0) == name).map(|it| decode(it.1));
    let is_for_lock = request.method == Method::Put
        && param("acquire").is_some()
        && request.route().kind == Kind::Key;
    is_for_lock.then(|| ["queue", "wait"].map(param))
}

#[test]
fn queue_replaces_wait_and_the_setting_removes_a_wait_without_it() {
    let cases = [
        ("acquire=s", None, None),
        ("acquire=s&wait=1m", None, Some("acquire=s")),
        ("w%61it=1m;acquire=s;wait=2m&flags=1", None, Some("acquire=s&flags=1")),
        (
            "acquire=s&queue=5s",
            Some("acquire=s&queue=5s&wait=5s"),
            Some("acquire=s&queue=5s&wait=5s"),
        ),
        (
            "wait=1m&queue=0&acquire=s",
            Some("queue=0&acquire=s&wait=0"),
            Some("queue=0&acquire=s&wait=0"),
        ),
        ("acquire=s&queue=5s&wait=5s", None, None),
        ("release=s&queue=5s&wait=1m", None, None),
    ];
    for (query, by_default, if_ignored) in cases {
        let request = Request::new(Method::Put, "/v1/kv/a", query, bytes::Bytes::new());
        for (acquire_ignores_wait, want) in [(false, by_default), (true, if_ignored)] {
            let context = Context { acquire_ignores_wait, ..Context::new("dc1", "n1") };
            assert_eq!(lock_parameters(&request, &context).as_deref(), want, "{query}");
        }
    }
}
