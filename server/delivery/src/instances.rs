//! Reads the reports of an application, and compares them with the keys.
//!
//! Of two instances with the same `-report-id`, only the first is counted, and the other logs that. An instance that
//! has exited with a failure stays listed for 15 minutes, or until its keys change. If it has crashed without a change
//! of its keys, it is hidden while another instance runs with the same keys.

use std::collections::{BTreeMap, BTreeSet};

use tribune_api::delivery::{failures_key, reports_of};
use tribune_client::follow::BlockingQuery;
use tribune_client::kv::Pair;
use tribune_client::rows::{Rows, Update};
use tribune_client::{ApiClient, Reply, RequestError};

use crate::data::{Answer, Part};
use crate::deployment::{Condition, InstanceStatus};
use crate::feed::read::{Failure, Reader};
use crate::progress::State;
use crate::report::Report;
use crate::source::What;

/// A report, compared with the keys of this moment.
#[derive(Clone, Debug)]
pub struct Instance {
    /// The id that the instance has chosen.
    pub id: String,
    /// Its report.
    pub report: Report,
    /// Whether the state of the report is about the current keys.
    pub is_current: bool,
    /// The indexes at which its key was created, and last written.
    indexes: (u64, u64),
}

/// Follows the reports of an application. After the first reading, it transfers only those that have changed.
pub struct Reports {
    folder: String,
    rows: Rows,
    reader: Reader,
    by_id: BTreeMap<String, Instance>,
    /// The sessions of the instances that run, by their ids.
    sessions: BTreeMap<String, String>,
    /// The last reports of the instances whose keys were deleted while this followed them.
    deleted: BTreeMap<String, Instance>,
    /// The digest of each list of sources, as of the last report about it.
    versions: BTreeMap<Vec<What>, String>,
}

/// Reads the reports of an application.
///
/// # Errors
///
/// The reports or their keys cannot be read.
pub async fn instances(api: &ApiClient, name: &str) -> Result<Vec<Instance>, Failure> {
    let mut reports = Reports::new(api, name);
    reports.update(true).await?;
    Ok(reports.all().cloned().collect())
}

/// Removes the failures that halt the rollout of an application, and the reports of its ended instances. Returns whether
/// there were any.
///
/// # Errors
///
/// These keys cannot be read or deleted.
pub async fn resume(api: &ApiClient, name: &str) -> Result<bool, RequestError> {
    let failures = api.read_key(&failures_key(name)).await?;
    let reports = api.read_keys(&reports_of(name), &[("recurse", "")]).await?.1;
    let mut has_any = false;
    for pair in reports.into_iter().filter(|it| it.session.is_none()).chain(failures) {
        has_any |= api.delete_key(&pair.key, &[("cas", &pair.modify_index.to_string())]).await?;
    }
    Ok(has_any)
}

/// The address of the leader, for a [`Soak`](crate::deployment::Soak). It is empty if a proxy blocks that request.
///
/// # Errors
///
/// The agent or the servers do not answer.
pub async fn leader(api: &ApiClient) -> Result<String, Failure> {
    match BlockingQuery::new(api, "/v1/status/leader", &[]).next().await.and_then(Reply::json) {
        Err(error) if error.is_transient() => Err(error.into()),
        other => Ok(other.unwrap_or_default()),
    }
}

impl Instance {
    /// Why it has failed with the current keys.
    pub fn failure(&self) -> Option<&str> {
        if let (State::Failed(why), true) = (&self.report.state, self.is_current) {
            Some(why)
        } else {
            None
        }
    }

    /// Whether it runs well on the current keys.
    pub fn has_applied(&self) -> bool {
        self.is_current && self.report.state == State::Applied
    }

    /// Whether it reads one of these keys.
    pub fn reads_any(&self, keys: &BTreeSet<String>) -> bool {
        self.report.reads.iter().any(|what| {
            let path = what.path().unwrap_or_default();
            keys.range(path.to_owned()..)
                .take_while(|it| it.starts_with(path))
                .any(|it| what.covers(it))
        })
    }
}

impl Reports {
    /// Does not read yet.
    pub fn new(api: &ApiClient, application: &str) -> Self {
        let folder = reports_of(application);
        Self {
            rows: Rows::keys(api, &folder),
            reader: Reader::new(api.clone()),
            folder,
            by_id: BTreeMap::new(),
            sessions: BTreeMap::new(),
            deleted: BTreeMap::new(),
            versions: BTreeMap::new(),
        }
    }

    /// Reads the reports that have changed. Only `is_whole` also notices keys about which no instance has reported, so
    /// use it before a verdict, and after an error or a cancellation.
    ///
    /// # Errors
    ///
    /// The reports or their keys cannot be read.
    pub async fn update(&mut self, is_whole: bool) -> Result<(), Failure> {
        let update = self.rows.next(is_whole).await?;
        let outdated = self.store(update)?;
        if outdated.is_empty() {
            return Ok(());
        }
        for reads in outdated {
            let version = self.version(&reads).await?;
            self.versions.insert(reads, version);
        }
        for it in self.by_id.values_mut().chain(self.deleted.values_mut()) {
            it.is_current = is_current(&self.versions, &it.report);
        }
        Ok(())
    }

    /// Returns the lists of sources whose versions have to be read again.
    fn store(&mut self, update: Update<Pair>) -> Result<BTreeSet<Vec<What>>, Failure> {
        let mut outdated = BTreeSet::new();
        if update.is_whole {
            (self.by_id, self.sessions, self.versions) = Default::default();
            outdated.extend(self.deleted.values().map(|it| it.report.reads.clone()));
        }
        for (pair, exists) in update.changes {
            let id = pair.key.strip_prefix(&self.folder).unwrap_or(&pair.key).to_owned();
            self.by_id.remove(&id);
            self.sessions.remove(&id);
            self.deleted.remove(&id);
            let report: Report = match serde_json::from_slice(&pair.value()) {
                Ok(report) => report,
                Err(error) if exists && pair.session.is_some() => {
                    return Err(Failure::Refusal(format!("{} is not a report: {error}", pair.key)));
                }
                Err(_) => continue,
            };
            let is_current = is_current(&self.versions, &report);
            if !is_current {
                outdated.insert(report.reads.clone());
            }
            let indexes = (pair.create_index, pair.modify_index);
            if let Some(session) = pair.session.filter(|_| exists) {
                self.sessions.insert(id.clone(), session);
            }
            let reports = if exists { &mut self.by_id } else { &mut self.deleted };
            reports.insert(id.clone(), Instance { id, report, is_current, indexes });
        }
        Ok(outdated)
    }

    /// The instances that run, and those that have ended with a failure of the current keys. A failure that has not
    /// followed a change no longer counts while another instance runs on the same keys.
    pub fn all(&self) -> impl Iterator<Item = &Instance> {
        let is_well = |it: &&Instance| matches!(it.report.state, State::Applied | State::Pending);
        let good: BTreeSet<_> =
            self.by_id.values().filter(is_well).map(|it| &it.report.seen).collect();
        let is_disproved = move |it: &Report| {
            (it.version.is_empty() || it.version == it.seen) && good.contains(&it.seen)
        };
        self.by_id
            .values()
            .filter(move |it| self.runs(it) || it.failure().is_some() && !is_disproved(&it.report))
    }

    /// The report with this id, also if it no longer counts.
    pub fn get(&self, id: &str) -> Option<&Instance> {
        self.by_id.get(id)
    }

    /// Whether the process of an instance still exists.
    pub fn runs(&self, instance: &Instance) -> bool {
        self.sessions.contains_key(&instance.id)
    }

    /// The sessions of the instances that run.
    pub fn sessions(&self) -> BTreeSet<&str> {
        self.sessions.values().map(String::as_str).collect()
    }

    /// All reports as a deployment sees them, also those of instances that have ended. `keys` are the deployed ones.
    pub fn statuses(&self, keys: &BTreeSet<String>) -> Vec<InstanceStatus> {
        let listed: BTreeSet<_> = self.all().map(|it| &it.id).collect();
        // A process that starts after a crash may be the successor, under another id.
        let has_crashed = |it: &&Instance| !self.runs(it) && it.failure().is_some();
        let crashed_at: Vec<_> =
            self.by_id.values().filter(has_crashed).map(|it| it.indexes.1).collect();
        let last_start = self.by_id.values().map(|it| it.indexes.0).max().unwrap_or_default();
        let mut statuses = Vec::new();
        for instance in self.by_id.values().chain(self.deleted.values()) {
            let &Instance { ref id, ref report, is_current, indexes: (created_at, since) } =
                instance;
            let condition = match &report.state {
                _ if report.has_stopped => Condition::Stopped,
                _ if !is_current => Condition::Unfinished,
                State::Failed(why) if listed.contains(id) => Condition::Failed(why.clone()),
                State::Failed(why) => Condition::Crashed(why.clone()),
                _ if !self.runs(instance) => Condition::Unfinished,
                State::Applied => Condition::Well,
                State::Pending => Condition::Unfinished,
                State::Waiting(why) => Condition::Waiting(why.clone()),
            };
            let crashes = if self.runs(instance) {
                let own = if is_current { report.crashes.into() } else { 0 };
                own + crashed_at.iter().filter(|it| **it < created_at).count()
            } else {
                usize::from(last_start <= since)
            };
            statuses.push(InstanceStatus {
                id: id.clone(),
                session: self.sessions.get(id).filter(|_| !report.has_stopped).cloned(),
                condition,
                since,
                registered_at: created_at,
                reads_keys: instance.reads_any(keys),
                has_started: Some(report.has_started && is_current),
                crashes,
            });
        }
        statuses
    }

    async fn version(&mut self, keys: &[What]) -> Result<String, Failure> {
        let keys: Vec<_> = keys.iter().filter(|it| it.path().is_some()).cloned().collect();
        let mut part = Part::default();
        for (what, answer) in self.reader.keys(&keys).await.map_err(Failure::Outage)?.1 {
            let path = what.path().unwrap_or_default();
            let answer = answer.and_then(|it| Answer::new(&what, &it));
            let answer = answer.map_err(|it| Failure::Refusal(format!("{path:?}: {it}")))?;
            part.answers.insert(what, answer);
        }
        Ok(part.version(&keys))
    }
}

fn is_current(versions: &BTreeMap<Vec<What>, String>, report: &Report) -> bool {
    versions.get(&report.reads) == Some(&report.seen)
}
