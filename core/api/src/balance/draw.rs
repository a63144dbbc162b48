//! A random order of instances in which each place follows their weights.
//!
//! Each instance arrives after a random time, with its weight as the rate. The earliest of several such times belongs to
//! each with a probability in proportion to its weight (Efraimidis and Spirakis, 2006). A class of equal instances needs
//! only the time of its next arrival.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use tribune_base::rng::Rng;
use tribune_state::Reader;

use super::Placement;

/// What the order of an answer follows.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Order {
    /// The shares, for clients that take the first instance.
    ByShare,
    /// Only the zones, for clients that get the weights too. See [`in_order_of_zones`].
    ByZone,
}

impl Order {
    /// Whether each order of a service's instances is equally likely, unless zones apply.
    pub(crate) fn is_uniform(self, rows: Reader<'_>, service: &str) -> bool {
        self == Self::ByZone || rows.has_equal_weights(service)
    }

    /// How often an instance comes first among those of its zone.
    pub(super) fn rate(self, placement: Placement) -> f64 {
        match self {
            Self::ByShare => placement.share.into(),
            Self::ByZone => 1.0,
        }
    }
}

/// Puts a list into a random order, without zones.
pub(crate) fn shuffle<T>(
    mut all: Vec<(T, Placement)>,
    order: Order,
    seed: u64,
) -> Vec<(T, Placement)> {
    if all.iter().all(|it| order.rate(it.1) == order.rate(all[0].1)) {
        Rng::new(seed).shuffle(&mut all);
        return all;
    }
    let drawn = in_weighted_order(all.iter().map(|it| (1, order.rate(it.1))), seed, |_| None);
    let mut all: Vec<_> = all.into_iter().map(Some).collect();
    drawn.filter_map(|(position, _)| all[position].take()).collect()
}

/// The number of an instance's class, and its number in that class.
pub(super) type Member = (usize, usize);

/// Takes the size of each class, and the weight of one of its instances. `lower_weight` can give an instance a lower one,
/// and is asked only about those that would come next.
pub(super) fn in_weighted_order<'a>(
    classes: impl Iterator<Item = (usize, f64)>,
    seed: u64,
    lower_weight: impl Fn(Member) -> Option<f64> + 'a,
) -> Box<dyn Iterator<Item = Member> + 'a> {
    let (mut rng, mut pools, mut arrivals) = (Rng::new(seed), Vec::new(), BinaryHeap::new());
    for (size, weight) in classes {
        let numbers = Rng::new(rng.draw()).permutation(size);
        let pool = Pool { weight: weight.max(WEIGHT_MIN), numbers, left: size };
        arrivals.push(Reverse((next_arrival(0, pool.rate(), &mut rng), pools.len(), None)));
        pools.push(pool);
    }
    Box::new(std::iter::from_fn(move || {
        loop {
            let Reverse((time, class, postponed)) = arrivals.pop()?;
            if let Some(number) = postponed {
                return Some((class, number));
            }
            let pool = &mut pools[class];
            pool.left -= 1;
            if pool.left != 0 {
                arrivals.push(Reverse((next_arrival(time, pool.rate(), &mut rng), class, None)));
            }
            let number = pool.numbers.next()?;
            // The waiting time has no memory, so an instance that came too early waits again, at its own rate.
            match lower_weight((class, number)).map(|it| it.max(WEIGHT_MIN)) {
                Some(weight) if weight < pool.weight * uniform(&mut rng) => {
                    arrivals.push(Reverse((
                        next_arrival(time, weight, &mut rng),
                        class,
                        Some(number),
                    )));
                }
                Some(_) | None => return Some((class, number)),
            }
        }
    }))
}

/// An order for records that carry their shares as weights. Takes the size of each class, and the placement of its instances.
///
/// An answer may be cut after any record. On average, a client that chooses by weight among the rest still gives each zone
/// its share.
pub(super) fn in_order_of_zones(
    classes: &[(usize, Placement)],
    seed: u64,
) -> Box<dyn Iterator<Item = Member>> {
    let (mut rng, mut by_factor) = (Rng::new(seed), BTreeMap::<_, Vec<_>>::new());
    for (class, &(size, placement)) in classes.iter().enumerate() {
        let weight = f64::from(placement.share).max(WEIGHT_MIN);
        by_factor.entry(placement.zone_factor.to_bits()).or_default().push((class, size, weight));
    }
    let mut all: Option<Records> = None;
    for classes in by_factor.into_values() {
        let total = classes.iter().map(|it| it.1 as f64 * it.2).sum();
        let drawn = in_weighted_order(classes.iter().map(|it| (it.1, 1.0)), rng.draw(), |_| None);
        let list = Box::new(drawn.map(move |(n, number)| ((classes[n].0, number), classes[n].2)));
        let zone = Records { list, total };
        all = Some(match all {
            Some(others) => zone.merged(others, uniform(&mut rng)),
            None => zone,
        });
    }
    Box::new(all.into_iter().flat_map(|it| it.list).map(|it| it.0))
}

/// Instances with their weights, and the sum of these.
struct Records {
    list: Box<dyn Iterator<Item = (Member, f64)>>,
    total: f64,
}

impl Records {
    /// One more record of either list leaves this one with too much of the weight so far, or too little. `random`, which
    /// is between 0 and 1, chooses so that the mean is right. One number for all steps keeps errors from adding up.
    fn merged(self, other: Self, random: f64) -> Self {
        let total = self.total + other.total;
        let share = self.total / total;
        let (mut lists, mut sums) = ([self.list.peekable(), other.list.peekable()], [0.0; 2]);
        let list = std::iter::from_fn(move || {
            let is_other = match lists.each_mut().map(|it| it.peek().map(|it| it.1)) {
                [Some(own), Some(other)] => {
                    let high = (sums[0] + own) / (sums[0] + sums[1] + own);
                    let low = sums[0] / (sums[0] + sums[1] + other);
                    share < low + random * (high - low)
                }
                [own, _] => own.is_none(),
            };
            let next = lists[usize::from(is_other)].next()?;
            sums[usize::from(is_other)] += next.1;
            Some(next)
        });
        Self { list: Box::new(list), total }
    }
}

/// The instances of a class that have not arrived yet.
struct Pool<I> {
    weight: f64,
    /// Their numbers in the class, in random order.
    numbers: I,
    left: usize,
}

impl<I> Pool<I> {
    fn rate(&self) -> f64 {
        self.weight * self.left as f64
    }
}

/// Times are the bits of positive numbers, which have the same order as these.
fn next_arrival(now: u64, rate: f64, rng: &mut Rng) -> u64 {
    (f64::from_bits(now) - uniform(rng).ln() / rate).to_bits()
}

/// A number above 0 and below 1.
fn uniform(rng: &mut Rng) -> f64 {
    const STEPS: u64 = 1 << 52;
    (rng.below(STEPS) as f64 + 0.5) / STEPS as f64
}

/// Instances without a weight come after all others.
const WEIGHT_MIN: f64 = 1e-30;
