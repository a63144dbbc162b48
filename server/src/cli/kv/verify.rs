//! Reads reports, health and the folder after `tribune kv apply` has written. [`Deployment`] decides.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::Value;
use tokio::time::sleep;
use tribune_base::duration;
use tribune_base::json::items;
use tribune_client::ApiClient;
use tribune_client::follow::BlockingQuery;
use tribune_client::rows::{Rows, Update};
use tribune_client::supervisor::signals::{ENDING, Signals};
use tribune_delivery::deployment::{
    Condition, Deployment, Exemptions, Folder, InstanceStatus, Observation, Policy, Reads, Subject,
    Timing, Verdict,
};
use tribune_delivery::report::{self, Failure, Instance, Reports};
use tribune_state::catalog::{NODE_MAINTENANCE, SERF_HEALTH, SERVICE_MAINTENANCE_PREFIX};

use super::change::Change;
use super::{Pair, path};
use crate::cli::terminal::Terminal;

#[derive(Args, Debug)]
pub(super) struct Options {
    /// Wait for the instances with this -report, and roll back if one fails. May be repeated.
    #[arg(long, value_name = "name")]
    verify: Vec<String>,
    /// Roll back if this service loses a healthy instance. May be repeated.
    #[arg(long, value_name = "name")]
    service: Vec<String>,
    /// The fewest instances that each -verify and -service needs. The default is 1, but 0 for one that has none while
    /// others have some.
    #[arg(long, value_name = "number")]
    instances: Option<usize>,
    /// How long all must be well. The default is 1m with -service, and 0s otherwise. With -verify, 17s follow.
    #[arg(long, value_name = "duration", value_parser = duration::parse)]
    soak: Option<Duration>,
    /// How long an instance may be missing or unhealthy, as during its restart.
    #[arg(long, value_name = "duration", default_value = "30s", value_parser = duration::parse)]
    grace: Duration,
    /// Roll back if no further instance takes the change for this long, besides the soak.
    #[arg(long, value_name = "duration", default_value = "5m", value_parser = duration::parse)]
    timeout: Duration,
}

pub(super) struct Watch {
    deployment: Deployment,
    observer: Observer,
    /// `None`: there is nothing to verify, so a signal ends the process.
    signals: Option<Signals>,
}

/// Reads the instances.
struct Observer {
    api: ApiClient,
    /// The keys of the directory.
    all_keys: BTreeSet<String>,
    changed_keys: BTreeSet<String>,
    applications: Vec<Reports>,
    services: Vec<Service>,
}

struct Service {
    rows: Rows,
    /// By their ids.
    statuses: BTreeMap<String, InstanceStatus>,
    /// The newest index of the keys that have their values already.
    written_at: u64,
}

const INTERVAL: Duration = Duration::from_millis(250);

impl Options {
    pub(super) fn check(&self) -> Result<(), String> {
        if self.verify.iter().chain(&self.service).any(String::is_empty)
            || (self.soak.is_some() || self.instances.is_some_and(|it| it != 1)) && self.is_off()
        {
            return Err("Error! A verification needs a name after -verify or -service".to_owned());
        }
        Ok(())
    }

    pub(super) const fn is_off(&self) -> bool {
        self.verify.is_empty() && self.service.is_empty()
    }

    fn policy(&self, unchanged_since: Option<u64>) -> Policy {
        let usual = Duration::from_mins(u64::from(!self.service.is_empty()));
        let soak = self.soak.unwrap_or(usual);
        Policy {
            timing: Timing { soak, grace: self.grace, timeout: self.timeout },
            report_expiry: if self.verify.is_empty() { Duration::ZERO } else { report::EXPIRY },
            instances_min: self.instances.unwrap_or(1),
            unchanged_since,
        }
    }
}

impl Watch {
    /// Reads the instances before the write. From here on, a signal ends the verification instead of the process.
    /// `written_at` is the newest index of the keys that have their values already.
    pub(super) async fn begin(
        options: &Options,
        api: &ApiClient,
        folder: &str,
        all_keys: BTreeSet<String>,
        changes: &[Change],
        written_at: u64,
        terminal: &mut Terminal<'_>,
    ) -> Result<Self, String> {
        let service = |it: &String| Service {
            rows: Rows::health(api, it),
            statuses: BTreeMap::new(),
            written_at,
        };
        let mut observer = Observer {
            api: api.clone(),
            all_keys,
            changed_keys: changes.iter().map(|it| it.key.clone()).collect(),
            applications: options.verify.iter().map(|it| Reports::new(api, it)).collect(),
            services: options.service.iter().map(service).collect(),
        };
        let groups = observer.groups(true).await.map_err(|it| it.to_string())?;
        let applications = options.verify.iter().cloned().map(Subject::Application);
        let subjects = applications.chain(options.service.iter().cloned().map(Subject::Service));
        let unchanged_since = match changes {
            [] => Some(last_change(api, folder).await.map_err(|it| it.to_string())?),
            _ => None,
        };
        let policy = options.policy(unchanged_since);
        let duration = policy.timing.soak + policy.report_expiry;
        let mut exemptions =
            Exemptions { allows_idle: options.instances.is_none(), has_old_keys: false };
        if let Some(index) = unchanged_since {
            exemptions.has_old_keys = age_of(api, index).await.is_some_and(|it| duration <= it);
        }
        let deployment =
            Deployment::with_exemptions(policy, exemptions, subjects.zip(groups).collect())?;
        let signals = (!options.is_off()).then(|| Signals::new([])).transpose();
        let signals = signals.map_err(|it| format!("cannot handle signals: {it}"))?;
        let mut watch = Self { deployment, observer, signals };
        watch.warn(terminal);
        Ok(watch)
    }

    /// Shows the progress until there is a verdict. `indexes` has the keys of the directory as the write has left them.
    pub(super) async fn run(
        mut self,
        folder: &str,
        indexes: BTreeMap<String, u64>,
        compare: impl Fn(Vec<Pair>) -> Folder,
        terminal: &mut Terminal<'_>,
    ) -> Verdict {
        self.deployment.on_written(indexes);
        let (start, mut pause, mut shown) = (Instant::now(), Duration::ZERO, String::new());
        loop {
            let is_whole = self.deployment.needs_whole();
            let reading = async {
                sleep(pause).await;
                let mut seen = self.observer.observe(is_whole).await?;
                if is_whole {
                    seen.folder = Some(compare(self.observer.keys(folder).await?));
                }
                Ok(seen)
            };
            let seen = tokio::select! {
                biased;
                () = interruption(self.signals.as_mut()) => return self.deployment.on_interrupt(),
                seen = reading => seen,
            };
            let now = start.elapsed();
            let (verdict, progress) = match seen {
                Ok(seen) => (self.deployment.observe(&seen, now), self.deployment.progress()),
                Err(error) => (self.deployment.on_error(&error, now), error.to_string()),
            };
            self.warn(terminal);
            if progress != shown && !progress.is_empty() {
                terminal.item(format!("{:>4}s  {progress}", now.as_secs()));
                shown = progress;
            }
            if let Some(verdict) = verdict {
                return verdict;
            }
            pause = INTERVAL.max(self.observer.api.retry_after());
        }
    }

    fn warn(&mut self, terminal: &mut Terminal<'_>) {
        for warning in self.deployment.take_warnings() {
            terminal.note(format!("Warning: {}", tribune_client::text::one_line(&warning)));
        }
    }
}

/// The index at which a key of the folder was last written or deleted.
async fn last_change(api: &ApiClient, folder: &str) -> Result<u64, Failure> {
    let listing = BlockingQuery::new(api, &path(folder), &[("keys", "")]).next().await;
    Ok(listing.map_err(|it| reading("the keys", it.into()))?.index.unwrap_or_default())
}

/// How long ago the servers have committed this index, by the clock of this machine. Earlier releases do not say.
async fn age_of(api: &ApiClient, index: u64) -> Option<Duration> {
    let reply = BlockingQuery::new(api, &format!("/v1/history/time/{index}"), &[]).next().await;
    let answer: Value = reply.and_then(|it| it.json()).ok()?;
    let time = tribune_api::history::parse_time(answer["Time"].as_str()?)?;
    // The servers note the time once a second.
    Some(Duration::from_millis(tribune_io::clock::wall().0.saturating_sub(time.0 + 1_000)))
}

async fn interruption(signals: Option<&mut Signals>) {
    match signals {
        Some(signals) => _ = signals.next_of(&ENDING).await,
        None => pending().await,
    }
}

impl Observer {
    async fn observe(&mut self, is_whole: bool) -> Result<Observation, Failure> {
        let mut seen =
            Observation { groups: self.groups(is_whole).await?, ..Observation::default() };
        if !self.applications.is_empty() {
            let leader = report::leader(&self.api).await;
            seen.leader = leader.map_err(|it| reading("the leader", it))?;
        }
        Ok(seen)
    }

    /// The applications, and then the services.
    async fn groups(&mut self, is_whole: bool) -> Result<Vec<Vec<InstanceStatus>>, Failure> {
        let Self { all_keys, changed_keys, applications, services, .. } = self;
        let reads = |instance: &Instance| {
            if instance.reads_any(changed_keys) {
                Reads::Changes
            } else if instance.reads_any(all_keys) {
                Reads::Unchanged
            } else {
                Reads::Nothing
            }
        };
        let mut groups = Vec::new();
        for reports in applications {
            reports.update(is_whole).await.map_err(|it| reading("the instances", it))?;
            groups.push(reports.statuses(reads));
        }
        // A service does not say which keys it reads.
        let reads = if changed_keys.is_empty() { Reads::Unchanged } else { Reads::Changes };
        for service in services {
            service.update(is_whole, reads).await.map_err(|it| reading("the instances", it))?;
            groups.push(service.statuses.values().cloned().collect());
        }
        Ok(groups)
    }

    async fn keys(&self, folder: &str) -> Result<Vec<Pair>, Failure> {
        let reply = BlockingQuery::new(&self.api, &path(folder), &[("recurse", "")]).next().await;
        reply.and_then(|it| it.pairs()).map_err(|it| reading("the keys", it.into()))
    }
}

impl Service {
    async fn update(&mut self, is_whole: bool, reads: Reads) -> Result<(), Failure> {
        let Update::<Value> { is_whole, changes } = self.rows.next(is_whole).await?;
        if is_whole {
            self.statuses.retain(|_, it| it.condition == Condition::Stopped);
        }
        for (row, exists) in changes {
            let id = [&row["Service"]["ID"], &row["Node"]["Node"]]
                .map(|it| it.as_str().unwrap_or_default())
                .join(" on ");
            let failing = items(&row["Checks"]).iter().filter(|it| it["Status"] != "passing");
            let has = |is_it: fn(&str) -> bool| {
                failing.clone().any(|it| it["CheckID"].as_str().is_some_and(is_it))
            };
            let is_drained =
                has(|it| it == NODE_MAINTENANCE || it.starts_with(SERVICE_MAINTENANCE_PREFIX));
            // A machine that is down says nothing about the earlier keys.
            if !is_drained && (!exists || has(|it| it == SERF_HEALTH)) {
                self.statuses.remove(&id);
                continue;
            }
            // A check that is newer than the keys has not passed before them.
            let failed_at = |it: &Value| match it["CreateIndex"].as_u64() {
                Some(created) if self.written_at < created => 0,
                Some(_) | None => it["ModifyIndex"].as_u64().unwrap_or(u64::MAX),
            };
            let since = failing.map(failed_at).max();
            let status = InstanceStatus {
                id: id.clone(),
                session: since.is_none().then(|| id.clone()),
                condition: if is_drained {
                    Condition::Stopped
                } else {
                    since.map_or(Condition::Well, Condition::Unhealthy)
                },
                reads,
                ..InstanceStatus::default()
            };
            self.statuses.insert(id, status);
        }
        Ok(())
    }
}

fn reading(what: &str, failure: Failure) -> Failure {
    match failure {
        Failure::Outage(why) => Failure::Outage(format!("cannot read {what}: {why}")),
        Failure::Refusal(why) => Failure::Refusal(format!("cannot read {what}: {why}")),
    }
}
