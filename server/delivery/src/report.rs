//! Who runs which version: each instance holds a key with its report, and a session deletes that key.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;
use tribune_client::hidden::Listed;
use tribune_client::retry::Retry;
use tribune_client::session::{self, Session};
use tribune_client::{ApiClient, Reply, kv};

use crate::data::{Answer, Part};
pub use crate::feed::read::Failure;
use crate::feed::read::Reader;
use crate::log::Level;
pub use crate::progress::State;
use crate::source::{What, reports_of};

/// What an instance says about itself.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Report {
    /// The index of the keys that it has last applied, or 0.
    pub index: u64,
    /// Their digest, or an empty text.
    pub version: String,
    /// How far it has come with the newest keys that it knows.
    #[serde(flatten)]
    pub state: State,
    /// The digest of those.
    pub(crate) seen: String,
    /// The keys and prefixes that it reads in its own datacenter.
    pub(crate) reads: Vec<What>,
}

/// A report, compared with the keys of this moment.
#[derive(Clone, Debug)]
pub struct Instance {
    /// The id that the instance has chosen.
    pub id: String,
    /// Its report.
    pub report: Report,
    /// Whether the state of the report is about the current keys.
    pub is_current: bool,
}

/// Reads the reports of an application.
///
/// # Errors
///
/// The reports or their keys cannot be read.
pub async fn instances(api: &ApiClient, name: &str) -> Result<Vec<Instance>, Failure> {
    let folder = reports_of(name);
    let reply =
        api.request(&Method::GET, &kv::path(&folder), &[("recurse", "")], Bytes::new()).await?;
    api.refuse_hidden(&reply, Listed::Keys(&folder)).await?;
    let pairs = reply.pairs()?;
    let (mut reader, mut versions) = (Reader::new(api.clone()), BTreeMap::new());
    let mut instances = Vec::new();
    for pair in pairs.iter().filter(|it| it.session.is_some()) {
        let report: Report = serde_json::from_slice(&pair.value())
            .map_err(|it| Failure::Refusal(format!("{} is not a report: {it}", pair.key)))?;
        if !versions.contains_key(&report.reads) {
            versions.insert(report.reads.clone(), version(&mut reader, &report.reads).await?);
        }
        let id = pair.key.strip_prefix(&folder).unwrap_or(&pair.key).to_owned();
        instances.push(Instance { id, is_current: versions[&report.reads] == report.seen, report });
    }
    Ok(instances)
}

async fn version(reader: &mut Reader, keys: &[What]) -> Result<String, Failure> {
    let keys: Vec<_> = keys.iter().filter(|it| it.path().is_some()).cloned().collect();
    let mut part = Part::default();
    for (what, answer) in reader.keys(&keys).await.map_err(Failure::Outage)?.1 {
        let path = what.path().unwrap_or_default();
        let answer = answer.and_then(|it| Answer::new(&what, &it));
        let answer = answer.map_err(|it| Failure::Refusal(format!("{path:?}: {it}")))?;
        part.answers.insert(what, answer);
    }
    Ok(part.version(&keys))
}

/// Where an instance reports.
#[derive(Clone, Debug)]
pub(crate) struct Address {
    pub(crate) name: String,
    pub(crate) id: String,
}

/// The newest report, with the client that sends it.
pub(crate) type Outbox = Option<(ApiClient, Report)>;

/// Holds the key of this instance.
#[derive(Debug)]
pub(crate) struct Reporter {
    key: String,
    session: Option<Session>,
}

impl Reporter {
    pub(crate) fn new(Address { name, id }: &Address) -> Self {
        Self { key: reports_of(name) + id, session: None }
    }

    /// Writes each new report, and the last one again after the session was lost. Cancel safe.
    pub(crate) async fn run(&mut self, mut outbox: watch::Receiver<Outbox>) -> Infallible {
        let (mut logged, mut retry) = (String::new(), Retry::default());
        loop {
            retry.wait().await;
            let newest = outbox.borrow_and_update().clone();
            if let Some((api, report)) = newest {
                let written = timeout(TTL, self.write(api.clone(), &report)).await;
                if let Err(error) = written.unwrap_or_else(|_| Err("no answer".to_owned())) {
                    if std::mem::replace(&mut logged, error.clone()) != error {
                        Level::Warn.log(format!("cannot report to {}: {error}", self.key));
                    }
                    // A session that still exists is kept, because it may hold the key.
                    if let Some(session) = &self.session
                        && timeout(TTL, session.renew()).await == Ok(false)
                    {
                        self.session = None;
                    }
                    retry.fail(&api);
                    continue;
                }
                logged.clear();
            }
            let lost = async {
                match &self.session {
                    Some(session) => session.keep_alive().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                Ok(()) = outbox.changed() => {}
                _ = lost => {
                    if let Some(session) = &self.session && !session.renew().await {
                        self.session = None;
                    }
                }
            }
        }
    }

    async fn write(&mut self, api: ApiClient, report: &Report) -> Result<(), String> {
        let name = format!("Report {}", self.key);
        let settings =
            session::Settings { name, ttl: TTL, lock_delay: Duration::ZERO, deletes_keys: true };
        let session = match &mut self.session {
            Some(session) => session,
            none => {
                none.insert(Session::create(&api, &settings).await.map_err(|it| it.to_string())?)
            }
        };
        session.api = api;
        let body = serde_json::to_string(report).map_err(|it| it.to_string())?;
        let reply = session.api.put_key(&self.key, &[("acquire", &session.id)], body).await;
        let is_held = reply.and_then(Reply::applied).map_err(|it| it.to_string())?;
        if is_held { Ok(()) } else { Err("another instance has this id".to_owned()) }
    }

    /// Removes the report, unless the cluster is down.
    pub(crate) async fn leave(self) {
        if let Some(session) = self.session {
            _ = timeout(Duration::from_secs(1), session.destroy()).await;
        }
    }
}

/// How long the report of a killed instance stays.
const TTL: Duration = Duration::from_secs(15);
