//! A request costs the same in a cluster with ten times as much of everything else.
//!
//! The cost is the number of visited rows and requests, and the number of allocations. It includes the first slice of any
//! work that continues later.

use allocation_counter::measure;
use serde_json::{Value, json};
use tribune_api::diagnosis::written_nodes;
use tribune_api::dns::{self, Question, RecordKind};
use tribune_base::rng::Rng;
use tribune_base::visits;
use tribune_core::RequestId;
use tribune_state::{Check, Registration, Service, Status};

use crate::sample::Sample;
use crate::server::{ROOT, Server};
use crate::world::{secs, write_call};

/// Each line is a request with its body. `$ID` stands for the id in the last answer that had one.
const REQUESTS: &str = r#"
PUT /v1/kv/a | 1
DELETE /v1/kv/a
PUT /v1/txn | [{"KV":{"Verb":"set","Key":"b/1"}}]
DELETE /v1/kv/b?recurse
PUT /v1/session/create | {"TTL":"1h","NodeChecks":[]}
PUT /v1/kv/own?acquire=$ID
PUT /v1/session/renew/$ID
PUT /v1/session/destroy/$ID
PUT /v1/catalog/register | {"Node":"x","Address":"10.1.0.1","Service":{"Service":"x"},"Check":{"Name":"c","Status":"passing"}}
PUT /v1/catalog/register | {"Node":"x","Address":"10.1.0.1","Check":{"Name":"c","Status":"critical"}}
PUT /v1/catalog/deregister | {"Node":"x"}
PUT /v1/agent/service/register | {"Name":"own","Check":{"TTL":"1h"}}
PUT /v1/agent/check/pass/service:own
PUT /v1/agent/service/deregister/own
POST /v1/query | {"Name":"web","Service":{"Service":"web"}}
PUT /v1/acl/policy | {"Name":"own"}
PUT /v1/acl/role | {"Name":"own","Policies":[{"Name":"own"}]}
PUT /v1/acl/token | {"Roles":[{"Name":"own"}]}
GET /v1/acl/policy/name/own
PUT /v1/acl/policy/$ID | {"Name":"own","Rules":"operator = \"read\""}
PUT /v1/acl/token | {"Policies":[{"Name":"shared"}]}
PUT /v1/acl/token/$ID | {}
DELETE /v1/acl/token/$ID
GET /v1/health/state/any?node-meta=rack:7
GET /v1/catalog/nodes?node-meta=rack:7
GET /v1/catalog/services?node-meta=rack:7
GET /v1/kv/?keys&separator=/
"#;

#[test]
fn no_request_costs_more_beside_ten_times_as_many_failures_tokens_sessions_and_watchers() {
    let [few, many] = [32, 320].map(|count| costs(&mut crowded(count)));
    let grown = few
        .iter()
        .zip(&many)
        .filter(|(few, many)| (0..2).any(|n| few.1[n] * 3 / 2 + 10 < many.1[n]));
    let grown: Vec<_> =
        grown.map(|(few, many)| format!("{}: {:?} and {:?}", few.0, few.1, many.1)).collect();
    assert!(grown.is_empty(), "visits and allocations grow:\n{}", grown.join("\n"));
}

/// All periodic duties of a leader are due within this time. The diagnosis, which the shell runs, looks for written nodes.
#[test]
fn an_idle_leader_does_not_visit_the_external_nodes() {
    let [few, many] = [100, 1_000].map(|count| {
        let mut server = Server::with_instances(1);
        for n in 0..count {
            let (name, meta) = (format!("db{n}"), json!({ "rack": "a" }));
            let node = json!({ "Node": name, "Address": "10.2.0.1", "NodeMeta": meta });
            server.send("PUT /v1/catalog/register", &node.to_string());
        }
        server.run_a_second();
        visits::during(|| {
            (0..70).for_each(|_| server.run_a_second());
            assert_eq!(written_nodes(&server.agent.view().snapshot).count(), 0);
        })
    });
    assert!(many < few + 450, "{few} and {many} visits");
}

#[test]
fn a_shared_policy_ends_its_blocking_queries_in_slices_within_a_second() {
    let mut server = crowded(100);
    let id = server.send("GET /v1/acl/policy/name/shared", "")["ID"].take();
    let before = server.agent.waiting();
    server.send(&format!("DELETE /v1/acl/policy/{}", id.as_str().unwrap()), "");
    assert!(before / 2 < server.agent.waiting(), "most queries are left to later steps");
    server.run_a_second();
    assert_eq!(server.agent.waiting(), 0);
}

#[test]
fn tokens_that_may_read_a_service_share_its_rendering() {
    let [few, many] = [2, 20].map(|count| {
        let mut server = Server::with_instances(300);
        server.wait_max = None;
        for n in 0..count {
            let rules = format!(r#"node_prefix "" {{ policy = "read" }} service "shop" {{ policy = "read" }} service "s{n}" {{ policy = "write" }}"#);
            let policy = server.send("PUT /v1/acl/policy", &json!({ "Name": format!("p{n}"), "Rules": rules }).to_string());
            let token = server.send("PUT /v1/acl/token", &json!({ "Policies": [{ "ID": policy["ID"] }] }).to_string());
            let index = server.agent.store().index();
            server.wait(&format!("GET /v1/health/service/shop?index={index}"), token["SecretID"].as_str().unwrap());
        }
        let visited = visits::during(|| _ = server.send("PUT /v1/catalog/deregister", r#"{"Node":"n2","ServiceID":"i0"}"#));
        assert_eq!(server.agent.waiting(), 0);
        visited
    });
    assert!(many < few * 3 / 2, "{few} and {many} visits");
}

fn costs(server: &mut Server) -> Vec<(&'static str, [u64; 2])> {
    let (mut costs, mut id, waiting) = (Vec::new(), String::new(), server.agent.waiting());
    for line in REQUESTS.trim().lines() {
        let (request, body) = line.split_once(" | ").unwrap_or((line, ""));
        let mut answer = Value::Null;
        costs.push((line, cost(|| answer = server.send(&request.replace("$ID", &id), body))));
        id = answer["ID"]
            .as_str()
            .or_else(|| answer["AccessorID"].as_str())
            .map_or(id, str::to_owned);
        server.run_a_second();
    }
    server.resolve("web.service.consul");
    for name in ["web.service.consul", "web.query.consul"] {
        let check =
            json!({ "Name": "web", "ServiceID": "web", "Status": "passing", "Output": name });
        let change = json!({ "Node": "db1", "SkipNodeUpdate": true, "Check": check });
        server.send("PUT /v1/catalog/register", &change.to_string());
        costs.push((name, cost(|| server.resolve(name))));
    }
    costs.push(("an idle second", cost(|| server.run_a_second())));
    costs.push(("answered watchers", [(waiting - server.agent.waiting()) as u64, 0]));
    costs
}

fn cost(work: impl FnOnce()) -> [u64; 2] {
    let mut visited = 0;
    let allocations = measure(|| visited = visits::during(work)).count_total;
    [visited, allocations]
}

/// A server with so many failed services, instances of `web`, tokens, sessions with a lock, and watchers of each kind.
fn crowded(count: usize) -> Server {
    let mut server = Server::with_instances(1);
    server.wait_max = None;
    server.fail_services(count);
    let rules = r#"key_prefix "" { policy = "write" } node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;
    server.send("PUT /v1/acl/policy", &json!({ "Name": "shared", "Rules": rules }).to_string());
    let tenants: Vec<_> = (0..count).map(|n| server.add_tenant(n)).collect();
    let (index, before) = (server.agent.store().index(), server.agent.waiting());
    for (n, [token, session]) in tenants.iter().enumerate() {
        for request in [
            format!("GET /v1/kv/app/size?index={index}"),
            format!("GET /v1/health/service/f{n}?index={index}"),
            format!("GET /v1/health/connect/f{n}?index={index}"),
            format!("GET /v1/catalog/node/db{n}?index={index}"),
            format!("GET /v1/changes/health/?only-service=f{n}&only-service=shop&index={index}"),
            format!("PUT /v1/kv/locks/{}?acquire={session}&queue=5m&wait=5m", (n + 1) % count),
        ] {
            server.wait(&request, token);
        }
    }
    server.run_a_second();
    assert_eq!(server.agent.waiting() - before, 6 * count);
    server
}

impl Server {
    fn send(&mut self, request: &str, body: &str) -> Value {
        let request = self.request(&Sample::parse(request, body), ROOT);
        let response = self.step(&request).unwrap().response;
        assert_eq!(response.status, 200, "{}: {response:?}", request.path);
        serde_json::from_slice(&response.body).unwrap_or_default()
    }

    fn wait(&mut self, request: &str, token: &str) {
        let request = self.request(&Sample::parse(request, ""), token);
        assert!(self.step(&request).is_none(), "{} does not wait", request.path);
    }

    /// Adds a node, a policy, a token and a session. Returns the last two.
    fn add_tenant(&mut self, n: usize) -> [String; 2] {
        let (name, address) = (format!("db{n}"), format!("10.2.{}.{}", n / 256, n % 256));
        let node = json!({ "Node": name, "Address": address, "NodeMeta": { "rack": n.to_string() },
            "Service": { "Service": "web" }, "Check": { "Name": "alive", "Status": "passing" } });
        self.send("PUT /v1/catalog/register", &node.to_string());
        self.send("PUT /v1/acl/policy", &json!({ "Name": name }).to_string());
        let policies = json!({ "Policies": [{ "Name": "shared" }, { "Name": name }] });
        let token = self.send("PUT /v1/acl/token", &policies.to_string());
        let session = self.send("PUT /v1/session/create", r#"{"TTL":"1h","NodeChecks":[]}"#);
        let ids = [&token["SecretID"], &session["ID"]].map(|it| it.as_str().unwrap().to_owned());
        self.send(&format!("PUT /v1/kv/locks/{n}?acquire={}", ids[1]), "");
        ids
    }

    /// Gives so many services a mass failure.
    fn fail_services(&mut self, count: usize) {
        for status in [Status::Passing, Status::Critical] {
            let instance = |n| Service {
                id: format!("f{n}"),
                name: format!("f{}", n / 3),
                ..Service::default()
            };
            let (node, services) = ("failing".into(), (0..3 * count).map(instance).collect());
            let checks = vec![Check { id: "alive".into(), status, ..Check::default() }];
            self.submit(write_call(
                Registration { node, services, checks, ..Default::default() }.into(),
            ));
        }
        assert_eq!(self.agent.view().snapshot.all().mass_failure_names().count(), count);
    }

    fn resolve(&self, name: &str) {
        let (view, query_source) = (self.agent.view(), &Default::default());
        let question =
            Question { name, kind: RecordKind::A, answers_max: 3, query_source, found: None };
        let (rows, config) = (view.snapshot.all(), dns::Config::new("dc1"));
        let answer = dns::answer(&question, rows, &view.coordinates, &config, 0, &mut Rng::new(1));
        assert_eq!(answer.answers.len(), 3, "{name}");
    }

    fn run_a_second(&mut self) {
        for _ in 0..100 {
            self.now = self.now + secs(1) / 100;
            self.drain(RequestId(0));
        }
    }
}
