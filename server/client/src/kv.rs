//! Requests for keys.

use bytes::Bytes;
use hyper::Method;
use serde::{Deserialize, Serialize};
use tribune_base::json;

use super::{ApiClient, Reply, RequestError};

/// A key in a response of the HTTP API.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Pair {
    pub key: String,
    pub create_index: u64,
    pub modify_index: u64,
    pub lock_index: u64,
    pub flags: u64,
    #[serde(default)]
    pub session: Option<String>,
    /// Encoded as base64. `null` if empty.
    #[serde(default)]
    pub value: Option<String>,
}

impl Pair {
    pub fn value(&self) -> Vec<u8> {
        json::base64_decode(self.value.as_deref().unwrap_or_default()).unwrap_or_default()
    }
}

impl Reply {
    /// The keys in the answer to a read.
    pub fn pairs(self) -> Result<Vec<Pair>, RequestError> {
        if self.status == 404 { Ok(Vec::new()) } else { self.json() }
    }
}

impl ApiClient {
    /// Reads a key, or with `recurse` all keys with a prefix. Returns the index and the keys that exist.
    pub async fn read_keys(
        &self,
        key: &str,
        query: &[(&str, &str)],
    ) -> Result<(u64, Vec<Pair>), RequestError> {
        let reply = self.request(&Method::GET, &path(key), query, Bytes::new()).await?;
        Ok((reply.index.unwrap_or(0), reply.pairs()?))
    }

    /// Reads a key as soon as its index is greater than `index`, and updates that.
    pub async fn next_value(
        &self,
        key: &str,
        index: &mut u64,
    ) -> Result<Option<Pair>, RequestError> {
        let (newest, mut pairs) = self.read_keys(key, &[("index", &index.to_string())]).await?;
        *index = newest;
        Ok(pairs.pop())
    }

    pub async fn read_key(&self, key: &str) -> Result<Option<Pair>, RequestError> {
        self.next_value(key, &mut 0).await
    }

    pub async fn put_key(
        &self,
        key: &str,
        query: &[(&str, &str)],
        value: impl Into<Bytes>,
    ) -> Result<Reply, RequestError> {
        self.request(&Method::PUT, &path(key), query, value.into()).await?.ok()
    }

    /// Returns whether the condition in `query` holds.
    pub async fn delete_key(
        &self,
        key: &str,
        query: &[(&str, &str)],
    ) -> Result<bool, RequestError> {
        self.request(&Method::DELETE, &path(key), query, Bytes::new()).await?.applied()
    }
}

/// The key that Consul reads for this name: its redirect removes the segments that are empty, `.` or `..`.
/// An empty last folder stays, or `shop/$TENANT/` without a tenant would mean all tenants.
pub fn cleaned(key: &str) -> String {
    let mut segments = Vec::new();
    for segment in key.split('/') {
        match segment {
            "" | "." => {}
            ".." => _ = segments.pop(),
            _ => segments.push(segment),
        }
    }
    segments.extend(key.ends_with('/').then_some(""));
    segments.extend(key.ends_with("//").then_some(""));
    segments.join("/")
}

pub fn path(key: &str) -> String {
    format!("/v1/kv/{key}")
}
