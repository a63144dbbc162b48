//! The explanation of a service agrees with the answers about it.

use proptest::prelude::*;
use serde_json::json;
use tribune_acl::{Access, Caller, Permissions, Resource, Rules};
use tribune_base::rng::Rng;
use tribune_state::catalog::{Locality, Mesh, NODE_MAINTENANCE, SERF_HEALTH};
use tribune_state::{Instance, aggregate};

use super::balance::{apply, entry, prefer_zone};
use super::*;

/// The instance with this number has it in its node, its address and its port, so each record names its instance.
fn instance(number: u8) -> impl Strategy<Value = Registration> {
    let addresses =
        [format!("10.0.0.{number}"), format!("fd00::{number}"), format!("h{number}.example")];
    let address = prop::sample::select([&addresses[..1], &addresses[..1], &addresses[..]].concat());
    let status = prop::sample::select(&[
        Status::Passing,
        Status::Passing,
        Status::Warning,
        Status::Critical,
    ]);
    let of_node =
        prop::option::weighted(0.2, prop::sample::select(&[SERF_HEALTH, NODE_MAINTENANCE]));
    (address, status, of_node, 0..2_u8, 0..3_i64).prop_map(
        move |(address, status, of_node, zone, weight)| {
            let registration = on(&format!("n{number}"), &address, "web", number.into());
            let mut it = weighted(checked(registration, "web", status), weight, 1);
            let locality = Some(json!({ "Zone": zone.to_string() }).to_string());
            it.services[0].mesh = Some(Mesh { locality, ..Mesh::default() }.into());
            let check =
                |id: &str| Check { id: id.into(), status: Status::Critical, ..Check::default() };
            it.checks.extend(of_node.map(check));
            it
        },
    )
}

fn rules() -> impl Strategy<Value = String> {
    (prop::bool::weighted(0.9), prop::collection::btree_set(1..7_u8, 0..3)).prop_map(
        |(reads, denied)| {
            let mut rules = r#"node_prefix "" { policy = "read" }"#.to_owned();
            rules.extend(reads.then_some(r#" service "web" { policy = "read" }"#));
            rules.extend(denied.iter().map(|it| format!(r#" node "n{it}" {{ policy = "deny" }}"#)));
            rules
        },
    )
}

/// The type of a record, and the number of its instance.
fn origin(record: &Record) -> (&'static str, i64) {
    match &record.data {
        RecordData::A(it) => ("A", it.octets()[3].into()),
        RecordData::Aaaa(it) => ("AAAA", it.octets()[15].into()),
        RecordData::Cname(host) => ("CNAME", host[1..2].parse().unwrap()),
        RecordData::Srv { port, .. } => ("SRV", (*port).into()),
        other @ (RecordData::Ns(_)
        | RecordData::Ptr(_)
        | RecordData::Soa(_)
        | RecordData::Txt(_)) => panic!("{other:?}"),
    }
}

proptest! {
    #[test]
    fn an_instance_has_the_records_that_its_explanation_lists(
        instances in [1, 2, 3, 4, 5, 6].map(instance),
        count in 1..=6_usize,
        rules in rules(),
        [fails_open, prefers_zone, only_passing]: [bool; 3],
    ) {
        let mut store = Store::default();
        for instance in instances.into_iter().take(count) {
            apply(&mut store, instance);
        }
        apply(&mut store, entry(&json!({ "Kind": "service-defaults", "Name": "web", "FailOpen": fails_open })));
        if prefers_zone {
            apply(&mut store, prefer_zone());
        }
        let config = &Config { only_passing, locality: Locality::new("", "0"), ..Config::new("dc1") };
        let caller = Caller::from(Permissions::new(&Rules::parse(&rules).unwrap(), Access::Deny));
        let visibility = caller.visibility_of(&[Resource::Node, Resource::Service]);
        let (rows, coordinates) = (store.view().reader(&visibility), &Coordinates::default());

        let mut answered = BTreeSet::new();
        for (kind, seed) in [A, Aaaa, Srv].into_iter().flat_map(|kind| (0..8).map(move |seed| (kind, seed))) {
            let query_source = &QuerySource::default();
            let question = Question { name: "web.service.consul", kind, answers_max: 9, query_source, found: None };
            let answer = answer(&question, rows, coordinates, config, 0, &mut Rng::new(seed));
            answered.extend(answer.answers.iter().map(origin));
        }
        let explanation = Explanation::new("Web", Some(rows), coordinates, config);
        for it in store.view().all().health_service("web").1 {
            let (status, number) = (aggregate(it.checks.iter().copied()), it.service.port);
            let found: BTreeSet<_> = answered.iter().filter(|it| it.1 == number).map(|it| it.0).collect();
            match explanation.of(Instance { node: it.node, service: it.service }, status) {
                Ok(records) => {
                    let mut listed = BTreeSet::from_iter(records.iter().copied());
                    // An answer has only one of several aliases, and some are rare.
                    if !found.contains("CNAME") && answered.iter().any(|it| it.0 == "CNAME") {
                        listed.remove("CNAME");
                    }
                    prop_assert_eq!(listed, found, "instance {}", number);
                }
                Err(omission) => {
                    prop_assert!(found.is_empty(), "instance {number} has {found:?}, despite {omission:?}");
                    let is_true = match omission {
                        Omission::Name | Omission::InvalidToken | Omission::Address => false,
                        Omission::Denied(Resource::Service) => !rules.contains("service"),
                        Omission::Denied(_) => rules.contains(&format!("\"n{number}\"")),
                        Omission::Unhealthy => status != Status::Passing && (only_passing || status != Status::Warning),
                        Omission::OtherZone => prefers_zone && (it.service.locality().zone != "0" || it.service.weights.passing == 0),
                    };
                    prop_assert!(is_true, "instance {number}: {omission:?}");
                }
            }
        }
    }
}

#[test]
fn only_one_label_that_is_no_keyword_of_the_grammar_is_a_name() {
    let (coordinates, config, long) = (Coordinates::default(), Config::new("dc1"), "a".repeat(64));
    let name = |it: &str| Explanation::new(it, None, &coordinates, &config).name;
    assert_eq!(name("Node").as_deref(), Some("node.service.consul"));
    assert_eq!(["a.b", "a b", "订单", "_tcp", &long].map(name), [const { None }; 5]);
}
