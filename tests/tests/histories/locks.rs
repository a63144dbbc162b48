//! Fifty clients contend for one lock while servers are killed, paused, cut off and given a slow disk.
//!
//! `TRIBUNE_LOCK_SECONDS` sets the duration. There is a fault every 20 seconds, or more often in a short run.

mod contender;
mod judge;

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use tribune_tests::agent::Agent;
use tribune_tests::datacenter::Mode;
use tribune_tests::in_both_modes;

use crate::nemesis::Plan;
use crate::setup::Setup;
use crate::{Clock, number, save};
use contender::Contender;

in_both_modes!(
    #[ignore = "needs root, ip and strace: use .ci/run processes"]
    a_lock_has_one_holder_and_is_passed_on_during_faults,
);

#[allow(clippy::print_stdout, reason = "the test prints its figures")]
fn a_lock_has_one_holder_and_is_passed_on_during_faults(mode: Mode) {
    let duration = Duration::from_secs(number("TRIBUNE_LOCK_SECONDS").unwrap_or(12));
    let seed = number("TRIBUNE_SEED").unwrap_or(1);
    let mut all = Setup::start(mode, true);
    let plan = Plan::periodic(seed, duration, FAULT_INTERVAL_MAX);
    let agents: Vec<_> = all.agents().map(Agent::caller).collect();
    let (clock, stop) = (Clock(Instant::now()), AtomicBool::new(false));
    let (mut turns, end) = thread::scope(|scope| {
        let contenders = (0..CONTENDERS).map(|id| Contender::new(id, seed, &agents, clock, &stop));
        let threads: Vec<_> = contenders.map(|it| scope.spawn(|| it.run())).collect();
        let faults = scope.spawn(|| plan.run(&mut all)).join();
        let end = clock.now();
        stop.store(true, Ordering::Relaxed);
        faults.unwrap();
        (threads.into_iter().flat_map(|it| it.join().unwrap()).collect::<Vec<_>>(), end)
    });
    turns.sort_by_key(|it| it.token);
    let violations = [judge::check(&turns, end), all.stopped_agents()].concat();
    println!("seed {seed}: {plan}\n{}", judge::figures(&turns));
    save(
        &format!("locks-{mode:?}-{seed}"),
        &all,
        turns.iter().map(|it| format!("{it:?}")),
        &violations,
    );
    assert!(violations.is_empty(), "{violations:#?}");
}

/// The time in which one client held the lock.
#[derive(Clone, Copy, Debug, Default)]
struct Turn {
    client: usize,
    token: u64,
    /// When the client sent the request that got the lock.
    asked: Duration,
    start: Duration,
    /// Before this time, no other client may get the lock. If the holder's session has ended, it includes the
    /// lock delay.
    end: Duration,
    /// Whether the client's session ended instead of releasing the lock.
    died: bool,
}

const CONTENDERS: usize = 50;

const FAULT_INTERVAL_MAX: Duration = Duration::from_secs(20);
