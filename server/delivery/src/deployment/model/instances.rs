//! Gives the instances of a fleet their reports, and supervisors that can be killed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tribune_base::rng::Rng;

use super::surroundings::status;
use super::{Bug, Directory, FATAL, HANGING, LETHAL};
use crate::deployment::{Condition, InstanceStatus};
use crate::progress::State;
use crate::rollout::Need;
use crate::rollout::model::{Fleet, STEP};

/// That of a report's session.
pub(super) const TTL: Duration = Duration::from_secs(3);

/// The index of a write at this time.
pub(super) fn index(time: Duration) -> u64 {
    2 + time.as_millis() as u64
}

pub(super) struct Instances {
    bug: Option<Bug>,
    fleet: Fleet,
    pub(super) now: Duration,
    /// Whether instances that are down start again.
    pub(super) restarts: bool,
    /// How many more instances will be told to stop. Some of them return.
    pub(super) stops_left: u64,
    /// How long a supervisor can survive a lethal value.
    pub(super) lifetime_max: Duration,
    /// Whether a program that hangs is stopped, and started again.
    pub(super) has_probe: bool,
    /// The instance that survives lethal and hanging values.
    spared: Option<usize>,
    /// The keys of each version.
    versions: Vec<Directory>,
    /// The position in `processes` for each instance of the fleet.
    current: Vec<usize>,
    /// All supervisors that have ever run. The position is the id of a session.
    processes: Vec<Process>,
    reports: BTreeMap<String, Report>,
    /// The versions with which a program has failed, or a supervisor has died.
    failed: BTreeSet<usize>,
    leader: u64,
}

#[derive(Default)]
struct Process {
    id: String,
    /// When it first ran each version after a trial.
    passed_at: BTreeMap<usize, Duration>,
    started_at: Duration,
    dies_at: Option<Duration>,
    died_at: Option<Duration>,
    /// Whether it was told to stop.
    has_stopped: bool,
    /// Whether no other one replaces it.
    is_scaled_in: bool,
}

struct Report {
    /// `None`: its process has left it behind.
    holder: Option<usize>,
    seen: usize,
    condition: Condition,
    has_started: bool,
    written_at: Duration,
    /// From then on, only a reader that has followed the changes knows it.
    expires_at: Duration,
}

impl Instances {
    pub(super) fn new(rng: &mut Rng, bug: Option<Bug>) -> Self {
        let fleet = Fleet::new(rng);
        let count = fleet.instances.len();
        let process = |n: usize| Process { id: n.to_string(), ..Process::default() };
        Self {
            bug,
            fleet,
            now: Duration::ZERO,
            restarts: true,
            stops_left: 0,
            lifetime_max: TTL,
            has_probe: false,
            spared: None,
            versions: vec![[0, 0]],
            current: (0..count).collect(),
            processes: (0..count).map(process).collect(),
            reports: BTreeMap::new(),
            failed: BTreeSet::new(),
            leader: 0,
        }
    }

    pub(super) const fn version(&self) -> usize {
        self.versions.len() - 1
    }

    pub(super) fn on_write(&mut self, keys: Directory) {
        self.versions.push(keys);
        self.fleet.values.push(2 * (8 * keys[0] + keys[1]) + u64::from(keys.contains(&FATAL)));
    }

    pub(super) fn step(&mut self, rng: &mut Rng, has_faults: bool) -> Result<(), &'static str> {
        self.now += STEP;
        self.fleet.now += STEP;
        for n in 0..self.current.len() {
            if self.process(n).dies_at.is_some_and(|it| it <= self.now) {
                if self.has_probe
                    && self.running(n).is_some_and(|it| self.versions[it].contains(&HANGING))
                {
                    self.stop(n);
                } else {
                    self.kill(n, rng);
                }
            }
            let is_overdue =
                self.has_probe && self.process(n).died_at.is_some_and(|it| it + TTL < self.now);
            if self.process(n).died_at.is_none() {
                self.act(n, rng)?;
            } else if self.restarts
                && !self.process(n).is_scaled_in
                && (is_overdue || rng.chance(1, 20))
            {
                self.restart(n, rng);
            }
        }
        if self.stops_left != 0 && rng.chance(1, 30) {
            self.stop_one(rng);
        }
        match rng.below(if has_faults { 400 } else { 1 }) {
            1..4 => self.kill(rng.below(self.current.len() as u64) as usize, rng),
            4..8 => self.elect(),
            8 => self.restarts = !self.restarts,
            _ => {}
        }
        Ok(())
    }

    fn act(&mut self, n: usize, rng: &mut Rng) -> Result<(), &'static str> {
        let instance = &mut self.fleet.instances[n];
        match rng.below(6) {
            0 | 1 => self.deliver(n, rng)?,
            2 | 3 if instance.is_exiting && !matches!(instance.rollout.need(), Need::Record(_)) => {
                self.exit(n);
            }
            2 | 3 => self.fleet.exchange(n),
            4 => instance.seen = self.versions.len() - 1,
            _ => self.report(n),
        }
        Ok(())
    }

    fn deliver(&mut self, n: usize, rng: &mut Rng) -> Result<(), &'static str> {
        let (program, running) = (self.fleet.instances[n].program, self.running(n));
        self.fleet.deliver(n)?;
        let Some(version) = self.running(n) else { return Ok(()) };
        let (instance, keys) = (&self.fleet.instances[n], self.versions[version]);
        let process = &mut self.processes[self.current[n]];
        if keys.contains(&FATAL) {
            self.failed.insert(version);
        } else if instance.rollout.runs_good() {
            process.passed_at.entry(version).or_insert(self.now);
        }
        if instance.program != program {
            let hangs = self.has_probe && keys.contains(&HANGING);
            let lifetime_max = if hangs { TTL } else { self.lifetime_max };
            let steps = rng.below(1 + (lifetime_max.as_millis() / STEP.as_millis()) as u64);
            let ends = (hangs || keys.contains(&LETHAL))
                && instance.program.is_some()
                && self.spared != Some(n);
            process.dies_at = ends.then(|| self.now + STEP * steps as u32);
        }
        if running != Some(version) && self.bug != Some(Bug::StartsBeforeReporting) {
            self.report(n);
        }
        Ok(())
    }

    /// Writes the report of an instance, unless the session of its predecessor still holds the key.
    fn report(&mut self, n: usize) {
        let (instance, running) = (&self.fleet.instances[n], self.running(n));
        let (seen, mut condition) = match instance.rollout.rejected() {
            Some((version, State::Failed(why))) => {
                (version[&0] as usize, Condition::Failed(why.clone()))
            }
            Some((version, _)) => (version[&0] as usize, Condition::Waiting(String::new())),
            None if instance.rollout.runs_good() && running == Some(instance.seen) => {
                (instance.seen, Condition::Well)
            }
            None => (instance.seen, Condition::Unfinished),
        };
        let (holder, id) = (Some(self.current[n]), self.process(n).id.clone());
        if let Some(last) = self.reports.get(&id).filter(|it| self.now < it.expires_at) {
            if last.holder.is_some() && last.holder != holder {
                return;
            }
            let is_queued = condition == Condition::Unfinished && running != Some(seen);
            if self.bug == Some(Bug::ReportsEarlierError)
                && is_queued
                && matches!(last.condition, Condition::Failed(_))
            {
                condition = last.condition.clone();
            }
        }
        let (has_started, expires_at) = (running == Some(seen), Duration::MAX);
        let is_same =
            |it: &&Report| (it.holder, it.seen, &it.condition) == (holder, seen, &condition);
        let written_at = self.reports.get(&id).filter(is_same).map_or(self.now, |it| it.written_at);
        self.reports
            .insert(id, Report { holder, seen, condition, has_started, written_at, expires_at });
    }

    /// The program has failed, and the supervisor leaves its report behind.
    fn exit(&mut self, n: usize) {
        self.report(n);
        if let Some(report) = self.end(n) {
            report.holder = None;
        }
    }

    fn kill(&mut self, n: usize, rng: &mut Rng) {
        // A session is renewed after each third of its TTL.
        let expires_at = self.now + TTL - TTL / 3 * rng.below(100) as u32 / 100;
        if self.process(n).died_at.is_none()
            && let Some(report) = self.end(n)
        {
            report.expires_at = expires_at;
        }
    }

    /// Tells an instance to stop, unless it is the last one with a report.
    fn stop_one(&mut self, rng: &mut Rng) {
        let has_report = |n: &usize| {
            let report = self.reports.get(&self.process(*n).id);
            self.process(*n).died_at.is_none()
                && report.is_some_and(|it| it.holder == Some(self.current[*n]))
        };
        let running: Vec<_> = (0..self.current.len()).filter(has_report).collect();
        if running.len() < 2 {
            return;
        }
        let n = running[rng.below(running.len() as u64) as usize];
        let failed = self.failed.clone();
        self.stop(n);
        self.processes[self.current[n]].is_scaled_in = rng.chance(1, 2);
        (self.failed, self.stops_left) = (failed, self.stops_left - 1);
    }

    /// An instance gets SIGTERM.
    fn stop(&mut self, n: usize) {
        let (now, says_so) = (self.now, self.bug != Some(Bug::ReportsNoStop));
        if let Some(report) = self.end(n) {
            report.expires_at = now;
            if says_so {
                report.condition = Condition::Stopped;
            }
        }
        self.processes[self.current[n]].has_stopped = true;
    }

    pub(super) fn has_stopped_any(&self) -> bool {
        self.processes.iter().any(|it| it.has_stopped)
    }

    pub(super) fn running_count(&self) -> usize {
        self.processes.iter().filter(|it| it.died_at.is_none()).count()
    }

    /// Lets one instance survive the bad values. Returns how many run.
    pub(super) fn spare_one(&mut self) -> usize {
        self.spared = (0..self.current.len()).find(|n| self.process(*n).died_at.is_none());
        self.running_count()
    }

    /// What the checks of a service say about each id, and since when. An instance is drained before it stops.
    pub(super) fn health(&self) -> BTreeMap<String, InstanceStatus> {
        let condition = |it: &Process| match it.died_at {
            Some(at) if it.has_stopped => (Condition::Stopped, index(at)),
            Some(at) => (Condition::Unhealthy, index(at)),
            None => (Condition::Well, index(it.started_at)),
        };
        let status = |it: &Process| InstanceStatus {
            registered_at: index(it.started_at),
            ..status(&it.id, condition(it))
        };
        self.processes.iter().map(|it| (it.id.clone(), status(it))).collect()
    }

    pub(super) fn kill_all(&mut self, rng: &mut Rng) {
        for n in 0..self.current.len() {
            self.kill(n, rng);
        }
    }

    /// Returns the report that the process holds.
    fn end(&mut self, n: usize) -> Option<&mut Report> {
        self.failed.extend(self.running(n));
        self.fleet.end_session(n);
        let holder = self.current[n];
        let process = &mut self.processes[holder];
        (process.dies_at, process.died_at) = (None, Some(self.now));
        self.reports.get_mut(&process.id).filter(|it| it.holder == Some(holder))
    }

    /// A container keeps its name and its copy, or is replaced.
    fn restart(&mut self, n: usize, rng: &mut Rng) {
        let is_same = rng.chance(1, 2);
        let id =
            if is_same { self.process(n).id.clone() } else { self.processes.len().to_string() };
        let copy = self.fleet.instances[n].copy.filter(|_| is_same);
        self.fleet.instances[n] = self.fleet.spawn(n, copy);
        self.current[n] = self.processes.len();
        self.processes.push(Process { id, started_at: self.now, ..Process::default() });
    }

    fn elect(&mut self) {
        self.leader += 1;
        for report in self.reports.values_mut().filter(|it| self.now < it.expires_at) {
            report.expires_at = report.expires_at.max(self.now + TTL);
        }
    }

    pub(super) fn leader(&self, bug: Option<Bug>) -> String {
        if bug == Some(Bug::IgnoresNewLeader) { String::new() } else { self.leader.to_string() }
    }

    /// What a pipeline reads that has followed the reports since `began_at`.
    pub(super) fn statuses(&self, began_at: Duration) -> Vec<InstanceStatus> {
        let mut statuses = Vec::new();
        for (id, report) in self.reports.iter().filter(|it| began_at < it.1.expires_at) {
            let (is_current, exists) =
                (report.seen == self.version(), self.now < report.expires_at);
            let is_successor =
                report.holder.is_some_and(|it| began_at < self.processes[it].started_at);
            if self.bug == Some(Bug::IgnoresSuccessors) && self.has_probe && is_successor {
                statuses.push(InstanceStatus {
                    id: id.clone(),
                    condition: Condition::Stopped,
                    reads_keys: true,
                    ..InstanceStatus::default()
                });
                continue;
            }
            statuses.push(InstanceStatus {
                id: id.clone(),
                session: report.holder.filter(|_| exists).map(|it| it.to_string()),
                condition: if is_current && exists || report.condition == Condition::Stopped {
                    report.condition.clone()
                } else {
                    Condition::Unfinished
                },
                since: index(report.written_at),
                reads_keys: true,
                has_started: Some(is_current && report.has_started),
                ..InstanceStatus::default()
            });
        }
        statuses
    }

    /// Whether the process with this session has run the current keys for `soak` after its trial.
    pub(super) fn has_lived(&self, session: &str, soak: Duration) -> bool {
        let process = &self.processes[session.parse::<usize>().unwrap()];
        let passed_at = process.passed_at.get(&self.version());
        passed_at.is_some_and(|it| *it + soak <= process.died_at.unwrap_or(self.now))
    }

    pub(super) fn has_failed(&self, version: usize) -> bool {
        self.failed.contains(&version)
    }

    fn process(&self, n: usize) -> &Process {
        &self.processes[self.current[n]]
    }

    fn running(&self, n: usize) -> Option<usize> {
        self.fleet.instances[n].rollout.running().map(|it| it[&0] as usize)
    }
}
