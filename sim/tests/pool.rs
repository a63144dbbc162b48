//! Gossip pools: small ones with random faults, and a larger one that must detect crashes in time.

#![allow(clippy::print_stderr, clippy::unwrap_used)] // Failed tests print their seeds.

use tribune_base::time::Duration;
use tribune_sim::depth;
use tribune_sim::pool::measure::Setting;
use tribune_sim::pool::storm::Storm;
use tribune_sim::pool::{fleet, swarm};

/// GO-3 limits false detections, but does not forbid them, because a lossy network may drop all packets
/// of a probe. None of 1,500 runs has one, and one in 1,000 is allowed.
#[test]
fn no_seed_breaks_an_invariant() {
    let seeds = depth::seeds(200);
    let (mut failed, mut false_deaths) = (Vec::new(), 0);
    for seed in 0..seeds {
        if let Some(it) = swarm::run(seed).violation {
            eprintln!("seed {seed}: {} at {:?}: {}", it.id, it.at, it.text);
            if it.id == "GO-3" {
                false_deaths += 1;
            } else {
                failed.push(seed);
            }
        }
    }
    assert!(failed.is_empty(), "{failed:?}");
    assert!(false_deaths <= seeds / 1_000, "{false_deaths} runs with false deaths");
}

#[test]
fn servers_keep_the_clients_that_they_reach_and_fail_the_others() {
    // In the last one, a blocked client misses a refutation just before it loses all servers.
    let seeds = (0..depth::seeds(100)).chain([1_181]);
    let failed: Vec<_> = seeds.filter_map(|seed| Some((seed, fleet::run(seed)?))).collect();
    assert!(failed.is_empty(), "{failed:#?}");
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn each_storm_ends_and_fails_no_other_client() {
    let in_time = |time: Option<Duration>| time.is_some_and(|it| it.as_secs() < 60);
    for storm in [Storm::Start, Storm::Death, Storm::Partition, Storm::Restarts] {
        let measured = storm.run(0, 200, Duration::from_secs(20), |_| {});
        let has_losses = matches!(storm, Storm::Death | Storm::Partition);
        assert_eq!(in_time(measured.out), has_losses, "{storm:?}: {measured:?}");
        assert!(in_time(measured.back) && measured.wrongly_failed == 0, "{storm:?}: {measured:?}");
    }
}

#[test]
fn equal_seeds_give_equal_runs() {
    for seed in 0..depth::seeds(10) {
        let (a, b) = (swarm::run(seed), swarm::run(seed));
        assert_eq!((a.hash, a.simulated), (b.hash, b.simulated), "seed {seed}");
    }
}

/// GO-1 and GO-3 in a pool of 100 members that loses 5 % of its packets: all members know of a crash in
/// about the time that the formulas predict, and there are no false detections.
#[test]
fn crashes_are_detected_in_time_and_without_false_detections() {
    let setting = Setting {
        nodes: 100,
        loss: 50,
        slow: 0,
        lifeguard: true,
        quiet: Duration::from_secs(60),
        crashes: 2,
        seeds: 1,
    };
    let measured = setting.run();
    eprintln!("{:.0} simulated seconds per CPU-second", measured.speed());
    assert_eq!((measured.all.len(), measured.false_deaths), (2, 0));
    // The suspicion takes at least eight seconds. Probing and spreading the result may take half as
    // long again.
    let in_time = |it: &Duration| (8..=16).contains(&it.as_secs());
    assert!(measured.all.iter().all(in_time), "{:?}", measured.all);
    assert!(measured.packets < 4.0, "{} packets a second", measured.packets);
}

/// Checks that these tests find the planted gossip bugs of the catalogue.
#[cfg(feature = "planted-bugs")]
mod planted {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use tribune_base::bug::{self, Bug};
    use tribune_base::cbor;
    use tribune_base::time::Duration;
    use tribune_gossip::codec::VERSION;
    use tribune_gossip::message::{Message, SuspectMessage, Text};
    use tribune_gossip::{Config, MemberTable, Status, Tags};
    use tribune_sim::pool::{Network, fleet, identity, swarm};

    #[test]
    #[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
    fn planted_bugs_are_caught() {
        let bugs = [
            Bug::G01,
            Bug::G02,
            Bug::G03,
            Bug::G04,
            Bug::G06,
            Bug::G08,
            Bug::G10,
            Bug::G11,
            Bug::G12,
            Bug::G13,
        ];
        let mut seeds = tribune_golden::seeds::RecordedSeeds::open("tests/seeds/pool.txt");
        let run = |seed| swarm::run(seed).violation;
        for planted in bugs {
            if !bug::with(planted, breaks_a_scenario) {
                seeds.find(planted.id(), 0..150, |seed| bug::violation_with(planted, seed, run));
            }
        }
        let of_servers = [
            (Bug::G14, "GO-9"),
            (Bug::G15, "GO-10"),
            (Bug::G16, "GO-11"),
            (Bug::G17, "GO-11"),
            (Bug::G18, "GO-13"),
            (Bug::G19, "GO-10"),
        ];
        for (planted, id) in of_servers {
            seeds.find(planted.id(), 0..150, |seed| {
                bug::violation_with(planted, seed, fleet::run).filter(|it| it.id == id)
            });
        }
        seeds.finish();
        assert!(!breaks_a_scenario(), "a scenario fails without a planted bug");
    }

    fn breaks_a_scenario() -> bool {
        conflict() || suspicion() || dissemination() || detection()
    }

    /// GO-1: a crash is suspected soon, because members do not probe in the same order. Returns whether
    /// that took too long.
    fn detection() -> bool {
        let mut suspected = Vec::new();
        for seed in 0..6 {
            let mut network = Network::formed(seed, &Config::lan("dc1"), 60);
            network.run(Duration::from_millis(2_500));
            let victim = 10 + seed as usize * 8;
            network.crash(victim);
            let (at, name) = (network.now(), identity(victim).name);
            let end = at + Duration::from_secs(90);
            network.run_until(end, |it| it.up().any(|(_, it)| it.is_suspect(&name)));
            suspected.push(network.now().since(at).as_secs_f64());
        }
        6.0 < suspected.iter().sum::<f64>() / suspected.len() as f64
    }

    /// GO-2: all members receive an event within a few rounds of gossip. Returns whether some did not.
    fn dissemination() -> bool {
        let mut network = Network::formed(1, &Config::lan("dc1"), 60);
        network.run(Duration::from_secs(1));
        network.with(7, |pool, now| pool.fire(now, "news", Bytes::new(), false).unwrap());
        let end = network.now() + Duration::from_secs(4);
        !network.run_until(end, |it| it.oracle.events.values().any(|it| it.len() == 60))
    }

    /// A name stays with its owner while the owner runs. Returns whether another member could take it.
    fn conflict() -> bool {
        let config = Config::lan("dc1");
        let mut network = Network::formed(1, &config, 3);
        let mut second = identity(3);
        second.name = identity(1).name;
        let second = network.add(config, second, MemberTable::default());
        let addr = identity(0).addr;
        network.with(second, |pool, now| pool.join(now, [addr]));
        network.run(Duration::from_secs(5));
        let owner = network.hosts[0].pool.as_ref().unwrap().member(&identity(1).name).cloned();
        let owner = owner.unwrap();
        let joined: BTreeMap<_, _> = network.oracle.joined.iter().cloned().collect();
        owner.addr != identity(1).addr
            || owner.status != Status::Alive
            || network.oracle.conflicts.is_empty()
            || joined[&second].is_ok()
    }

    /// A member with a newer incarnation is not suspected for an older one. Returns whether it is.
    fn suspicion() -> bool {
        let mut network = Network::formed(1, &Config::lan("dc1"), 3);
        network.with(1, |pool, now| pool.set_tags(now, Tags::default()));
        network.run(Duration::from_secs(2));
        let message = SuspectMessage {
            incarnation: 1,
            name: Text::from(&*identity(1).name),
            from: Text::from(&*identity(2).name),
        };
        let message = cbor::encode(&Message::Suspect(message));
        let header = [cbor::encode(&VERSION), cbor::encode(&"dc1")].concat();
        let (packet, from) = ([&header[..], &message].concat(), identity(2).addr);
        let suspect = network.with(0, |pool, now| {
            pool.handle_packet(now, from, packet.into());
            pool.is_suspect(&identity(1).name)
        });
        suspect.unwrap()
    }
}
