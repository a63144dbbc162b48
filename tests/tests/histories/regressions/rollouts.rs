//! Jobs deploy good, bad and correcting values with `kv apply`, to fleets of three instances.
//!
//! The workload knows which value is bad, so it needs no expected exit code: a bad value should neither pass nor stay,
//! and a good one should neither fail nor be undone.

mod case;
mod fleet;

use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use tribune_tests::agent::Agent;
use tribune_tests::delivery::{Running, Workplace};

use super::outcome::Scale;
use super::trial::{Trial, insist};
use super::{Workload, in_parallel, seconds};
use case::{Case, Change, Job};
use fleet::Fleet;

pub(super) fn workloads() -> Vec<Workload> {
    vec![
        Workload::new("rollouts/bad values", |it| run(it, &case::bad())),
        Workload::new("rollouts/corrections", |it| run(it, &case::correcting())),
        Workload::new("rollouts/good values", |it| run(it, &case::good())),
    ]
}

fn run(trial: &Trial, cases: &[Case]) {
    let all = trial
        .start_with(1, |it| it.add_argument("-hcl=limits { http_max_conns_per_client = 2000 }"));
    // A case is one sample, so a suspect one is repeated within the run.
    let copies =
        |case: &Case| trial.confirms(&format!("{case}:")).map_or(1, |it| 3 * usize::from(it));
    let cases = cases.iter().flat_map(|it| std::iter::repeat_n(it, copies(it)));
    in_parallel((0..).zip(cases), |(n, case)| {
        thread::sleep(n * START_INTERVAL);
        let (agent, name) = (all.client(), format!("app{n}"));
        let place = Workplace::new(agent.http);
        let lifetime = seconds(3) + trial.rng(&case.to_string()).up_to(seconds(3));
        let fleet = Fleet::new(&trial.binary, agent, &place, case.kind, &name, lifetime);
        Rollout { trial, agent, place: &place, name: &name, case, fleet }.run();
    });
}

struct Rollout<'a> {
    trial: &'a Trial,
    agent: &'a Agent,
    place: &'a Workplace,
    /// The name of the application, and of its folder.
    name: &'a str,
    case: &'a Case,
    fleet: Fleet<'a>,
}

impl Rollout<'_> {
    fn run(mut self) {
        self.prepare();
        let (key, value) = self.case.change.write();
        self.place.write(&format!("config/{key}"), &value);
        let (mut job, began) = (self.start_job(), Instant::now());
        while !job.has_ended() && self.stored(key) != value && began.elapsed() < JOB_MAX {
            self.fleet.run_for(TICK);
        }
        if self.case.change != Change::Unread {
            self.fleet.set_value(self.case.change.values()[1]);
        }
        self.fleet.schedule(self.case.event);
        let mut codes = Vec::new();
        if self.case.job != Job::Once {
            self.fleet.run_for(seconds(1));
            if !job.has_ended() {
                job.signal(if self.case.job == Job::Repeated { "KILL" } else { "INT" });
            }
        }
        codes.push(self.finish(job));
        if self.case.job == Job::Once && matches!(self.case.change, Change::Bad(_)) {
            let outcome = format!("{}: time", self.case);
            self.trial.measure(&outcome, Scale::Seconds, began.elapsed().as_secs_f64());
        }
        if self.case.job == Job::Repeated {
            codes = vec![self.finish(self.start_job())];
            self.fleet.run_for((2 * SOAK).saturating_sub(began.elapsed()));
            let began = Instant::now();
            codes.push(self.finish(self.start_job()));
            if self.case.should_pass() {
                let outcome = format!("{}: time of the last run", self.case);
                self.trial.measure(&outcome, Scale::Seconds, began.elapsed().as_secs_f64());
            }
        }
        self.judge(&codes, self.stored(key) == value);
    }

    /// Lets the fleet run on the earlier value. It has run on a good one before.
    fn prepare(&mut self) {
        self.place.write("config/other", "1");
        insist(self.agent, &format!("PUT /v1/kv/{}/other", self.name), &json!(1));
        self.set_value(case::FIRST);
        self.fleet.start(self.case.event);
        let earlier = self.case.change.values()[0];
        if earlier != case::FIRST {
            self.set_value(earlier);
        }
        self.fleet.run_for(SOAK + seconds(2));
    }

    fn set_value(&mut self, value: fleet::Value) {
        self.place.write("config/app/value", value.number().to_string());
        insist(self.agent, &format!("PUT /v1/kv/{}/app/value", self.name), &json!(value.number()));
        self.fleet.set_value(value);
    }

    fn start_job(&self) -> Running {
        let instances =
            self.case.instances.map(|it| format!("-instances={it}")).unwrap_or_default();
        let (name, flag) = (self.name, self.case.kind.flag());
        let line = format!(
            "kv apply -prefix={name}/ {flag}={name} {instances} -soak={SOAK:?} -grace={GRACE:?} -timeout=20s config"
        );
        let mut command =
            self.agent.command_of(&self.trial.binary, &Vec::from_iter(line.split_whitespace()));
        self.place.start(command.current_dir(&self.place.dir))
    }

    /// Waits for the end of a job, and returns its exit code. One that takes too long has none.
    fn finish(&mut self, mut job: Running) -> Option<i32> {
        let began = Instant::now();
        while !job.has_ended() && began.elapsed() < JOB_MAX {
            self.fleet.run_for(TICK);
        }
        _ = job.child.kill();
        let code = job.wait();
        self.trial.log(&format!(
            "{} ({}): exit {code:?} after {:.1?}\n{}",
            self.case,
            self.name,
            began.elapsed(),
            job.log()
        ));
        code
    }

    fn stored(&self, key: &str) -> String {
        super::trial::read(self.agent, &format!("/v1/kv/{}/{key}?raw", self.name)).to_string()
    }

    fn judge(&self, codes: &[Option<i32>], is_stored: bool) {
        let count = |what, it| self.trial.count(&format!("{}: {what}", self.case), it);
        if self.case.should_pass() {
            count("fails", codes.iter().any(|it| *it != Some(0)));
        } else {
            count("passes", codes.contains(&Some(0)));
        }
        match self.case.change {
            Change::Bad(_) => count("the bad value stays", is_stored),
            Change::Correcting(_) => count("the bad value is restored", !is_stored),
            Change::Good | Change::Unread if self.case.should_pass() => {
                count("is undone", !is_stored);
            }
            Change::Good | Change::Unread => {}
        }
    }
}

const SOAK: Duration = seconds(8);
const GRACE: Duration = seconds(5);
const JOB_MAX: Duration = seconds(60);
const TICK: Duration = Duration::from_millis(200);
const START_INTERVAL: Duration = Duration::from_millis(600);
