//! Client agents restart without servers, after a fault of their machine. They answer from their saved caches.

use std::thread;

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::client::Client;
use tribune_tests::disk::SmallDisk;
use tribune_tests::dns::{answer_count, question};

use super::trial::{Trial, insist};
use super::{Workload, in_parallel, seconds};
use crate::nemesis::{Fault, Target, inject};
use crate::setup::Setup;

pub(super) fn workloads() -> Vec<Workload> {
    vec![Workload::new("restarts", run)]
}

/// One client agent.
struct Machine {
    place: usize,
    name: String,
    is_full: bool,
    /// How many hours its clock is ahead at the first restart.
    clock: i64,
    /// The token of a program on it, which expires after an hour.
    token: Value,
    is_token_deleted: bool,
}

fn run(trial: &Trial) {
    let mut all = trial.start_with(2 * FAULTS.len(), |agent| {
        if !agent.arguments.iter().any(|it| it == "-server") {
            agent.disk = Some(SmallDisk::mount(agent.data(), 4 << 20));
        }
    });
    for name in services("early").chain(services("late")).chain(services("private")) {
        let row = json!({ "Node": "far", "Address": "10.0.0.1", "Service": { "Service": name } });
        insist(all.agent(0), "PUT /v1/catalog/register", &row);
    }
    let machines = machines(&all);
    in_parallel(&machines, |machine| {
        let agent = all.agent(machine.place);
        eventually("the names resolve", || services("early").all(|it| resolves(agent, &it)));
        eventually("the token reads", || services("private").all(|it| machine.reads(agent, &it)));
    });
    thread::sleep(SAVE_TIME);
    for machine in machines.iter().filter(|it| it.is_full) {
        inject(&mut all, &[(Fault::FullDisk, Target::At(machine.place))]);
    }
    in_parallel(all.client_places(), |place| {
        eventually("more names resolve", || {
            services("late").all(|it| resolves(all.agent(place), &it))
        });
    });
    thread::sleep(seconds(2));
    for machine in machines.iter().filter(|it| it.is_token_deleted) {
        let request =
            format!("DELETE /v1/acl/token/{}", machine.token["AccessorID"].as_str().unwrap());
        insist(all.agent(0), &request, &Value::Null);
    }
    thread::sleep(SAVE_TIME);
    inject(&mut all, &[(Fault::Kill, Target::Servers)]);
    for (when, hours) in RESTARTS {
        for machine in &machines {
            let fault = Fault::WrongClock(hours.unwrap_or(machine.clock));
            inject(&mut all, &[(fault, Target::At(machine.place))]);
        }
        in_parallel(&machines, |it| it.judge(trial, all.agent(it.place), when, hours.unwrap_or(0)));
        thread::sleep(seconds(2));
    }
}

fn machines(all: &Setup) -> Vec<Machine> {
    let kinds = FAULTS.iter().flat_map(|it| [(it, false), (it, true)]);
    let machine = |(place, (&(name, is_full, clock), is_token_deleted))| {
        let row =
            json!({ "Policies": [{ "Name": "builtin/global-read-only" }], "ExpirationTTL": "1h" });
        let token = insist(all.agent(0), "PUT /v1/acl/token", &row);
        let name = format!("{name}{}", if is_token_deleted { ", a token deleted" } else { "" });
        Machine { place, name, is_full, clock, token, is_token_deleted }
    };
    all.client_places().zip(kinds).map(machine).collect()
}

impl Machine {
    /// `age` is the number of hours since the servers have answered.
    fn judge(&self, trial: &Trial, agent: &Agent, when: &str, age: i64) {
        let count = |what, it| trial.count(&format!("{}; {when}: {what}", self.name), it);
        in_parallel(services("early").zip(services("private")), |(public, private)| {
            if age < AGE_MAX_HOURS {
                count("names that do not resolve", !resolves(agent, &public));
            } else {
                count("outdated names that resolve", resolves(agent, &public));
            }
            if self.is_token_deleted || 0 < age {
                count("answers for an invalid token", self.reads(agent, &private));
            } else {
                count("reads of a valid token that fail", !self.reads(agent, &private));
            }
        });
    }

    fn reads(&self, agent: &Agent, service: &str) -> bool {
        let caller = agent.caller().with_token(self.token["SecretID"].as_str().unwrap());
        let path = format!("/v1/health/service/{service}?stale");
        let response = Client::of(&caller, seconds(3)).call("GET", &path, b"");
        response.is_ok_and(|it| it.text().contains("10.0.0.1"))
    }
}

fn services(kind: &str) -> impl Iterator<Item = String> {
    (0..4).map(move |it| format!("{kind}-{it}"))
}

fn resolves(agent: &Agent, service: &str) -> bool {
    0 < answer_count(&agent.dns(&question(&format!("{service}.service.consul"))))
}

/// Whether the disk is full, and how many hours the clock is ahead.
const FAULTS: [(&str, bool, i64); 4] = [
    ("no fault", false, 0),
    ("full disk", true, 0),
    ("clock 2 days behind", false, -48),
    ("clock 4 days behind", false, -96),
];

/// The hours that have passed at each restart. The first one has the clock of the machine's fault.
const RESTARTS: [(&str, Option<i64>); 4] = [
    ("restart 1", None),
    ("restart 2, right clock", Some(0)),
    ("restart 3, after 2 hours", Some(2)),
    ("restart 4, after 5 days", Some(120)),
];

/// The default of `cache.max_age`.
const AGE_MAX_HOURS: i64 = 72;

/// An agent saves each change within this time.
const SAVE_TIME: std::time::Duration = seconds(7);
