//! A random order of instances in which each place follows their weights.
//!
//! Each instance arrives after a random time, with its weight as the rate. The earliest of several such times belongs to
//! each with a probability in proportion to its weight (Efraimidis and Spirakis, 2006). A class of equal instances needs
//! only the time of its next arrival.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use tribune_base::rng::Rng;
use tribune_state::Reader;

use super::Placement;

/// What the order of an answer follows.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Order {
    /// The shares, for clients that take the first instance.
    ByShare,
    /// Only the zones, for clients that get the weights too.
    ByZone,
}

impl Order {
    /// Whether each order of a service's instances is equally likely, unless zones apply.
    pub(crate) fn is_uniform(self, rows: Reader<'_>, service: &str) -> bool {
        self == Self::ByZone || rows.has_equal_weights(service)
    }

    pub(super) fn rate(self, placement: Placement) -> f64 {
        match self {
            Self::ByShare => placement.share.into(),
            Self::ByZone => placement.zone_factor,
        }
    }
}

/// Puts a list into a random order.
pub(crate) fn shuffle<T>(
    mut all: Vec<(T, Placement)>,
    order: Order,
    seed: u64,
) -> Vec<(T, Placement)> {
    if all.iter().all(|it| order.rate(it.1) == order.rate(all[0].1)) {
        Rng::new(seed).shuffle(&mut all);
        return all;
    }
    let drawn = in_weighted_order(all.iter().map(|it| (1, order.rate(it.1))), seed);
    let mut all: Vec<_> = all.into_iter().map(Some).collect();
    drawn.filter_map(|(position, _)| all[position].take()).collect()
}

/// Takes the size of each class, and the weight of one of its instances. Returns the number of each instance's class, and
/// its number in that class.
pub(super) fn in_weighted_order(
    classes: impl Iterator<Item = (usize, f64)>,
    seed: u64,
) -> Box<dyn Iterator<Item = (usize, usize)>> {
    let (mut rng, mut pools, mut arrivals) = (Rng::new(seed), Vec::new(), BinaryHeap::new());
    for (size, weight) in classes {
        let numbers = Rng::new(rng.draw()).permutation(size);
        let pool = Pool { weight: weight.max(WEIGHT_MIN), numbers, left: size };
        arrivals.push(Reverse((pool.next_arrival(0, &mut rng), pools.len())));
        pools.push(pool);
    }
    Box::new(std::iter::from_fn(move || {
        let Reverse((time, position)) = arrivals.pop()?;
        let pool = &mut pools[position];
        pool.left -= 1;
        if pool.left != 0 {
            arrivals.push(Reverse((pool.next_arrival(time, &mut rng), position)));
        }
        Some((position, pool.numbers.next()?))
    }))
}

/// The instances of a class that have not arrived yet.
struct Pool<I> {
    weight: f64,
    /// Their numbers in the class, in random order.
    numbers: I,
    left: usize,
}

impl<I> Pool<I> {
    /// Times are the bits of positive numbers, which have the same order as these.
    fn next_arrival(&self, now: u64, rng: &mut Rng) -> u64 {
        const STEPS: u64 = 1 << 52;
        let uniform = (rng.below(STEPS) as f64 + 0.5) / STEPS as f64;
        (f64::from_bits(now) - uniform.ln() / (self.weight * self.left as f64)).to_bits()
    }
}

/// Instances without a weight come after all others.
const WEIGHT_MIN: f64 = 1e-30;
