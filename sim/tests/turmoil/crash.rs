//! A server that crashes repeatedly.

use std::panic::{self, AssertUnwindSafe};

use tribune_sim::turmoil::disk::Disk;
use tribune_sim::turmoil::scenario;

use super::{assert_repeats, for_each_seed};

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn acknowledged_writes_survive_repeated_crashes() {
    for_each_seed(20, |seed| {
        scenario::crash_restart(seed);
    });
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn equal_seeds_give_equal_runs() {
    for_each_seed(3, |seed| assert_repeats(|| scenario::crash_restart(seed)));
}

/// Such a disk has the same effect as the planted bug W05.
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn the_oracle_detects_a_disk_that_confirms_writes_before_they_are_durable() {
    let detected = (0..20).any(|seed| {
        let disk = Disk::new(seed);
        disk.confirm_early();
        let run = AssertUnwindSafe(|| scenario::crash_restart_on(seed, disk));
        panic::catch_unwind(run).is_err()
    });
    assert!(detected, "twenty runs on such a disk without a violation");
}
