//! The rules that decide which instances get calls. They apply to those instances that a lookup asks for.
//!
//! 1. An instance is *healthy* if it passes, or if it warns and the lookup accepts that. It has the weight for its status.
//! 2. Others are *kept*. They have the weight of a passing instance, unless they warn and one of them has a weight for that:
//!    * those of a mass failure, if the servers keep these;
//!    * those in the best [`Condition`], while their service fails open and no healthy one has a weight.
//! 3. Maintenance always takes an instance out.
//! 4. For a caller that prefers its zone, [`Zones`] divides the calls. The instances of a zone without a share are *standbys*.
//! 5. Zones are ignored if they would send more of that caller's calls to failed instances.
//!
//! Failover prefers each target with a healthy instance to those that have only kept ones.
//!
//! If no target has a healthy instance, the first one that keeps some gets the calls. In a split, a service that fails
//! open keeps its share of the calls.

use tribune_base::bug;
use tribune_state::catalog::Condition;
use tribune_state::{Locality, Weights};

use super::Zones;

/// What the rules need to know about an instance.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct InstanceState {
    /// Its health.
    pub condition: Condition,
    /// Its weights.
    pub weights: Weights,
    /// Whether it is part of a mass failure whose instances the servers keep.
    pub is_in_mass_failure: bool,
    /// Whether its service fails open now.
    pub fails_open: bool,
}

/// Instances that the rules cannot tell apart.
#[derive(Clone, Copy, Debug)]
pub struct InstanceGroup<'a> {
    /// The state of each.
    pub state: InstanceState,
    /// Where they are.
    pub locality: &'a Locality,
    /// Their number.
    pub count: usize,
}

/// The rules for one lookup.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    only_passing: bool,
    /// The condition of the instances that failing open keeps.
    last_resort: Option<Condition>,
    /// Whether one of those warns, and has a weight for that.
    has_warning_weight: bool,
}

/// Why an instance gets calls, or why it gets none.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Usage {
    /// By rule 1.
    Healthy,
    /// By rule 2.
    Kept,
    /// Its checks leave it out.
    Unhealthy,
}

/// What the rules say about an instance.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Placement {
    /// Whether clients get it.
    pub usage: Usage,
    /// Its own weight.
    pub weight: u16,
    /// The factor that its zone gives that weight. Zero for a standby.
    pub zone_factor: f64,
    /// Its calls are in proportion to this. While all zones with a share have one factor, it is its own weight.
    pub share: u16,
    /// Whether it is in the zone that the caller prefers.
    pub is_in_own_zone: bool,
}

impl Rules {
    /// `instances` are those that the lookup asks for. They matter only if one fails open.
    pub fn new(only_passing: bool, instances: impl IntoIterator<Item = InstanceState>) -> Self {
        let strict = Self { only_passing, last_resort: None, has_warning_weight: false };
        let (mut best, mut has_warning_weight) = (Condition::Maintenance, false);
        for instance in instances {
            let placement = strict.judge(instance);
            if placement.usage == Usage::Healthy && placement.weight != 0 {
                return strict;
            }
            if instance.fails_open {
                best = best.min(instance.condition);
                has_warning_weight |=
                    instance.condition == Condition::Warning && 0 < instance.weights.warning;
            }
        }
        Self { only_passing, last_resort: Some(best), has_warning_weight }
    }

    /// Applies rules 1 to 3, which need no other instance.
    pub fn judge(self, instance: InstanceState) -> Placement {
        let InstanceState { condition, weights, is_in_mass_failure, fails_open } = instance;
        let is_kept = is_in_mass_failure || fails_open && self.last_resort == Some(condition);
        let (usage, weight) = match condition {
            Condition::Maintenance => (Usage::Unhealthy, 0),
            Condition::Warning if is_kept && self.has_warning_weight => {
                (Usage::Kept, weights.warning)
            }
            _ if is_kept => (Usage::Kept, weights.passing.max(1)),
            Condition::Passing => (Usage::Healthy, weights.passing),
            Condition::Warning if !self.only_passing => (Usage::Healthy, weights.warning),
            Condition::Critical | Condition::AgentFailed if bug!(C06) => (Usage::Healthy, 0),
            Condition::Warning | Condition::Critical | Condition::AgentFailed => {
                (Usage::Unhealthy, 0)
            }
        };
        let weight = u16::try_from(weight.max(0)).unwrap_or(u16::MAX);
        Placement { usage, weight, zone_factor: 1.0, share: weight, is_in_own_zone: false }
    }

    /// Applies all rules, and returns the placement of each group. `caller`: the zone that is preferred.
    pub fn place(self, groups: &[InstanceGroup<'_>], caller: Option<&Locality>) -> Vec<Placement> {
        let mut placements: Vec<_> = groups.iter().map(|it| self.judge(it.state)).collect();
        let Some(mut zones) = caller.map(Zones::new) else { return placements };
        for (group, placement) in groups.iter().zip(&placements) {
            zones.add(group.locality, f64::from(placement.weight) * group.count as f64);
        }
        let Some(shares) = zones.shares() else { return placements };
        let mut by_zone = Vec::with_capacity(groups.len());
        for (group, placement) in groups.iter().zip(&mut placements) {
            placement.is_in_own_zone = shares.is_own(group.locality);
            by_zone
                .push(Placement { zone_factor: shares.per_weight(group.locality), ..*placement });
        }
        if failed_part(groups, &placements) + ROUNDING < failed_part(groups, &by_zone) {
            return placements;
        }
        scale_shares(&mut by_zone);
        by_zone
    }
}

impl Placement {
    /// Whether clients get the instance, at least as a standby.
    pub fn is_usable(self) -> bool {
        self.usage != Usage::Unhealthy
    }

    /// Whether its zone gets calls only when the caller reaches no instance in the others.
    pub fn is_standby(self) -> bool {
        self.zone_factor == 0.0
    }

    fn load(self) -> f64 {
        f64::from(self.weight) * self.zone_factor
    }
}

/// The part of the calls that goes to instances whose checks have failed.
fn failed_part(groups: &[InstanceGroup<'_>], placements: &[Placement]) -> f64 {
    let (mut failed, mut all) = (0.0, 0.0);
    for (group, placement) in groups.iter().zip(placements) {
        let load = placement.load() * group.count as f64;
        all += load;
        if Condition::Warning < group.state.condition {
            failed += load;
        }
    }
    failed / all
}

/// Gives the largest share all 16 bits, because HAProxy keeps only the upper eight of a weight in an SRV record.
fn scale_shares(placements: &mut [Placement]) {
    let mut factors = placements.iter().filter(|it| it.load() != 0.0).map(|it| it.zone_factor);
    let first = factors.next();
    if factors.all(|it| Some(it) == first) {
        return;
    }
    let largest = placements.iter().map(|it| it.load()).fold(0.0, f64::max);
    for placement in placements.iter_mut().filter(|it| it.load() != 0.0) {
        placement.share =
            (placement.load() / largest * f64::from(u16::MAX)).round().max(1.0) as u16;
    }
}

const ROUNDING: f64 = 1e-9;
