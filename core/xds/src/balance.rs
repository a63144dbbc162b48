//! Turns the instances of a route into endpoints with weights and priorities.
//!
//! gRPC rejects a whole update for one duplicate address or locality, or for a gap in the priorities. This module makes none.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::SocketAddr;

/// The usable instances of one target, each with its weight.
#[derive(Debug)]
pub(crate) struct Tier<'a> {
    pub(crate) label: &'a str,
    pub(crate) instances: Vec<(SocketAddr, u16)>,
}

/// Endpoints that get equal shares of the calls.
#[derive(Debug)]
pub(crate) struct Locality {
    /// It stays the same while other instances come and go, so that clients keep their connections.
    pub(crate) name: String,
    pub(crate) priority: u32,
    pub(crate) endpoints: Vec<(SocketAddr, u32)>,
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
        let instances = || tier.instances.iter().filter(|it| !taken.contains(&it.0));
        let sum: f64 = instances().map(|it| f64::from(it.1)).sum();
        let factor = if tiers.len() == 1 { 1.0 } else { share / shares * SPLIT_TOTAL / sum };
        for (address, own) in instances() {
            let (name, weight) = all.entry(*address).or_default();
            let separator = if name.is_empty() { "" } else { " + " };
            _ = write!(name, "{separator}{} weight {own}", tier.label);
            *weight += f64::from(*own) * factor;
        }
    }
    all
}

/// What the weights of a priority with splits add up to. A split of 0.01 % can still have 1,000 instances.
const SPLIT_TOTAL: f64 = 1e7;
