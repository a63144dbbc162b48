//! Renders the [selection](tribune_api::balance) of each target as endpoints with weights and priorities.
//!
//! A client moves to the next priority only when it reaches no endpoint of the current one. Until then, the other localities
//! of that priority take over the calls of one that has failed. So within one cluster, a split keeps its share only if it
//! is a single locality:
//!
//! | Cluster | Localities | Used by |
//! | --- | --- | --- |
//! | of a name with one split | one for each weight and zone | all clients |
//! | of a name with several | one for each split, without zones | Envoy, and gRPC while each split has equal shares |
//! | of one of these splits | one for each weight and zone, and one for each other split | gRPC, which ignores the weights of endpoints |
//!
//! The cluster of a split ranks its localities by weights of different magnitudes. With priorities, the calls for a split
//! whose instances hang would wait for ten seconds.
//!
//! gRPC rejects a whole update for one duplicate address or locality, or for a gap in the priorities. This module makes none.
//!
//! `tribune xds status` lists the cluster of a split as `web#split=…`, and a retry after an error of the program stays
//! in that split. If all instances of a split in the caller's zone crash, gRPC turns to its instances in other zones
//! before any check notices. The other splits then weigh a 2,000th of those instances. So if only a tenth of that
//! weight has survived, 0.5 % of the split's calls go to other splits.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use tribune_api::balance::{InstanceGroup, Placement, Rules, Usage};

use crate::instances::{Instance, Instances};
use crate::route::Target;

/// A share of the calls.
#[derive(Debug)]
pub(crate) struct Split<'a> {
    /// That of its first target.
    pub(crate) label: &'a str,
    pub(crate) share: f64,
    /// In the order of failover. Invariant: there is at least one.
    pub(crate) tiers: Vec<Tier<'a>>,
}

/// The usable instances of one target. Invariant: there is at least one, and each has a weight.
#[derive(Debug)]
pub(crate) struct Tier<'a> {
    label: &'a str,
    instances: Vec<(&'a Instance, Placement)>,
    is_by_zone: bool,
}

/// Endpoints that a client treats as one group.
#[derive(Debug)]
pub(crate) struct Locality {
    /// It stays the same while other instances come and go, so that clients keep their connections.
    pub(crate) name: String,
    pub(crate) priority: u32,
    pub(crate) weight: u32,
    pub(crate) endpoints: Vec<(SocketAddr, u32)>,
}

impl<'a> Tier<'a> {
    /// `caller`: the zone that is preferred. `None`: the target has no instance that gets calls.
    pub(crate) fn of(
        target: &'a Target,
        Instances { all, .. }: &'a Instances,
        caller: Option<&tribune_state::Locality>,
    ) -> Option<Self> {
        let group =
            |it: &'a Instance| InstanceGroup { state: it.state, locality: &it.locality, count: 1 };
        let groups: Vec<_> = all.iter().map(group).collect();
        let placements =
            Rules::new(target.only_passing, all.iter().map(|it| it.state)).place(&groups, caller);
        let instances: Vec<_> = all.iter().zip(placements).filter(|it| it.1.weight != 0).collect();
        (!instances.is_empty()).then_some(Self {
            label: &target.label,
            instances,
            is_by_zone: caller.is_some(),
        })
    }

    /// Whether any other target is better.
    pub(crate) fn has_only_kept(&self) -> bool {
        self.instances.iter().all(|it| it.1.usage == Usage::Kept)
    }

    fn has_equal_shares(&self) -> bool {
        let (_, first) = self.instances[0];
        self.instances
            .iter()
            .all(|(_, it)| (it.weight, it.share) == (first.weight, first.share) && !it.is_standby())
    }
}

/// The label and the weight of each split that gRPC gets as a cluster. Empty: the cluster of the name is enough.
pub(crate) fn clusters<'a>(splits: &[Split<'a>]) -> Vec<(&'a str, u32)> {
    if splits.len() < 2 || splits.iter().flat_map(|it| &it.tiers).all(Tier::has_equal_shares) {
        return Vec::new();
    }
    let sum: f64 = splits.iter().map(|it| it.share).sum();
    splits.iter().map(|it| (it.label, rounded(it.share / sum * SPLIT_TOTAL))).collect()
}

/// The endpoints of a name, or of its split with this label.
pub(crate) fn localities(splits: &[Split<'_>], label: Option<&str>) -> Vec<Locality> {
    let mut priorities = Priorities::default();
    if let [only] = splits {
        for tier in &only.tiers {
            priorities.add_zones(tier, false);
            priorities.add_zones(tier, true);
        }
        return priorities.localities;
    }
    if let Some(own) = splits.iter().find(|it| Some(it.label) == label) {
        priorities.add_zones(&own.tiers[0], false);
        priorities.add_zones(&own.tiers[0], true);
    }
    let is_one_split = priorities.count() != 0;
    for depth in 0..splits.iter().map(|it| it.tiers.len()).max().unwrap_or(0) {
        let tiers = splits.iter().filter_map(|it| Some((it.share, it.tiers.get(depth)?)));
        priorities.add_splits(&tiers.collect::<Vec<_>>());
        if depth == 0 && is_one_split {
            priorities.merge();
        }
    }
    priorities.localities
}

#[derive(Default)]
struct Priorities {
    localities: Vec<Locality>,
    /// The addresses in these.
    taken: BTreeSet<SocketAddr>,
}

impl Priorities {
    /// Adds a priority with the standbys of a tier, or with its other instances.
    fn add_zones(&mut self, tier: &Tier<'_>, are_standbys: bool) {
        let mut endpoints = BTreeMap::new();
        for (instance, placement) in self.free(tier).filter(|it| it.1.is_standby() == are_standbys)
        {
            let mut name = format!("{} weight {}", tier.label, placement.weight);
            if tier.is_by_zone {
                name += &format!(" in {}/{}", instance.locality.region, instance.locality.zone);
            }
            endpoints.insert(instance.address, (name, f64::from(placement.share)));
        }
        self.add(endpoints);
    }

    /// Adds a priority with one tier of each split. An address in several tiers gets its part of each.
    fn add_splits(&mut self, tiers: &[(f64, &Tier<'_>)]) {
        let shares: f64 = tiers.iter().map(|it| it.0).sum();
        let mut endpoints = BTreeMap::<_, (String, f64)>::new();
        for (share, tier) in tiers {
            let sum: f64 = self.free(tier).map(|it| f64::from(it.1.weight)).sum();
            for (instance, placement) in self.free(tier) {
                let (name, weight) = endpoints.entry(instance.address).or_default();
                *name += if name.is_empty() { "" } else { " + " };
                *name += tier.label;
                *weight += f64::from(placement.weight) / sum * share / shares * SPLIT_TOTAL;
            }
        }
        self.add(endpoints);
    }

    /// The instances of a tier that no earlier priority has.
    fn free<'a>(&'a self, tier: &'a Tier<'_>) -> impl Iterator<Item = (&'a Instance, Placement)> {
        tier.instances.iter().copied().filter(|it| !self.taken.contains(&it.0.address))
    }

    /// Takes the locality and the weight of each address.
    fn add(&mut self, endpoints: BTreeMap<SocketAddr, (String, f64)>) {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (address, (name, weight)) in endpoints {
            self.taken.insert(address);
            groups.entry(name).or_default().push((address, rounded(weight)));
        }
        let priority = self.count();
        for (name, endpoints) in groups {
            let weight = endpoints.iter().fold(0_u32, |sum, it| sum.saturating_add(it.1));
            self.localities.push(Locality { name, priority, weight, endpoints });
        }
    }

    fn count(&self) -> u32 {
        self.localities.last().map_or(0, |it| it.priority + 1)
    }

    /// Makes one priority of up to three, in which each later one has next to no weight beside the one before it.
    fn merge(&mut self) {
        let mut sums = [0.0; MAGNITUDES.len()];
        for locality in &self.localities {
            sums[locality.priority as usize] += f64::from(locality.weight);
        }
        for locality in &mut self.localities {
            let rank = std::mem::take(&mut locality.priority) as usize;
            locality.weight = rounded(f64::from(locality.weight) / sums[rank] * MAGNITUDES[rank]);
        }
    }
}

fn rounded(weight: f64) -> u32 {
    (weight.round() as u32).max(1)
}

/// What the weights of a split, of its standbys and of the other splits add up to. Some clients take the sum as a signed
/// number of 32 bits.
const MAGNITUDES: [f64; 3] = [2e9, 4e3, 2.0];

/// What the weights of all splits add up to. A split of 0.01 % can still have 1,000 instances.
const SPLIT_TOTAL: f64 = 1e7;
