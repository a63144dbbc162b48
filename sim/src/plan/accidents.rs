//! What operators do by mistake, or after a disaster. Each kind has a random stream of its own.

use tribune_base::rng::Rng;
use tribune_base::time::Duration;

use super::{
    BEGIN, Errand, FOREVER, Fault, Item, Mode, Plan, Target, draw_target, draw_times, millis, pick,
};

/// A kind of accident.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Accident {
    /// A copy of a running agent starts at another address.
    Copy {
        /// The original.
        target: Target,
        /// Whether the copy has another node name.
        is_renamed: bool,
        /// Whether the two cannot reach each other.
        is_hidden: bool,
    },
    /// An agent crashes. While it is down, a server of a second cluster with the same keys has its address.
    ReuseAddress {
        /// The agent.
        target: Target,
        /// How long it stays down.
        down: Duration,
    },
    /// A server exchanges no gossip, as after a key change that it has missed and cannot fetch.
    Mute {
        /// The server.
        target: Target,
        /// How long the fault lasts.
        length: Duration,
    },
    /// All machines are off for this number of days, which take no simulated time.
    PowerOff(u64),
    /// After the cluster has recovered from all other faults, empty servers replace those of the primary datacenter.
    Rebuild {
        /// Whether one server has only stopped, and its successor has another name and address.
        leaves_one: bool,
    },
    /// After the cluster has recovered from all other faults, this one lasts until the diagnosis has named it.
    Lasting {
        /// The fault.
        fault: LastingFault,
        /// The agent at which a service registers.
        host: usize,
        /// Whether a token loses its permissions, instead of being deleted.
        narrows: bool,
    },
}

/// A fault that only an operator ends.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LastingFault {
    /// A service registers while the quota is full.
    FullQuota,
    /// The token of a service is revoked. Its check fails, and later the catalog loses it.
    ServiceToken,
    /// A token is revoked after its last use at a client agent, which then loses its servers.
    UnusedToken,
    /// The token with which the secondary datacenter replicates is revoked.
    ReplicationToken,
    /// A check fails all instances of a service, until the operator has let it fail open and mends the check.
    BrokenCheck,
}

/// Adds the accidents to a plan that has its setup.
pub(super) fn draw(plan: &mut Plan) {
    let Plan { seed, servers, agents, heal_at, setup, .. } = *plan;
    let any = |rng: &mut Rng| Target::Host(rng.below((servers + agents) as u64) as usize);
    let stream = |name, one_in| {
        Some(Rng::stream(seed, name)).and_then(|mut it| it.chance(1, one_in).then_some(it))
    };
    let time = |rng: &mut Rng| BEGIN + rng.up_to(heal_at.since(BEGIN));
    let mut accidents = Vec::new();
    if let Some(rng) = &mut stream("copies", 5) {
        for at in draw_times(rng, Duration::from_secs(1), heal_at) {
            let (target, is_renamed, is_hidden) = (any(rng), rng.chance(1, 3), rng.chance(1, 2));
            accidents.push((at, Accident::Copy { target, is_renamed, is_hidden }));
        }
    }
    if let Some(rng) = &mut stream("second cluster", 8) {
        for at in draw_times(rng, Duration::from_secs(5), heal_at) {
            let (target, down) = (any(rng), millis(rng, &[500, 3_000, 15_000]));
            accidents.push((at, Accident::ReuseAddress { target, down }));
        }
    }
    if let Some(rng) = &mut stream("mutes", 8) {
        let (target, length) = (draw_target(rng, servers), millis(rng, &[5_000, 20_000, 60_000]));
        // Among other faults, few leaders last until their pools have failed a member.
        let is_last = rng.chance(1, 3) && !setup.is_gentle;
        if is_last {
            plan.heal_at = heal_at + Duration::from_secs(30);
        }
        let at = if is_last { heal_at + Duration::from_secs(5) } else { time(rng).min(time(rng)) };
        accidents.push((at, Accident::Mute { target, length }));
    }
    if let Some(rng) = &mut stream("rebuilds", 10) {
        accidents.push((BEGIN, Accident::Rebuild { leaves_one: 1 < servers && rng.chance(1, 3) }));
    } else if let Some(rng) = &mut stream("lasting faults", 6) {
        accidents.push((BEGIN, draw_lasting(plan, rng)));
    }
    // A node whose certificate has expired misses a rotation, and any holder of a join token may take a free name.
    let rotates = plan.has(|it| *it == Fault::Errand(Errand::RotateClusterKey));
    if let Some(rng) = &mut stream("power", 8).filter(|_| setup.expiries_from.is_none() && !rotates)
    {
        plan.items.retain(|it| it.what != Fault::Errand(Errand::SendStranger));
        accidents.push((time(rng), Accident::PowerOff(if rng.chance(1, 4) { 10 } else { 40 })));
    }
    plan.items.extend(accidents.into_iter().map(|(at, it)| Item { at, what: Fault::Accident(it) }));
    if let Some(rng) =
        &mut stream("missed keys", 6).filter(|_| setup.mode == Mode::Secure && 1 < servers)
    {
        let (target, change) = (draw_target(rng, servers), Fault::Errand(Errand::ReplaceGossipKey));
        plan.items.retain(|it| it.what != change);
        plan.items.push(Item { at: BEGIN, what: Fault::Crash { target, down: FOREVER } });
        plan.items.push(Item { at: time(rng), what: change });
    }
}

fn draw_lasting(plan: &Plan, rng: &mut Rng) -> Accident {
    let Plan { servers, agents, setup, .. } = *plan;
    let hosts =
        if agents != 0 && rng.chance(3, 4) { servers..servers + agents } else { 0..servers };
    let host = hosts.start + rng.below(hosts.len() as u64) as usize;
    let mut faults = vec![LastingFault::FullQuota, LastingFault::BrokenCheck];
    if setup.mode != Mode::Open {
        faults.push(LastingFault::ServiceToken);
        faults.extend((servers <= host).then_some(LastingFault::UnusedToken));
        faults.extend(
            [LastingFault::ReplicationToken; 2].into_iter().filter(|_| setup.secondary != 0),
        );
    }
    Accident::Lasting { fault: pick(rng, &faults), host, narrows: rng.chance(1, 2) }
}
