//! One server is recovered alone with `peers.json`, and then meets the other two. Clients use both sides.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tribune_tests::agent::Agent;
use tribune_tests::client::Client;

use super::trial::{Trial, insist};
use super::{Workload, in_parallel, seconds};
use crate::nemesis::{Fault, Target, end_faults, inject};
use crate::setup::{SERVERS, Setup};

pub(super) fn workloads() -> Vec<Workload> {
    let fates = [
        ("the others return", Others::Return),
        ("the others return and elect a leader", Others::ReturnApart),
        ("the others have run all along", Others::Run),
    ];
    let workload = |(name, others)| {
        Workload::new(format!("recoveries/{name}"), move |trial| {
            // All requests of one history share its fate, so it is one sample.
            let histories = if trial.confirms("").is_some() { 3 } else { 1 };
            (0..histories).for_each(|it| run(trial, it, others));
        })
    };
    fates.map(workload).into()
}

/// What the two other servers do.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Others {
    /// They are down during the recovery, and then start with their old data.
    Return,
    /// The same, but they reach the recovered server only after a while.
    ReturnApart,
    /// The recovery is needless: they only cannot reach that server.
    Run,
}

fn run(trial: &Trial, history: usize, others: Others) {
    let mut all = trial.start(1);
    insist(all.client(), "PUT /v1/kv/before", &json!(1));
    let lone = trial.rng(&format!("server {history}")).below(SERVERS as u64) as usize;
    let majority = [1, 2].map(|it| (lone + it) % SERVERS);
    thread::sleep(seconds(1));
    if others == Others::Run {
        all.network().isolate(lone);
    } else {
        inject(&mut all, &[(Fault::Kill, Target::Servers)]);
    }
    inject(&mut all, &[(Fault::Recover, Target::At(lone))]);
    insist(all.agent(lone), "PUT /v1/kv/recovered", &json!(1));
    if others != Others::Run {
        insist(all.client(), "PUT /v1/kv/followed", &json!(1));
    }
    if others == Others::ReturnApart {
        // The client agent must not tell them of the recovery either.
        for place in [lone, SERVERS] {
            majority.iter().for_each(|it| all.network().partition(place, *it));
        }
        all.at(&majority).for_each(Agent::spawn);
    }
    if others != Others::Return {
        // They may refuse, if they know that they could have been replaced.
        let began = Instant::now();
        while !accepts_write(all.agent(majority[0])) && began.elapsed() < seconds(15) {
            thread::sleep(Duration::from_millis(200));
        }
    }
    end_faults(&mut all);
    thread::sleep(seconds(10));
    judge(trial, &all, [lone, majority[0]], others);
}

/// Uses the recovered server, one of the others, and the client agent.
fn judge(trial: &Trial, all: &Setup, [lone, other]: [usize; 2], others: Others) {
    let agents = [all.agent(lone), all.agent(other), all.client()];
    let seen = in_parallel(agents, |it| (accepts_write(it), has_data(it), grants_lock(it)));
    trial.log(&format!(
        "(writes, has data, grants) at n{}, n{}, c1: {seen:?}",
        lone + 1,
        other + 1
    ));
    let [(lone_writes, lone_reads, _), (other_writes, other_reads, _), (client_writes, ..)] =
        seen[..]
    else {
        unreachable!()
    };
    trial.count("a lock has two holders", 1 < seen.iter().filter(|it| it.2).count());
    trial.count("no side accepts writes", !lone_writes && !other_writes);
    trial.count("the client agent accepts no writes", !client_writes);
    trial.count("the recovered server answers no reads", !lone_reads);
    trial.count("the other servers answer no reads", !other_reads);
    if others == Others::Run {
        trial.count("the majority accepts no writes", !other_writes);
    } else {
        trial.count("the recovered server accepts no writes", !lone_writes);
    }
}

fn accepts_write(agent: &Agent) -> bool {
    call(agent, "PUT", "/v1/kv/after", "").is_some()
}

fn has_data(agent: &Agent) -> bool {
    call(agent, "GET", "/v1/kv/before?stale", "").is_some()
}

fn grants_lock(agent: &Agent) -> bool {
    let Some(session) = call(agent, "PUT", "/v1/session/create", r#"{"NodeChecks":[]}"#) else {
        return false;
    };
    let path = format!("/v1/kv/lock?acquire={}", session["ID"].as_str().unwrap());
    call(agent, "PUT", &path, "") == Some(json!(true))
}

/// The response to a request that succeeds in time.
fn call(agent: &Agent, method: &str, path: &str, body: &str) -> Option<Value> {
    let response = Client::of(&agent.caller(), seconds(4)).call(method, path, body.as_bytes());
    response.ok().filter(|it| it.status == 200).map(|it| it.json())
}
