//! DNS questions for services that are larger than an answer: where the calls go, and what a question costs.

use std::time::Duration;

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::dns::{A, SRV, answer_count, question_of, records, with_edns};

use super::Workload;
use super::outcome::Scale;
use super::trial::{Trial, insist, read};
use crate::setup::Setup;

pub(super) fn workloads() -> Vec<Workload> {
    vec![Workload::new("lookups/shares", shares), Workload::new("lookups/cost", cost)]
}

#[derive(Clone, Copy, Debug)]
enum Transport {
    Udp,
    Edns,
    Tcp,
}

/// The agent is in zone 0. The first address shows the share of calls that a binary means to keep there.
fn shares(trial: &Trial) {
    let all =
        trial.start_with(1, |it| it.add_argument(r#"-hcl=locality { region = "r" zone = "0" }"#));
    let agent = all.client();
    for (layout, sizes) in LAYOUTS {
        for (weights, heavy) in WEIGHTS {
            let (case, name) = (format!("{layout}, {weights}"), format!("s{}-{heavy}", sizes[0]));
            if trial.confirms(&case) == Some(false) {
                continue;
            }
            register(&all, &name, &sizes, heavy);
            let entry = json!({ "Kind": "service-resolver", "Name": name, "PrioritizeByLocality": { "Mode": "failover" } });
            insist(agent, "PUT /v1/config", &entry);
            let name = format!("{name}.service.consul");
            eventually("the name resolves", || {
                0 < answer_count(&agent.dns(&question_of(&name, A)))
            });
            let meant = local_share(agent, Transport::Udp, &name, A, 1_000);
            trial.measure(&format!("{case}: calls that crowd the zone"), Scale::Points, meant);
            trial.measure(
                &format!("{case}: calls that leave the zone"),
                Scale::Points,
                100.0 - meant,
            );
            for transport in [Transport::Udp, Transport::Edns, Transport::Tcp] {
                let error = (local_share(agent, transport, &name, SRV, 300) - meant).abs();
                let outcome =
                    format!("{case}: error of the zone's share in SRV over {transport:?}");
                trial.measure(&outcome, Scale::Points, error);
            }
        }
    }
}

/// The percentage of calls that stay in zone 0. A client takes the first address, or chooses an SRV record by weight.
fn local_share(agent: &Agent, transport: Transport, name: &str, kind: u8, count: u32) -> f64 {
    let packet = question_of(name, kind);
    let mut sum = 0.0;
    for _ in 0..count {
        let answer = match transport {
            Transport::Udp => agent.dns(&packet),
            Transport::Edns => agent.dns(&with_edns(packet.clone(), 1_232)),
            Transport::Tcp => agent.dns_tcp(&packet),
        };
        let records = records(&answer);
        assert!(!records.is_empty(), "{name} has no records over {transport:?}");
        if kind == A {
            sum += f64::from(records[0][1] == 0);
            continue;
        }
        let weight = |it: &&[u8]| f64::from(u16::from_be_bytes([it[2], it[3]]));
        let local = records.iter().filter(|it| it[4..6] == FIRST_PORT.to_be_bytes());
        sum += local.map(weight).sum::<f64>() / records.iter().map(weight).sum::<f64>().max(1.0);
    }
    100.0 * sum / f64::from(count)
}

/// Measures the processor time of all agents for each question, with each option of a prepared query.
fn cost(trial: &Trial) {
    let all = trial.start(1);
    insist(all.agent(0), "PUT /v1/agent/token/dns", &json!({ "Token": all.agent(0).token }));
    for (weights, heavy) in WEIGHTS {
        let service = format!("large-{heavy}");
        register(&all, &service, &[250; 4], heavy);
        let mut names = vec![("the service".to_owned(), format!("{service}.service.consul"))];
        for (n, option) in OPTIONS.iter().enumerate() {
            let mut rules: Value = format!("{{{option}}}").parse().unwrap();
            rules["Service"] = json!(service);
            let name = format!("{service}-{n}");
            insist(all.client(), "POST /v1/query", &json!({ "Name": name, "Service": rules }));
            names.push((format!("a query {{{option}}}"), format!("{name}.query.consul")));
        }
        for (subject, name) in names {
            for (place, agent) in [("client agent", all.client()), ("server", all.agent(0))] {
                let case = format!("{weights}, {subject}, at a {place}");
                if trial.confirms(&case) != Some(false) {
                    trial.wait_for_other_side();
                    measure_questions(trial, &all, agent, &name, &case);
                }
            }
        }
    }
}

fn measure_questions(trial: &Trial, all: &Setup, agent: &Agent, name: &str, case: &str) {
    const BATCH: u32 = 20;
    let used = || all.agents().map(Agent::processor_time).sum::<Duration>();
    let packets = [A, SRV].map(|it| question_of(name, it));
    // The first question fills caches.
    eventually("the name resolves", || 0 < answer_count(&agent.dns(&packets[0])));
    for _ in 0..5 {
        let before = used();
        for packet in packets.iter().cycle().take(BATCH as usize) {
            trial.count(&format!("{case}: empty answers"), answer_count(&agent.dns(packet)) == 0);
        }
        let micros = (used().saturating_sub(before) / BATCH).as_secs_f64() * 1e6;
        trial.measure(&format!("{case}: processor time"), Scale::Processor, micros);
    }
}

/// Registers this many passing instances in each zone. Each fifth one has the weight `heavy`. The second byte of an
/// address is the zone, and so is the distance of a port from the first one.
fn register(all: &Setup, name: &str, sizes: &[u8], heavy: u8) {
    let mut operations = Vec::new();
    for (zone, size) in (0..).zip(sizes) {
        for n in 0..*size {
            let (node, weight) = (format!("{name}-{zone}-{n}"), if n % 5 == 0 { heavy } else { 1 });
            let service = json!({
                "ID": name, "Service": name, "Port": FIRST_PORT + zone, "Tags": ["a"], "Meta": { "a": "1" },
                "Weights": { "Passing": weight, "Warning": 1 }, "Locality": { "Region": "r", "Zone": zone.to_string() },
            });
            let row = json!({ "Node": node, "Address": format!("10.{zone}.0.{n}"), "Meta": { "a": "1" } });
            let check = json!({ "Node": node, "CheckID": "disk", "Name": "disk", "ServiceID": name, "Status": "passing" });
            operations.push(json!({ "Node": { "Verb": "set", "Node": row } }));
            operations
                .push(json!({ "Service": { "Verb": "set", "Node": node, "Service": service } }));
            operations.push(json!({ "Check": { "Verb": "set", "Check": check } }));
        }
    }
    for part in operations.chunks(63) {
        insist(all.agent(0), "PUT /v1/txn", &json!(part));
    }
    // Each server has applied them after a read.
    all.agents().for_each(|it| _ = read(it, "/v1/catalog/services"));
}

/// The instances in each zone.
const LAYOUTS: [(&str, [u8; 3]); 3] =
    [("a small zone", [5, 20, 20]), ("equal zones", [15, 15, 15]), ("a tiny zone", [2, 30, 10])];

const WEIGHTS: [(&str, u8); 2] = [("equal weights", 1), ("unequal weights", 3)];

const OPTIONS: [&str; 8] = [
    "",
    r#""OnlyPassing":true"#,
    r#""IgnoreCheckIDs":["disk"]"#,
    r#""Tags":["a"]"#,
    r#""NodeMeta":{"a":"1"}"#,
    r#""ServiceMeta":{"a":"1"}"#,
    r#""Near":"_agent""#,
    r#""Failover":{"NearestN":2}"#,
];

const FIRST_PORT: u16 = 8_000;
