//! A random order of instances in which each place follows their weights.
//!
//! Each instance arrives after a random time, with its weight as the rate. The earliest of several such times belongs to
//! each with a probability in proportion to its weight (Efraimidis and Spirakis, 2006). A class of equal instances needs
//! only the time of its next arrival.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use tribune_base::rng::Rng;
use tribune_state::catalog::InstanceClass;
use tribune_state::{Instance, Reader, Status};

/// All instances of a service, in an order that follows their own weights.
pub(crate) fn by_weight<'a>(
    rows: Reader<'a>,
    service: &str,
    seed: u64,
) -> impl Iterator<Item = (Instance<'a>, Status)> + use<'a> {
    let weighted = |class: InstanceClass<'a>| {
        let (instance, status) = class.sample();
        (class, f64::from(super::weight(instance.service, status)))
    };
    in_weighted_order(rows.classes(service).into_iter().map(weighted).collect(), seed)
}

/// Each class comes with the weight of one of its instances. Only the instances that are taken are read.
pub(crate) fn in_weighted_order(
    classes: Vec<(InstanceClass<'_>, f64)>,
    seed: u64,
) -> impl Iterator<Item = (Instance<'_>, Status)> {
    let mut rng = Rng::new(seed);
    let mut pools = Vec::with_capacity(classes.len());
    let mut arrivals = BinaryHeap::with_capacity(classes.len());
    for (class, weight) in classes {
        let numbers = Rng::new(rng.draw()).permutation(class.size());
        let pool = Pool { class, weight: weight.max(WEIGHT_MIN), numbers, left: class.size() };
        arrivals.push(Reverse((pool.next_arrival(0, &mut rng), pools.len())));
        pools.push(pool);
    }
    let next = move || {
        let Reverse((time, position)) = arrivals.pop()?;
        let pool = &mut pools[position];
        pool.left -= 1;
        if pool.left != 0 {
            arrivals.push(Reverse((pool.next_arrival(time, &mut rng), position)));
        }
        Some(pool.class.get(pool.numbers.next()?))
    };
    std::iter::from_fn(next).flatten()
}

/// The instances of a class that have not arrived yet.
struct Pool<'a, I> {
    class: InstanceClass<'a>,
    weight: f64,
    /// Their numbers in the class, in random order.
    numbers: I,
    left: usize,
}

impl<I> Pool<'_, I> {
    /// Times are the bits of positive numbers, which have the same order as these.
    fn next_arrival(&self, now: u64, rng: &mut Rng) -> u64 {
        const STEPS: u64 = 1 << 52;
        let uniform = (rng.below(STEPS) as f64 + 0.5) / STEPS as f64;
        (f64::from_bits(now) - uniform.ln() / (self.weight * self.left as f64)).to_bits()
    }
}

/// Instances without a weight come after all others.
const WEIGHT_MIN: f64 = 1e-30;
