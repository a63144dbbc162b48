//! Each client agent has a session. It should outlast a cut, and end soon after its machine.

use std::collections::BTreeMap;
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use tribune_tests::agent::eventually;

use super::outcome::Scale;
use super::trial::{Trial, create, read};
use super::{Workload, seconds};
use crate::nemesis::{Fault, Target, end_faults, inject};
use crate::setup::{Setup, name};

pub(super) fn workloads() -> Vec<Workload> {
    vec![
        Workload::new("sessions/short cuts of all", |it| cut(it, CLIENTS, 5..12, 4)),
        Workload::new("sessions/long cuts of all", |it| cut(it, CLIENTS, 12..20, 3)),
        Workload::new("sessions/short cuts of some", |it| cut(it, 2, 5..12, 4)),
        Workload::new("sessions/dead machines", |it| power_off(it, &[])),
        Workload::new("sessions/dead machines among separated ones", |it| {
            power_off(it, &[(Fault::Separate, Target::Clients)]);
        }),
    ]
}

/// Cuts `count` client agents off from the servers in each round, for a time within these seconds.
fn cut(trial: &Trial, count: usize, lengths: Range<u64>, rounds: u32) {
    let (mut all, mut rng) = (trial.start(CLIENTS), trial.rng("cuts"));
    // Each round has its own part of the range, so that each seed covers all of it.
    let step = seconds(lengths.end - lengths.start) / rounds;
    for round in 0..rounds {
        let sessions = create_sessions(&all);
        let mut places = Vec::from_iter(all.client_places());
        rng.shuffle(&mut places);
        places.truncate(count);
        let faults = match count {
            CLIENTS => vec![(Fault::Isolate, Target::Clients)],
            _ => places.iter().map(|it| (Fault::Isolate, Target::At(*it))).collect(),
        };
        inject(&mut all, &faults);
        thread::sleep(seconds(lengths.start) + step * round + rng.up_to(step));
        end_faults(&mut all);
        // A suspicion can still end a session after the cut.
        thread::sleep(seconds(5));
        let live = live_sessions(&all);
        for (place, id) in &sessions {
            let agents = if places.contains(place) { "were cut off" } else { "were not cut off" };
            trial.count(&format!("ended sessions of agents that {agents}"), !live.contains(id));
        }
    }
}

/// Switches off two machines in each round, beside other faults.
fn power_off(trial: &Trial, others: &[(Fault, Target)]) {
    let (mut all, mut rng) = (trial.start(5), trial.rng("machines"));
    for _ in 0..3 {
        let mut places = Vec::from_iter(all.client_places());
        rng.shuffle(&mut places);
        let (dead, alive) = places.split_at(2);
        let sessions = create_sessions(&all);
        inject(&mut all, others);
        inject(&mut all, &Vec::from_iter(dead.iter().map(|it| (Fault::PowerOff, Target::At(*it)))));
        let (began, mut left) = (Instant::now(), dead.to_vec());
        while !left.is_empty() {
            thread::sleep(Duration::from_millis(200));
            let (live, time) = (live_sessions(&all), began.elapsed());
            for _ in left.extract_if(.., |it| !live.contains(&sessions[it]) || DEATH_MAX < time) {
                let outcome = "time until the session of a dead machine ends";
                trial.measure(outcome, Scale::Seconds, time.as_secs_f64());
            }
        }
        let live = live_sessions(&all);
        for place in alive {
            trial.count("ended sessions of running machines", !live.contains(&sessions[place]));
        }
        end_faults(&mut all);
        all.wait_until_ready();
    }
}

/// Waits until all nodes are healthy. Returns a new session for the place of each client agent.
fn create_sessions(all: &Setup) -> BTreeMap<usize, String> {
    eventually("all nodes are healthy", || {
        let passing = read(all.agent(0), "/v1/health/state/passing?filter=CheckID==serfHealth");
        passing.as_array().unwrap().len() == all.agents().count()
    });
    // The news of the last round has to reach all agents.
    thread::sleep(seconds(2));
    let session =
        |it| create(all.agent(0), "/v1/session/create", &json!({ "Node": name(it) }), "ID");
    all.client_places().map(|it| (it, session(it))).collect()
}

fn live_sessions(all: &Setup) -> Vec<String> {
    let list = read(all.agent(0), "/v1/session/list");
    list.as_array().unwrap().iter().map(|it| it["ID"].as_str().unwrap().to_owned()).collect()
}

const CLIENTS: usize = 8;

/// A session that lasts longer counts with this time.
const DEATH_MAX: Duration = seconds(45);
