//! Requests to Tribune, with errors for the operator.

use std::time::Duration;

use hyper::Method;
use tokio::time::timeout;
use tribune_client::{ApiClient, Reply, RequestError};

/// Sends a request to Tribune once.
pub(crate) async fn ask(
    api: &ApiClient,
    method: &Method,
    path: &str,
    query: &[(&str, &str)],
    body: &str,
) -> Result<Reply, String> {
    within_limit(api.request(method, path, query, body.to_owned().into())).await
}

/// Like [`ask`], for a response that must have the status 200. It waits out a short rate limit.
pub(crate) async fn call(
    api: &ApiClient,
    method: &Method,
    path: &str,
    query: &[(&str, &str)],
    body: &str,
) -> Result<serde_json::Value, String> {
    let request =
        api.request_throttled(method, path, query, body.to_owned().into(), RESPONSE_MAX / 3);
    let reply = within_limit(request).await?.ok().map_err(|it| format!("Tribune: {path}: {it}"))?;
    Ok(serde_json::from_slice(&reply.body).unwrap_or_default())
}

async fn within_limit(
    request: impl Future<Output = Result<Reply, RequestError>>,
) -> Result<Reply, String> {
    let reply = timeout(RESPONSE_MAX, request).await;
    reply.map_err(|_| "Tribune does not answer")?.map_err(|it| format!("Tribune: {it}"))
}

/// Longer than an election.
const RESPONSE_MAX: Duration = Duration::from_secs(15);
