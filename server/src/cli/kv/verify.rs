//! Reads reports, health and the folder after `tribune kv apply` has written. [`Deployment`] decides.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::{Duration, Instant};

use clap::{ArgGroup, Args};
use serde_json::Value;
use tokio::time::sleep;
use tribune_base::duration;
use tribune_base::json::items;
use tribune_client::ApiClient;
use tribune_client::follow::BlockingQuery;
use tribune_client::rows::{Rows, Update};
use tribune_client::supervisor::signals::{ENDING, Signals};
use tribune_delivery::deployment::{
    Condition, Deployment, Folder, InstanceStatus, Observation, Policy, Subject, Verdict,
};
use tribune_delivery::report::{self, Failure, Reports};
use tribune_state::catalog::{NODE_MAINTENANCE, SERF_HEALTH, SERVICE_MAINTENANCE_PREFIX};

use super::change::Change;
use super::{Pair, path};
use crate::cli::terminal::Terminal;

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("watched").args(["verify", "service"]).multiple(true)))]
pub(super) struct Options {
    /// Wait for the instances with this -report, and roll back if one fails. May be repeated.
    #[arg(long, value_name = "name")]
    verify: Vec<String>,
    /// Roll back if this service loses a healthy instance. May be repeated.
    #[arg(long, value_name = "name")]
    service: Vec<String>,
    /// The fewest instances that each -verify and -service needs. The default is 1, but 0 for one that has none while
    /// others have some.
    #[arg(long, requires = "watched", value_name = "number")]
    instances: Option<usize>,
    /// How long all must be well. The default is 1m with -service, and 0s otherwise. With -verify, 17s follow.
    #[arg(long, requires = "watched", value_name = "duration", value_parser = duration::parse)]
    soak: Option<Duration>,
    /// How long an instance may be missing or unhealthy, as during its restart.
    #[arg(long, requires = "watched", value_name = "duration", default_value = "30s", value_parser = duration::parse)]
    grace: Duration,
    /// Roll back if no further instance takes the change for this long, besides the soak.
    #[arg(long, requires = "watched", value_name = "duration", default_value = "5m", value_parser = duration::parse)]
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
    /// The changed keys, or else all of the directory.
    keys: BTreeSet<String>,
    applications: Vec<Reports>,
    services: Vec<Service>,
}

struct Service {
    rows: Rows,
    /// By their ids.
    statuses: BTreeMap<String, InstanceStatus>,
}

const INTERVAL: Duration = Duration::from_millis(250);

impl Options {
    pub(super) fn check(&self) -> Result<(), String> {
        if self.verify.iter().chain(&self.service).any(String::is_empty) {
            return Err("Error! A verification needs a name after -verify or -service".to_owned());
        }
        Ok(())
    }

    pub(super) const fn is_off(&self) -> bool {
        self.verify.is_empty() && self.service.is_empty()
    }

    fn policy(&self, has_changes: bool, written_at: u64) -> Policy {
        let usual = Duration::from_mins(u64::from(!self.service.is_empty()));
        let soak = self.soak.unwrap_or(usual);
        Policy {
            soak,
            grace: self.grace,
            timeout: self.timeout,
            report_expiry: if self.verify.is_empty() { Duration::ZERO } else { report::EXPIRY },
            instances_min: self.instances,
            has_changes,
            written_at,
            settled_at: 0,
        }
    }
}

impl Watch {
    /// Reads the instances before the write. From here on, a signal ends the verification instead of the process.
    /// `written_at` is the newest index of the directory's keys.
    pub(super) async fn begin(
        options: &Options,
        api: &ApiClient,
        folder: &str,
        all_keys: BTreeSet<String>,
        changes: &[Change],
        written_at: u64,
        terminal: &mut Terminal<'_>,
    ) -> Result<Self, String> {
        let service =
            |it: &String| Service { rows: Rows::health(api, it), statuses: BTreeMap::new() };
        let changed_keys = changes.iter().map(|it| it.key.clone()).collect();
        let mut observer = Observer {
            api: api.clone(),
            keys: if changes.is_empty() { all_keys.clone() } else { changed_keys },
            applications: options.verify.iter().map(|it| Reports::new(api, it)).collect(),
            services: options.service.iter().map(service).collect(),
        };
        let groups = observer.groups(true).await.map_err(|it| it.to_string())?;
        let reported: Vec<_> =
            observer.applications.iter().map(|it| it.statuses(&all_keys)).collect();
        if !reported.iter().flatten().any(|it| it.reads_keys)
            && let Some(n) = reported.iter().position(|it| it.iter().any(|it| it.session.is_some()))
        {
            let name = &options.verify[n];
            return Err(format!("no instance of {name} reads any of these keys: check -prefix"));
        }
        let applications = options.verify.iter().cloned().map(Subject::Application);
        let subjects = applications.chain(options.service.iter().cloned().map(Subject::Service));
        let mut policy = options.policy(!changes.is_empty(), written_at);
        // The time since a deletion counts too.
        let floor = if changes.is_empty() { last_change(api, folder).await } else { Ok(0) };
        let floor = floor.map_err(|it| it.to_string())?;
        let indexes = groups.iter().flatten().map(|it| it.since.max(floor)).collect();
        policy.settled_at =
            newest_older_than(api, indexes, policy.soak + policy.report_expiry).await;
        let deployment = Deployment::new(policy, subjects.zip(groups).collect());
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
        for warning in self.deployment.warnings.drain(..) {
            terminal.note(format!("Warning: {}", tribune_client::text::one_line(&warning)));
        }
    }
}

/// The index at which a key of the folder was last written or deleted.
async fn last_change(api: &ApiClient, folder: &str) -> Result<u64, Failure> {
    let listing = BlockingQuery::new(api, &path(folder), &[("keys", "")]).next().await;
    Ok(listing.map_err(|it| reading("the keys", it.into()))?.index.unwrap_or_default())
}

/// The newest of these indexes that has this age by the clock of this machine, or 0. Earlier releases do not say.
async fn newest_older_than(api: &ApiClient, indexes: BTreeSet<u64>, age: Duration) -> u64 {
    let age_of = async |index| {
        let reply = BlockingQuery::new(api, &format!("/v1/history/time/{index}"), &[]).next().await;
        let answer: Value = reply.and_then(|it| it.json()).ok()?;
        let time = tribune_api::history::parse_time(answer["Time"].as_str()?)?;
        // The servers note the time once a second.
        Some(Duration::from_millis(tribune_io::clock::wall().0.saturating_sub(time.0 + 1_000)))
    };
    let (mut newest, mut rest) = (0, &Vec::from_iter(indexes)[..]);
    while let (older, &[middle, ref newer @ ..]) = rest.split_at(rest.len() / 2) {
        let is_old = Some(age) <= age_of(middle).await;
        (newest, rest) = if is_old { (middle, newer) } else { (newest, older) };
    }
    newest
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
        let mut groups = Vec::new();
        for reports in &mut self.applications {
            reports.update(is_whole).await.map_err(|it| reading("the instances", it))?;
            groups.push(reports.statuses(&self.keys));
        }
        for service in &mut self.services {
            service.update(is_whole).await.map_err(|it| reading("the instances", it))?;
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
    async fn update(&mut self, is_whole: bool) -> Result<(), Failure> {
        let Update::<Value> { is_whole, changes } = self.rows.next(is_whole).await?;
        if is_whole {
            self.statuses.retain(|_, it| it.condition == Condition::Stopped);
        }
        for (row, exists) in changes {
            let id = [&row["Service"]["ID"], &row["Node"]["Node"]]
                .map(|it| it.as_str().unwrap_or_default())
                .join(" on ");
            let checks = items(&row["Checks"]);
            let failing = checks.iter().filter(|it| it["Status"] != "passing");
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
            let index = |it: &Value| it["ModifyIndex"].as_u64().unwrap_or(u64::MAX);
            let failed_at = failing.map(index).max();
            let registered_at = row["Service"]["CreateIndex"].as_u64().unwrap_or_default();
            let status = InstanceStatus {
                id: id.clone(),
                session: failed_at.is_none().then(|| id.clone()),
                condition: match failed_at {
                    _ if is_drained => Condition::Stopped,
                    Some(_) => Condition::Unhealthy,
                    None => Condition::Well,
                },
                since: failed_at
                    .unwrap_or_else(|| checks.iter().map(index).fold(registered_at, u64::max)),
                registered_at,
                // A service does not say which keys it reads.
                reads_keys: true,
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
