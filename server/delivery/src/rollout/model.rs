//! A fleet under seeded faults: instances crash, sessions end, answers and keys arrive late, and changes overtake each
//! other. Each instance reads a shared prefix and one of its own.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;
use tribune_base::rng::Rng;

use super::{FailedChange, Need, Offer, Policy, Rollout, Version};

/// A mistake in the use of the machine, which the invariants must find.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    ReleasesBeforeRecording,
    ReadsBeforeTurn,
    StoresCopyAtLaunch,
    KeepsTurn,
}

pub(crate) struct Instance {
    pub(crate) rollout: Rollout,
    /// Versions are positions in [`Fleet::values`].
    pub(crate) seen: usize,
    pub(crate) copy: Option<usize>,
    /// The value that its program runs on.
    pub(crate) program: Option<u64>,
    /// Whether the program has ended, and the process exits once that is recorded.
    pub(crate) is_exiting: bool,
    /// An answer of the cluster that is under way.
    answer: Option<(Need, Vec<FailedChange>)>,
}

pub(crate) struct Fleet {
    bug: Option<Bug>,
    policy: Policy,
    pub(crate) now: Instant,
    pub(crate) instances: Vec<Instance>,
    /// The value after each change. Odd ones are fatal.
    pub(crate) values: Vec<u64>,
    /// For each turn, its holder and those who wait.
    queues: Vec<VecDeque<usize>>,
    failures: Vec<FailedChange>,
    /// For each turn and fatal version, the programs that it has stopped since the holder's session last ended.
    victims: BTreeMap<(usize, usize), u32>,
}

pub(crate) const STEP: Duration = Duration::from_millis(50);

fn version(instance: usize, change: usize) -> Version {
    [(0, change as u64), (1 + instance as u64, 0)].into()
}

pub(crate) fn require(holds: bool, invariant: &'static str) -> Result<(), &'static str> {
    holds.then_some(()).ok_or(invariant)
}

impl Fleet {
    pub(crate) fn new(rng: &mut Rng) -> Self {
        let turns = 1 + rng.below(2);
        let policy = Policy {
            max_parallel: Some(turns),
            min_healthy_time: Duration::from_secs(1),
            falls_back: rng.chance(1, 2),
        };
        let mut fleet = Self {
            bug: None,
            policy,
            now: Instant::now(),
            instances: Vec::new(),
            values: vec![0],
            queues: vec![VecDeque::new(); turns as usize],
            failures: Vec::new(),
            victims: BTreeMap::new(),
        };
        fleet.instances = (0..2 + rng.below(4) as usize).map(|n| fleet.spawn(n, None)).collect();
        fleet
    }

    pub(crate) fn spawn(&self, n: usize, copy: Option<usize>) -> Instance {
        let rollout = Rollout::new(
            "shop".to_owned(),
            n.to_string(),
            self.policy,
            copy.map(|it| version(n, it)),
        );
        Instance {
            rollout,
            seen: self.values.len() - 1,
            copy,
            program: None,
            is_exiting: false,
            answer: None,
        }
    }

    /// One round of an instance. A fatal value ends its program before the next one.
    pub(crate) fn deliver(&mut self, n: usize) -> Result<(), &'static str> {
        let (turn, it) = (n % self.queues.len(), &mut self.instances[n]);
        if it.is_exiting {
            return Ok(());
        }
        it.rollout.handle_timeout(self.now);
        let (newest, value) = (version(n, it.seen), self.values[it.seen]);
        let offer = Offer {
            version: &newest,
            differs: it.program != Some(value),
            is_complete: true,
            error: None,
        };
        let running = |it: &Instance| it.rollout.running().map(|it| it[&0] as usize);
        if it.rollout.runs_good() {
            it.copy = running(it);
        }
        if it.rollout.selects_good(|| newest.clone()) {
            let good = it.copy.map(|it| self.values[it]);
            require(
                it.program.is_none() || it.program == good,
                "a halted instance keeps its program",
            )?;
            it.program = good;
        } else if it.rollout.on_offer(&offer, self.now) && offer.differs {
            let is_restart = it.program.replace(value).is_some();
            require(
                !is_restart || self.queues[turn].front() == Some(&n),
                "a restart needs the turn",
            )?;
            it.rollout.on_delivered(self.now);
            if self.bug == Some(Bug::StoresCopyAtLaunch) {
                it.copy = running(it);
            }
            if value % 2 == 1 {
                let victims = self.victims.entry((turn, it.seen)).or_default();
                *victims += u32::from(is_restart);
                require(*victims <= 1, "a fatal version stops one program for each turn")?;
                (it.program, it.is_exiting) = (None, !it.rollout.on_exit(Some("fatal")));
                require(!(is_restart && it.is_exiting && self.policy.falls_back), "it falls back")?;
            }
        }
        require(it.copy.is_none_or(|it| self.values[it].is_multiple_of(2)), "the copy is good")
    }

    /// One request of an instance to the cluster, or its answer.
    pub(crate) fn exchange(&mut self, n: usize) {
        let turn = n % self.queues.len();
        let (queue, it) = (&mut self.queues[turn], &mut self.instances[n]);
        if let Some((need, failures)) = it.answer.take() {
            return it.rollout.on_met(&need, failures);
        }
        let need = it.rollout.need();
        match &need {
            Need::Record(_)
                if self.bug == Some(Bug::ReleasesBeforeRecording) && queue.contains(&n) =>
            {
                return queue.retain(|it| *it != n);
            }
            Need::Record(failure) => self.failures.push(failure.clone()),
            _ if it.is_exiting => {
                queue.retain(|it| *it != n);
                self.instances[n] = self.spawn(n, self.instances[n].copy);
                return;
            }
            Need::Turn(_) if !queue.contains(&n) => {
                it.rollout.failures = Some(self.failures.clone());
                return queue.push_back(n);
            }
            Need::Turn(_) if queue[0] != n => return,
            Need::Turn(_) => {}
            Need::Nothing if self.bug == Some(Bug::KeepsTurn) => return,
            Need::Nothing => return queue.retain(|it| *it != n),
            Need::Failures => queue.retain(|it| *it != n),
        }
        let early = it.rollout.failures.clone().filter(|_| self.bug == Some(Bug::ReadsBeforeTurn));
        it.answer = Some((need, early.unwrap_or_else(|| self.failures.clone())));
    }

    pub(crate) fn end_session(&mut self, n: usize) {
        let (turn, it) = (n % self.queues.len(), &mut self.instances[n]);
        if let Need::Record(failure) = it.rollout.need() {
            self.victims.remove(&(turn, failure.version[&0] as usize));
        }
        self.queues[turn].retain(|it| *it != n);
        it.answer = None;
        it.rollout.on_turn_lost();
    }

    fn step(&mut self, rng: &mut Rng, has_faults: bool) -> Result<(), &'static str> {
        self.now += STEP;
        let n = rng.below(self.instances.len() as u64) as usize;
        match rng.below(if has_faults { 200 } else { 192 }) {
            0..80 => self.deliver(n)?,
            80..160 => self.exchange(n),
            160..192 => self.instances[n].seen = self.values.len() - 1,
            192..195 => self.values.push(rng.below(6)),
            195..197 => self.end_session(n),
            197..199 => {
                self.end_session(n);
                self.instances[n] =
                    self.spawn(n, self.instances[n].copy.filter(|_| rng.chance(2, 3)));
            }
            // An operator resumes, while no instance is about to act on the old failures.
            _ if self.queues.iter().all(VecDeque::is_empty) => {
                (self.failures, self.victims) = Default::default();
            }
            _ => {}
        }
        Ok(())
    }
}

fn run(seed: u64, bug: Option<Bug>) -> Result<(), &'static str> {
    let mut rng = Rng::new(seed);
    let mut fleet = Fleet { bug, ..Fleet::new(&mut rng) };
    (0..1_000).try_for_each(|_| fleet.step(&mut rng, true))?;
    let last = 2 * rng.below(3);
    fleet.values.push(last);
    for _ in 0..10_000 {
        fleet.step(&mut rng, false)?;
        let is_done =
            |it: &Instance| it.program == Some(last) && it.copy == Some(fleet.values.len() - 1);
        if fleet.instances.iter().all(is_done) && fleet.queues.iter().all(VecDeque::is_empty) {
            return Ok(());
        }
    }
    Err("a good change reaches all instances")
}

#[test]
fn a_fatal_value_stops_one_instance_for_each_turn_and_a_good_one_reaches_all() {
    let seeds = std::env::var("SIM_SEEDS").map_or(1_000, |it| it.parse().unwrap());
    (0..seeds).for_each(|seed| assert_eq!(run(seed, None), Ok(()), "seed {seed}"));
}

#[test]
fn the_model_finds_each_planted_bug() {
    for bug in [
        Bug::ReleasesBeforeRecording,
        Bug::ReadsBeforeTurn,
        Bug::StoresCopyAtLaunch,
        Bug::KeepsTurn,
    ] {
        assert!((0..200).any(|seed| run(seed, Some(bug)).is_err()), "{bug:?}");
    }
}
