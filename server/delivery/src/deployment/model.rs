//! Pipelines that deploy to the [fleet](crate::rollout::model) under seeded faults: supervisors are killed and their
//! reports linger, leaders change, and pipelines overlap, are cancelled or killed, and run again.

mod instances;
mod surroundings;

use std::collections::BTreeMap;
use std::time::Duration;

use tribune_base::rng::Rng;

use super::place::{Place, Stage::Lasted};
use super::{Condition, Deployment, Folder, InstanceStatus, Observation, Policy, Subject, Verdict};
use crate::rollout::model::require;
use instances::{Instances, TTL, index};
use surroundings::Surroundings;

/// A mistake in the use of the machine, which the invariants must find.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    ComparesOnlyChanges,
    TrustsReports,
    IgnoresNewLeader,
    RollsBackWithoutConditions,
    ForgetsEarlierFailure,
    ReportsEarlierError,
    StartsBeforeReporting,
    RefusesWithoutInstances,
    WeighsEarlierCrashes,
    ReportsNoStop,
    IgnoresAgeOfInstances,
    IgnoresSuccessors,
    ExcusesOldKeys,
    WaitsForDeadRegistrations,
    WeighsDeadRegistrations,
    TrustsOneSurvivor,
}

/// The values of the two keys.
type Directory = [u64; 2];

/// With this value, a program exits at once.
const FATAL: u64 = 1;
/// With this one, the whole container is killed after a while.
const LETHAL: u64 = 2;
/// With this one, the program hangs, and a liveness probe stops it, if there is one.
const HANGING: u64 = 3;
/// No earlier pipeline has used these values.
const CORRECTION: Directory = [6, 7];

/// Keys of this age have outlasted any soak, and the reports of the instances that they have killed.
const OLD: Duration = Duration::from_secs(30);

struct Pipeline {
    directory: Directory,
    verifies: bool,
    soak: Duration,
    /// The keys as it has read them, each with its index.
    earlier: [(u64, u64); 2],
    /// Whether a report said that those have failed.
    has_earlier_failure: bool,
    began_at: Duration,
    written_at: Duration,
    /// The version of the folder after its write.
    version: usize,
    is_cancelled: bool,
    stage: Stage,
}

enum Stage {
    Planned,
    Begun(Deployment),
    /// It has read the instances, if that is given, and reads the folder next.
    Watching(Deployment, Option<Observation>),
    RollingBack,
    Exited(u8),
}

struct World {
    bug: Option<Bug>,
    rng: Rng,
    instances: Instances,
    surroundings: Surroundings,
    /// The value and the index of each key.
    keys: [(u64, u64); 2],
    written_at: Duration,
}

impl World {
    fn pipeline(&mut self, directory: Directory, verifies: bool) -> Pipeline {
        Pipeline {
            directory,
            verifies,
            soak: Duration::from_millis(500 * self.rng.below(2)),
            earlier: self.keys,
            has_earlier_failure: false,
            began_at: Duration::ZERO,
            written_at: Duration::ZERO,
            version: 0,
            is_cancelled: false,
            stage: Stage::Planned,
        }
    }

    /// One request of a pipeline.
    fn advance(&mut self, pipeline: &mut Pipeline) -> Result<(), &'static str> {
        pipeline.stage = match std::mem::replace(&mut pipeline.stage, Stage::Planned) {
            Stage::Planned => self.begin(pipeline),
            Stage::Begun(deployment) => self.write(pipeline, deployment),
            Stage::Watching(deployment, _) if pipeline.is_cancelled => {
                self.conclude(pipeline, &deployment, deployment.on_interrupt())?
            }
            Stage::Watching(deployment, None) => {
                let seen = Observation {
                    groups: self
                        .subjects(pipeline, self.statuses(pipeline))
                        .into_iter()
                        .map(|it| it.1)
                        .collect(),
                    leader: self.instances.leader(self.bug),
                    folder: None,
                };
                Stage::Watching(deployment, Some(seen))
            }
            Stage::Watching(mut deployment, Some(mut seen)) => {
                let indexes = self.indexes(|_| true);
                seen.folder =
                    deployment.needs_whole().then_some(Folder { indexes, surplus: Vec::new() });
                match deployment.observe(&seen, self.instances.now - pipeline.written_at) {
                    Some(verdict) => self.conclude(pipeline, &deployment, verdict)?,
                    None => Stage::Watching(deployment, None),
                }
            }
            Stage::RollingBack => self.roll_back(pipeline)?,
            exited @ Stage::Exited(_) => exited,
        };
        Ok(())
    }

    fn statuses(&self, pipeline: &Pipeline) -> Vec<InstanceStatus> {
        self.instances.statuses(pipeline.began_at)
    }

    /// The application with these instances, and what else the pipeline watches.
    fn subjects(
        &self,
        pipeline: &Pipeline,
        own: Vec<InstanceStatus>,
    ) -> Vec<(Subject, Vec<InstanceStatus>)> {
        if pipeline.verifies {
            self.surroundings.around(own, &self.instances, pipeline.has_changes())
        } else {
            Vec::new()
        }
    }

    fn begin(&self, pipeline: &mut Pipeline) -> Stage {
        pipeline.began_at = self.instances.now;
        let mut statuses = self.statuses(pipeline);
        for status in &mut statuses {
            pipeline.has_earlier_failure |= matches!(status.condition, Condition::Failed(_));
            if self.bug == Some(Bug::ForgetsEarlierFailure) {
                status.condition = Condition::Unfinished;
            }
        }
        if self.bug == Some(Bug::RefusesWithoutInstances) && statuses.is_empty() {
            return Stage::Exited(1);
        }
        let has_expiry = pipeline.verifies && self.bug != Some(Bug::TrustsReports);
        let (has_changes, now) = (pipeline.has_changes(), self.instances.now);
        let mut policy = Policy {
            soak: pipeline.soak,
            grace: 2 * TTL,
            timeout: 6 * TTL,
            report_expiry: if has_expiry { TTL } else { Duration::ZERO },
            instances_min: None,
            has_changes,
            written_at: index(self.written_at),
            settled_at: now.checked_sub(pipeline.soak + TTL).map_or(0, index),
        };
        match (self.bug, has_changes) {
            (Some(Bug::WeighsEarlierCrashes), true) | (Some(Bug::IgnoresAgeOfInstances), false) => {
                policy.settled_at = 0;
            }
            (Some(Bug::ExcusesOldKeys), false) if self.written_at + OLD <= now => {
                policy.written_at = u64::MAX;
            }
            (Some(Bug::TrustsOneSurvivor), true) => policy.written_at = u64::MAX,
            (Some(Bug::WaitsForDeadRegistrations), false)
            | (Some(Bug::WeighsDeadRegistrations), true) => policy.written_at = 1,
            _ => {}
        }
        let before = self.subjects(pipeline, statuses);
        Stage::Begun(Deployment::new(vec![super::Site { policy, subjects: before }]))
    }

    fn write(&mut self, pipeline: &mut Pipeline, mut deployment: Deployment) -> Stage {
        let is_compared = |n| pipeline.changes(n) || self.bug != Some(Bug::ComparesOnlyChanges);
        let compared = [0, 1].map(is_compared);
        if (0..2).any(|n| compared[n] && self.keys[n] != pipeline.earlier[n]) {
            return Stage::Exited(1);
        }
        self.store(pipeline, pipeline.directory);
        (pipeline.written_at, pipeline.version) = (self.instances.now, self.instances.version());
        deployment.on_written(self.indexes(|n| compared[n]));
        Stage::Watching(deployment, None)
    }

    fn conclude(
        &self,
        pipeline: &Pipeline,
        deployment: &Deployment,
        verdict: Verdict,
    ) -> Result<Stage, &'static str> {
        match verdict {
            Verdict::Passed { .. } => {}
            Verdict::RollBack(_) => return Ok(Stage::RollingBack),
            Verdict::Unverified(_) => return Ok(Stage::Exited(1)),
        }
        require(
            self.keys.map(|it| it.0) == pipeline.directory,
            "0: the folder equals the directory",
        )?;
        // A run without changes believes old reports, and a successor need not repeat what was shown in its place.
        let is_old = self.written_at + pipeline.soak + TTL <= pipeline.began_at;
        if pipeline.verifies && (pipeline.has_changes() || !is_old) {
            let places = deployment.groups[0].places.values().filter(|it| it.stage == Lasted);
            let lasted: Vec<_> = places.filter(|it| it.runs()).collect();
            let has_lived = |it: &&Place| {
                it.has_lost_any && self.instances.has_stopped_any()
                    || self.instances.has_lived(it.holder.session.as_ref().unwrap(), pipeline.soak)
            };
            require(
                !lasted.is_empty() && lasted.iter().all(has_lived),
                "0: the counted instances were alive for the soak after their trials",
            )?;
        }
        Ok(Stage::Exited(0))
    }

    fn roll_back(&mut self, pipeline: &Pipeline) -> Result<Stage, &'static str> {
        let is_checked =
            |n| pipeline.changes(n) || self.bug != Some(Bug::RollsBackWithoutConditions);
        if (0..2).any(|n| is_checked(n) && pipeline.version < self.keys[n].1 as usize) {
            return Ok(Stage::Exited(1));
        }
        let version = self.instances.version();
        require(
            version == pipeline.version
                && (pipeline.is_cancelled || self.instances.has_failed(version)),
            "a rollback follows only a failure of these keys",
        )?;
        require(
            !pipeline.has_earlier_failure,
            "a rollback restores no keys that are known to fail",
        )?;
        self.store(pipeline, pipeline.earlier.map(|it| it.0));
        Ok(Stage::Exited(2))
    }

    /// Writes the keys that the pipeline changes.
    fn store(&mut self, pipeline: &Pipeline, values: Directory) {
        for n in (0..2).filter(|n| pipeline.changes(*n)) {
            self.keys[n] = (values[n], self.instances.version() as u64 + 1);
        }
        if pipeline.has_changes() {
            self.written_at = self.instances.now;
            self.instances.on_write(self.keys.map(|it| it.0));
        }
    }

    fn indexes(&self, is_wanted: impl Fn(usize) -> bool) -> BTreeMap<String, u64> {
        (0..2).filter(|n| is_wanted(*n)).map(|n| (n.to_string(), self.keys[n].1)).collect()
    }

    /// Two pipelines at a time, with faults.
    fn run_overlapping(&mut self) -> Result<(), &'static str> {
        let (mut running, mut directory) = ([None, None], [0, 0]);
        for _ in 0..1_500 {
            self.instances.step(&mut self.rng, true)?;
            let slot: &mut Option<Pipeline> = &mut running[self.rng.below(2) as usize];
            match (slot.as_mut(), self.rng.below(300)) {
                (None, 0..4) => {
                    // Or else the last commit runs again.
                    if self.rng.chance(3, 4) {
                        directory[self.rng.below(2) as usize] = self.rng.below(6);
                    }
                    let verifies = self.rng.chance(4, 5);
                    *slot = Some(self.pipeline(directory, verifies));
                }
                (None, _) => {}
                (Some(Pipeline { stage: Stage::Exited(_), .. }), _) | (Some(_), 0) => *slot = None,
                // Without a verification, a signal kills the command.
                (Some(pipeline), 1) if pipeline.verifies => pipeline.is_cancelled = true,
                (Some(pipeline), _) => self.advance(pipeline)?,
            }
        }
        Ok(())
    }

    /// One pipeline without further faults. Instances that are down return only after its write.
    fn run_alone(&mut self, directory: Directory) -> Result<u8, &'static str> {
        let pipeline = self.pipeline(directory, true);
        self.finish(pipeline, true)
    }

    fn finish(&mut self, mut pipeline: Pipeline, restarts: bool) -> Result<u8, &'static str> {
        for _ in 0..5_000 {
            self.instances.restarts = restarts && matches!(pipeline.stage, Stage::Watching(..));
            self.instances.step(&mut self.rng, false)?;
            self.advance(&mut pipeline)?;
            if let Stage::Exited(code) = pipeline.stage {
                return Ok(code);
            }
        }
        Err("a deployment ends")
    }

    fn wait(&mut self, time: Duration) -> Result<(), &'static str> {
        let end = self.instances.now + time;
        while self.instances.now < end {
            self.instances.step(&mut self.rng, false)?;
        }
        Ok(())
    }

    /// A job writes a value that kills all instances but one, and does not verify it.
    fn run_after_killed_job(
        &mut self,
        bad: Directory,
        good: Directory,
    ) -> Result<(), &'static str> {
        let count = self.instances.spare_one();
        self.surroundings.watch_service();
        let killed = self.pipeline(bad, false);
        self.finish(killed, false)?;
        self.wait(OLD / 2)?;
        for _ in 0..3 {
            let repeated = self.pipeline(bad, true);
            require(
                self.finish(repeated, false)? == u8::from(1 < count),
                "the same state gives the same verdict",
            )?;
            self.wait(OLD / 2)?;
        }
        let correction = Pipeline { is_cancelled: true, ..self.pipeline(good, true) };
        require(
            self.finish(correction, false)? == 1 || count < 3,
            "keys that most have failed on are not restored",
        )
    }
}

impl Pipeline {
    const fn changes(&self, key: usize) -> bool {
        self.earlier[key].0 != self.directory[key]
    }

    const fn has_changes(&self) -> bool {
        self.changes(0) || self.changes(1)
    }
}

fn run(seed: u64, bug: Option<Bug>) -> Result<(), &'static str> {
    let mut rng = Rng::new(seed);
    let (instances, surroundings) = (Instances::new(&mut rng, bug), Surroundings::default());
    let mut world =
        World { bug, instances, surroundings, rng, keys: [(0, 0); 2], written_at: Duration::ZERO };
    world.run_overlapping()?;
    world.instances.restarts = false;
    if world.rng.chance(1, 3) {
        world.instances.kill_all(&mut world.rng);
    }
    for _ in 0..world.rng.below(100) {
        world.instances.step(&mut world.rng, false)?;
    }
    require(world.run_alone(CORRECTION)? == 0, "a correction passes")?;

    world.surroundings = Surroundings::draw(&mut world.rng);
    let good = [CORRECTION[1], CORRECTION[0]];
    world.instances.stops_left = world.rng.below(4);
    require(world.run_alone(good)? == 0, "a good change passes beside ordinary life")?;
    world.instances.stops_left = 0;
    world.wait(OLD)?;
    let began_at = world.instances.now;
    require(
        world.run_alone(good)? == 0 && world.instances.now - began_at < TTL / 3,
        "a run without changes is quick",
    )?;

    world.instances.lifetime_max = Duration::from_millis(500 * world.rng.below(2));
    let value = [FATAL, LETHAL, HANGING][world.rng.below(3) as usize];
    if value == LETHAL && world.rng.chance(1, 2) {
        return world.run_after_killed_job([good[0], value], good);
    }
    world.instances.has_probe = true;
    if value == HANGING && 1 < world.instances.running_count() && world.rng.chance(1, 2) {
        world.instances.spare_one();
    }
    let is_cancelled = world.rng.chance(1, 4);
    let bad = Pipeline { is_cancelled, ..world.pipeline([good[0], value], true) };
    require(world.finish(bad, true)? == 2, "a bad change of good keys is rolled back")
}

#[test]
fn each_exit_code_tells_the_truth() {
    let seeds = std::env::var("SIM_SEEDS").map_or(300, |it| it.parse().unwrap());
    for seed in 0..seeds {
        assert_eq!(run(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn the_model_finds_each_planted_bug() {
    for (bug, invariant) in [
        (Bug::ComparesOnlyChanges, "the folder equals"),
        (Bug::TrustsReports, "were alive"),
        (Bug::IgnoresNewLeader, "were alive"),
        (Bug::RollsBackWithoutConditions, "only a failure of these keys"),
        (Bug::ReportsEarlierError, "a correction passes"),
        (Bug::ForgetsEarlierFailure, "known to fail"),
        (Bug::StartsBeforeReporting, "is rolled back"),
        (Bug::RefusesWithoutInstances, "a correction passes"),
        (Bug::WeighsEarlierCrashes, "is rolled back"),
        (Bug::ReportsNoStop, "only a failure of these keys"),
        (Bug::IgnoresSuccessors, "is rolled back"),
        (Bug::IgnoresAgeOfInstances, "is quick"),
        (Bug::ExcusesOldKeys, "the same verdict"),
        (Bug::WaitsForDeadRegistrations, "is quick"),
        (Bug::WeighsDeadRegistrations, "is rolled back"),
        (Bug::TrustsOneSurvivor, "are not restored"),
    ] {
        let is_found = |seed| run(seed, Some(bug)).is_err_and(|it| it.contains(invariant));
        assert!((0..500).any(is_found), "{bug:?}");
    }
}
