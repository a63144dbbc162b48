//! Tests of weights, zones and failing open in DNS.

use std::net::Ipv4Addr;

use serde_json::{Value, json};
use tribune_base::id::Uuid;
use tribune_state::catalog::{Locality, Mesh};
use tribune_state::mass_failure::{self, Settings};
use tribune_state::mesh;
use tribune_state::prepared_query::{self, PreparedQuery, ServiceQuery};

use super::*;
use crate::balance::{Order, ServiceLookup};
use crate::v1::config;
use crate::v1::query::Rows;

const WEB: &str = "web.service.consul";

/// An instance of `web` with the address `10.0.ZONE.NUMBER`.
fn instance(zone: u8, number: u8) -> Registration {
    let mut it = on(&format!("n{zone}-{number}"), &format!("10.0.{zone}.{number}"), "web", 80);
    let locality = Some(json!({ "Zone": zone.to_string() }).to_string());
    it.services[0].mesh = Some(Mesh { locality, ..Mesh::default() }.into());
    it
}

pub(super) fn entry(fields: &Value) -> Command {
    mesh::Command::SetEntry { entry: config::parse(fields).unwrap().into(), cas: None }.into()
}

pub(super) fn prefer_zone() -> Command {
    let policy = json!({ "Mode": "failover" });
    entry(&json!({ "Kind": "service-resolver", "Name": "web", "PrioritizeByLocality": policy }))
}

pub(super) fn apply(store: &mut Store, command: impl Into<Command>) {
    store.apply(store.index().next(), &command.into().into());
}

fn in_zone(zone: u8) -> Config {
    Config { locality: Locality::new("", &zone.to_string()), ..Config::new("dc1") }
}

/// The addresses in one answer, which has at most `answers_max`.
fn addresses(
    store: &Store,
    config: &Config,
    name: &str,
    answers_max: usize,
    seed: u64,
) -> Vec<Ipv4Addr> {
    let query_source = &QuerySource::default();
    let question = Question { name, kind: A, answers_max, query_source, found: None };
    let (rows, rng) = (store.view().all(), &mut Rng::new(seed));
    let answer = answer(&question, rows, &Coordinates::default(), config, 0, rng);
    let address = |it: &Record| if let RecordData::A(it) = it.data { it } else { panic!("{it:?}") };
    answer.answers.iter().map(address).collect()
}

#[test]
fn the_first_place_follows_the_weights() {
    let mut store = Store::default();
    apply(&mut store, weighted(instance(0, 1), 9, 1));
    apply(&mut store, weighted(instance(0, 2), 1, 1));
    let service = ServiceQuery { service: "web".into(), ..ServiceQuery::default() };
    let query = PreparedQuery { id: Uuid(1), name: "q".into(), service, ..Default::default() };
    apply(&mut store, Command::PreparedQuery(prepared_query::Command::Create(query.into())));
    let percent_of_first = |store: &Store, name| {
        let is_first = |seed: &u64| {
            let all = addresses(store, &Config::new("dc1"), name, 3, *seed);
            assert_eq!(all.len(), 2, "a weight removes no record");
            all[0].octets()[3] == 1
        };
        (0..2_000).filter(is_first).count() / 20
    };
    for name in [WEB, "q.query.consul"] {
        assert!((87..=92).contains(&percent_of_first(&store, name)), "{name}");
    }
    apply(&mut store, checked(weighted(instance(0, 1), 9, 1), "web", Status::Warning));
    assert!((46..=53).contains(&percent_of_first(&store, WEB)));
    apply(&mut store, checked(weighted(instance(0, 1), 9, 0), "web", Status::Warning));
    assert_eq!(percent_of_first(&store, WEB), 0);
}

#[test]
fn calls_stay_in_their_zone_and_overload_no_instance_while_one_zone_drains() {
    let mut store = Store::default();
    (0..3).for_each(|zone| (0..10).for_each(|number| apply(&mut store, instance(zone, number))));
    let zones_of_answer = |store: &Store| {
        let all = addresses(store, &in_zone(0), WEB, 30, 0);
        all.iter().map(|it| it.octets()[2]).collect::<BTreeSet<_>>().len()
    };
    assert_eq!(zones_of_answer(&store), 3, "the operator has not asked for zones yet");
    apply(&mut store, prefer_zone());
    assert_eq!(zones_of_answer(&store), 1);
    for failed in 0..10 {
        apply(&mut store, checked(instance(0, failed), "web", Status::Critical));
        let mut loads = BTreeMap::<_, usize>::new();
        for seed in 0..6_000 {
            let caller = u8::try_from(seed % 3).unwrap();
            let first = addresses(&store, &in_zone(caller), WEB, 1, seed)[0];
            assert!(caller == 0 || first.octets()[2] == caller, "a whole zone keeps its calls");
            *loads.entry(first).or_default() += 1;
        }
        assert_eq!(loads.len(), usize::from(29 - failed));
        let mean = 6_000 / loads.len();
        assert!(loads.values().all(|it| *it < mean * 17 / 10), "{loads:?}");
    }
}

#[test]
fn each_zone_has_its_share_of_the_weights_wherever_an_answer_is_cut() {
    for sizes in [[5, 20, 20], [5, 100, 100], [14, 20, 20], [2, 10, 30], [1, 2, 2]] {
        let mut store = Store::default();
        for (zone, size) in (0..).zip(sizes) {
            (0..size).for_each(|number| apply(&mut store, instance(zone, number)));
        }
        apply(&mut store, prefer_zone());
        let records = |seed| {
            let query_source = &QuerySource::default();
            let question =
                Question { name: WEB, kind: Srv, answers_max: 300, query_source, found: None };
            let (rows, rng) = (store.view().all(), &mut Rng::new(seed));
            let answer = answer(&question, rows, &Coordinates::default(), &in_zone(0), 0, rng);
            let zone_and_weight = |it: &Record| {
                let RecordData::Srv { weight, target, .. } = &it.data else { panic!("{it:?}") };
                (target[1..2].parse::<usize>().unwrap(), *weight)
            };
            Vec::from_iter(answer.answers.iter().map(zone_and_weight))
        };
        let answers: Vec<_> = (0..1_000).map(records).collect();
        let share = |zone, len| {
            let of = |all: &Vec<(usize, u16)>| {
                let kept = || all.iter().take(len).map(|it| (it.0, f64::from(it.1)));
                kept().filter(|it| it.0 == zone).map(|it| it.1).sum::<f64>()
                    / kept().map(|it| it.1).sum::<f64>()
            };
            answers.iter().map(of).sum::<f64>() / 1_000.0
        };
        let weights: BTreeSet<_> = answers.iter().flatten().collect();
        assert!(weights.len() <= 3, "the instances of a zone have one weight: {weights:?}");
        assert!(sizes != [5, 20, 20] || (0.46..0.48).contains(&share(0, 300)));
        for (zone, len) in (0..3).flat_map(|zone| [1, 2, 3, 8, 19, 40].map(|len| (zone, len))) {
            let (part, whole) = (share(zone, len), share(zone, 300));
            assert!((part - whole).abs() < 0.045, "{sizes:?}, {zone}, {len}: {part} for {whole}");
        }
    }
}

#[test]
fn an_ignored_check_lowers_no_weight_and_another_one_does() {
    // Without the passing instance, the service fails open.
    for first in [Status::Passing, Status::Critical] {
        let mut store = Store::default();
        let with = |number, id: &str, status| {
            let mut it = checked(weighted(instance(0, number), 4, 1), "web", status);
            it.checks[0].id = id.into();
            it
        };
        apply(&mut store, with(0, "disk", first));
        apply(&mut store, with(1, "disk", Status::Critical));
        apply(&mut store, with(2, "web", Status::Critical));
        apply(&mut store, with(3, "disk", Status::Warning));
        apply(&mut store, with(4, "web", Status::Warning));
        apply(
            &mut store,
            entry(&json!({ "Kind": "service-defaults", "Name": "web", "FailOpen": true })),
        );
        let ignore_check_ids = Some(vec!["disk".to_owned()]);
        let service =
            ServiceQuery { service: "web".into(), ignore_check_ids, ..ServiceQuery::default() };
        let query = PreparedQuery { id: Uuid(1), name: "q".into(), service, ..Default::default() };
        apply(&mut store, Command::PreparedQuery(prepared_query::Command::Create(query.into())));
        assert_eq!(store.view().all().is_failing_open("web"), first == Status::Critical);
        let mut firsts = [0_usize; 5];
        for seed in 0..2_600 {
            let all = addresses(&store, &Config::new("dc1"), "q.query.consul", 9, seed);
            assert_eq!(all.len(), 4);
            firsts[usize::from(all[0].octets()[3])] += 1;
        }
        let is_near = |(count, want): (&usize, usize)| count.abs_diff(want) <= want / 5;
        assert!(firsts.iter().zip([800, 800, 0, 800, 200]).all(is_near), "{firsts:?}");
    }
}

#[test]
fn a_draw_looks_at_few_more_instances_than_it_returns() {
    for status in [Status::Passing, Status::Critical] {
        let mut store = Store::default();
        for number in 0..200 {
            let it = weighted(instance(0, number), if number == 0 { 2 } else { 1 }, 1);
            apply(&mut store, checked(it, "disk", status));
        }
        let looks = std::cell::Cell::new(0);
        let lookup = ServiceLookup::among(store.view().all(), false, []);
        let drawn = lookup.draw_each("web", Order::ByShare, 1, |_| {
            looks.set(looks.get() + 1);
            Some(Status::Passing)
        });
        assert_eq!(drawn.take(3).count(), 3);
        assert!(looks.get() <= 6, "{looks:?}");
    }
}

#[test]
fn a_zone_without_the_tag_or_the_address_family_leaves_its_calls_to_others() {
    let mut store = Store::default();
    apply(&mut store, at(instance(0, 1), "2001:db8::1"));
    apply(&mut store, tagged(instance(1, 1), &["new"]));
    apply(&mut store, prefer_zone());
    for name in [WEB, "new.web.service.consul"] {
        assert_eq!(addresses(&store, &in_zone(0), name, 3, 0), [Ipv4Addr::new(10, 0, 1, 1)]);
    }
}

#[test]
fn a_service_that_fails_open_has_records_also_for_an_agent_that_wants_only_passing_ones() {
    let mut store = Store::default();
    let statuses = [Status::Critical, Status::Critical, Status::Warning];
    for (number, status) in (1..).zip(statuses) {
        apply(&mut store, checked(instance(0, number), "web", status));
    }
    let config = Config { only_passing: true, ..Config::new("dc1") };
    let count = |store: &Store| addresses(store, &config, WEB, 9, 0).len();
    assert_eq!(count(&store), 0);
    apply(
        &mut store,
        entry(&json!({ "Kind": "service-defaults", "Name": "web", "FailOpen": true })),
    );
    assert_eq!(count(&store), 1);
    apply(&mut store, checked(instance(0, 3), "web", Status::Critical));
    assert_eq!(count(&store), 3);
    apply(&mut store, checked(instance(0, 1), "web", Status::Passing));
    assert_eq!(count(&store), 1);
}

#[test]
fn a_mass_failure_spreads_only_the_calls_of_the_zone_that_it_hits() {
    let (mut store, minute) = (Store::default(), tribune_base::time::Duration::from_secs(60));
    let settings =
        Settings { keeps: true, percent: 50, instances_min: 3, window: minute, duration: minute };
    apply(&mut store, Command::MassFailure(mass_failure::Command::Configure(Some(settings))));
    apply(&mut store, prefer_zone());
    for (zone, number) in [(0, 1), (0, 2), (0, 3), (1, 1), (1, 2)] {
        apply(&mut store, checked(instance(zone, number), "web", Status::Passing));
    }
    for number in 1..=3 {
        apply(&mut store, checked(instance(0, number), "web", Status::Critical));
    }
    assert_eq!([0, 1].map(|zone| addresses(&store, &in_zone(zone), WEB, 9, 0).len()), [5, 2]);
}

#[test]
fn the_names_above_a_port_or_a_tag_exist() {
    let state = snapshot(vec![instance(0, 1)]);
    let rcode = |name, kind| ask(&state, &Config::new("dc1"), name, kind, 0).rcode;
    for name in [
        "port.web.service.consul",
        "_v2.service.consul",
        "service.admin.port.consul",
        "port.consul",
    ] {
        assert_eq!(rcode(name, A), Rcode::NoError, "{name}");
    }
    assert_eq!(rcode("port.other.service.consul", A), Rcode::NxDomain);
    // Only SRV records have a port.
    let named = "web.service.admin.port.consul";
    assert_eq!([A, Srv].map(|it| rcode(named, it)), [Rcode::NoError, Rcode::NxDomain]);
}

#[test]
fn the_instances_that_a_failover_has_found_keep_their_weights() {
    let mut store = Store::default();
    for (number, weight, status) in
        [(1, 9, Status::Critical), (2, 1, Status::Passing), (3, 5, Status::Warning)]
    {
        apply(&mut store, checked(weighted(instance(0, number), weight, 0), "web", status));
    }
    let rows = store.view().all();
    let owned = rows.health_service("web").1.into_iter().map(|it| tribune_state::OwnedInstance {
        node: it.node.clone(),
        service: it.service.clone(),
        checks: it.checks.into_iter().cloned().collect(),
    });
    let found = Rows { datacenter: "dc2".into(), instances: owned.collect(), ..Rows::default() };
    let first = |kind, seed| {
        let (name, query_source) = ("q.query.consul", &QuerySource::default());
        let question = Question { name, kind, answers_max: 3, query_source, found: Some(&found) };
        let config = Config::new("dc1");
        answer(&question, rows, &Coordinates::default(), &config, 0, &mut Rng::new(seed))
            .answers
            .remove(0)
            .data
    };
    let count = |number| {
        (0..1_000).filter(|it| first(A, *it) == RecordData::A([10, 0, 0, number].into())).count()
    };
    assert!((860..940).contains(&count(1)) && count(3) == 0);
    let weight = |seed| {
        if let RecordData::Srv { weight, .. } = first(Srv, seed) { weight } else { panic!() }
    };
    assert_eq!((0..50).map(weight).collect::<BTreeSet<_>>(), [0, 1, 9].into());
}
