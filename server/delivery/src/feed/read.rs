//! Reads sources, over one connection.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use hyper::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;
use tribune_api::http::Response;
use tribune_api::replication::SourceCluster;
use tribune_base::time::WallTime;
use tribune_client::connection::Connection;
use tribune_client::hidden::{Hidden, KnownKeys, Listed};
use tribune_client::{ApiClient, Reply, RequestError, describe, kv};

use super::plan::{self, OPERATIONS_MAX};
use crate::kept;
use crate::source::What;
use crate::template::rows::Row;
use crate::template::value::from_bytes;

pub(crate) struct Reader {
    pub(super) api: ApiClient,
    connection: Connection,
    /// How old the next answers may be, if they need no leader.
    pub(super) max_stale: Option<String>,
    /// The prefixes of the last read that have left out a folder, each with one such folder.
    pub(super) neighbours: Vec<(String, String)>,
    /// The sources whose answers [hide a list](crate::data::Answer::hides_list).
    pub(super) hiding: BTreeSet<What>,
    /// The index of the last answer for each service.
    pub(super) indexes: BTreeMap<What, u64>,
    /// The cluster that has last answered for keys or instances.
    pub(super) cluster: SourceCluster,
    /// By prefix.
    known: BTreeMap<What, KnownKeys>,
    /// Whether the servers lack the verb `get-or-empty`, as those of Consul 1.8 do.
    lacks_verb: bool,
    /// When the agent or its node was last missing.
    absent_at: Option<Instant>,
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
    /// Whether access rules may have removed keys from an answer.
    may_hide: bool,
}

impl Reader {
    pub(crate) fn new(api: ApiClient) -> Self {
        Self {
            api,
            connection: Connection::default(),
            max_stale: None,
            neighbours: Vec::new(),
            hiding: BTreeSet::new(),
            indexes: BTreeMap::new(),
            cluster: UNKNOWN_CLUSTER,
            known: BTreeMap::new(),
            lacks_verb: false,
            absent_at: None,
        }
    }

    /// Lets the next answer say again which cluster it is from, and whether that has restored a backup.
    pub(super) const fn forget_cluster(&mut self) {
        self.cluster = UNKNOWN_CLUSTER;
    }

    /// Reads keys and prefixes from one state of the servers. Also returns its index.
    pub(crate) async fn keys(&mut self, keys: &[What]) -> Result<(u64, Keys), String> {
        let lacked_verb = self.lacks_verb;
        let mut read = self.one_state(keys).await;
        if self.lacks_verb != lacked_verb {
            read = self.one_state(keys).await;
        }
        let (index, mut rows) = read?;
        self.confirm_deletions(keys, &mut rows).await?;
        self.neighbours = keys.iter().filter_map(|it| rows.neighbour(it)).collect();
        Ok((index, keys.iter().map(|it| (it.clone(), rows.answer(it))).collect()))
    }

    /// Refuses each prefix that has lost a key only because of access rules.
    async fn confirm_deletions(&mut self, keys: &[What], rows: &mut Rows) -> Result<(), String> {
        self.known.retain(|it, _| keys.binary_search(it).is_ok());
        for what in keys {
            if matches!(what, What::Prefix(_)) && !rows.refusals.contains_key(what) {
                let names = rows.of(what).map(|it| it.key.clone()).collect();
                let known = self.known.entry(what.clone()).or_default();
                let result = in_time(known.replace(&self.api, names, rows.may_hide)).await;
                match result.and_then(|it| Ok(it?)) {
                    Ok(()) => {}
                    Err(Failure::Outage(error)) => return Err(error),
                    Err(Failure::Refusal(error)) => _ = rows.refusals.insert(what.clone(), error),
                }
            }
        }
        Ok(())
    }

    async fn one_state(&mut self, keys: &[What]) -> Result<(u64, Rows), String> {
        if let Some(operations) =
            plan::operations(keys).filter(|_| 1 < keys.len() && !self.lacks_verb)
        {
            let mut rows = Rows::default();
            match self.transaction(&operations, &mut rows).await {
                Ok(index) => {
                    rows.refuse_omitted(&operations);
                    // A folder that stands for many keys does not show which of them are forbidden.
                    if !rows.may_hide
                        || keys.len() <= OPERATIONS_MAX
                            && self.confirm_prefixes(keys, &mut rows).await?
                    {
                        return Ok((index, rows));
                    }
                }
                Err(Failure::Outage(error)) => return Err(error),
                // Separate requests find out which source is refused.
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

    /// A transaction leaves forbidden keys out, so this reads each prefix again that seems to lack keys. Returns whether
    /// these reads agree with `rows`.
    async fn confirm_prefixes(&mut self, keys: &[What], rows: &mut Rows) -> Result<bool, String> {
        for what in keys {
            if let What::Prefix(prefix) = what
                && least_depth(prefix, &mut rows.by_key.values()) != Some(0)
            {
                let mut alone = Rows::default();
                match self.prefix(prefix, &mut alone).await {
                    Ok(_) if alone.answer(what) == rows.answer(what) => {}
                    Ok(_) => return Ok(false),
                    Err(Failure::Outage(error)) => return Err(error),
                    Err(Failure::Refusal(error)) => _ = rows.refusals.insert(what.clone(), error),
                }
            }
        }
        Ok(true)
    }

    async fn separately(&mut self, keys: &[What]) -> Result<(u64, Rows), String> {
        let (singles, prefixes): (Vec<_>, Vec<_>) =
            keys.iter().cloned().partition(|it| matches!(it, What::Key(_)));
        let (mut index, mut rows) = (0, Rows::default());
        let is_plain = self.lacks_verb;
        for piece in
            singles.chunks(if is_plain { 1 } else { OPERATIONS_MAX }).chain(prefixes.chunks(1))
        {
            let read = match piece {
                [What::Prefix(prefix)] => self.prefix(prefix, &mut rows).await,
                [What::Key(key)] if is_plain => self.key(key, &mut rows).await,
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
        if !is_plain {
            rows.refuse_omitted(&singles);
        }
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
        let reply = self.request_of_cluster(&Method::PUT, "/v1/txn", &[], body.into()).await?;
        self.lacks_verb |=
            reply.status != 200 && String::from_utf8_lossy(&reply.body).contains("unknown KV verb");
        let index = reply.index.unwrap_or_default();
        rows.may_hide |= self.api.hidden_in(&reply) != Hidden::No;
        rows.add(reply.json::<Results>()?.results.into_iter().flat_map(BTreeMap::into_values));
        Ok(index)
    }

    async fn key(&mut self, key: &str, rows: &mut Rows) -> Result<u64, Failure> {
        let reply =
            self.request_of_cluster(&Method::GET, &kv::path(key), &[], Bytes::new()).await?;
        let index = reply.index;
        if reply.status != 404 || index.is_none() {
            rows.add(reply.json::<Vec<Row>>()?);
        }
        Ok(index.unwrap_or_default())
    }

    async fn prefix(&mut self, prefix: &str, rows: &mut Rows) -> Result<u64, Failure> {
        let reply = self
            .request_of_cluster(&Method::GET, &kv::path(prefix), &[("recurse", "")], Bytes::new())
            .await?;
        let index = reply.index.unwrap_or_default();
        let mut hidden = self.api.hidden_in(&reply);
        rows.may_hide |= hidden != Hidden::No;
        // Without an index, the answer is from something other than an agent, such as a proxy.
        let found: Vec<Row> =
            if reply.status == 404 && reply.index.is_some() { Vec::new() } else { reply.json()? };
        let depth = least_depth(prefix, &mut found.iter());
        let folder = kv::path(format!("{}/", prefix.trim_end_matches('/')).trim_start_matches('/'));
        // A long answer counts as filtered under any rules, and so does one with a hidden neighbour.
        if hidden == Hidden::Yes && depth != Some(0) && !found.is_empty() {
            let names = self.get(&folder, &[("keys", ""), ("separator", "/")]).await?;
            hidden = names.ok().map_or(hidden, |it| self.api.hidden_in(&it));
        }
        match depth {
            None => self.confirm_empty(hidden, Listed::Keys(prefix)).await?,
            Some(0) => {}
            Some(_) => {
                self.confirm_inner(What::Prefix(prefix.to_owned()), hidden, Listed::Keys(prefix))
                    .await?;
            }
        }
        rows.add(found);
        Ok(index)
    }

    /// Reads a source other than a key or a prefix. `changed_at` is the index of its last change, if that is known.
    pub(super) async fn other(
        &mut self,
        what: &What,
        changed_at: Option<u64>,
    ) -> Result<String, Failure> {
        match what {
            What::Health { service, near } => self.health(what, (service, near), changed_at).await,
            What::Services => Ok(self.list("/v1/catalog/services", "", Listed::Services).await?.0),
            What::Nodes { near } => {
                Ok(self.list("/v1/catalog/nodes", near, Listed::Nodes).await?.0)
            }
            What::Node(name) => self.node(name).await,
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

    async fn health(
        &mut self,
        what: &What,
        (service, near): (&str, &str),
        changed_at: Option<u64>,
    ) -> Result<String, Failure> {
        let path = format!("/v1/health/service/{service}");
        // An event can be older than the last answer, and no answer may go back.
        let reply = if let Some((changed, last)) = changed_at.zip(self.indexes.remove(what))
            && near.is_empty()
            && let Some(reply) = self.viewed(&path, changed.max(last)).await
        {
            reply
        } else {
            self.newest(&path, near).await?
        };
        self.indexes.extend(reply.index.map(|it| (what.clone(), it)));
        let (text, hidden) = self.rows_in(&reply, Listed::Service(service)).await?;
        // A long answer counts as filtered under any rules. An unused tag gives a short one, whose header still covers all
        // instances.
        if hidden == Hidden::Yes && self.get(&path, &[("tag", "-")]).await?.ok()?.is_filtered {
            self.hiding.insert(what.clone());
        }
        if !reply.keeps_failed {
            return Ok(text);
        }
        let mut query = vec![("passing", "")];
        query.extend(self.max_stale.is_none().then_some(("leader", "")));
        let passing: Vec<Value> = self.get(&path, &query).await?.json()?;
        Ok(kept::marked(reply.json()?, &passing))
    }

    /// An agent that restarts removes its node, and then registers the node and each service again. That is an outage.
    async fn node(&mut self, name: &str) -> Result<String, Failure> {
        let full = if name.is_empty() { self.own_name().await? } else { name.to_owned() };
        let (text, hidden) =
            self.list(&format!("/v1/catalog/node/{full}"), "", Listed::Nodes).await?;
        let node: Value = serde_json::from_str(&text).unwrap_or_default();
        if node["Services"] == json!({}) {
            self.confirm_inner(What::Node(name.to_owned()), hidden, Listed::Services).await?;
        }
        let is_absent = text.trim() == "null";
        let is_returning = self.absent_at.is_some_and(|it| it.elapsed() < REGISTRATION_MAX);
        if !(is_absent || is_returning)
            || self.api.shared.iter().any(|it| it.0 == "dc")
            || !name.is_empty() && unless_refused(self.own_name().await)? != name
        {
            return Ok(text);
        }
        if is_absent {
            self.absent_at = Some(Instant::now());
        } else if self.is_registered(&node).await? {
            return Ok(text);
        }
        Err(Failure::Outage(
            "the agent has not yet registered its node and its services".to_owned(),
        ))
    }

    /// Whether the agent has written its node and its services. The leader adds the node first, without metadata.
    async fn is_registered(&mut self, node: &Value) -> Result<bool, Failure> {
        let own = self.get("/v1/agent/services", &[]).await?.json();
        let own: BTreeMap<String, Value> = unless_refused(own.map_err(Failure::from))?;
        let has_meta = node["Node"]["Meta"].as_object().is_some_and(|it| !it.is_empty());
        Ok(has_meta && own.keys().all(|it| node["Services"].get(it).is_some()))
    }

    async fn own_name(&mut self) -> Result<String, Failure> {
        let agent: Value = self.get("/v1/agent/self", &[]).await?.json()?;
        Ok(agent["Config"]["NodeName"].as_str().unwrap_or_default().to_owned())
    }

    async fn is_reachable(&mut self, datacenter: &str) -> bool {
        let query = [("dc", datacenter), ("consistent", "")];
        self.get("/v1/catalog/service/consul", &query).await.is_ok_and(|it| it.status == 200)
    }

    /// Reads rows of the catalog.
    async fn list(
        &mut self,
        path: &str,
        near: &str,
        listed: Listed<'_>,
    ) -> Result<(String, Hidden), Failure> {
        let reply = self.newest(path, near).await?;
        self.rows_in(&reply, listed).await
    }

    async fn newest(&mut self, path: &str, near: &str) -> Result<Reply, Failure> {
        // `leader` overrides an agent's `discovery_max_stale`: an answer must be as new as the event that caused it.
        let mut query = Vec::from_iter(self.max_stale.is_none().then_some(("leader", "")));
        query.extend((!near.is_empty()).then_some(("near", near)));
        Ok(self.request_of_cluster(&Method::GET, path, &query, Bytes::new()).await?.ok()?)
    }

    /// Reads from the agent's view, for which a server sends only the changes. `None`: no answer has reached `index` in time.
    async fn viewed(&mut self, path: &str, index: u64) -> Option<Reply> {
        let query =
            [("stale", ""), ("index", &index.checked_sub(1)?.to_string()), ("wait", "250ms")];
        self.get(path, &query).await.ok().filter(|it| it.status == 200 && Some(index) <= it.index)
    }

    async fn rows_in(
        &self,
        reply: &Reply,
        listed: Listed<'_>,
    ) -> Result<(String, Hidden), Failure> {
        let hidden = self.api.hidden_in(reply);
        if reply.lists_nothing() {
            self.confirm_empty(hidden, listed).await?;
        }
        Ok((String::from_utf8_lossy(&reply.body).into_owned(), hidden))
    }

    /// Examines an empty list inside of an answer, which only some templates use.
    async fn confirm_inner(
        &mut self,
        what: What,
        hidden: Hidden,
        listed: Listed<'_>,
    ) -> Result<(), Failure> {
        match self.confirm_empty(hidden, listed).await {
            Err(Failure::Refusal(_)) => _ = self.hiding.insert(what),
            other => other?,
        }
        Ok(())
    }

    /// Refuses a list that is empty only because of access rules.
    async fn confirm_empty(&self, hidden: Hidden, listed: Listed<'_>) -> Result<(), Failure> {
        let api = self
            .api
            .with_parameters(self.max_stale.as_deref().map(|it| ("max_stale", it)).as_slice());
        let reason = in_time(api.why_hidden(hidden, listed)).await??;
        reason.map_or(Ok(()), |it| Err(Failure::Refusal(it.to_owned())))
    }

    async fn get(&mut self, path: &str, query: &[(&str, &str)]) -> Result<Reply, Failure> {
        self.request(&Method::GET, path, query, Bytes::new()).await
    }

    /// Sends a request that only the expected cluster answers. If another one refuses it, that one is expected.
    async fn request_of_cluster(
        &mut self,
        method: &Method,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Reply, Failure> {
        for _ in 0..2 {
            let founded = self.cluster.founded.0.to_string();
            let query = [query, &[(SourceCluster::PARAMETER, &founded)]].concat();
            let reply = self.request(method, path, &query, body.clone()).await?;
            match SourceCluster::of_refusal(&Response::text(reply.status, reply.body.clone())) {
                Some(cluster) => self.cluster = cluster,
                None => return Ok(reply),
            }
        }
        Err(Failure::Outage("the servers belong to different clusters".to_owned()))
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
        if let Some(pause) = Some(self.api.retry_after()).filter(|it| !it.is_zero()) {
            tokio::time::sleep(pause).await;
        }
        let reply = in_time(self.connection.request(&self.api, method, path, &query, body)).await?;
        Ok(reply.inspect_err(|_| self.absent_at = Some(Instant::now()))?)
    }
}

const UNKNOWN_CLUSTER: SourceCluster = SourceCluster { founded: WallTime(0), is_restored: false };

/// An agent holds a request for seven seconds while there is no leader.
const TIMEOUT: Duration = Duration::from_secs(20);

/// After this time, a service that is still missing counts as refused by the servers.
const REGISTRATION_MAX: Duration = Duration::from_secs(60);

impl Rows {
    fn add(&mut self, rows: impl IntoIterator<Item = Row>) {
        self.by_key.extend(rows.into_iter().map(|it| (it.key.clone(), it)));
    }

    /// A transaction has no row for a key that the token may not read.
    fn refuse_omitted(&mut self, operations: &[What]) {
        let is_omitted =
            |it: &&What| matches!(it, What::Key(key) if !self.by_key.contains_key(key));
        for what in operations.iter().filter(is_omitted) {
            let reason = "Permission denied: the token lacks key:read on it";
            self.refusals.entry(what.clone()).or_insert_with(|| reason.to_owned());
        }
    }

    fn neighbour(&self, what: &What) -> Option<(String, String)> {
        let What::Prefix(prefix) = what else { return None };
        let keys = self.by_key.range(prefix.clone()..).map(|it| it.0);
        let folder = keys
            .take_while(|it| it.starts_with(prefix))
            .find_map(|it| tribune_api::delivery::neighbour(prefix, it))?;
        Some((prefix.clone(), folder.to_owned()))
    }

    fn answer(&self, what: &What) -> Result<String, String> {
        if let Some(refusal) = self.refusals.get(what) {
            return Err(refusal.clone());
        }
        serde_json::to_string(&self.of(what).collect::<Vec<_>>()).map_err(|it| it.to_string())
    }

    fn of(&self, what: &What) -> impl Iterator<Item = &Row> {
        let path = what.path().unwrap_or_default();
        let rows = self.by_key.range(path.to_owned()..).map(|it| it.1);
        let is_prefix = matches!(what, What::Prefix(_));
        let rows =
            rows.take_while(move |it| it.key == path || is_prefix && it.key.starts_with(path));
        rows.filter(|it| it.modify_index != 0 && what.covers(&it.key))
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        let text = error.to_string();
        if error.is_transient() { Self::Outage(text) } else { Self::Refusal(text) }
    }
}

fn unless_refused<T: Default>(read: Result<T, Failure>) -> Result<T, Failure> {
    if let Err(Failure::Refusal(_)) = read { Ok(T::default()) } else { read }
}

/// The least number of folders between a prefix and its keys. `None`: it has no keys.
fn least_depth(prefix: &str, rows: &mut dyn Iterator<Item = &Row>) -> Option<usize> {
    let what = What::Prefix(prefix.to_owned());
    let listed = rows.filter(|it| {
        it.modify_index != 0 && what.covers(&it.key) && it.key != prefix && !it.key.ends_with('/')
    });
    listed.map(|it| it.key[prefix.len()..].trim_start_matches('/').matches('/').count()).min()
}

async fn in_time<T>(request: impl Future<Output = T>) -> Result<T, Failure> {
    let late = |_| Failure::Outage(format!("no answer within {} s", TIMEOUT.as_secs()));
    tokio::time::timeout(TIMEOUT, request).await.map_err(late)
}

fn file(path: &Path, sandbox: Option<&Path>) -> io::Result<String> {
    let Some(sandbox) = sandbox else { return Ok(from_bytes(&fs::read(path)?)) };
    let path = path.canonicalize()?;
    if !path.starts_with(sandbox.canonicalize()?) {
        return Err(io::Error::other("it is outside of sandbox_path"));
    }
    file(&path, None)
}
