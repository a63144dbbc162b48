//! Keeps the list of [`Shared`] rows in a key of Tribune. Imports and bridges write it, so each write is conditional.
//!
//! The list names no source, so nodes that were imported from a third cluster count as deleted in Consul.

use hyper::Method;
use serde_json::{Value, json};
use tokio::time::sleep;
use tribune_base::json::base64_decode;
use tribune_client::ApiClient;

use super::shared::Shared;
use super::{TICK, read};
use crate::http;
use crate::object::text;

/// Returns the list and its index. The index is 0 if the key is missing, or if the token may not read it.
pub(super) async fn load(tribune: &ApiClient) -> Result<(Shared, u64), String> {
    let reply = read::ask(tribune, PATH, &[]).await?;
    if matches!(reply.status, 403 | 404) {
        return Ok(Default::default());
    }
    let [pair]: [Value; 1] = reply.json().map_err(failed)?;
    let value = base64_decode(text(&pair, "Value")).map_err(failed)?;
    Ok((serde_json::from_slice(&value).map_err(failed)?, pair["ModifyIndex"].as_u64().unwrap_or(0)))
}

/// Returns false if the list no longer has `index`, or after a rate limit. An empty list keeps its key, so that a
/// bridge can tell it from a lost one.
pub(super) async fn save(tribune: &ApiClient, shared: &Shared, index: u64) -> Result<bool, String> {
    let (index, body) = (index.to_string(), json!(shared).to_string());
    let query = [("cas", index.as_str())];
    let reply =
        http::ask(tribune, &Method::PUT, &format!("/v1/{PATH}"), &query, body.into()).await?;
    if reply.is_rate_limited() { Ok(false) } else { reply.json().map_err(failed) }
}

pub(super) async fn delete(tribune: &ApiClient) -> Result<bool, String> {
    let reply = http::ask(tribune, &Method::DELETE, &format!("/v1/{PATH}"), &[], "".into()).await?;
    reply.json().map_err(failed)
}

pub(crate) async fn edit(tribune: &ApiClient, change: impl Fn(&mut Shared)) -> Result<(), String> {
    for _ in 0..60 {
        let (old, index) = load(tribune).await?;
        let mut new = old.clone();
        change(&mut new);
        if new == old || save(tribune, &new, index).await? {
            return Ok(());
        }
        sleep(TICK).await;
    }
    Err(failed("no write was accepted for a minute"))
}

fn failed(error: impl std::fmt::Display) -> String {
    format!("/v1/{PATH}: {error}")
}

pub(crate) fn is_record(key: &str) -> bool {
    PATH.strip_prefix("kv/") == Some(key)
}

const PATH: &str = "kv/service/bridge/shared";
