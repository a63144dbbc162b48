//! Runs one history: its clients and streams, its faults, and its judges.

use std::any::Any;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use tribune_tests::agent::Agent;

use crate::clients::{self, History, Workload, write_at_all};
use crate::setup::Setup;
use crate::streams::{self, END};
use crate::{LIVENESS_MAX, dir_of, judge, save};

/// Runs a history while `inject` runs, and returns its violations. A panic of `inject` is one of them.
#[allow(clippy::print_stdout, reason = "the test prints the results of each history")]
pub(crate) fn run(
    name: &str,
    seed: u64,
    mut all: Setup,
    inject: impl FnOnce(&mut Setup) + Send,
) -> Vec<String> {
    let (history, mut violations) = record(seed, &mut all, inject);
    violations.extend(all.stopped_agents());
    violations.extend(judge::check(&history, &dir_of(name)));
    println!(
        "{name}: {}, longest pause {:?}: {}",
        judge::figures(&history),
        judge::longest_pause(&history),
        if violations.is_empty() { "linearizable".to_owned() } else { format!("{violations:#?}") },
    );
    if violations.is_empty() {
        judge::assert_rejects_falsified(&history, &dir_of(name));
        fs::remove_dir_all(dir_of(name)).unwrap();
    } else {
        save(name, &all, history.refusals.into_iter(), &violations);
    }
    violations
}

/// Returns the history, and what has not gone on in time.
fn record(
    seed: u64,
    all: &mut Setup,
    inject: impl FnOnce(&mut Setup) + Send,
) -> (History, Vec<String>) {
    let agents: Vec<_> = all.agents().map(Agent::caller).collect();
    let workload = &Workload::new(seed, CLIENTS, &agents[0]);
    let gives_up = &AtomicBool::new(false);
    thread::scope(|scope| {
        let follow = |agent| scope.spawn(move || streams::follow(agent, workload, gives_up));
        let streams: Vec<_> = agents.iter().map(follow).collect();
        let run = |(id, agent)| scope.spawn(move || clients::run(id, agent, workload));
        let clients: Vec<_> = (0..CLIENTS).zip(agents.iter().cycle()).map(run).collect();
        // This thread must not panic before the streams have ended.
        let injected = scope.spawn(|| inject(all)).join();
        let recovered =
            injected.map_err(|it| message(&*it)).and_then(|()| write_at_all(&agents, "settled"));
        workload.stop();
        let clients: Vec<_> = clients.into_iter().map(|it| it.join()).collect();
        let ended = recovered.and_then(|()| {
            let deadline = Instant::now() + LIVENESS_MAX;
            // A stream that has to begin again does not report the earlier writes.
            while !streams.iter().all(|it| it.is_finished()) {
                write_at_all(&agents, END)?;
                if deadline < Instant::now() {
                    return Err("a stream does not report the last write".to_owned());
                }
                thread::sleep(Duration::from_millis(20));
            }
            Ok(())
        });
        gives_up.store(true, Ordering::SeqCst);

        let mut history = History::default();
        clients.into_iter().for_each(|it| history.append(it.unwrap()));
        history.streams.extend(streams.into_iter().map(|it| it.join().unwrap()));
        if ended.is_ok() {
            workload.read_all_folders(&agents, &mut history);
        }
        (history, Vec::from_iter(ended.err()))
    })
}

/// The text of a panic.
fn message(panic: &(dyn Any + Send)) -> String {
    let fixed = panic.downcast_ref::<&str>().copied().unwrap_or_default();
    panic.downcast_ref::<String>().map_or(fixed, String::as_str).to_owned()
}

/// The number of clients, three per agent.
const CLIENTS: u32 = 12;
