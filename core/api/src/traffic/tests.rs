use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use bytes::Bytes;
use proptest::prelude::*;
use tribune_acl::{Permissions, Rules};
use tribune_base::cbor;
use tribune_base::time::Duration;
use tribune_state::Snapshot;

use super::answer::Viewer;
use super::*;
use crate::dns::Config;
use crate::plan::Context;
use crate::v1::agent::{Member, MemberStatus};
use crate::wire::error::Error;
use crate::wire::http::{Method, Request};

fn at(seconds: u64) -> Instant {
    Instant::START + Duration::from_secs(seconds)
}

fn from<'a>(address: u32, targets: &'a [Target<'a>]) -> RequestInfo<'a> {
    RequestInfo {
        origin: Origin::Local,
        protocol: Protocol::Http,
        address: Some(Ipv4Addr::from(address).into()),
        token: None,
        accessor: None,
        program: "",
        targets,
    }
}

fn member(name: &str, status: MemberStatus) -> Member {
    Member { name: name.to_owned(), status, ..Member::sample() }
}

fn top_for(rules: &str, report: Report) -> Top {
    let permissions = &Permissions::new(&Rules::parse(rules).unwrap(), tribune_acl::Access::Deny);
    let state = &Snapshot::default();
    Survey::of_agent("n1", report, state).top(Duration::ZERO, Viewer { permissions, state })
}

fn text(target: &Target<'_>) -> String {
    TargetName { kind: target.kind, name: Some(target.name.to_string()) }.text()
}

#[test]
fn each_way_to_read_a_service_or_a_key_has_it_as_its_target() {
    let context = Context::new("dc1", "n1");
    for (line, wanted) in [
        ("GET /v1/health/service/Web?passing", "service web"),
        ("GET /v1/health/connect/w%65b", "service web"),
        ("GET /v1/health/checks/web?dc=dc1", "service web"),
        ("GET /v1/catalog/service/web", "service web"),
        ("GET /v1/agent/health/service/name/web", "service web"),
        ("GET /v1/health/service/web?dc=dc2", "datacenter dc2"),
        ("GET /v1/health/service/", "/v1/health/service/"),
        ("GET /v1/changes/health/web", "service web"),
        ("GET /v1/changes/health/?only-service=b&only-service=A", "service a, service b"),
        ("GET /v1/changes/services/", "all services"),
        ("GET /v1/query/db/execute", "query db"),
        ("GET /v1/kv/app/db/host?raw", "keys in app/db/"),
        ("GET /v1/kv/app%2Fsize", "keys in app/"),
        ("GET /v1/kv/size", "keys outside folders"),
        ("GET /v1/kv/app?recurse", "all keys app*"),
        ("GET /v1/kv/?keys", "all keys"),
        ("GET /v1/changes/kv/app/", "all keys app/*"),
        ("GET /v1/changes/kv/app/size?exact", "keys in app/"),
        ("GET /v1/history/kv/app/?recurse&at=9", "all keys app/*"),
        ("POST /ofrep/v1/evaluate/flags/dark", "keys in flags/"),
        ("POST /v1/flags/shop/ofrep/v1/evaluate/flags", "keys in flags/shop/"),
        ("PUT /v1/kv/app/size", "writes in app/"),
        ("GET /v1/acl/token/0123", "/v1/acl/token/"),
        ("GET /secret", "other paths"),
        ("GET /v1/health/service/web&token=secret", "service web&"),
        ("GET /v1/kv/a?dc=dc2?token=secret", "datacenter dc2?"),
    ] {
        let (method, url) = line.split_once(' ').unwrap();
        let method =
            [Method::Get, Method::Put, Method::Post].into_iter().find(|it| it.name() == method);
        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        let request = Request::new(method.unwrap(), path, query, Bytes::new());
        let targets: Vec<_> =
            request.route().targets(&request, &context).iter().map(text).collect();
        assert_eq!(targets.join(", "), wanted, "{line}");
    }
    let body = r#"[{"KV":{"Verb":"get","Key":"a/b"}},{"KV":{"Verb":"get-tree","Key":"c"}},{"KV":{"Verb":"set","Key":"d/e"}}]"#;
    let request = Request::new(Method::Put, "/v1/txn", "", body.into());
    let targets = request.route().targets_in_body(&request, &context);
    assert_eq!(Vec::from_iter(targets.iter().map(text)), ["keys in a/", "all keys c*"]);

    let config = Config::new("dc1");
    for (name, wanted) in [
        ("v2.web.service.dc1.consul", "service web"),
        ("_web._tcp.service.consul", "service web"),
        ("web.service.dc2.consul", "datacenter dc2"),
        ("db.query.consul", "query db"),
        ("n1.node.consul", "DNS names of nodes"),
        ("_._tcp.consul", "other DNS names"),
        ("example.com", "DNS names of other domains"),
    ] {
        assert_eq!(text(&Target::of_dns(name, &config)), wanted, "{name}");
    }
}

#[test]
fn a_flood_of_names_and_addresses_leaves_the_tables_bounded_and_the_regular_callers_in_them() {
    let (mut traffic, web) = (Traffic::new(1), [Target::service("web")]);
    let watch = traffic.open(at(0), &from(1, &web));
    for second in [0, 2] {
        traffic.record(at(second), &from(2, &web), 10);
    }
    for number in 0..40_000 {
        let name = [Target::service(format!("name-{number}"))];
        let now = at(8) + Duration::from_micros(50 * u64::from(number));
        traffic.record(now, &from(100 + number, &name), 10);
        traffic.record(now, &from(3, &name), 10);
    }
    assert!(traffic.own.callers.entries().count() <= CALLERS_MAX + 1);
    assert!(traffic.own.targets.entries().count() <= TARGETS_MAX + 1);
    assert!(traffic.consumers.entries().count() <= CONSUMERS_MAX + 1);

    let report = traffic.report(at(12), &Question::Service("web".into()));
    assert_eq!((report.consumers.len(), report.complete_for.as_secs()), (2, 2));
    assert_eq!(traffic.report(at(12), &Question::Keys(String::new())).complete_for.as_secs(), 12);
    let top = top_for("", traffic.load(at(12)));
    assert_eq!(top.callers[0].address_text(), "0.0.0.3");
    assert!(traffic.heaviest_caller(at(12)).unwrap().contains("(0.0.0.3, HTTP) has made 40000"));
    traffic.close(at(13), watch);
}

#[test]
fn a_server_shows_forwarded_requests_in_its_own_load_and_not_in_a_survey() {
    let (mut traffic, web) = (Traffic::new(1), [Target::service("web")]);
    traffic.record(at(1), &RequestInfo { origin: Origin::ClientAgent("c1"), ..from(1, &web) }, 10);
    traffic.record(
        at(1),
        &RequestInfo { origin: Origin::OtherDatacenter("far"), ..from(2, &web) },
        10,
    );
    let nodes = |report| {
        let top = top_for(r#"node_prefix "" { policy = "read" }"#, report);
        Vec::from_iter(top.callers.into_iter().map(|it| it.node))
    };
    assert_eq!(nodes(traffic.load(at(1))), ["c1", "far"]);
    assert_eq!(nodes(traffic.report(at(1), &Question::Top)), ["far"]);
    assert_eq!(traffic.report(at(1), &Question::Service("web".into())).consumers.len(), 1);
}

#[test]
fn a_caller_sees_only_the_names_that_it_may_read() {
    let mut traffic = Traffic::new(1);
    for target in [
        Target::service("ours"),
        Target::service("theirs"),
        Target::service("theirs-too"),
        Target::new(TargetKind::Folder, "ours/"),
        Target::new(TargetKind::Prefix, "theirs/"),
        Target::new(TargetKind::FolderWrite, "theirs/"),
        Target::new(TargetKind::Query, "theirs"),
        Target::new(TargetKind::Query, "8f246b77-f3e1-ff88-5b48-8ec93abf3e05"),
    ] {
        traffic.record(at(1), &from(1, &[target]), 10);
    }
    let rules = r#"service "ours" { policy = "read" } key_prefix "ours/" { policy = "read" }
        query_prefix "8" { policy = "read" }"#;
    let top = top_for(rules, traffic.load(at(1)));
    let targets = BTreeSet::from_iter(top.targets.iter().map(|it| it.target.text()));
    let wanted = [
        "hidden keys",
        "hidden queries",
        "hidden services",
        "keys in ours/",
        "service ours",
        "writes to hidden keys",
    ];
    assert_eq!(Vec::from_iter(targets), wanted);
    let json = serde_json::to_string(&top).unwrap();
    assert!(!json.contains("theirs") && !json.contains("n1"), "{json}");
}

/// What happens at an agent.
#[derive(Clone, Debug)]
enum Event {
    /// A caller reads a key, or all keys with it as their prefix.
    Read {
        caller: u32,
        key: String,
        recurses: bool,
        stays_open: bool,
    },
    CloseAll,
    Flood,
    Restart,
}

/// What becomes of the call to an agent.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    Answers,
    AnswersTwice,
    Lost,
    Failed,
    Left,
}

fn event() -> impl Strategy<Value = Event> {
    let read = (1..5_u32, "[ab/]{0,4}", any::<bool>(), prop::bool::weighted(0.2)).prop_map(
        |(caller, key, recurses, stays_open)| Event::Read { caller, key, recurses, stays_open },
    );
    prop_oneof![20 => read, 2 => Just(Event::CloseAll), 1 => Just(Event::Flood), 1 => Just(Event::Restart)]
}

/// An agent, and all that its callers have read.
struct Model {
    traffic: Traffic,
    /// The second of the test in which it has last started.
    started: u64,
    watches: Vec<Watch>,
    /// The caller and the second in which its request has ended. `None`: it is open.
    reads: Vec<(u32, Option<u64>)>,
}

impl Model {
    fn new() -> Self {
        Self { traffic: Traffic::new(7), started: 0, watches: Vec::new(), reads: Vec::new() }
    }

    /// Only the reads of a key with `prefix` are kept.
    fn apply(&mut self, second: u64, event: Event, prefix: &str) {
        let now = at(second - self.started);
        match event {
            Event::Read { caller, key, recurses, stays_open } => {
                let query = if recurses { "recurse" } else { "" };
                let targets = of_key(&key, &Request::new(Method::Get, "", query, Bytes::new()));
                if stays_open {
                    self.watches.push(self.traffic.open(now, &from(caller, &targets)));
                } else {
                    self.traffic.record(now, &from(caller, &targets), 1);
                }
                if key.starts_with(prefix) || recurses && prefix.starts_with(&key) {
                    self.reads.push((caller, (!stays_open).then_some(second)));
                }
            }
            Event::Flood => {
                for number in 0..CONSUMERS_MAX {
                    let folder = [Target::new(TargetKind::Folder, format!("x{second}/{number}/"))];
                    self.traffic.record(now, &from(9, &folder), 1);
                }
            }
            Event::CloseAll | Event::Restart => {
                for watch in self.watches.drain(..) {
                    self.traffic.close(now, watch);
                }
                for (_, end) in &mut self.reads {
                    end.get_or_insert(second);
                }
                if matches!(event, Event::Restart) {
                    (self.traffic, self.started) = (Traffic::new(second), second);
                }
            }
        }
    }
}

proptest! {
    #[test]
    fn an_answer_lists_each_consumer_or_says_why_it_may_not(
        events in prop::collection::vec((0..3_usize, event()), 0..30),
        fates in prop::array::uniform3(prop::sample::select(
            &[Fate::Answers, Fate::Answers, Fate::AnswersTwice, Fate::Lost, Fate::Failed, Fate::Left],
        )),
        prefix in "[ab][ab/]{0,2}",
    ) {
        let (names, end) = (["n0", "n1", "n2"], events.len() as u64 + 1);
        let mut agents = [(); 3].map(|()| Model::new());
        for ((agent, event), second) in events.into_iter().zip(1..) {
            agents[agent].apply(second, event, &prefix);
        }
        let status = |fate| match fate {
            Fate::Failed => MemberStatus::Failed,
            Fate::Left => MemberStatus::Left,
            Fate::Answers | Fate::AnswersTwice | Fate::Lost => MemberStatus::Alive,
        };
        let members = [0, 1, 2].map(|it| member(names[it], status(fates[it])));
        let (question, state) = (Question::Keys(prefix), &Snapshot::default());
        let mut survey = Survey::new(question.clone(), &members, state);
        for name in survey.agents_to_ask() {
            let number = names.iter().position(|it| *it == name).unwrap();
            let report = agents[number].traffic.report(at(end - agents[number].started), &question);
            let reply = || match fates[number] {
                Fate::Answers | Fate::AnswersTwice => Ok(cbor::decode(&cbor::encode(&report)).unwrap()),
                Fate::Lost | Fate::Failed | Fate::Left => Err(Error::Timeout),
            };
            for _ in 0..=u8::from(fates[number] == Fate::AnswersTwice) {
                survey.on_reply(&name, reply(), state);
            }
        }

        let found = survey.consumers(Duration::ZERO, Viewer { permissions: &Permissions::ALL, state });
        let listed: BTreeMap<_, _> = found.consumers.iter().map(|it| (it.addresses[0], it)).collect();
        let is_missing = |name: &str| found.coverage.missing.iter().any(|it| it.node == name);
        for (number, agent) in agents.iter().enumerate() {
            let has_answered = matches!(fates[number], Fate::Answers | Fate::AnswersTwice);
            prop_assert_eq!(is_missing(names[number]), !has_answered);
            for (caller, ended) in agent.reads.iter().filter(|_| has_answered) {
                let row = listed.get(&Ipv4Addr::from(*caller).into());
                let is_listed = row.is_some_and(|it| it.nodes.iter().any(|it| it == names[number]));
                let is_too_old = ended.is_some_and(|it| it <= end - found.coverage.complete_seconds);
                prop_assert!(is_listed || is_too_old, "{caller} at {number}: {found:?}");
            }
        }
        prop_assert!(found.consumers.iter().all(|it| it.node_count == it.nodes.len()));
        prop_assert!(found.coverage.missing.is_empty() || !found.summary().starts_with("No consumer"));
    }
}
