//! Requests with a time limit, so that a dead connection cannot stop an import for good.

use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;

use crate::cli::client::{Client, Reply};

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
        let reply = client.runtime.block_on(async { tokio::time::timeout(TIMEOUT, request).await });
        let reply =
            reply.map_err(|_| format!("{path}: timed out"))?.map_err(|it| it.to_string())?;
        client.has_hidden.fetch_or(reply.is_filtered, Ordering::Relaxed);
        if reply.status != 429 {
            return Ok(reply);
        }
        thread::sleep(Duration::from_secs(1));
    }
    Err(format!("{path}: too many requests"))
}

/// Long enough to list all keys of a large cluster.
const TIMEOUT: Duration = Duration::from_secs(300);
