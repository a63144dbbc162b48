//! `PUT /v1/kv/:key?acquire=:session&wait=:duration`: a request that waits for a lock.

use tribune_acl::Caller;
use tribune_base::id::Index;
use tribune_state::kv::LockRequest;
use tribune_state::txn::Row;
use tribune_state::{Outcome, Reply};

use crate::ask::{parse, signed_duration};
use crate::error::Error;
use crate::http::{FENCING_TOKEN, Method, Request, Response};
use crate::json::Json;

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

/// Whether a request waits for a lock. Agents forward and repeat it like a blocking query.
pub(crate) fn waits_for_lock(request: &Request<'_>) -> bool {
    if request.method != Method::Put || !request.path.starts_with("/v1/kv/") {
        return false;
    }
    let params = parse(request.query);
    let param = |name| params.iter().find(|it| it.0 == name).map(|it| &*it.1);
    param("acquire").is_some() && param("wait").and_then(signed_duration).flatten().is_some()
}
