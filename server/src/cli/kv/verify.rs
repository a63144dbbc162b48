//! Reads reports, health and the folder after `tribune kv apply` has written. [`Deployment`] decides.
//!
//! The command writes even if no instance runs, so that a correction can be deployed. It refuses if instances run but
//! read none of its keys, because then `-prefix` is wrong. It also rolls back if a key outside the directory causes the
//! failure, because it cannot tell the cause. With `-prune`, a new key in the folder counts as another writer's change.

mod copies;
mod observer;

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::{Duration, Instant};

use clap::{ArgGroup, Args};
use tokio::time::sleep;
use tribune_api::federation::FolderStatus;
use tribune_base::duration;
use tribune_client::ApiClient;
use tribune_client::supervisor::signals::{ENDING, Signals};
use tribune_delivery::deployment::{
    Deployment, Folder, Observation, Policy, Site, Subject, Verdict,
};
use tribune_delivery::report::{self, Failure};

use self::copies::{Copy, SILENCE_MAX, folder_status, other_datacenters};
use self::observer::{Observer, last_change, newest_older_than};
use super::Pair;
use super::change::Change;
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
    readers: Readers,
    /// `None`: there is nothing to verify, so a signal ends the process.
    signals: Option<Signals>,
}

/// Reads the instances of all datacenters.
struct Readers {
    own: Observer,
    copies: Vec<Copy>,
    /// The state of a shared folder after the write.
    written: Option<FolderStatus>,
    /// The datacenters with copies that are not watched, because they do not answer.
    unverified: Vec<String>,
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

    fn subjects(&self) -> impl Iterator<Item = Subject> {
        let applications = self.verify.iter().cloned().map(Subject::Application);
        applications.chain(self.service.iter().cloned().map(Subject::Service))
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
        let changed_keys = changes.iter().map(|it| it.key.clone()).collect();
        let keys = if changes.is_empty() { all_keys.clone() } else { changed_keys };
        let mut observer = Observer::new(api, keys.clone(), &options.verify, &options.service);
        let groups = observer.groups(true).await.map_err(|it| it.to_string())?;
        let reported: Vec<_> =
            observer.applications.iter().map(|it| it.statuses(&all_keys)).collect();
        if !reported.iter().flatten().any(|it| it.reads_keys)
            && let Some(n) = reported.iter().position(|it| it.iter().any(|it| it.session.is_some()))
        {
            let name = &options.verify[n];
            return Err(format!("no instance of {name} reads any of these keys: check -prefix"));
        }
        let mut policy = options.policy(!changes.is_empty(), written_at);
        // The time since a deletion counts too.
        let floor = if changes.is_empty() { last_change(api, folder).await } else { Ok(0) };
        let floor = floor.map_err(|it| it.to_string())?;
        let indexes = groups.iter().flatten().map(|it| it.since.max(floor)).collect();
        policy.settled_at =
            newest_older_than(api, indexes, policy.soak + policy.report_expiry).await;
        let mut sites = vec![Site { policy, subjects: options.subjects().zip(groups).collect() }];
        let mut readers =
            Readers { own: observer, copies: Vec::new(), written: None, unverified: Vec::new() };
        if !options.is_off() {
            for name in
                other_datacenters(api, folder, terminal).await.map_err(|it| it.to_string())?
            {
                match Copy::begin(options, api, &name, folder, &keys, policy).await {
                    Ok(Some((copy, site))) => {
                        readers.copies.push(copy);
                        sites.push(site);
                    }
                    Ok(None) => {}
                    Err(error) => readers.give_up(name, &error, terminal),
                }
            }
        }
        let deployment = Deployment::new(sites);
        let signals = (!options.is_off()).then(|| Signals::new([])).transpose();
        let signals = signals.map_err(|it| format!("cannot handle signals: {it}"))?;
        let mut watch = Self { deployment, readers, signals };
        watch.warn(terminal);
        Ok(watch)
    }

    /// Shows the progress until there is a verdict. `indexes` has the keys of the directory as the write has left them.
    pub(super) async fn run(
        &mut self,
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
                let mut seen = self.readers.observe(folder, is_whole).await?;
                if is_whole {
                    seen.folder = Some(compare(self.readers.own.keys(folder).await?));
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
                Err(error) => {
                    self.leave_out_silent_copy(&error, terminal);
                    (self.deployment.on_error(&error, now), error.to_string())
                }
            };
            self.warn(terminal);
            if progress != shown && !progress.is_empty() {
                terminal.item(format!("{:>4}s  {progress}", now.as_secs()));
                shown = progress;
            }
            if let Some(verdict) = verdict {
                return verdict;
            }
            pause = INTERVAL.max(self.readers.own.api.retry_after());
        }
    }

    /// The end of a success message, which names the datacenters whose instances are not verified.
    pub(super) fn unverified(&self) -> String {
        match &self.readers.unverified[..] {
            [] => String::new(),
            names => format!(". Those in {} are not verified", names.join(", ")),
        }
    }

    /// A deployment must stay possible while one datacenter is down.
    fn leave_out_silent_copy(&mut self, error: &Failure, terminal: &mut Terminal<'_>) {
        let Readers { own, copies, .. } = &mut self.readers;
        let is_silent = |it: &Copy| it.failing_since.is_some_and(|it| SILENCE_MAX <= it.elapsed());
        let Some(position) = copies.iter().position(is_silent) else { return };
        let first =
            own.len() + copies[..position].iter().map(|it| it.observer.len()).sum::<usize>();
        let copy = copies.remove(position);
        self.deployment.leave_out(first..first + copy.observer.len());
        self.readers.give_up(copy.datacenter, error, terminal);
    }

    fn warn(&mut self, terminal: &mut Terminal<'_>) {
        for warning in self.deployment.warnings.drain(..) {
            terminal.note(format!("Warning: {}", tribune_client::text::one_line(&warning)));
        }
    }
}

impl Readers {
    async fn observe(&mut self, folder: &str, is_whole: bool) -> Result<Observation, Failure> {
        let mut seen = self.own.observe(is_whole).await?;
        if self.written.is_none() && !self.copies.is_empty() {
            self.written = Some(folder_status(&self.own.api, folder).await?.unwrap_or_default());
        }
        for copy in &mut self.copies {
            let written = self.written.as_ref().expect("it is read before the first copy");
            let there = copy.observe(folder, written, is_whole).await;
            copy.failing_since =
                there.is_err().then(|| copy.failing_since.unwrap_or_else(Instant::now));
            let there =
                there.map_err(|it| Failure::Outage(format!("{}: {it}", copy.datacenter)))?;
            seen.groups.extend(there.groups);
            seen.leader += &there.leader;
        }
        Ok(seen)
    }

    fn give_up(&mut self, datacenter: String, error: &Failure, terminal: &mut Terminal<'_>) {
        let why = tribune_client::text::one_line(&error.to_string());
        terminal.note(format!("Warning: the instances in {datacenter} are not verified: {why}"));
        self.unverified.push(datacenter);
    }
}

async fn interruption(signals: Option<&mut Signals>) {
    match signals {
        Some(signals) => _ = signals.next_of(&ENDING).await,
        None => pending().await,
    }
}
