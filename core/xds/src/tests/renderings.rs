//! DNS, HTTP and xDS over one state. Each rendering, read as its clients read it, has the shares of the selection.

use std::collections::BTreeSet;

use proptest::prelude::*;
use serde_json::{Value, json};
use tribune_api::balance::{Condition, InstanceGroup, InstanceState, Placement, Rules, Usage};
use tribune_api::coordinate::Coordinates;
use tribune_api::dns::{self, Config, Question, RecordData, RecordKind};
use tribune_api::http::{Method, Request, Response};
use tribune_api::plan::{self, Caller, Context, Plan};
use tribune_base::id::Uuid;
use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use tribune_state::prepared_query::{self, PreparedQuery, ServiceQuery};
use tribune_state::{Command, Locality, Store, mass_failure};

use super::clients::{Agent, Shares, normalized};

/// An instance of `web`. Its number is its port, and the end of its address.
#[derive(Clone, Debug)]
struct Instance {
    zone: u8,
    condition: Condition,
    weights: [u8; 2],
    is_canary: bool,
    /// Whether it has the port `grpc`, which is 100 above the default one.
    has_grpc: bool,
    /// Whether it has crashed, and no check has noticed that yet.
    has_crashed: bool,
}

/// What a name asks for.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Wanted {
    All,
    Tag,
    Port,
}

#[derive(Clone, Debug)]
struct Case {
    instances: Vec<Instance>,
    wanted: Wanted,
    fails_open: bool,
    prefers_zone: bool,
    keeps_mass_failure: bool,
    /// The percentage of the canary, if there is a splitter.
    canary: Option<u8>,
}

fn cases() -> impl Strategy<Value = Case> {
    use Condition::{AgentFailed, Critical, Maintenance, Passing, Warning};

    let instances = |conditions: &'static [Condition]| {
        let weights = prop::sample::select(&[[1, 1], [1, 1], [9, 1], [10, 0]]);
        let flags = [0.4, 0.7, 0.3].map(prop::bool::weighted);
        let instance = (0..3_u8, prop::sample::select(conditions), weights, flags).prop_map(
            |(zone, condition, weights, [is_canary, has_grpc, has_crashed])| Instance {
                zone,
                condition,
                weights,
                is_canary,
                has_grpc,
                has_crashed,
            },
        );
        prop::collection::vec(instance, 1..9)
    };
    let instances = prop_oneof![
        instances(&[Passing, Passing, Passing, Warning, Critical]),
        instances(&[Passing, Critical, Critical, Maintenance]),
        instances(&[Warning, Critical, Critical, AgentFailed, Maintenance]),
    ];
    let wanted = prop::sample::select(&[Wanted::All, Wanted::All, Wanted::Tag, Wanted::Port]);
    let canary = prop::option::of(prop::sample::select(&[1_u8, 50]));
    (instances, wanted, any::<[bool; 3]>(), canary).prop_map(
        |(instances, wanted, [fails_open, prefers_zone, keeps_mass_failure], canary)| Case {
            instances,
            wanted,
            fails_open,
            prefers_zone,
            keeps_mass_failure,
            canary,
        },
    )
}

impl Instance {
    fn registration(&self, number: u16, condition: Condition) -> Value {
        let (id, status) = match condition {
            Condition::Passing => ("own", "passing"),
            Condition::Warning => ("own", "warning"),
            Condition::Critical => ("own", "critical"),
            Condition::AgentFailed => ("serfHealth", "critical"),
            Condition::Maintenance => ("_node_maintenance", "critical"),
        };
        let mut ports = vec![json!({ "Name": "http", "Port": number, "Default": true })];
        ports.extend(self.has_grpc.then(|| json!({ "Name": "grpc", "Port": number + 100 })));
        json!({
            "Node": format!("n{number}"), "Address": format!("10.0.0.{number}"),
            "Service": {
                "Service": "web", "Ports": ports, "Tags": [if self.is_canary { "v2" } else { "v1" }],
                "Weights": { "Passing": self.weights[0], "Warning": self.weights[1] },
                "Locality": { "Zone": self.zone.to_string() },
            },
            "Check": { "CheckID": id, "Name": id, "Status": status, "ServiceID": if id == "own" { "web" } else { "" } },
        })
    }
}

/// The state of a case, at an agent in zone 0.
struct Cluster<'a> {
    case: &'a Case,
    store: Store,
    config: Config,
}

impl<'a> Cluster<'a> {
    fn new(case: &'a Case) -> Self {
        let config = Config { locality: Locality::new("", "0"), ..Config::new("dc1") };
        let mut this = Self { case, store: Store::default(), config };
        let (keeps, minute) = (case.keeps_mass_failure, Duration::from_secs(60));
        let settings = mass_failure::Settings {
            keeps,
            percent: 30,
            instances_min: 2,
            window: minute,
            duration: minute,
        };
        this.apply(Command::MassFailure(mass_failure::Command::Configure(Some(settings))));
        for is_later in [false, true] {
            for (number, it) in (1..).zip(&case.instances) {
                let condition = if is_later { it.condition } else { Condition::Passing };
                this.put("/v1/catalog/register", &it.registration(number, condition));
            }
        }
        let subset = |tag| json!({ "Filter": format!("{tag} in Service.Tags") });
        let mode = if case.prefers_zone { "failover" } else { "none" };
        this.put(
            "/v1/config",
            &json!({ "Kind": "service-defaults", "Name": "web", "FailOpen": case.fails_open }),
        );
        this.put("/v1/config", &json!({ "Kind": "service-resolver", "Name": "web", "PrioritizeByLocality": { "Mode": mode },
            "Subsets": { "v1": subset("v1"), "v2": subset("v2") } }));
        if let Some(percent) = case.canary {
            this.put("/v1/config", &json!({ "Kind": "service-splitter", "Name": "web", "Splits": [
                { "Weight": 100 - percent, "ServiceSubset": "v1" }, { "Weight": percent, "ServiceSubset": "v2" }] }));
        }
        let name = this.dns_name();
        this.put(
            "/v1/catalog/register",
            &json!({ "Node": "alias", "Address": name, "Service": { "Service": "www" } }),
        );
        let tags = (case.wanted == Wanted::Tag).then(|| vec!["v2".to_owned()]);
        let service = ServiceQuery { service: "web".into(), tags, ..ServiceQuery::default() };
        let query = PreparedQuery { id: Uuid(1), name: "q".into(), service, ..Default::default() };
        this.apply(Command::PreparedQuery(prepared_query::Command::Create(query.into())));
        this
    }

    fn apply(&mut self, command: Command) {
        self.store.apply(self.store.index().next(), &command.into());
    }

    fn put(&mut self, path: &str, body: &Value) {
        let plan = plan(&Request::new(Method::Put, path, "", body.to_string().into()));
        let Plan::Write(write) = plan else { panic!("{body}: {plan:?}") };
        let outcomes = self.store.apply(self.store.index().next(), &write.entry).outcomes;
        assert!(outcomes.iter().all(Result::is_ok), "{body}: {outcomes:?}");
    }

    fn get(&self, request: &Request<'_>) -> Response {
        let Plan::Read(read) = plan(request) else { panic!("{}", request.path) };
        let (rows, context) = (self.store.view().all(), Context::new("dc1", "n1"));
        let answer = read.query.evaluate(rows, &Coordinates::default(), &context, false);
        let headers = answer.header.iter().map(|it| (it.0, it.1.to_owned())).collect();
        Response { body: answer.body, status: answer.status, headers, ..super::list(&json!([])) }
    }

    const fn dns_name(&self) -> &'static str {
        match self.case.wanted {
            Wanted::All => "web.service.consul",
            Wanted::Tag => "v2.web.service.consul",
            Wanted::Port => "grpc.port.web.service.consul",
        }
    }

    fn instance(&self, port: u16) -> &Instance {
        &self.case.instances[usize::from(port % 100 - 1)]
    }

    /// The selection among the wanted instances of one version or of both, by their default ports.
    fn select(
        &self,
        is_canary: Option<bool>,
        only_passing: bool,
        by_zone: bool,
    ) -> Vec<(u16, Placement)> {
        let (rows, mut wanted) = (self.store.view().all(), Vec::new());
        for (row, status) in rows.statuses("web") {
            let port = u16::try_from(row.service.port).unwrap();
            let it = self.instance(port);
            let state = InstanceState {
                condition: it.condition,
                weights: row.service.weights,
                is_in_mass_failure: rows.mass_failure_keeps(row, status),
                fails_open: rows.is_failing_open("web"),
            };
            let is_wanted = [true, it.is_canary, it.has_grpc][self.case.wanted as usize];
            if is_wanted && is_canary.is_none_or(|version| version == it.is_canary) {
                wanted.push((port, state, row.service.locality()));
            }
        }
        let groups =
            wanted.iter().map(|it| InstanceGroup { state: it.1, locality: &it.2, count: 1 });
        let caller = self.config.locality.as_ref().filter(|_| by_zone);
        let rules = Rules::new(only_passing, wanted.iter().map(|it| it.1));
        wanted.iter().map(|it| it.0).zip(rules.place(&Vec::from_iter(groups), caller)).collect()
    }

    fn records(&self, name: &str, kind: RecordKind, seed: u64) -> Vec<RecordData> {
        let query_source = &Default::default();
        let question = Question { name, kind, answers_max: 20, query_source, found: None };
        let (rows, rng) = (self.store.view().all(), &mut Rng::new(seed));
        let answer = dns::answer(&question, rows, &Coordinates::default(), &self.config, 0, rng);
        answer.answers.into_iter().map(|it| it.data).collect()
    }

    /// The shares for a client that follows RFC 2782.
    fn by_srv(&self, name: &str) -> Shares {
        normalized(self.records(name, RecordKind::Srv, 0).iter().map(|it| {
            let RecordData::Srv { priority: 1, weight, port, .. } = it else { panic!("{it:?}") };
            assert_eq!(100 < *port, self.case.wanted == Wanted::Port);
            (port % 100, f64::from(*weight))
        }))
    }

    /// The shares for clients that take the first address.
    fn by_first_address(&self, name: &str) -> Shares {
        let mut counts = Shares::new();
        for seed in 0..150 {
            let address = |it| if let RecordData::A(it) = it { Some(it.octets()[3]) } else { None };
            if let Some(number) =
                self.records(name, RecordKind::A, seed).into_iter().find_map(address)
            {
                *counts.entry(number.into()).or_default() += 1.0;
            }
        }
        normalized(counts)
    }

    /// The shares of gRPC and of Envoy.
    fn by_xds(&self, crashed: &BTreeSet<u16>) -> [Shares; 2] {
        let agent = Agent { config: &self.config, api: &|it| self.get(it) };
        let name = ["web", "v2.web", "web.service.grpc.port"][self.case.wanted as usize];
        [agent.grpc(name, crashed), agent.envoy(name, crashed)].map(|shares| {
            assert!(shares.keys().all(|it| (100 < *it) == (self.case.wanted == Wanted::Port)));
            shares.into_iter().map(|it| (it.0 % 100, it.1)).collect()
        })
    }

    /// The version and the share of each split that has an instance.
    fn splits(&self) -> Vec<(Option<bool>, f64)> {
        let mut splits = match self.case.canary.filter(|_| self.case.wanted != Wanted::Tag) {
            Some(it) => vec![(Some(false), f64::from(100 - it)), (Some(true), f64::from(it))],
            None => vec![(None, 1.0)],
        };
        splits.retain(|it| !shares(&self.select(it.0, false, false)).is_empty());
        let sum: f64 = splits.iter().map(|it| it.1).sum();
        splits.into_iter().map(|it| (it.0, it.1 / sum)).collect()
    }

    /// The largest part of a split's calls that gRPC may send to the other splits. These weigh as much as [`OTHER_SPLITS`] of
    /// its standbys, which shows if only some standbys survive.
    fn spill_max(&self, version: Option<bool>, crashed: &BTreeSet<u16>) -> f64 {
        let (mut standbys, mut survivors) = (0.0, 0.0);
        for (port, placement) in self.select(version, false, self.case.prefers_zone) {
            let weight = f64::from(placement.weight);
            let surviving = if crashed.contains(&port) { 0.0 } else { weight };
            if placement.is_standby() {
                standbys += weight;
                survivors += surviving;
            } else if surviving != 0.0 {
                return 0.0;
            }
        }
        standbys * OTHER_SPLITS / (standbys * OTHER_SPLITS + survivors)
    }

    /// The part of the calls that goes to instances whose checks have failed.
    fn failed_part(&self, shares: &Shares) -> f64 {
        shares
            .iter()
            .filter(|it| Condition::Warning < self.instance(*it.0).condition)
            .map(|it| it.1)
            .sum()
    }
}

fn plan(request: &Request<'_>) -> Plan {
    plan::plan(request, &Caller::UNRESTRICTED, &Context::new("dc1", "n1"))
}

fn shares(selection: &[(u16, Placement)]) -> Shares {
    normalized(selection.iter().map(|(port, it)| (*port, f64::from(it.weight) * it.zone_factor)))
}

#[track_caller]
fn assert_near(found: &Shares, wanted: &Shares, tolerance: f64) {
    let is_near =
        |(port, share): (&u16, &f64)| (found.get(port).unwrap_or(&0.0) - share).abs() < tolerance;
    let has_no_other = found.iter().all(|it| wanted.contains_key(it.0) || *it.1 < 1e-5);
    assert!(has_no_other && wanted.iter().all(is_near), "{found:?} is not {wanted:?}");
}

const ROUNDING: f64 = 0.001;

/// The figure in the comment of the module `balance`.
const OTHER_SPLITS: f64 = 1.0 / 2000.0;

/// Five standard deviations of 150 answers.
const CHANCE: f64 = 0.21;

#[test]
fn a_light_standby_that_survives_alone_shares_its_calls_with_the_other_splits() {
    let instance = |zone, weight, is_canary| Instance {
        zone,
        condition: Condition::Passing,
        weights: [weight, 1],
        is_canary,
        has_grpc: false,
        has_crashed: false,
    };
    let case = Case {
        instances: vec![
            instance(0, 9, false),
            instance(1, 9, false),
            instance(2, 1, false),
            instance(0, 1, true),
        ],
        wanted: Wanted::All,
        fails_open: false,
        prefers_zone: true,
        keeps_mass_failure: false,
        canary: Some(1),
    };
    let (cluster, crashed) = (Cluster::new(&case), BTreeSet::from([1, 2]));
    let spill = 1.0 / 201.0;
    assert!((cluster.spill_max(Some(false), &crashed) - spill).abs() < 1e-9);
    assert!(cluster.spill_max(Some(false), &BTreeSet::from([2, 3])) < 1e-9);

    let [grpc, envoy] = cluster.by_xds(&crashed);
    assert_near(&grpc, &Shares::from([(3, 0.99 * (1.0 - spill)), (4, 0.01 + 0.99 * spill)]), 1e-5);
    assert_near(&envoy, &Shares::from([(3, 0.99), (4, 0.01)]), 1e-5);
}

proptest! {
    #[test]
    fn dns_and_http_have_the_shares_of_the_selection(case in cases()) {
        let cluster = Cluster::new(&case);
        let (name, wanted) = (cluster.dns_name(), shares(&cluster.select(None, false, case.prefers_zone)));
        let by_srv = cluster.by_srv(name);
        assert_near(&by_srv, &wanted, ROUNDING);
        if !wanted.is_empty() {
            assert_near(&cluster.by_first_address(name), &wanted, CHANCE);
            assert_near(&cluster.by_first_address("www.service.consul"), &wanted, CHANCE);
        }
        let plain = cluster.select(None, false, false);
        if plain.iter().any(|it| it.1.usage == Usage::Healthy && it.1.weight != 0) {
            assert!(cluster.failed_part(&by_srv) < 1.0 - ROUNDING, "only failed instances get calls");
        }
        if case.wanted == Wanted::Port {
            assert_eq!(cluster.by_srv("web.service.grpc.port.consul"), by_srv);
            return Ok(());
        }
        assert_near(&cluster.by_srv("_q._tcp.query.consul"), &shares(&plain), ROUNDING);
        if !wanted.is_empty() {
            assert_near(&cluster.by_first_address("q.query.consul"), &shares(&plain), CHANCE);
        }
        for (parameter, by_zone) in [("", false), ("&prefer-zone=0", true)] {
            let query = format!("passing{parameter}{}", if case.wanted == Wanted::Tag { "&tag=v2" } else { "" });
            let body = cluster.get(&Request::new(Method::Get, "/v1/health/service/web", &query, "".into())).body;
            let rows: Vec<Value> = serde_json::from_slice(&body).unwrap();
            let listed: BTreeSet<u16> = rows.iter().map(|it| it["Service"]["Port"].to_string().parse().unwrap()).collect();
            let selected = cluster.select(None, true, by_zone).into_iter().filter(|it| it.1.is_usable() && !it.1.is_standby());
            assert_eq!(listed, selected.map(|it| it.0).collect(), "{query}");
            if cluster.store.view().all().is_failing_open("web") {
                assert_near(&shares(&cluster.select(None, true, by_zone)), &shares(&cluster.select(None, false, by_zone)), ROUNDING);
            }
        }
    }

    #[test]
    fn xds_has_the_shares_of_the_selection_in_each_split(case in cases()) {
        let cluster = Cluster::new(&case);
        let splits = cluster.splits();
        // With several splits, Envoy gets no zones.
        let by_zone = [case.prefers_zone, case.prefers_zone && splits.len() == 1];
        for (found, by_zone) in cluster.by_xds(&BTreeSet::new()).iter().zip(by_zone) {
            let mut wanted = Shares::new();
            for (version, part) in &splits {
                wanted.extend(shares(&cluster.select(*version, false, by_zone)).into_iter().map(|it| (it.0, it.1 * part)));
            }
            assert_near(found, &wanted, ROUNDING);
        }
    }

    #[test]
    fn a_service_that_fails_open_is_never_empty(case in cases()) {
        let case = Case { fails_open: true, ..case };
        let cluster = Cluster::new(&case);
        // One passing instance ends this also for the lookups that do not ask for it.
        let applies = case.wanted == Wanted::All || case.instances.iter().all(|it| it.condition != Condition::Passing);
        let mut wanted = cluster.select(None, false, false).into_iter();
        if applies && wanted.any(|it| cluster.instance(it.0).condition != Condition::Maintenance) {
            assert!(!cluster.by_srv(cluster.dns_name()).is_empty());
            assert!(cluster.by_xds(&BTreeSet::new()).iter().all(|it| !it.is_empty()));
        }
    }

    #[test]
    fn a_crash_moves_no_share_between_splits_and_zones_make_no_more_calls_fail(case in cases()) {
        let [with, without] = [true, false].map(|prefers_zone| Case { prefers_zone, ..case.clone() });
        let [with, without] = [&with, &without].map(Cluster::new);
        let crashed = (1..).zip(&case.instances).filter(|it| it.1.has_crashed);
        let crashed: BTreeSet<u16> = crashed.flat_map(|it| [it.0, it.0 + 100]).collect();
        for cluster in [&with, &without] {
            for (found, has_zones) in cluster.by_xds(&crashed).iter().zip([true, false]) {
                for (version, part) in cluster.splits() {
                    let own = shares(&cluster.select(version, false, false));
                    let got: f64 = own.keys().filter_map(|it| found.get(it)).sum();
                    let can_take = own.keys().any(|it| !crashed.contains(it));
                    let spill = if has_zones { cluster.spill_max(version, &crashed) } else { 0.0 };
                    assert!(!can_take || part * (1.0 - spill) - ROUNDING < got, "{version:?} gets {got}: {found:?}");
                }
            }
        }
        for (on, off) in with.by_xds(&BTreeSet::new()).iter().zip(&without.by_xds(&BTreeSet::new())) {
            assert!(with.failed_part(on) < with.failed_part(off) + ROUNDING, "{on:?} and {off:?}");
        }
    }
}
