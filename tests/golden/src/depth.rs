//! How many seeds the tests search. All searches grow in proportion to
//! `SIM_SEEDS`. The default suits an unoptimised build.

use std::env;

/// The value of `SIM_SEEDS` at which each search has its full depth, as in CI.
pub const FULL: u64 = 5_000;

const DEFAULT: u64 = 40;

/// The number of seeds for a search that has `full` at full depth. It is at least 1.
pub fn seeds(full: u64) -> u64 {
    let wanted = env::var("SIM_SEEDS").map_or(DEFAULT, |it| it.parse().expect("SIM_SEEDS"));
    (full * wanted).div_ceil(FULL).max(1)
}
