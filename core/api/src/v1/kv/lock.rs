//! `PUT /v1/kv/:key?acquire=:session&queue=:duration`: a request that waits for a lock.
//!
//! A client's `wait` has no effect, as in Consul: some libraries add it to all their requests. Between agents, `wait`
//! repeats `queue`, so that the request is forwarded like a blocking query.

use std::borrow::Cow;

use tribune_acl::Caller;
use tribune_base::id::Index;
use tribune_state::kv::LockRequest;
use tribune_state::txn::Row;
use tribune_state::{Outcome, Reply};

use crate::endpoint::Kind;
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
pub fn lock_parameters(request: &Request<'_>) -> Option<String> {
    let [queue, wait] = lock_durations(request)?;
    if queue == wait {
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
fn queue_replaces_wait_and_a_wait_without_it_is_removed() {
    let cases = [
        ("acquire=s", None),
        ("acquire=s&wait=1m", Some("acquire=s")),
        ("w%61it=1m;acquire=s;wait=2m&flags=1", Some("acquire=s&flags=1")),
        ("acquire=s&queue=5s", Some("acquire=s&queue=5s&wait=5s")),
        ("wait=1m&queue=0&acquire=s", Some("queue=0&acquire=s&wait=0")),
        ("acquire=s&queue=5s&wait=5s", None),
        ("release=s&queue=5s&wait=1m", None),
    ];
    for (query, want) in cases {
        let request = Request::new(Method::Put, "/v1/kv/a", query, bytes::Bytes::new());
        assert_eq!(lock_parameters(&request).as_deref(), want, "{query}");
    }
}
