//! Reads the reports and the health of the instances in one datacenter.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use tribune_base::json::items;
use tribune_client::ApiClient;
use tribune_client::follow::BlockingQuery;
use tribune_client::rows::{Rows, Update};
use tribune_delivery::deployment::{Condition, InstanceStatus, Observation};
use tribune_delivery::report::{self, Failure, Reports};
use tribune_state::catalog::{NODE_MAINTENANCE, SERF_HEALTH, SERVICE_MAINTENANCE_PREFIX};

use crate::cli::kv::{Pair, path};

/// The applications and services of one datacenter.
pub(super) struct Observer {
    pub(super) api: ApiClient,
    /// The changed keys, or else all of the directory.
    keys: BTreeSet<String>,
    pub(super) applications: Vec<Reports>,
    services: Vec<Service>,
}

struct Service {
    rows: Rows,
    /// By their ids.
    statuses: BTreeMap<String, InstanceStatus>,
}

impl Observer {
    pub(super) fn new(
        api: &ApiClient,
        keys: BTreeSet<String>,
        applications: &[String],
        services: &[String],
    ) -> Self {
        let service =
            |it: &String| Service { rows: Rows::health(api, it), statuses: BTreeMap::new() };
        Self {
            api: api.clone(),
            keys,
            applications: applications.iter().map(|it| Reports::new(api, it)).collect(),
            services: services.iter().map(service).collect(),
        }
    }

    /// The number of its applications and services.
    pub(super) const fn len(&self) -> usize {
        self.applications.len() + self.services.len()
    }

    pub(super) async fn observe(&mut self, is_whole: bool) -> Result<Observation, Failure> {
        let mut seen =
            Observation { groups: self.groups(is_whole).await?, ..Observation::default() };
        if !self.applications.is_empty() {
            let leader = report::leader(&self.api).await;
            seen.leader = leader.map_err(|it| reading("the leader", it))?;
        }
        Ok(seen)
    }

    /// The applications, and then the services.
    pub(super) async fn groups(
        &mut self,
        is_whole: bool,
    ) -> Result<Vec<Vec<InstanceStatus>>, Failure> {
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

    pub(super) async fn keys(&self, folder: &str) -> Result<Vec<Pair>, Failure> {
        let reply = BlockingQuery::new(&self.api, &path(folder), &[("recurse", "")]).next().await;
        reply.and_then(|it| it.pairs()).map_err(|it| reading("the keys", it.into()))
    }
}

/// The index at which a key of the folder was last written or deleted.
pub(super) async fn last_change(api: &ApiClient, folder: &str) -> Result<u64, Failure> {
    let listing = BlockingQuery::new(api, &path(folder), &[("keys", "")]).next().await;
    Ok(listing.map_err(|it| reading("the keys", it.into()))?.index.unwrap_or_default())
}

/// The newest of these indexes that has this age by the clock of this machine, or 0.
pub(super) async fn newest_older_than(
    api: &ApiClient,
    indexes: BTreeSet<u64>,
    age: Duration,
) -> u64 {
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

pub(super) fn reading(what: &str, failure: Failure) -> Failure {
    match failure {
        Failure::Outage(why) => Failure::Outage(format!("cannot read {what}: {why}")),
        Failure::Refusal(why) => Failure::Refusal(format!("cannot read {what}: {why}")),
    }
}
