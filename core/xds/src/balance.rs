//! Turns the instances of a route into endpoints with weights and priorities.
//!
//! gRPC rejects a whole update for one duplicate address or locality, or for a gap in the priorities. This module makes none.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::SocketAddr;

use tribune_api::balance::Zones;

use crate::instances::{Instance, Instances};
use crate::route::Target;

/// Instances of one target that get calls at the same time. Invariant: there is at least one.
#[derive(Debug)]
pub(crate) struct Tier<'a> {
    label: &'a str,
    /// Each with a factor for its weight.
    instances: Vec<(&'a Instance, f64)>,
    /// Whether the factors follow the zones.
    is_by_zone: bool,
}

/// Endpoints that get equal shares of the calls.
#[derive(Debug)]
pub(crate) struct Locality {
    /// It stays the same while other instances come and go, so that clients keep their connections.
    pub(crate) name: String,
    pub(crate) priority: u32,
    pub(crate) endpoints: Vec<(SocketAddr, u32)>,
}

/// The usable instances of a target. With a `caller`, those in zones that should get none of its calls form a second tier.
/// gRPC turns to that only when it reaches no instance of the first, so the weights have to bring about any spill-over.
pub(crate) fn tiers<'a>(
    target: &'a Target,
    instances: &'a Instances,
    caller: Option<&tribune_state::Locality>,
) -> Vec<Tier<'a>> {
    let usable = || instances.usable.iter().filter(|it| it.is_passing || !target.only_passing);
    let shares = caller.and_then(|caller| {
        let mut zones = Zones::new(caller);
        for locality in &instances.localities {
            zones.add(locality, 0.0);
        }
        for instance in usable() {
            zones.add(&instance.locality, instance.weight.into());
        }
        zones.shares()
    });
    let (mut near, mut far) = (Vec::new(), Vec::new());
    for instance in usable() {
        let factor = shares.as_ref().map_or(1.0, |it| it.per_weight(&instance.locality));
        if factor == 0.0 {
            far.push((instance, 1.0));
        } else {
            near.push((instance, factor));
        }
    }
    let tier = |instances| Tier { label: &target.label, instances, is_by_zone: shares.is_some() };
    [near, far].into_iter().filter(|it| !it.is_empty()).map(tier).collect()
}

/// Each split comes with its share, and with its tiers in the order of failover. A priority has one tier of each split.
/// A split without a further tier leaves its share to the others.
pub(crate) fn localities(splits: &[(f64, Vec<Tier<'_>>)]) -> Vec<Locality> {
    let (mut localities, mut taken) = (Vec::<Locality>::new(), BTreeSet::new());
    for depth in 0..splits.iter().map(|it| it.1.len()).max().unwrap_or(0) {
        let tiers: Vec<_> =
            splits.iter().filter_map(|(share, tiers)| Some((*share, tiers.get(depth)?))).collect();
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (address, (name, weight)) in weigh(&tiers, &taken) {
            taken.insert(address);
            groups.entry(name).or_default().push((address, (weight.round() as u32).max(1)));
        }
        let priority = localities.last().map_or(0, |it| it.priority + 1);
        let locality = |(name, endpoints)| Locality { name, priority, endpoints };
        localities.extend(groups.into_iter().map(locality));
    }
    localities
}

/// The locality and the weight of each address that is not `taken`. An address in several tiers gets its part of each.
fn weigh(
    tiers: &[(f64, &Tier<'_>)],
    taken: &BTreeSet<SocketAddr>,
) -> BTreeMap<SocketAddr, (String, f64)> {
    let shares: f64 = tiers.iter().map(|it| it.0).sum();
    let mut all = BTreeMap::<_, (String, f64)>::new();
    for (share, tier) in tiers {
        let instances = || tier.instances.iter().filter(|it| !taken.contains(&it.0.address));
        let sum: f64 = instances().map(|(it, factor)| f64::from(it.weight) * factor).sum();
        let is_scaled = 1 < tiers.len() || tier.is_by_zone;
        let scale = if is_scaled { share / shares * SPLIT_TOTAL / sum } else { 1.0 };
        for (Instance { address, weight: own, locality, .. }, factor) in instances() {
            let (name, weight) = all.entry(*address).or_default();
            let separator = if name.is_empty() { "" } else { " + " };
            _ = write!(name, "{separator}{} weight {own}", tier.label);
            if tier.is_by_zone {
                _ = write!(name, " in {}/{}", locality.region, locality.zone);
            }
            *weight += f64::from(*own) * factor * scale;
        }
    }
    all
}

/// What the weights of a priority with splits or zones add up to. A split of 0.01 % can still have 1,000 instances.
const SPLIT_TOTAL: f64 = 1e7;
