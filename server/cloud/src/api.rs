//! Requests to Tribune, with errors for the operator.

use std::time::Duration;

use hyper::Method;
use tokio::time::timeout;
use tribune_client::{ApiClient, Reply};

/// Sends a request to Tribune, with a time limit that is longer than an election.
pub(crate) async fn ask(
    api: &ApiClient,
    method: &Method,
    path: &str,
    query: &[(&str, &str)],
    body: &str,
) -> Result<Reply, String> {
    let reply =
        timeout(Duration::from_secs(15), api.request(method, path, query, body.to_owned().into()))
            .await;
    reply.map_err(|_| "Tribune does not answer")?.map_err(|it| format!("Tribune: {it}"))
}

/// Like [`ask`], for a response that must have the status 200.
pub(crate) async fn call(
    api: &ApiClient,
    method: &Method,
    path: &str,
    query: &[(&str, &str)],
    body: &str,
) -> Result<serde_json::Value, String> {
    let reply = ask(api, method, path, query, body)
        .await?
        .ok()
        .map_err(|it| format!("Tribune: {path}: {it}"))?;
    Ok(serde_json::from_slice(&reply.body).unwrap_or_default())
}
