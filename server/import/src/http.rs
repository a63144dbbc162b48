//! Requests with a time limit, so that a dead connection cannot stop an import for good.

use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use tribune_client::ApiClient;
use tribune_client::blocking::block_on;
use tribune_client::command::client::{Client, Reply};

use super::consul::fails_with;

/// Sends a request, and repeats it for a minute while it exceeds a rate limit.
pub(super) fn send(
    client: &Client,
    method: &Method,
    path: &str,
    query: &[(&str, &str)],
    body: Bytes,
) -> Result<Reply, String> {
    for _ in 0..60 {
        let request = client.api.request(method, path, query, body.clone());
        let reply =
            block_on(&client.runtime, async { tokio::time::timeout(TIMEOUT, request).await });
        let reply =
            reply.map_err(|_| format!("{path}: timed out"))?.map_err(|it| it.to_string())?;
        client.has_hidden.fetch_or(reply.is_filtered, Ordering::Relaxed);
        if !is_limited(&reply) {
            return Ok(reply);
        }
        thread::sleep(Duration::from_secs(1));
    }
    Err(format!("{path}: too many requests"))
}

/// Whether the request has exceeded a rate limit. A leader refuses a write with 503.
pub(super) fn is_limited(reply: &Reply) -> bool {
    reply.status == 429 || reply.status == 503 && fails_with(reply, "rate limit")
}

/// Sends a request once.
pub(super) async fn ask(
    api: &ApiClient,
    method: &Method,
    path: &str,
    query: &[(&str, &str)],
    body: Bytes,
) -> Result<Reply, String> {
    let reply = tokio::time::timeout(WAIT * 3 / 2, api.request(method, path, query, body)).await;
    reply.map_err(|_| format!("{path}: timed out"))?.map_err(|it| it.to_string())
}

/// Sends a blocking query.
pub(super) async fn wait(
    api: &ApiClient,
    path: &str,
    query: &[(&str, &str)],
    index: u64,
) -> Result<Reply, String> {
    let (index, wait) = (index.to_string(), format!("{}s", WAIT.as_secs()));
    let query = [query, &[("index", &index), ("wait", &wait)]].concat();
    ask(api, &Method::GET, path, &query, Bytes::new()).await
}

/// How long a blocking query waits.
pub(super) const WAIT: Duration = Duration::from_secs(30);
/// Long enough to list all keys of a large cluster.
const TIMEOUT: Duration = Duration::from_secs(300);
