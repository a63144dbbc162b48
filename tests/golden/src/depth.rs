//! How many seeds the tests search. All searches grow in proportion to
//! `SIM_SEEDS`. The default suits an unoptimised build.

use std::env;

/// The value of `SIM_SEEDS` at which each search has its full depth, as in `.ci/run full`.
pub const FULL: u64 = 5_000;

const DEFAULT: u64 = 40;

/// The number of seeds for a search that has `full` at full depth. It is at least 1.
pub fn seeds(full: u64) -> u64 {
    (full * wanted()).div_ceil(FULL).max(1)
}

/// Whether the searches go no deeper than in a plain `cargo test`.
pub fn is_shallow() -> bool {
    wanted() <= DEFAULT
}

pub(crate) fn is_full() -> bool {
    FULL <= wanted()
}

fn wanted() -> u64 {
    env::var("SIM_SEEDS").map_or(DEFAULT, |it| it.parse().expect("SIM_SEEDS"))
}
