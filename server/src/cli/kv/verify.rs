//! Watches reports and health after `tribune kv apply` has written. [`Verification`] decides.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::Value;
use tribune_base::duration;
use tribune_client::ApiClient;
use tribune_client::rows::{Rows, Update};
use tribune_client::supervisor::signals::{ENDING, Signals};
use tribune_delivery::report::{Failure, Reports, State};
use tribune_delivery::verify::{Census, Timing, Verification};

use super::change::Change;
use crate::cli::terminal::Terminal;

#[derive(Args, Debug)]
pub(super) struct Options {
    /// Wait for the instances with this -report, and roll back if one fails. May be repeated.
    #[arg(long, value_name = "name")]
    verify: Vec<String>,
    /// Roll back if this service loses a healthy instance. May be repeated.
    #[arg(long, value_name = "name")]
    service: Vec<String>,
    /// How long all must be well. The default is 1m with -service, and 0s otherwise.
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
    subjects: Subjects,
    timing: Timing,
    signals: Signals,
}

struct Subjects {
    /// The keys that change. Instances that read none of them do not count.
    keys: BTreeSet<String>,
    applications: Vec<(String, Reports)>,
    /// Each with its passing instances.
    services: Vec<(String, Rows, BTreeSet<String>)>,
    /// The count before the write.
    before: Vec<Census>,
}

const INTERVAL: Duration = Duration::from_millis(250);

impl Options {
    pub(super) fn check(&self) -> Result<(), String> {
        if self.verify.iter().chain(&self.service).any(String::is_empty)
            || self.soak.is_some() && self.is_off()
        {
            return Err("Error! A verification needs a name after -verify or -service".to_owned());
        }
        Ok(())
    }

    const fn is_off(&self) -> bool {
        self.verify.is_empty() && self.service.is_empty()
    }

    /// Counts the instances before the write. From here on, a signal ends the verification instead of the process.
    pub(super) async fn begin(
        &self,
        api: &ApiClient,
        in_directory: BTreeSet<String>,
        changes: &[Change],
        terminal: &mut Terminal<'_>,
    ) -> Result<Option<Watch>, String> {
        if self.is_off() {
            return Ok(None);
        }
        let applications =
            self.verify.iter().map(|it| (it.clone(), Reports::new(api, it))).collect();
        let services = self
            .service
            .iter()
            .map(|it| (it.clone(), Rows::health(api, it), BTreeSet::new()))
            .collect();
        // Without changes, the command verifies what an earlier run has written.
        let keys = if changes.is_empty() {
            in_directory.clone()
        } else {
            changes.iter().map(|it| it.key.clone()).collect()
        };
        let mut subjects = Subjects { keys, applications, services, before: Vec::new() };
        subjects.before =
            subjects.count(true).await.map_err(|it| format!("cannot read the instances: {it}"))?;
        for ((name, reports), census) in subjects.applications.iter().zip(&subjects.before) {
            if !reports.all().any(|it| reports.runs(it)) {
                return Err(format!("no instance runs with -report={name}"));
            } else if census.present.is_empty() {
                if !reports.all().any(|it| it.reads_any(&in_directory)) {
                    return Err(format!(
                        "no instance of {name} reads any of these keys: check -prefix"
                    ));
                }
                terminal.note(format!("Warning: no instance of {name} reads the keys that change"));
            }
        }
        if let Some((name, ..)) = subjects.services.iter().find(|it| it.2.is_empty()) {
            return Err(format!("no instance of the service {name} passes its checks"));
        }
        let usual = Duration::from_mins(u64::from(!self.service.is_empty()));
        let timing =
            Timing { soak: self.soak.unwrap_or(usual), grace: self.grace, timeout: self.timeout };
        let signals = Signals::new([]).map_err(|it| format!("cannot handle signals: {it}"))?;
        Ok(Some(Watch { subjects, timing, signals }))
    }
}

impl Watch {
    /// Shows the progress until there is a verdict.
    pub(super) async fn run(
        self,
        has_changes: bool,
        terminal: &mut Terminal<'_>,
    ) -> Result<(), String> {
        let Self { mut subjects, mut timing, mut signals } = self;
        timing.soak *= u32::from(has_changes);
        let (mut verification, start) =
            (Verification::new(timing, &subjects.before), Instant::now());
        let (mut is_whole, mut shown) = (true, String::new());
        loop {
            let counted = tokio::select! {
                biased;
                _ = signals.next_of(&ENDING) => return Err("the verification was interrupted".to_owned()),
                it = async { tokio::time::sleep(INTERVAL).await; subjects.count(is_whole).await } => it,
            };
            let is_refused = matches!(counted, Err(Failure::Refusal(_)));
            let counted = counted.map_err(|it| format!("cannot read the instances: {it}"));
            let verdict =
                verification.observe(counted.as_deref().map_err(String::as_str), start.elapsed());
            let mut progress = match &counted {
                Ok(all) => subjects.describe(all),
                Err(error) if is_refused => return Err(error.clone()),
                Err(error) => error.clone(),
            };
            if verification.is_soaking() && !timing.soak.is_zero() {
                progress += &format!("; watching for {}", duration::format(timing.soak));
            }
            if std::mem::replace(&mut shown, progress) != shown {
                terminal.item(format!("{:>4}s  {shown}", start.elapsed().as_secs()));
            }
            match verdict {
                Some(verdict) if is_whole => {
                    return verdict;
                }
                _ => is_whole = verdict.is_some() || counted.is_err(),
            }
        }
    }
}

impl Subjects {
    /// The applications, and then the services.
    async fn count(&mut self, is_whole: bool) -> Result<Vec<Census>, Failure> {
        let mut all = Vec::new();
        for (_, reports) in &mut self.applications {
            reports.update(is_whole).await?;
            let concerned: Vec<_> = reports.all().filter(|it| it.reads_any(&self.keys)).collect();
            let earlier = self
                .before
                .get(all.len())
                .into_iter()
                .flat_map(|it| &it.present)
                .filter_map(|it| reports.get(it));
            let failure = concerned
                .iter()
                .copied()
                .chain(earlier)
                .find_map(|it| Some(format!("{} has failed: {}", it.id, it.failure()?)));
            let running = concerned.iter().filter(|it| reports.runs(it));
            let unfinished = running.clone().filter(|it| !it.has_applied()).count();
            all.push(Census {
                present: running.map(|it| it.id.clone()).collect(),
                unfinished,
                failure,
            });
        }
        for (_, rows, passing) in &mut self.services {
            let Update::<Value> { is_whole, changes } = rows.next(is_whole).await?;
            if is_whole {
                passing.clear();
            }
            for (row, exists) in changes {
                let id = [&row["Service"]["ID"], &row["Node"]["Node"]]
                    .map(|it| it.as_str().unwrap_or_default())
                    .join(" on ");
                let passes = exists
                    && row["Checks"]
                        .as_array()
                        .into_iter()
                        .flatten()
                        .all(|it| it["Status"] == "passing");
                _ = if passes { passing.insert(id) } else { passing.remove(&id) };
            }
            all.push(Census { present: passing.clone(), ..Census::default() });
        }
        Ok(all)
    }

    fn describe(&self, all: &[Census]) -> String {
        let applications = self.applications.iter().map(|it| (&it.0, "applied"));
        let names = applications.chain(self.services.iter().map(|it| (&it.0, "passing")));
        let counts =
            names.zip(all.iter().zip(&self.before)).map(|((name, word), (now, before))| {
                let (done, total) = (
                    now.present.len() - now.unfinished,
                    now.present.len().max(before.present.len()),
                );
                format!("{name}: {done} of {total} {word}")
            });
        let waiting =
            self.applications.iter().flat_map(|it| it.1.all()).filter(|it| it.is_current).find_map(
                |it| {
                    if let State::Waiting(why) = &it.report.state {
                        Some(format!("{} waits: {why}", it.id))
                    } else {
                        None
                    }
                },
            );
        counts
            .chain(waiting.filter(|_| all.iter().all(|it| it.failure.is_none())))
            .collect::<Vec<_>>()
            .join("; ")
    }
}
