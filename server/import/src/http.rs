//! Requests with a time limit, so that a dead connection cannot stop an import for good.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use tribune_client::ApiClient;
use tribune_client::blocking::block_on;
use tribune_client::command::client::{Client, Reply, RequestError};
use tribune_client::follow::BlockingQuery;

/// Sends a request, and repeats it for a minute while it exceeds a rate limit.
pub(super) fn send(
    client: &Client,
    method: &Method,
    path: &str,
    query: &[(&str, &str)],
    body: Bytes,
) -> Result<Reply, String> {
    std::thread::sleep(client.api.retry_after());
    let request = client.api.request_throttled(method, path, query, body, Duration::from_mins(1));
    let reply = block_on(&client.runtime, within(TIMEOUT, path, request))?;
    client.has_hidden.fetch_or(reply.is_filtered, Ordering::Relaxed);
    if reply.is_rate_limited() { Err(format!("{path}: too many requests")) } else { Ok(reply) }
}

/// Sends a request once.
pub(super) async fn ask(
    api: &ApiClient,
    method: &Method,
    path: &str,
    query: &[(&str, &str)],
    body: Bytes,
) -> Result<Reply, String> {
    within(WAIT * 3 / 2, path, api.request(method, path, query, body)).await
}

/// Waits at most `limit` for the response to a request.
pub(super) async fn within(
    limit: Duration,
    path: &str,
    request: impl Future<Output = Result<Reply, RequestError>>,
) -> Result<Reply, String> {
    tokio::time::timeout(limit, request)
        .await
        .map_err(|_| format!("{path}: timed out"))?
        .map_err(|it| it.to_string())
}

/// A blocking query for a path below `/v1/`, after `index`.
pub(super) fn follow(
    api: &ApiClient,
    path: &str,
    query: &[(&'static str, &str)],
    index: u64,
) -> BlockingQuery {
    let mut changes = BlockingQuery::new(api, &format!("/v1/{path}"), query);
    (changes.index, changes.wait, changes.throttled_max) = (index, WAIT, WAIT);
    changes
}

/// How long a blocking query waits.
pub(super) const WAIT: Duration = Duration::from_secs(30);
/// Long enough to list all keys of a large cluster.
const TIMEOUT: Duration = Duration::from_secs(300);
