//! How many of a caller's calls stay in its zone.
//!
//! No agent knows where the other callers are. So each assumes that all zones of the service, and its own, make equally
//! many calls. A zone keeps its calls until its instances would get more than [`OVERLOAD_MAX`] times the mean load. The rest
//! goes to the zones with spare capacity, first to those in the same region. Without any agreement between the callers, no
//! instance then gets more than that factor.
//!
//! For example, one of three zones with 100 instances each keeps all its calls with 63 healthy instances, and 47 % with
//! 25.

use std::collections::BTreeMap;

use tribune_state::Locality;

/// The zones of a service, as one caller sees them.
#[derive(Debug)]
pub struct Zones<'a> {
    caller: &'a Locality,
    /// The sum of the weights of each zone's usable instances.
    weights: BTreeMap<Key<'a>, f64>,
}

/// A region and a zone. Both are empty for the instances without a locality, which have no callers beside them.
type Key<'a> = (&'a str, &'a str);

/// The part of a caller's calls that the instances in each zone get.
#[derive(Debug)]
pub struct ZoneShares<'a> {
    caller: Key<'a>,
    /// The share of a zone, divided by its weight.
    per_weight: BTreeMap<Key<'a>, f64>,
}

/// The calls of a zone that it cannot take, and the further ones that it could take. At most one is not zero.
#[derive(Clone, Copy, Debug, Default)]
struct SpareCapacity {
    excess: f64,
    spare: f64,
}

impl<'a> Zones<'a> {
    /// Begins without instances.
    pub const fn new(caller: &'a Locality) -> Self {
        Self { caller, weights: BTreeMap::new() }
    }

    /// Adds instances with this sum of weights. Add those that clients do not get with zero, because their zone still
    /// has callers.
    pub fn add(&mut self, locality: &'a Locality, weight: f64) {
        *self.weights.entry((&locality.region, &locality.zone)).or_default() += weight;
    }

    /// `None`: no instance has a weight.
    pub fn shares(self) -> Option<ZoneShares<'a>> {
        let caller = self.caller_key();
        let mut weights = BTreeMap::from([(caller, 0.0)]);
        for (key, weight) in self.weights {
            *weights.entry(completed(key, caller)).or_default() += weight;
        }
        let total: f64 = weights.values().sum();
        if total == 0.0 {
            return None;
        }
        // The unit is the calls of one zone.
        let all_calls = weights.keys().filter(|it| **it != ("", "")).count() as f64;
        let mut zones = BTreeMap::new();
        let mut regions = BTreeMap::<&str, SpareCapacity>::new();
        for (key, weight) in &weights {
            let calls = if *key == ("", "") { 0.0 } else { 1.0 };
            let left = OVERLOAD_MAX * all_calls * weight / total - calls;
            let zone = SpareCapacity { excess: (-left).max(0.0), spare: left.max(0.0) };
            let region = regions.entry(key.0).or_default();
            region.excess += zone.excess;
            region.spare += zone.spare;
            zones.insert(*key, zone);
        }
        let (excess, own_region) = (zones[&caller].excess, regions[caller.0]);
        let leaving = excess * own_region.uncovered();
        let spare_elsewhere: f64 = regions.values().map(|it| (it.spare - it.excess).max(0.0)).sum();
        let mut per_weight = BTreeMap::new();
        for (key, SpareCapacity { spare, .. }) in zones {
            let share = if key == caller {
                1.0 - excess
            } else if key.0 == caller.0 {
                (excess - leaving) * ratio(spare, own_region.spare)
            } else {
                leaving * ratio(spare * regions[key.0].unused(), spare_elsewhere)
            };
            per_weight.insert(key, ratio(share, weights[&key]));
        }
        Some(ZoneShares { caller, per_weight })
    }

    /// A caller that names only its zone is in the region that the instances there name.
    fn caller_key(&self) -> Key<'a> {
        let Locality { region, zone } = self.caller;
        let of_instances = self.weights.keys().find(|it| !it.0.is_empty() && it.1 == zone);
        match of_instances {
            Some(key) if region.is_empty() => *key,
            Some(_) | None => (region, zone),
        }
    }
}

impl ZoneShares<'_> {
    /// The share of an instance there, divided by its weight. Zero: the caller should not use it.
    pub fn per_weight(&self, locality: &Locality) -> f64 {
        let key = completed((&locality.region, &locality.zone), self.caller);
        self.per_weight.get(&key).copied().unwrap_or(0.0)
    }

    /// Whether that is the caller's zone.
    pub fn is_own(&self, locality: &Locality) -> bool {
        completed((&locality.region, &locality.zone), self.caller) == self.caller
    }
}

impl SpareCapacity {
    /// The part of a region's excess that its other zones cannot take.
    fn uncovered(self) -> f64 {
        ratio((self.excess - self.spare).max(0.0), self.excess)
    }

    /// The part of a region's spare capacity that its own zones do not need.
    fn unused(self) -> f64 {
        ratio((self.spare - self.excess).max(0.0), self.spare)
    }
}

/// A zone that names no region, as those from Kubernetes, counts as one in the caller's region.
const fn completed<'a>((region, zone): Key<'a>, caller: Key<'a>) -> Key<'a> {
    if region.is_empty() && !zone.is_empty() { (caller.0, zone) } else { (region, zone) }
}

fn ratio(part: f64, whole: f64) -> f64 {
    if whole == 0.0 { 0.0 } else { part / whole }
}

/// Envoy's default for its overprovisioning factor.
const OVERLOAD_MAX: f64 = 1.4;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// `region/zone`.
    fn at(text: &str) -> Locality {
        let (region, zone) = text.split_once('/').unwrap();
        Locality { region: region.into(), zone: zone.into() }
    }

    /// The part of the caller's calls that each of `weights` gets.
    fn shares(caller: &Locality, weights: &[(Locality, f64)]) -> Vec<f64> {
        let mut zones = Zones::new(caller);
        for (locality, weight) in weights {
            zones.add(locality, *weight);
        }
        let shares = zones.shares().unwrap();
        weights.iter().map(|(locality, weight)| shares.per_weight(locality) * weight).collect()
    }

    fn percents(caller: &str, weights: &[(&str, u16)]) -> Vec<u8> {
        let weights: Vec<_> = weights.iter().map(|it| (at(it.0), it.1.into())).collect();
        shares(&at(caller), &weights).iter().map(|it| (100.0 * it).round() as u8).collect()
    }

    #[test]
    fn a_zone_keeps_its_calls_until_it_has_too_few_instances() {
        let with = |own| percents("r/a", &[("r/a", own), ("r/b", 100), ("r/c", 100)]);
        assert_eq!(
            [100, 63, 25, 0].map(with),
            [[100, 0, 0], [100, 0, 0], [47, 27, 27], [0, 50, 50]]
        );
    }

    #[test]
    fn calls_leave_their_region_last() {
        let with = |near| percents("r/a", &[("r/a", 0), ("r/b", near), ("s/a", 100)]);
        assert_eq!([100, 50, 10].map(with), [[0, 100, 0], [0, 40, 60], [0, 0, 100]]);
        assert_eq!(percents("r/", &[("r/a", 9), ("r/b", 9), ("s/a", 9)]), [50, 50, 0]);
    }

    #[test]
    fn a_region_that_only_one_side_names_is_the_same() {
        assert_eq!(percents("r/a", &[("/a", 5), ("r/a", 5), ("/b", 10)]), [50, 50, 0]);
        assert_eq!(percents("/a", &[("r/a", 5), ("r/b", 5)]), [100, 0]);
    }

    #[test]
    fn the_first_instance_with_a_zone_does_not_get_all_calls() {
        assert_eq!(percents("r/a", &[("r/a", 1), ("/", 99)]), [1, 99]);
    }

    proptest! {
        #[test]
        fn all_calls_are_divided_and_no_instance_is_overloaded(
            weights in prop::collection::btree_map("[rs]/[abc]", prop_oneof![Just(0_u16), 1..500_u16], 1..7)
                .prop_filter("no instance has a weight", |it| it.values().any(|it| *it != 0)),
        ) {
            let weights: Vec<_> = weights.iter().map(|it| (at(it.0), f64::from(*it.1))).collect();
            let total: f64 = weights.iter().map(|it| it.1).sum();
            let of_callers: Vec<_> = weights.iter().map(|it| shares(&it.0, &weights)).collect();
            for (n, (_, weight)) in weights.iter().enumerate() {
                prop_assert!((of_callers[n].iter().sum::<f64>() - 1.0).abs() < 1e-9);
                let load: f64 = of_callers.iter().map(|it| it[n]).sum();
                let mean = weights.len() as f64 * weight / total;
                prop_assert!(load <= OVERLOAD_MAX * mean + 1e-9, "{load} and {mean}");
            }
        }
    }
}
