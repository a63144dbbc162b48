//! Reads sources, over one connection.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use hyper::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use tribune_client::connection::Connection;
use tribune_client::{ApiClient, Reply, RequestError, describe, kv};

use super::plan::{self, OPERATIONS_MAX};
use crate::source::What;
use crate::template::rows::Row;
use crate::template::value::from_bytes;

pub(crate) struct Reader {
    pub(super) api: ApiClient,
    connection: Connection,
    /// How old the next answers may be, if they need no leader.
    pub(super) max_stale: Option<String>,
}

/// Why a read has failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The agent or the servers do not answer.
    #[error("{0}")]
    Outage(String),
    /// The answer is an error that holds for this read only.
    #[error("{0}")]
    Refusal(String),
}

/// The answer for each key and prefix, or why it is refused.
pub(crate) type Keys = Vec<(What, Result<String, String>)>;

/// The keys that one or more requests have returned. One that does not exist has the index 0.
#[derive(Debug, Default, PartialEq)]
struct Rows {
    by_key: BTreeMap<String, Row>,
    refusals: BTreeMap<What, String>,
}

impl Reader {
    pub(crate) fn new(api: ApiClient) -> Self {
        Self { api, connection: Connection::default(), max_stale: None }
    }

    /// Reads keys and prefixes from one state of the servers. Also returns its index.
    pub(crate) async fn keys(&mut self, keys: &[What]) -> Result<(u64, Keys), String> {
        let (index, rows) = self.one_state(keys).await?;
        Ok((index, keys.iter().map(|it| (it.clone(), rows.answer(it))).collect()))
    }

    async fn one_state(&mut self, keys: &[What]) -> Result<(u64, Rows), String> {
        if let Some(operations) = plan::operations(keys).filter(|_| 1 < keys.len()) {
            let mut rows = Rows::default();
            match self.transaction(&operations, &mut rows).await {
                Ok(index) => {
                    rows.refuse_omitted(&operations);
                    return Ok((index, rows));
                }
                Err(Failure::Outage(error)) => return Err(error),
                // A transaction refuses a prefix under which the token may not read every possible key.
                Err(Failure::Refusal(_)) => {}
            }
        }
        // If two rounds of separate requests agree, nothing has changed between them.
        let mut earlier = None;
        loop {
            let (index, rows) = self.separately(keys).await?;
            if keys.len() == 1 || earlier.as_ref() == Some(&rows) {
                return Ok((index, rows));
            }
            earlier = Some(rows);
        }
    }

    async fn separately(&mut self, keys: &[What]) -> Result<(u64, Rows), String> {
        let (singles, prefixes): (Vec<_>, Vec<_>) =
            keys.iter().cloned().partition(|it| matches!(it, What::Key(_)));
        let (mut index, mut rows) = (0, Rows::default());
        for piece in singles.chunks(OPERATIONS_MAX).chain(prefixes.chunks(1)) {
            let read = match piece {
                [What::Prefix(prefix)] => self.prefix(prefix, &mut rows).await,
                _ => self.transaction(piece, &mut rows).await,
            };
            match read {
                Ok(at) => index = index.max(at),
                Err(Failure::Outage(error)) => return Err(error),
                Err(Failure::Refusal(error)) => {
                    rows.refusals.extend(piece.iter().map(|it| (it.clone(), error.clone())));
                }
            }
        }
        rows.refuse_omitted(&singles);
        Ok((index, rows))
    }

    async fn transaction(&mut self, keys: &[What], rows: &mut Rows) -> Result<u64, Failure> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Results {
            results: Vec<BTreeMap<String, Row>>,
        }
        let operation = |it: &What| {
            let verb = if let What::Key(_) = it { "get-or-empty" } else { "get-tree" };
            json!({ "KV": { "Verb": verb, "Key": it.path() } })
        };
        let body = keys.iter().map(operation).collect::<Value>().to_string();
        let reply = self.request(&Method::PUT, "/v1/txn", &[], body.into()).await?;
        let index = reply.index.unwrap_or_default();
        rows.add(reply.json::<Results>()?.results.into_iter().flat_map(BTreeMap::into_values));
        Ok(index)
    }

    async fn prefix(&mut self, prefix: &str, rows: &mut Rows) -> Result<u64, Failure> {
        let reply = self.get(&kv::path(prefix), &[("recurse", "")]).await?;
        let index = reply.index.unwrap_or_default();
        match reply.status {
            // Without an index, the answer is from something other than an agent, such as a proxy.
            404 if reply.index.is_some() => {
                let key = format!("{}/-", prefix.trim_end_matches('/'));
                self.confirm_empty(&reply, &kv::path(key.trim_start_matches('/'))).await?;
            }
            _ => rows.add(reply.json::<Vec<Row>>()?),
        }
        Ok(index)
    }

    /// Reads a source other than a key or a prefix.
    pub(super) async fn other(&mut self, what: &What) -> Result<String, Failure> {
        match what {
            What::Health { service, near } => {
                self.list(&format!("/v1/health/service/{service}"), near).await
            }
            What::Services => self.list("/v1/catalog/services", "").await,
            What::Nodes { near } => self.list("/v1/catalog/nodes", near).await,
            What::Node(name) => {
                let mut name = name.clone();
                if name.is_empty() {
                    let agent: Value = self.get("/v1/agent/self", &[]).await?.json()?;
                    name += agent["Config"]["NodeName"].as_str().unwrap_or_default();
                }
                self.list(&format!("/v1/catalog/node/{name}"), "").await
            }
            What::Datacenters { only_reachable } => {
                let all: Vec<String> = self.get("/v1/catalog/datacenters", &[]).await?.json()?;
                let mut kept = Vec::new();
                for name in all {
                    if !only_reachable || self.is_reachable(&name).await {
                        kept.push(name);
                    }
                }
                Ok(json!(kept).to_string())
            }
            What::File { path, sandbox } => {
                file(path, sandbox.as_deref()).map_err(|it| Failure::Refusal(describe(&it)))
            }
            What::Key(_) | What::Prefix(_) => unreachable!("keys are read together"),
        }
    }

    async fn is_reachable(&mut self, datacenter: &str) -> bool {
        let query = [("dc", datacenter), ("consistent", "")];
        self.get("/v1/catalog/service/consul", &query).await.is_ok_and(|it| it.status == 200)
    }

    /// Reads rows of the catalog.
    async fn list(&mut self, path: &str, near: &str) -> Result<String, Failure> {
        // `leader` overrides an agent's `discovery_max_stale`: an answer must be as new as the event that caused it.
        let mut query = Vec::from_iter(self.max_stale.is_none().then_some(("leader", "")));
        query.extend((!near.is_empty()).then_some(("near", near)));
        let reply = self.get(path, &query).await?.ok()?;
        if is_empty(&reply) {
            // A catalog always has the servers, as nodes and as a service.
            let table = if path.starts_with("/v1/catalog/node") { "nodes" } else { "services" };
            self.confirm_empty(&reply, &format!("/v1/catalog/{table}")).await?;
        }
        Ok(String::from_utf8_lossy(&reply.body).into_owned())
    }

    /// Refuses an answer that is empty only because of access rules. A request without a token does not learn that
    /// rows are hidden, so it also reads the path `sample`, which must be neither refused nor an empty list.
    async fn confirm_empty(&mut self, reply: &Reply, sample: &str) -> Result<(), Failure> {
        if reply.is_filtered {
            return Err(Failure::Refusal(
                "the access rules of the token hide all of it".to_owned(),
            ));
        }
        if reply.denies_by_default && self.api.token().is_none() {
            let reply = self.get(sample, &[]).await?;
            if reply.status == 403 || is_empty(&reply) {
                return Err(Failure::Refusal("it needs a token".to_owned()));
            }
            if reply.status != 404 {
                reply.ok()?;
            }
        }
        Ok(())
    }

    async fn get(&mut self, path: &str, query: &[(&str, &str)]) -> Result<Reply, Failure> {
        self.request(&Method::GET, path, query, Bytes::new()).await
    }

    async fn request(
        &mut self,
        method: &Method,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Reply, Failure> {
        let mut query = query.to_vec();
        query.extend(self.max_stale.as_deref().map(|it| ("max_stale", it)));
        let reply = self.connection.request(&self.api, method, path, &query, body);
        let late = |_| Failure::Outage(format!("no answer within {} s", TIMEOUT.as_secs()));
        Ok(tokio::time::timeout(TIMEOUT, reply).await.map_err(late)??)
    }
}

/// An agent holds a request for seven seconds while there is no leader.
const TIMEOUT: Duration = Duration::from_secs(20);

impl Rows {
    fn add(&mut self, rows: impl IntoIterator<Item = Row>) {
        self.by_key.extend(rows.into_iter().map(|it| (it.key.clone(), it)));
    }

    /// A transaction has no row for a key that the token may not read.
    fn refuse_omitted(&mut self, operations: &[What]) {
        let is_omitted =
            |it: &&What| matches!(it, What::Key(key) if !self.by_key.contains_key(key));
        for what in operations.iter().filter(is_omitted) {
            self.refusals.entry(what.clone()).or_insert_with(|| "Permission denied".to_owned());
        }
    }

    fn answer(&self, what: &What) -> Result<String, String> {
        if let Some(refusal) = self.refusals.get(what) {
            return Err(refusal.clone());
        }
        let path = what.path().unwrap_or_default();
        let rows = self.by_key.range(path.to_owned()..).map(|it| it.1);
        let is_prefix = matches!(what, What::Prefix(_));
        let rows = rows.take_while(|it| it.key == path || is_prefix && it.key.starts_with(path));
        let rows: Vec<_> = rows.filter(|it| it.modify_index != 0 && what.covers(&it.key)).collect();
        serde_json::to_string(&rows).map_err(|it| it.to_string())
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        let text = error.to_string();
        if error.is_transient() { Self::Outage(text) } else { Self::Refusal(text) }
    }
}

fn is_empty(reply: &Reply) -> bool {
    matches!(reply.body.trim_ascii(), b"[]" | b"{}" | b"null")
}

fn file(path: &Path, sandbox: Option<&Path>) -> io::Result<String> {
    let Some(sandbox) = sandbox else { return Ok(from_bytes(&fs::read(path)?)) };
    let path = path.canonicalize()?;
    if !path.starts_with(sandbox.canonicalize()?) {
        return Err(io::Error::other("it is outside of sandbox_path"));
    }
    file(&path, None)
}
