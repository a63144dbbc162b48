//! Histories in which each server has a loop device, which loses power, fails flushes, and loses files.
//!
//! `TRIBUNE_FAULTS` sets the number of faults of each test.
//!
//! After a power cut, a server starts from a copy of its device, which lacks the page cache. A flush fails because the
//! device has no space for the unused blocks of the log. Two tests let `strace` skip flushes, and fail unless a history
//! shows that. The one for snapshots needs ext4 without a journal, because the journal makes a rename durable with the
//! next flush of any directory.

mod files;
mod nemesis;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{env, fs, thread};

use tribune_tests::agent::{Agent, Caller};
use tribune_tests::client::Client;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::in_both_modes;
use tribune_tests::loop_disk::LoopDisk;

use crate::setup::{self, SERVERS, Setup};
use crate::{dir_of, number, run};
use files::{LOG, SNAPSHOTS, STATUS, WITNESS};
use nemesis::{Fault, Nemesis};

in_both_modes!(
    #[ignore = "needs root and loop devices: use .ci/run processes"]
    power_cuts_and_failed_flushes_are_no_damage,
    #[ignore = "needs root and loop devices: use .ci/run processes"]
    an_installed_snapshot_survives_a_power_cut,
    #[ignore = "needs root and loop devices: use .ci/run processes"]
    a_cluster_repairs_its_files,
    #[ignore = "needs TRIBUNE_OLD_BINARY: use tests/check-release disks"]
    a_mix_of_releases_repairs_its_files,
);

fn power_cuts_and_failed_flushes_are_no_damage(mode: Mode) {
    let faults = [Fault::CutOne, Fault::CutAll, Fault::FailFlush];
    check_histories(&format!("power-{mode:?}"), &faults, 3, |_| start(mode, true, |_, _| {}));
}

/// A journal makes a rename durable with the next flush of any directory, and so hides a missing flush.
fn an_installed_snapshot_survives_a_power_cut(mode: Mode) {
    let name = format!("installed-{mode:?}");
    check_histories(&name, &[Fault::CutAfterSnapshot], 1, |_| start(mode, false, |_, _| {}));
}

fn a_cluster_repairs_its_files(mode: Mode) {
    check_histories(&format!("files-{mode:?}"), &FAULTS, 3, |_| start(mode, true, |_, _| {}));
}

/// One or two servers run the last release.
fn a_mix_of_releases_repairs_its_files(mode: Mode) {
    check_histories(&format!("releases-{mode:?}"), &FAULTS, 2 * FAULTS.len(), |seed| {
        let old = env::var_os("TRIBUNE_OLD_BINARY").expect("TRIBUNE_OLD_BINARY is set");
        start(mode, true, move |place, server| {
            if place <= seed as usize % 2 {
                server.binary = (&old).into();
            }
        })
    });
}

#[test]
#[ignore = "needs root, loop devices and strace: use .ci/run processes"]
fn a_binary_that_does_not_flush_its_log_fails() {
    expect_loss("unflushed-log", Fault::CutAll, || {
        start(Mode::Open, true, |_, it| skip_flushes(it, "--inject=fdatasync:retval=0"))
    });
}

#[test]
#[ignore = "needs root, loop devices and strace: use .ci/run processes"]
fn a_binary_that_does_not_flush_the_directory_of_snapshots_fails() {
    expect_loss("unflushed-snapshot", Fault::CutAfterSnapshot, || {
        start(Mode::Open, false, |_, server| {
            let dir = server.data().join("raft/snapshots");
            skip_flushes(server, &format!("--inject=fsync:retval=0 -P '{}'", dir.display()));
        })
    });
}

/// Runs histories with one fault until one shows a loss. The kernel can write in time without a flush.
fn expect_loss(name: &str, fault: Fault, start: impl Fn() -> Setup) {
    let losses = ["not linearizable", "finds damage", "[ERROR] agent: data_dir"];
    let mut all = Vec::new();
    for seed in 1..=5 {
        let name = format!("{name}-{seed}");
        let violations = run(&name, seed, start(), &[fault]).join("\n");
        if losses.iter().any(|it| violations.contains(it)) {
            return fs::remove_dir_all(dir_of(&name)).unwrap();
        }
        all.push(violations);
    }
    panic!("no history shows a loss: {all:#?}");
}

/// Lets `strace` answer some flushes of a server in place of the kernel.
fn skip_flushes(server: &mut Agent, options: &str) {
    server.use_strace(&format!("--trace=fsync,fdatasync {options}"));
}

/// Runs histories until `count` faults have occurred, which are the `kinds` in turn. `start` gets the seed of each.
fn check_histories(name: &str, kinds: &[Fault], count: usize, start: impl Fn(u64) -> Setup) {
    let count = number("TRIBUNE_FAULTS").map_or(count, |it| it as usize);
    let faults: Vec<_> = kinds.iter().copied().cycle().take(count).collect();
    let mut failed = Vec::new();
    for (seed, faults) in (number("TRIBUNE_SEED").unwrap_or(1)..).zip(faults.chunks(FAULTS.len())) {
        let violations = run(&format!("{name}-{seed}"), seed, start(seed), faults);
        if !violations.is_empty() {
            failed.push((seed, violations));
        }
    }
    assert!(failed.is_empty(), "{failed:#?}");
}

/// Starts a datacenter whose servers often begin a segment, save a snapshot and discard their log. `configure` gets
/// each server with its place.
fn start(
    mode: Mode,
    has_journal: bool,
    configure: impl Fn(usize, &mut Agent) + Send + Sync + 'static,
) -> Setup {
    Setup::without_network(Datacenter::start_with(mode, move |agent| {
        let is_at = |it: &usize| agent.arguments.contains(&format!("-node={}", setup::name(*it)));
        let Some(place) = (0..SERVERS).find(is_at) else { return };
        agent.loop_disk = Some(LoopDisk::create(agent.data(), has_journal));
        agent.arguments.extend(SETTINGS.map(|it| format!("-hcl={it}")));
        configure(place, agent);
    }))
}

fn run(name: &str, seed: u64, all: Setup, faults: &[Fault]) -> Vec<String> {
    let (agent, stopped) = (all.client().caller(), AtomicBool::new(false));
    run::run(name, seed, all, |all| {
        thread::scope(|scope| {
            scope.spawn(|| write_large_values(&agent, &stopped));
            let injected = scope.spawn(|| Nemesis::new(name, seed, all).run(faults)).join();
            stopped.store(true, Ordering::SeqCst);
            injected.unwrap_or_else(|it| std::panic::resume_unwind(it));
        });
    })
}

/// Fills a segment in about two seconds, with flushes of several pages.
fn write_large_values(agent: &Caller, stopped: &AtomicBool) {
    let mut client = Client::of(agent, Duration::from_secs(1));
    while !stopped.load(Ordering::SeqCst) {
        _ = client.call("PUT", "/v1/kv/large", &[b'x'; 24 << 10]);
        thread::sleep(Duration::from_millis(40));
    }
}

const SETTINGS: [&str; 4] = [
    "raft_logstore { wal { segment_size_mb = 1 } }",
    "raft_snapshot_threshold = 100",
    r#"raft_snapshot_interval = "1s""#,
    "raft_trailing_logs = 50",
];

/// All kinds of faults. A short run has only the first ones.
const FAULTS: [Fault; 12] = [
    Fault::Revert(LOG),
    Fault::Lose(SNAPSHOTS),
    Fault::Lose(LOG),
    Fault::Revert(STATUS),
    Fault::Revert(SNAPSHOTS),
    Fault::Lose(STATUS),
    Fault::Revert(WITNESS),
    Fault::Lose(WITNESS),
    Fault::CutOne,
    Fault::CutAll,
    Fault::FailFlush,
    Fault::CutAfterSnapshot,
];
