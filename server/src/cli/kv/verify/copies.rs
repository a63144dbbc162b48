//! The other datacenters that have copies of the keys. Their instances get a change at the same time, so they count too.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tribune_api::federation::FolderStatus;
use tribune_client::ApiClient;
use tribune_client::follow::BlockingQuery;
use tribune_client::text::one_line;
use tribune_delivery::deployment::{Observation, Policy, Site, Subject};
use tribune_delivery::report::Failure;

use super::Options;
use super::observer::{Observer, last_change, newest_older_than, reading};
use crate::cli::terminal::Terminal;

/// A datacenter with instances that read the keys.
pub(super) struct Copy {
    pub(super) datacenter: String,
    pub(super) observer: Observer,
    /// Whether it is known to have the changes.
    has_changes: bool,
    /// Since when its readings have failed.
    pub(super) failing_since: Option<Instant>,
}

/// The state of a folder in the datacenter of `api`. `None`: it has no shared key.
pub(super) async fn folder_status(
    api: &ApiClient,
    folder: &str,
) -> Result<Option<FolderStatus>, Failure> {
    let reply =
        BlockingQuery::new(api, "/v1/federation/sharing", &[("prefix", folder)]).next().await;
    let status = match reply {
        // A server of 0.4.0 has no record.
        Ok(reply) if reply.status == 404 => return Ok(None),
        reply => reply.and_then(|it| it.json::<FolderStatus>()),
    };
    Ok(Some(status.map_err(|it| reading("the shared folders", it.into()))?)
        .filter(|it| it.is_shared))
}

/// The datacenters that may have a copy of the folder, besides that of `api`.
pub(super) async fn other_datacenters(
    api: &ApiClient,
    folder: &str,
    terminal: &mut Terminal<'_>,
) -> Result<Vec<String>, Failure> {
    let own = match folder_status(api, folder).await {
        Ok(Some(status)) => status,
        Ok(None) => return Ok(Vec::new()),
        // A proxy or `block_endpoints` may let only known requests pass.
        Err(Failure::Refusal(why)) => {
            terminal.note(format!("Warning: no other datacenter is verified: {}", one_line(&why)));
            return Ok(Vec::new());
        }
        Err(outage @ Failure::Outage(_)) => return Err(outage),
    };
    let reply = BlockingQuery::new(api, "/v1/catalog/datacenters", &[]).next().await;
    let mut all: BTreeSet<String> =
        reply.and_then(|it| it.json()).map_err(|it| reading("the datacenters", it.into()))?;
    // The WAN pool may lack a member that is down.
    all.extend(own.members);
    Ok(all.into_iter().filter(|it| *it != own.datacenter && !own.unrelated.contains(it)).collect())
}

impl Copy {
    /// Reads the instances of a datacenter before the write. `None`: it has no copy, or no instance that reads the keys.
    pub(super) async fn begin(
        options: &Options,
        api: &ApiClient,
        datacenter: &str,
        folder: &str,
        keys: &BTreeSet<String>,
        mut policy: Policy,
    ) -> Result<Option<(Self, Site)>, Failure> {
        let mut api = api.clone();
        api.shared.retain(|it| it.0 != "dc");
        api.shared.push(("dc", datacenter.to_owned()));
        if folder_status(&api, folder).await?.is_none() {
            return Ok(None);
        }
        let all = Observer::new(&api, keys.clone(), &options.verify, &options.service)
            .groups(true)
            .await?;
        let (mut applications, mut services, mut subjects) = (Vec::new(), Vec::new(), Vec::new());
        for (subject, statuses) in options.subjects().zip(all) {
            if !statuses.iter().any(|it| it.session.is_some() && it.reads_keys) {
                continue;
            }
            let subject = match subject {
                Subject::Application(name) => {
                    Subject::Application(format!("{} in {datacenter}", applications.push_mut(name)))
                }
                Subject::Service(name) => {
                    Subject::Service(format!("{} in {datacenter}", services.push_mut(name)))
                }
            };
            subjects.push((subject, statuses));
        }
        if subjects.is_empty() {
            return Ok(None);
        }
        // Each datacenter has its own indexes.
        (policy.written_at, policy.instances_min) = (last_change(&api, folder).await?, None);
        let floor = if policy.has_changes { 0 } else { policy.written_at };
        let indexes = subjects.iter().flat_map(|it| &it.1).map(|it| it.since.max(floor)).collect();
        policy.settled_at =
            newest_older_than(&api, indexes, policy.soak + policy.report_expiry).await;
        let observer = Observer::new(&api, keys.clone(), &applications, &services);
        let copy = Self {
            datacenter: datacenter.to_owned(),
            observer,
            has_changes: false,
            failing_since: None,
        };
        Ok(Some((copy, Site { policy, subjects })))
    }

    /// Reads the instances. Until the copy has reached `written`, they would seem well on the earlier keys.
    pub(super) async fn observe(
        &mut self,
        folder: &str,
        written: &FolderStatus,
        is_whole: bool,
    ) -> Result<Observation, Failure> {
        if !self.has_changes {
            let status = folder_status(&self.observer.api, folder).await?;
            if status.is_none_or(|it| (it.epoch, it.copied) < (written.epoch, written.copied)) {
                return Err(Failure::Outage("it has not copied the changes yet".to_owned()));
            }
        }
        let seen = self.observer.observe(is_whole || !self.has_changes).await?;
        self.has_changes = true;
        Ok(seen)
    }
}

/// A datacenter whose readings fail for this long is no longer watched. An election takes less.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(30);
