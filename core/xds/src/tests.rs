//! The machine between a model of the API and its clients.

mod clients;
mod renderings;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use tribune_api::acl::{DownPolicy, Mode};
use tribune_api::dns::Config;
use tribune_api::error::Error;
use tribune_api::http::{ReadMeta, Response};
use tribune_api::plan::Context;
use tribune_base::id::Index;
use tribune_base::time::{Duration, Instant};

use crate::client::{self, Kind, Update};
use crate::status::State;
use crate::{Code, Discovery, Output, Query, QueryId, Requests, StreamId, problems_of};

struct World {
    machine: Discovery,
    context: Context,
    now: Instant,
    /// What the API responds, by the end of the path with the parameters that select rows. Other lists are empty.
    responses: BTreeMap<String, Response>,
    queries: BTreeMap<QueryId, Query>,
    warnings: Vec<String>,
    /// The queries for this response wait, also the first one.
    late: Option<&'static str>,
}

impl World {
    fn new() -> Self {
        let (machine, context) = (Discovery::new(Config::new("dc1")), Context::new("dc1", "n1"));
        let (responses, queries, warnings) = Default::default();
        Self { machine, context, now: Instant::START, responses, queries, warnings, late: None }
    }

    /// Instances in the form `PORT[*WEIGHT][:STATUS][@ZONE]`.
    fn set(&mut self, key: &str, instances: &str) {
        let row = |text: &str| {
            let (text, zone) = text.split_once('@').unwrap_or((text, ""));
            let (text, status) = text.split_once(':').unwrap_or((text, "passing"));
            let (port, weight) = text.split_once('*').unwrap_or((text, "1"));
            let weights = json!({ "Passing": weight.parse::<i64>().unwrap(), "Warning": 1 });
            let service = json!({ "ID": text, "Address": "", "Port": port.parse::<i64>().unwrap(), "Weights": weights,
                "Locality": { "Zone": zone } });
            json!({ "Node": { "Node": "n1", "Address": "10.0.0.1" }, "Service": service, "Checks": [{ "Status": status }] })
        };
        self.respond(key, list(&instances.split_whitespace().map(row).collect()));
    }

    fn set_entries(&mut self, resolvers: &Value, splitters: &Value) {
        self.respond("service-resolver", list(resolvers));
        self.respond("service-splitter", list(splitters));
    }

    /// Changes a response, which ends the queries for it.
    fn respond(&mut self, key: &str, response: impl Into<Response>) {
        self.responses.insert(key.to_owned(), response.into());
        let due =
            self.queries.extract_if(.., |_, it| key_of(it).trim_end_matches("&passing") == key);
        due.collect::<Vec<_>>().into_iter().for_each(|it| self.answer(it.1));
        self.settle();
    }

    fn answer(&mut self, query: Query) {
        let response = self.responses.get(&key_of(&query)).cloned();
        let reading = query.read(&response.unwrap_or_else(|| list(&json!([]))), &self.context);
        self.machine.on_reading(self.now, reading);
    }

    /// Answers the queries that do not wait.
    fn settle(&mut self) {
        while let Some(output) = self.machine.poll_output() {
            match output {
                Output::Ask(it) if self.late == Some(&key_of(&it)) => {
                    _ = self.queries.insert(it.id, *it);
                }
                Output::Ask(it) if it.pause.is_zero() && !it.parameters.contains("index=") => {
                    self.answer(*it);
                }
                Output::Ask(it) => _ = self.queries.insert(it.id, *it),
                Output::Cancel(id) => _ = self.queries.remove(&id),
                Output::Wake(_) => {}
                Output::Warn { problem, .. } => self.warnings.push(problem),
            }
        }
    }

    fn send(&mut self, stream: u64, request: &[u8]) {
        for request in Requests::default().push(request).unwrap() {
            self.machine.on_request(
                self.now,
                StreamId(stream),
                (SocketAddr::from(([10, 0, 0, 9], 1)), None),
                request,
            );
        }
        self.settle();
    }

    fn ask(&mut self, names: &[&str], nonce: &str) {
        self.send(1, &client::request(Kind::Endpoints, names, "secret", nonce, None));
    }

    fn update(&mut self) -> Option<Update> {
        Update::take(&mut self.machine.poll_update(StreamId(1))?.to_vec())
    }

    /// Confirms the next update of a name, and returns the percentage of each port, with a bar between priorities.
    fn next(&mut self, name: &str) -> Option<String> {
        let update = self.update()?;
        self.ask(&[name], &update.nonce);
        let priority = |it: &client::Priority| {
            let sum = f64::from(it.values().sum::<u32>());
            Vec::from_iter(
                it.iter()
                    .map(|it| format!("{}={:.0}", it.0.port(), 100.0 * f64::from(*it.1) / sum)),
            )
            .join(" ")
        };
        Some(Vec::from_iter(update.resources[name].iter().map(priority)).join(" | "))
    }

    /// A world whose stream has confirmed these instances of `web`.
    fn following(instances: &str) -> Self {
        let mut world = Self::new();
        world.set("web", instances);
        world.ask(&["web"], "");
        world.next("web").unwrap();
        world
    }

    #[track_caller]
    fn expect(&mut self, endpoints: &str) {
        assert_eq!(self.next("web").as_deref(), Some(endpoints));
    }

    #[track_caller]
    fn has_warned(&self, text: &str) {
        assert!(self.warnings.iter().any(|it| it.contains(text)), "{:?}", self.warnings);
    }
}

fn list(rows: &Value) -> Response {
    let meta = ReadMeta {
        index: Index(5),
        known_leader: true,
        last_contact: Duration::ZERO,
        effective: None,
    };
    Response { meta: Some(meta), ..Response::json(200, rows.to_string()) }
}

fn key_of(query: &Query) -> String {
    let selects =
        |it: &&str| !["stale", "index=", "wait="].iter().any(|other| it.starts_with(other));
    let parts = query.path.rsplit('/').take(1).chain(query.parameters.split('&').filter(selects));
    percent_decode_str(&Vec::from_iter(parts).join("&")).decode_utf8_lossy().into_owned()
}

fn subsets(more: &Value) -> Value {
    let mut entry = json!({ "Name": "web", "DefaultSubset": "v1", "Subsets": {
        "v1": { "Filter": "Service.Port != 1" }, "v2": { "Filter": "Service.Port == 1", "OnlyPassing": true }, "all": {} } });
    more.as_object().unwrap().iter().for_each(|(name, it)| entry[name] = it.clone());
    json!([entry])
}

fn splitter(splits: &Value) -> Value {
    json!([{ "Name": "web", "Splits": splits }])
}

const V1: &str = "web&filter=Service.Port != 1";
const V2: &str = "web&filter=Service.Port == 1";

#[test]
fn listeners_and_clusters_come_all_together_and_before_the_instances_are_known() {
    let mut world = World::new();
    world.respond("web", Error::NoServers);
    for kind in [Kind::Listener, Kind::Cluster] {
        let mut nonce = String::new();
        for names in [&["web"][..], &["db", "web"]] {
            world.send(1, &client::request(kind, names, "", &nonce, None));
            let update = world.update().unwrap();
            assert!(update.kind == kind && update.resources.keys().eq(names));
            nonce = update.nonce;
        }
        world.send(1, &client::request(kind, &[], "", &nonce, None));
        assert!(world.update().is_none());
    }
    assert!(world.warnings.iter().all(|it| it.starts_with("web cannot be read")));
    world.send(2, &client::request(Kind::Cluster, &[], "", "", None));
    assert!(world.machine.poll_update(StreamId(2)).is_some());
    world.has_warned("all listeners or clusters");
}

#[test]
fn drained_datacenters_come_after_the_other_targets_of_a_failover() {
    let mut world = World::following("1");
    assert!(world.queries.values().all(|it| key_of(it) != "drained"));
    world.set("web&dc=dc2", "2");
    world.set("web&dc=dc3", "3");
    let resolver =
        json!([{ "Name": "web", "Failover": { "*": { "Datacenters": ["dc2", "dc3"] } } }]);
    world.set_entries(&resolver, &json!([]));
    world.expect("1=100 | 2=100 | 3=100");
    world.respond("drained", list(&json!(["dc2"])));
    world.expect("1=100 | 3=100 | 2=100");
    world.respond("drained", list(&json!(["dc1", "dc2"])));
    world.expect("3=100 | 1=100 | 2=100");
    world.respond("drained", Error::NoServers);
    assert_eq!(world.next("web"), None);
    world.respond("drained", list(&json!([])));
    world.expect("1=100 | 2=100 | 3=100");
}

#[test]
fn endpoints_follow_health_and_weights_without_the_unusable_instances() {
    let mut world = World::following("1");
    world.set("web", "1*6 1*2 2*3 3*9:warning 4:critical 5:unknown 6*0 0 70000");
    world.expect("1=60 2=30 3=10");
    world.has_warned("\"70000\" on n1 is left out, because it has no valid port");
    world.set("web", "1*6 2*3 3*9:warning");
    assert_eq!(world.next("web"), None);
    world.set("web", "1:critical");
    world.expect("");
}

fn a_slow_client_gets_the_newest_state() {
    let mut world = World::following("1");
    world.set("web", "2");
    let unconfirmed = world.update().unwrap();
    for port in 3..=9 {
        world.set("web", &port.to_string());
        world.ask(&["web"], "1");
        assert!(world.update().is_none());
    }
    world.ask(&["web"], &unconfirmed.nonce);
    world.expect("9=100");
    assert_eq!(world.next("web"), None);
}

fn a_failed_read_changes_nothing() {
    let mut world = World::following("1");
    for key in ["web", "service-splitter"] {
        world.respond(key, Error::NoServers);
    }
    assert_eq!(world.next("web"), None);
    world.has_warned("web cannot be read: No known Consul servers");
    world.respond("db", Error::NoServers);
    world.ask(&["db", "web"], "1");
    assert!(world.update().is_none());
    assert_eq!(world.machine.clients()[0].names[0].state, State::Waiting);
    world.set("db", "2");
    assert!(world.update().unwrap().resources.keys().eq(["db"]));
}

fn a_refused_token_empties_all_its_names() {
    let mut world = World::following("1");
    world.respond("service-router", Error::UnknownToken);
    world.expect("");
    assert_eq!(world.queries.len(), 3);
    world.respond("service-router", list(&json!([])));
    world.set_entries(&json!([]), &json!([]));
    world.expect("1=100");

    (world.context.acl.mode, world.context.acl.down_policy) = (Mode::Enforcing, DownPolicy::Deny);
    world.respond("web", Error::ReadInterrupted);
    assert_eq!(world.next("web"), None);
    world.respond("web", Error::NoServers);
    world.expect("");
}

#[test]
fn slow_clients_failed_reads_and_refused_tokens_are_handled() {
    a_slow_client_gets_the_newest_state();
    a_failed_read_changes_nothing();
    a_refused_token_empties_all_its_names();
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bugs_are_caught() {
    use tribune_base::bug::{self, Bug};

    for (bug, test) in [
        (Bug::P01, a_slow_client_gets_the_newest_state as fn()),
        (Bug::P02, a_failed_read_changes_nothing),
        (Bug::P03, a_refused_token_empties_all_its_names),
    ] {
        assert!(std::panic::catch_unwind(|| bug::with(bug, test)).is_err(), "{bug:?}");
    }
}

#[test]
fn a_rejected_update_is_counted_and_not_sent_again() {
    let mut world = World::following("1");
    world.set("web", "2");
    let nonce = world.update().unwrap().nonce;
    world.send(1, &client::request(Kind::Endpoints, &["web"], "", &nonce, Some("no\nway")));
    world.ask(&["web"], &nonce);
    assert!(world.update().is_none());
    world.has_warned("it has rejected an update: no way");
    let client = world.machine.clients().remove(0);
    assert_eq!((client.rejections, client.names[0].state), (1, State::Rejected));
    world.set("web", "3");
    world.expect("3=100");
    assert_eq!(world.machine.clients()[0].names[0].state, State::Accepted);
}

#[test]
fn a_repeated_request_is_answered_and_a_second_one_after_a_pause() {
    let mut world = World::following("1");
    world.ask(&["web"], "1");
    world.expect("1=100");
    world.ask(&["web"], "2");
    assert!(world.update().is_none());
    let later = world.machine.poll_timeout(StreamId(1)).unwrap();
    world.machine.on_timeout(later, StreamId(1));
    world.expect("1=100");
    assert_eq!(world.machine.poll_timeout(StreamId(1)), None);
}

#[test]
fn a_listener_waits_for_the_entries_and_changes_only_with_its_own() {
    let mut world = World::new();
    let request = |nonce: &str| client::request(Kind::Listener, &["v2.web"], "", nonce, None);
    world.respond("service-router", Error::NoServers);
    world.send(1, &request(""));
    assert!(world.update().is_none());
    world.has_warned("the configuration entries cannot be read");
    let router = |name| {
        list(&json!([{ "Name": name, "Routes": [{ "Destination": { "RetryOn": ["internal"] } }] }]))
    };
    for (kind, response, is_sent) in [
        ("service-router", list(&json!([])), true),
        ("service-router", router("db"), false),
        ("service-router", router("web"), true),
        ("service-router", Error::NoServers.into(), false),
        ("service-resolver", list(&json!([{ "Name": "web", "RequestTimeout": "1s" }])), true),
    ] {
        world.respond(kind, response);
        let update = world.update().inspect(|it| world.send(1, &request(&it.nonce)));
        assert_eq!(update.map(|it| it.kind), is_sent.then_some(Kind::Listener));
    }
}

#[test]
fn what_a_route_asks_for_in_vain_is_named() {
    let to = |it: Value| json!({ "Destination": it });
    let by = |it: Value| json!({ "Match": { "HTTP": it } });
    for (route, expected) in [
        (to(json!({ "Service": "Web", "NumRetries": 4, "RetryOn": ["unavailable"] })), ""),
        (by(json!({ "PathExact": "/a.B/C" })), ""),
        (to(json!({ "Service": "db" })), "route 1: Service is not applied"),
        (to(json!({ "RequestTimeout": "3s" })), ""),
        (to(json!({ "RequestTimeout": "1s" })), "gRPC for Python"),
        (to(json!({ "NumRetries": 2 })), "without RetryOn"),
        (to(json!({ "NumRetries": 9, "RetryOn": ["internal"] })), "from 1 to 4"),
        (to(json!({ "RetryOn": ["5xx"] })), "RetryOn [\"5xx\"] is not applied"),
        (to(json!({ "RetryOnConnectFailure": true })), "RetryOnConnectFailure is not applied"),
        (by(json!({ "PathRegex": "." })), "the later routes are not applied"),
        (by(json!({ "PathExact": "/a.B" })), "/package.Service/Method"),
        (by(json!({ "PathPrefix": "a.B" })), "/package.Service/Method"),
    ] {
        let routers = json!([{ "Name": "web", "Routes": [route] }]).to_string();
        let found = problems_of("web", [b"[]", routers.as_bytes(), b"[]"]).join("\n");
        assert!(
            found.contains(expected) && found.is_empty() == expected.is_empty(),
            "{route}: {found}"
        );
    }
}

#[test]
fn splits_keep_their_shares_until_one_has_no_instance() {
    let mut world = World::following("1 2 3*2");
    world.set(V1, "2 3*2");
    world.set(V2, "1");
    let canary = |other| {
        splitter(
            &json!([{ "Weight": 90, "ServiceSubset": other }, { "Weight": 10, "ServiceSubset": "v2" }]),
        )
    };
    world.set_entries(&subsets(&json!({})), &json!([]));
    world.expect("2=33 3=67");
    world.set_entries(&subsets(&json!({})), &canary("all"));
    world.expect("1=32 2=22 3=45");
    world.set_entries(&subsets(&json!({})), &canary("v1"));
    world.expect("1=10 2=30 3=60");
    world.set(V2, "1:warning");
    world.expect("2=33 3=67");
    assert!(world.warnings.is_empty(), "{:?}", world.warnings);
    world.set("web&tag=v2", "1");
    world.ask(&["v2.web"], "5");
    assert_eq!(world.next("v2.web").unwrap(), "1=100");
}

#[test]
fn splitters_nest_and_redirects_lead_on() {
    let mut world = World::following("1");
    world.set("new&dc=dc2", "2");
    world.set("db", "3");
    let splitters = json!([
        { "Name": "Web", "Splits": [{ "Weight": 3 }, { "Weight": 1, "Service": "db" }] },
        { "Name": "db", "Splits": [{ "Weight": 20 }, { "Weight": 80, "Service": "old" }, { "Weight": 0, "Service": "off" }] }]);
    world.set_entries(
        &json!([{ "Name": "old", "Redirect": { "Service": "new", "Datacenter": "DC2" } }]),
        &splitters,
    );
    world.expect("1=75 2=20 3=5");
    assert_eq!(world.queries.len(), 6);
}

#[test]
fn failover_is_priorities_without_gaps_or_duplicates() {
    let mut world = World::following("1 2");
    let far = |dc| format!("{V1}&dc={dc}");
    world.set(V1, "2");
    world.respond(&far("dc2"), Error::UnknownToken);
    world.set(&far("dc3"), "2 3");
    world.set(&far("dc4"), "4");
    world.respond(&far("dc5"), Error::NoPathToDatacenter);
    let datacenters = json!({ "Datacenters": ["dc1", "dc5", "dc2", "dc3", "dc4"] });
    world.set_entries(
        &subsets(&json!({ "Failover": { "*": datacenters, "v2": { "Service": "db" } } })),
        &json!([]),
    );
    world.expect("2=100 | 3=100 | 4=100");
    world.set(V1, "");
    world.expect("2=50 3=50 | 4=100");
    world.respond(&far("dc3"), Error::DatacenterUnreachable);
    world.expect("4=100 | 2=50 3=50");

    world.set("db", "5");
    let targets =
        json!({ "Targets": [{ "Peer": "p" }, { "ServiceSubset": "all" }, { "Service": "db" }] });
    world.set_entries(&subsets(&json!({ "Failover": { "v1": targets } })), &json!([]));
    world.expect("1=50 2=50 | 5=100");
    world.has_warned("has a Peer or a Namespace");
}

#[test]
fn a_datacenter_that_is_down_holds_up_only_an_empty_first_update() {
    let mut world = World::following("1");
    world.respond("web&dc=dc2", Error::NoPathToDatacenter);
    world.set_entries(&json!([{ "Name": "web", "Redirect": { "Datacenter": "dc2" } }]), &json!([]));
    world.expect("");

    let mut world = World::new();
    world.respond("web&dc=dc2", Error::NoPathToDatacenter);
    world.set_entries(
        &json!([{ "Name": "web", "Failover": { "*": { "Datacenters": ["dc2"] } } }]),
        &json!([]),
    );
    world.ask(&["web"], "");
    assert_eq!(world.next("web"), None);
    world.set("web", "1");
    world.expect("1=100");
    world.set("web", "");
    world.expect("");
    assert!(
        world.machine.clients()[0].names[0]
            .problems
            .contains(&"web has no healthy instance with a weight".into())
    );
}

#[test]
fn a_splitter_without_a_valid_split_leaves_the_default_subset() {
    let mut world = World::following("1 2");
    world.set(V1, "2");
    let splits =
        json!([{ "Weight": 100, "ServiceSubset": "typo" }, { "Weight": 0, "ServiceSubset": "v2" }]);
    world.set_entries(&subsets(&json!({})), &splitter(&splits));
    world.expect("2=100");
    world.set_entries(&json!([]), &splitter(&splits));
    world.expect("1=50 2=50");
    world.has_warned("service-splitter/web is not applied");
    world.set_entries(&subsets(&json!({ "Subsets": { "v1": { "Filter": "=" } } })), &json!([]));
    world.has_warned("so all instances of web get calls");
}

#[test]
fn critical_instances_stay_where_the_api_keeps_them() {
    let mut world = World::following("1 2 3");
    world.set("web&passing", "1:critical");
    world.set("web", "1:critical 2:critical 3:warning");
    world.expect("3=100");
    let response = world.responses["web"].clone().with_header("X-Mass-Failure", "keep".into());
    world.respond("web", response);
    world.expect("1=50 3=50");

    world.set("web", "1:critical");
    world.expect("");
    let mut response = world.responses["web"].clone();
    response.meta.as_mut().unwrap().known_leader = false;
    world.respond("web", response);
    world.expect("1=100");
}

#[test]
fn the_own_zone_comes_first_and_gives_up_calls_as_it_loses_instances() {
    let mut world = World::new();
    let zone = Config { locality: tribune_state::Locality::new("", "a"), ..Config::new("dc1") };
    world.machine = Discovery::new(zone);
    world.set("web", "1@a 2@a 3@b 4@b");
    world.ask(&["web"], "");
    world.expect("1=25 2=25 3=25 4=25");
    let resolver = json!([{ "Name": "web", "PrioritizeByLocality": { "Mode": "failover" } }]);
    world.set_entries(&resolver, &json!([]));
    world.expect("1=50 2=50 | 3=50 4=50");
    world.set("web", "1@a 2:critical@a 3*2@b 4*2@b");
    world.expect("1=56 3=22 4=22");
    world.set("web", "1:critical@a 2:critical@a 3@b 4@b");
    world.expect("3=50 4=50");
    assert_eq!(world.warnings, [""; 0]);
}

#[test]
fn a_healthy_failover_target_comes_before_the_instances_of_a_service_that_fails_open() {
    let mut world = World::following("1");
    world.set("spare", "2");
    world.set("web&passing", "1:critical");
    world.set("web", "1:critical");
    let response = world.responses["web"].clone().with_header("X-Mass-Failure", "fail-open".into());
    world.respond("web", response);
    let resolver = json!([{ "Name": "web", "Failover": { "*": { "Service": "spare" } } }]);
    world.set_entries(&resolver, &json!([]));
    world.expect("2=100 | 1=100");
}

#[test]
fn the_first_update_waits_for_a_failover_target_rather_than_send_only_failed_instances() {
    let mut world = World::new();
    world.set("spare", "2");
    world.set("web&passing", "1:critical");
    world.set("web", "1:critical");
    let response = world.responses["web"].clone().with_header("X-Mass-Failure", "fail-open".into());
    world.respond("web", response);
    world.set_entries(
        &json!([{ "Name": "web", "Failover": { "*": { "Service": "spare" } } }]),
        &json!([]),
    );
    world.late = Some("spare");
    world.ask(&["web"], "");
    assert_eq!(world.next("web"), None);
    world.late = None;
    world.set("spare", "2");
    world.expect("2=100 | 1=100");
}

#[test]
fn what_is_not_applied_is_named() {
    let problems = |resolvers: Value, splitters: Value| {
        let lists = [resolvers, json!([]), splitters].map(|it| it.to_string());
        problems_of("WEB", lists.each_ref().map(String::as_bytes)).join("\n")
    };
    let resolver = |more| problems(subsets(&more), json!([]));
    let splits = |splits| problems(subsets(&json!({})), splitter(&splits));
    let cycle = |field: &str, to: &dyn Fn(&str) -> Value| json!([{ "Name": "web", field: to("db") }, { "Name": "db", field: to("web") }]);
    assert_eq!(problems(json!([]), json!([])), "");
    assert_eq!(
        resolver(json!({ "ConnectTimeout": "0s", "LoadBalancer": { "Policy": "round_robin" } })),
        ""
    );
    for (found, expected) in [
        (resolver(json!({ "ConnectTimeout": "1s" })), "ConnectTimeout is not applied"),
        (
            resolver(json!({ "LoadBalancer": { "Policy": "maglev" } })),
            "LoadBalancer is not applied",
        ),
        (
            resolver(json!({ "Subsets": { "v1": { "Filter": "Nope == 1" } } })),
            "\"Nope\" is not valid",
        ),
        (resolver(json!({ "Failover": { "v3": { "Service": "db" } } })), "the Failover for \"v3\""),
        (
            resolver(
                json!({ "Failover": { "*": { "Service": "a" } }, "Redirect": { "Service": "b" } }),
            ),
            "beside a Redirect",
        ),
        (
            splits(json!([{ "Weight": 1, "RequestHeaders": { "Add": { "a": "b" } } }])),
            "RequestHeaders is not applied",
        ),
        (
            splits(json!([{ "Weight": 1, "ServiceSubset": "v3" }])),
            "service-splitter/web is not applied",
        ),
        (splits(json!([{ "Weight": -1 }])), "a negative Weight"),
        (splits(json!([])), "no split has a Weight"),
        (splits(Value::from(vec![json!({ "Weight": 1 }); 129])), "only the first 128"),
        (
            problems(cycle("Redirect", &|it| json!({ "Service": it })), json!([])),
            "redirects form a cycle",
        ),
        (
            problems(json!([]), cycle("Splits", &|it| json!([{ "Weight": 1, "Service": it }]))),
            "web, db form a cycle",
        ),
    ] {
        assert!(found.contains(expected), "{found:?} lacks {expected:?}");
    }
}

#[test]
fn streams_share_queries_and_only_the_entries_outlast_them() {
    let mut world = World::following("1");
    let len = world.machine.shared_len();
    (2..100).for_each(|it| {
        world.send(it, &client::request(Kind::Endpoints, &["web"], "secret", "", None));
    });
    assert_eq!((world.queries.len(), world.machine.shared_len()), (4, len));
    (1..100).for_each(|it| world.machine.close(world.now, StreamId(it)));
    world.now = world.now + Duration::from_secs(7_200);
    world.respond("service-router", Error::NoServers);
    assert_eq!(world.queries.len(), 3);
    world.respond("service-router", list(&json!([])));
    assert_eq!((world.queries.len(), world.machine.shared_len()), (0, 0));

    for token in 0..100 {
        world.send(1, &client::request(Kind::Endpoints, &["web"], &token.to_string(), "", None));
        world.machine.close(world.now, StreamId(1));
        world.settle();
    }
    assert_eq!(world.queries.len(), 3 * 64);
}

#[test]
fn bad_bytes_end_a_stream_with_their_reason() {
    let code = |bytes: &[u8]| Requests::default().push(bytes).unwrap_err().code;
    assert_eq!(code(&[1, 0, 0, 0, 0]), Code::Unimplemented);
    assert_eq!(code(&[0, 0, 0x10, 0, 1]), Code::ResourceExhausted);
    assert_eq!(code(&[0, 0, 0, 0, 1, 0xff]), Code::InvalidArgument);
    assert_eq!(
        code(&client::request(Kind::Endpoints, &["a"; 4_097], "", "", None)),
        Code::ResourceExhausted
    );
}
