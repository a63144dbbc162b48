//! Keeps the list of [`Shared`] rows in a key of Tribune, for the next bridge and for the status.

use bytes::Bytes;
use hyper::Method;
use serde_json::json;
use tribune_client::ApiClient;

use super::shared::Shared;
use crate::http;

/// The list is empty if the token may not read it.
pub(super) async fn load(tribune: &ApiClient) -> Result<Shared, String> {
    let reply = http::ask(tribune, &Method::GET, PATH, &[("raw", "")], Bytes::new()).await?;
    if matches!(reply.status, 403 | 404) {
        return Ok(Shared::default());
    }
    reply.json().map_err(|it| format!("{PATH}: {it}"))
}

pub(super) async fn save(tribune: &ApiClient, shared: &Shared) -> Result<(), String> {
    let reply = if *shared == Shared::default() {
        http::ask(tribune, &Method::DELETE, PATH, &[], Bytes::new()).await?
    } else {
        http::ask(tribune, &Method::PUT, PATH, &[], json!(shared).to_string().into()).await?
    };
    reply.ok().map(drop).map_err(|it| format!("{PATH}: {it}"))
}

pub(crate) fn is_record(key: &str) -> bool {
    PATH.strip_prefix("/v1/kv/") == Some(key)
}

const PATH: &str = "/v1/kv/service/bridge/shared";
