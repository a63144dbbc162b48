//! Writes the changes of a folder, each with check-and-set.
//!
//! Each change needs about 70 bytes of a transaction, besides its key and its value in base64.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::Method;
use serde_json::{Value, json};
use tribune_api::syntax;
use tribune_base::json::base64;
use tribune_client::retry::Retry;
use tribune_client::{ApiClient, Reply, RequestError};

use super::change::{Change, Row};
use super::path;

/// Why changes are not written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    #[error("another writer has changed {}", tribune_api::diagnosis::list(.0))]
    Conflict(Vec<String>),
    #[error("{0}")]
    TooLarge(String),
    #[error("{0}")]
    Refused(String),
    #[error("the last write may or may not have taken effect: {0}")]
    Unknown(String),
}

pub(crate) struct Writer<'a> {
    api: &'a ApiClient,
    folder: &'a str,
    /// Whether changes that exceed a transaction may be divided.
    in_parts: bool,
    /// Other keys that must still have these indexes.
    pub(super) unchanged: BTreeMap<String, u64>,
    /// How many of the first changes are written.
    pub(crate) written: usize,
}

/// How long a write is repeated while the agent or the servers fail.
const RETRY_MAX: Duration = Duration::from_mins(1);

/// More unchanged keys than these do not fit into a transaction.
const UNCHANGED_MAX: usize = 5_000;

/// Sends a transaction of keys.
pub(super) async fn send(
    api: &ApiClient,
    operations: impl Iterator<Item = Value>,
) -> Result<Reply, RequestError> {
    let body = operations.map(|it| json!({ "KV": it })).collect::<Value>().to_string();
    api.request_throttled(&Method::PUT, "/v1/txn", &[("bulk", "")], body.into(), RETRY_MAX).await
}

/// The operation that gives a key a value. It omits a default, because each byte counts against the limit.
pub(super) fn operation(verb: &str, key: &str, row: &Row) -> Value {
    let mut operation = json!({ "Verb": verb, "Key": key, "Value": base64(&row.value) });
    if row.flags != 0 {
        operation["Flags"] = row.flags.into();
    }
    operation
}

/// The first reason in the answer to a transaction that has failed.
pub(super) fn reason(reply: &Reply) -> String {
    let answer: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
    let whole = String::from_utf8_lossy(&reply.body);
    answer["Errors"][0]["What"].as_str().unwrap_or_else(|| whole.trim()).to_owned()
}

impl<'a> Writer<'a> {
    pub(crate) const fn new(api: &'a ApiClient, folder: &'a str, in_parts: bool) -> Self {
        Self { api, folder, in_parts, unchanged: BTreeMap::new(), written: 0 }
    }

    /// Writes the changes, and gives each new row its index.
    pub(crate) async fn write(&mut self, changes: &mut [Change]) -> Result<(), WriteError> {
        let (mut len, mut is_checked) = (changes.len(), false);
        if UNCHANGED_MAX < self.unchanged.len() && len != 0 {
            self.check_by_reading(changes).await?;
            is_checked = true;
        }
        while self.written < changes.len() {
            let rest = &mut changes[self.written..];
            len = len.min(rest.len());
            match self.commit(&mut rest[..len]).await {
                Ok(()) => (self.written, len) = (self.written + len, len + len.div_ceil(4)),
                Err(WriteError::TooLarge(_)) if !is_checked => {
                    self.check_by_reading(changes).await?;
                    is_checked = true;
                }
                Err(WriteError::TooLarge(why)) if len == 1 => {
                    return Err(WriteError::Refused(format!("{}: {why}", rest[0].key)));
                }
                Err(WriteError::TooLarge(_)) if self.in_parts => len /= 2,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Takes the place of the conditions that do not fit into a transaction. A conflict should also show before the first of
    /// several parts is written.
    async fn check_by_reading(&mut self, changes: &[Change]) -> Result<(), WriteError> {
        let stored = self.stored().await.map_err(|it| WriteError::Refused(it.to_string()))?;
        self.check_conditions(changes, &stored)?;
        self.unchanged.clear();
        Ok(())
    }

    fn check_conditions(
        &self,
        changes: &[Change],
        stored: &BTreeMap<String, Row>,
    ) -> Result<(), WriteError> {
        let changed = changes.iter().map(|it| (&it.key, it.condition()));
        let mut edited = Vec::new();
        for (key, index) in changed.chain(self.unchanged.iter().map(|it| (it.0, *it.1))) {
            if stored.get(key).map_or(0, |it| it.index) != index {
                edited.push(key.clone());
            }
        }
        if edited.is_empty() { Ok(()) } else { Err(WriteError::Conflict(edited)) }
    }

    /// The conditions make it safe to repeat a write whose answer is lost.
    async fn commit(&self, changes: &mut [Change]) -> Result<(), WriteError> {
        let (start, mut retry) = (Instant::now(), Retry::default());
        loop {
            retry.wait().await;
            let is_repeated = retry.failures() != 0;
            let error =
                match tokio::time::timeout(RETRY_MAX * 2, self.attempt(changes, is_repeated)).await
                {
                    Ok(Ok(Err(error @ (WriteError::Conflict(_) | WriteError::Refused(_)))))
                        if is_repeated =>
                    {
                        error.to_string()
                    }
                    Ok(Ok(outcome)) => return outcome,
                    Ok(Err(error))
                        if error.is_transient()
                            && start.elapsed() + retry.fail(self.api) < RETRY_MAX =>
                    {
                        continue;
                    }
                    Ok(Err(error)) => error.to_string(),
                    Err(_) => "no answer".to_owned(),
                };
            return Err(WriteError::Unknown(error));
        }
    }

    /// The outer error leaves the outcome open.
    async fn attempt(
        &self,
        changes: &mut [Change],
        is_repeated: bool,
    ) -> Result<Result<(), WriteError>, RequestError> {
        let checks = self
            .unchanged
            .iter()
            .map(|(key, index)| json!({ "Verb": "check-index", "Key": key, "Index": index }));
        let operations = changes.iter().flat_map(Change::operations).chain(checks);
        let mut reply = send(self.api, operations).await?;
        if reply.status == 200 {
            let answer: Value = reply.json()?;
            for (n, row) in changes.iter_mut().filter_map(|it| it.new.as_mut()).enumerate() {
                row.index =
                    serde_json::from_value(answer["Results"][n]["KV"]["ModifyIndex"].clone())?;
            }
            return Ok(Ok(()));
        }
        // The longest values fit only without base64.
        if let (413, [change @ Change { key, new: Some(row), .. }]) = (reply.status, &*changes)
            && self.unchanged.is_empty()
        {
            let query =
                [("cas", &*change.condition().to_string()), ("flags", &row.flags.to_string())];
            reply = self
                .api
                .request(&Method::PUT, &path(key), &query, Bytes::from(row.value.clone()))
                .await?;
        }
        match reply.status {
            200 | 409 => {}
            413 => return Ok(Err(WriteError::TooLarge(reason(&reply)))),
            500..507 => return reply.ok().map(|_| Ok(())),
            _ => return Ok(Err(WriteError::Refused(reason(&reply)))),
        }
        let stored = self.stored().await?;
        if (is_repeated || reply.status == 200) && changes.iter().all(|it| it.is_in(&stored)) {
            changes.iter_mut().for_each(|it| it.new = stored.get(&it.key).cloned());
            return Ok(Ok(()));
        }
        Ok(self
            .check_conditions(changes, &stored)
            .and_then(|()| Err(WriteError::Refused(reason(&reply)))))
    }

    pub(crate) async fn stored(&self) -> Result<BTreeMap<String, Row>, RequestError> {
        let pairs = self.api.read_keys(self.folder, &[("recurse", "")]).await?.1;
        Ok(pairs.into_iter().map(|it| (it.key.clone(), it.into())).collect())
    }
}

impl Change {
    fn is_in(&self, stored: &BTreeMap<String, Row>) -> bool {
        stored.get(&self.key).map(|it| &it.value) == self.new.as_ref().map(|it| &it.value)
    }

    fn condition(&self) -> u64 {
        self.old.as_ref().map_or(0, |it| it.index)
    }

    fn operations(&self) -> Vec<Value> {
        let delete = json!({ "Verb": "delete-cas", "Key": self.key, "Index": self.condition() });
        let Some(row) = &self.new else { return vec![delete] };
        let mut set = operation("cas", &self.key, row);
        if self.old.is_some() && syntax::is_flag(&self.key) && !row.is_edited {
            // The flag is created anew, so that the next deployment can tell whether it was edited.
            set["Index"] = 0.into();
            return vec![delete, set];
        }
        set["Index"] = self.condition().into();
        vec![set]
    }
}
