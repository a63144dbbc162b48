//! Random numbers. All of them follow from the seed of a state machine, so that a simulation can repeat a
//! run.

use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng};

use crate::hash::fnv1a;
use crate::time::Duration;

/// A random number generator with a seed. Its numbers are not secret. The shell draws secrets and passes
/// them in with a request.
#[derive(Clone, Debug)]
pub struct Rng(Xoshiro256PlusPlus);

impl Rng {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Self {
        Self(Xoshiro256PlusPlus::seed_from_u64(seed))
    }

    /// Creates a generator for one purpose. Its draws do not change those of other generators from the same
    /// seed.
    pub fn stream(seed: u64, concern: &str) -> Self {
        // A simple combination is enough, because `seed_from_u64` mixes the bits.
        Self::new(seed ^ fnv1a(concern.as_bytes()))
    }

    /// Draws 64 random bits.
    pub fn draw(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Draws a number in `0..end`. `end` must not be zero.
    pub fn below(&mut self, end: u64) -> u64 {
        assert!(end != 0, "an empty range has no number to draw");
        // Lemire's multiplication. For the ranges in use, its bias is below 2^-32.
        ((u128::from(self.draw()) * u128::from(end)) >> 64) as u64
    }

    /// Returns `true` with a probability of `numerator / denominator`.
    pub fn chance(&mut self, numerator: u64, denominator: u64) -> bool {
        self.below(denominator) < numerator
    }

    /// Draws a duration in `0..max`, or returns zero if `max` is zero.
    pub fn up_to(&mut self, max: Duration) -> Duration {
        let nanos = u64::try_from(max.as_nanos()).unwrap_or(u64::MAX);
        if nanos == 0 { Duration::ZERO } else { Duration::from_nanos(self.below(nanos)) }
    }

    /// Draws a duration from `base` up to twice as much, as for the election timeouts of Raft (paper,
    /// section 5.2).
    pub fn jitter(&mut self, base: Duration) -> Duration {
        base + self.up_to(base)
    }

    /// The numbers in `0..len` in random order. Each is drawn when it is taken.
    pub fn permutation(mut self, len: usize) -> impl Iterator<Item = usize> {
        let mut rest = Vec::from_iter(0..len);
        (1..=len as u64).rev().map(move |left| rest.swap_remove(self.below(left) as usize))
    }

    /// Puts `items` into random order (Fisher and Yates).
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for end in (1..items.len()).rev() {
            items.swap(end, self.below(end as u64 + 1) as usize);
        }
    }
}

#[test]
fn the_seed_and_the_purpose_determine_the_numbers() {
    let first = |seed| Rng::new(seed).draw();
    assert_eq!(first(7), first(7));
    assert_ne!(first(7), first(8));
    assert_ne!(Rng::stream(7, "disk").draw(), Rng::stream(7, "network").draw());
}

#[test]
fn a_shuffle_keeps_all_items() {
    let mut items: Vec<_> = (0..100).collect();
    Rng::new(1).shuffle(&mut items);
    assert!(!items.is_sorted());
    items.sort_unstable();
    assert!(items.into_iter().eq(0..100));
}

#[test]
fn jitter_is_between_the_base_and_twice_the_base() {
    let mut rng = Rng::new(3);
    let base = Duration::from_millis(10);
    for _ in 0..1_000 {
        let drawn = rng.jitter(base);
        assert!(base <= drawn && drawn < base * 2);
    }
    assert_eq!(rng.up_to(Duration::ZERO), Duration::ZERO);
}
