//! Reads a list once, and then only its changes.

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
    /// Each row, and whether it still exists.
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
        if !is_whole && self.changes.index != 0 {
            // A failure of this request needs no pause, because the list follows.
            let mut query = self.changes.clone();
            query.wait = Duration::from_millis(1);
            if let Ok(reply) = query.next().await
                && self.api.hidden_in(&reply) != Hidden::Yes
                && self.changes.index <= query.index
                && let Ok(changes) = reply.json::<Vec<Change<T>>>()
            {
                self.changes.index = query.index;
                let row =
                    |it: Change<T>| it.new.map(|it| (it, true)).or_else(|| Some((it.old?, false)));
                return Ok(Update {
                    is_whole: false,
                    changes: changes.into_iter().filter_map(row).collect(),
                });
            }
        }
        (self.list.index, self.changes.index) = (0, 0);
        let reply = self.list.next().await?;
        self.api.refuse_hidden(&reply, (self.listed)(&self.name)).await?;
        let rows: Vec<T> = if reply.status == 404 { Vec::new() } else { reply.json()? };
        self.changes.index = self.list.index;
        Ok(Update { is_whole: true, changes: rows.into_iter().map(|it| (it, true)).collect() })
    }
}
