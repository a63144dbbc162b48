//! Reads a list once, and then only its changes.

use std::mem;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::follow::BlockingQuery;
use crate::hidden::{Hidden, Listed};
use crate::{ApiClient, RequestError, kv};

/// The keys of a folder, or the instances of a service.
#[derive(Debug)]
pub struct Rows {
    api: ApiClient,
    name: String,
    listed: fn(&str) -> Listed<'_>,
    list: BlockingQuery,
    changes: BlockingQuery,
}

#[derive(Debug)]
pub struct Update<T> {
    /// Whether these rows replace all earlier ones.
    pub is_whole: bool,
    /// Each row, and whether it still exists. A later item replaces an earlier one.
    pub changes: Vec<(T, bool)>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Change<T> {
    old: Option<T>,
    new: Option<T>,
}

impl Rows {
    pub fn keys(api: &ApiClient, folder: &str) -> Self {
        let list = BlockingQuery::new(api, &kv::path(folder), &[("recurse", "")]);
        let changes = BlockingQuery::new(api, &format!("/v1/changes/kv/{folder}"), &[]);
        Self {
            api: api.clone(),
            name: folder.to_owned(),
            listed: |it| Listed::Keys(it),
            list,
            changes,
        }
    }

    pub fn health(api: &ApiClient, service: &str) -> Self {
        let [list, changes] = ["health/service", "changes/health"]
            .map(|it| BlockingQuery::new(api, &format!("/v1/{it}/{service}"), &[("leader", "")]));
        Self {
            api: api.clone(),
            name: service.to_owned(),
            listed: |it| Listed::Service(it),
            list,
            changes,
        }
    }

    /// Returns what has changed since the last call, and does not wait for more. It reads the whole list on request, and
    /// if the changes are forgotten, hidden, or unknown to the agent.
    pub async fn next<T: DeserializeOwned>(
        &mut self,
        is_whole: bool,
    ) -> Result<Update<T>, RequestError> {
        let start = self.changes.index;
        let earlier = match self.read_changes().await {
            Some(changes) if !is_whole => return Ok(Update { is_whole, changes }),
            earlier => earlier,
        };
        // If the list fails, the next call reads these changes again.
        let end = mem::replace(&mut self.changes.index, start);
        self.list.index = 0;
        let reply = self.list.next().await?;
        self.api.refuse_hidden(&reply, (self.listed)(&self.name)).await?;
        let rows: Vec<T> = if reply.status == 404 { Vec::new() } else { reply.json()? };
        // Only the changes have the last state of a row that has gone, also while the list was being read.
        self.changes.index = if earlier.is_some() { end } else { 0 };
        let later = self.read_changes().await;
        if later.is_none() {
            self.changes.index = self.list.index;
        }
        let mut changes = earlier.unwrap_or_default();
        changes.retain(|(_, exists)| !exists);
        changes.extend(rows.into_iter().map(|it| (it, true)));
        changes.extend(later.unwrap_or_default());
        Ok(Update { is_whole: true, changes })
    }

    /// `None`: the changes are unknown.
    async fn read_changes<T: DeserializeOwned>(&mut self) -> Option<Vec<(T, bool)>> {
        if self.changes.index == 0 {
            return None;
        }
        // A failure of this request needs no pause, because the list follows.
        let mut query = self.changes.clone();
        query.wait = Duration::from_millis(1);
        let reply = query.next().await.ok()?;
        if self.api.hidden_in(&reply) == Hidden::Yes || query.index < self.changes.index {
            return None;
        }
        let changes: Vec<Change<T>> = reply.json().ok()?;
        self.changes.index = query.index;
        let row = |it: Change<T>| it.new.map(|it| (it, true)).or_else(|| Some((it.old?, false)));
        Some(changes.into_iter().filter_map(row).collect())
    }
}
