//! Measures `tribune status` and the first page with 100,000 instances, through the client agent of a secure datacenter.
//!
//! It needs `--profile sim`.

#![allow(clippy::print_stdout, clippy::unwrap_used)]

use std::time::Instant;

use serde_json::{Value, json};
use tribune_tests::agent::Agent;
use tribune_tests::datacenter::{Datacenter, Mode};

fn main() {
    let all = Datacenter::start_with(Mode::Secure, |it| it.add_argument("-ui"));
    let server = &all.servers[all.leader()];
    for node in (0..NODES).step_by(2) {
        transact(server, &[node, node + 1].map(registration).concat());
    }
    measure("all is well", &all.client);
    let mut failed = 0;
    for count in [1, NODES / 3] {
        for node in failed..count {
            transact(server, &[check(node, "disk", "", "critical")]);
        }
        failed = count;
        measure(&format!("{count} of {NODES} nodes fail"), &all.client);
    }
}

/// Prints the median and the worst of some rounds. A change precedes each, so that no result is reused.
fn measure(what: &str, agent: &Agent) {
    let requests: [(&str, &dyn Fn()); 2] = [
        ("the command", &|| assert!(agent.cli(&["status"]).status.code() < Some(3))),
        ("the page", &|| assert_eq!(agent.get("/ui/dc1/status").status, 200)),
    ];
    for (name, request) in requests {
        let mut times = [(); 9].map(|()| {
            for status in ["warning", "passing"] {
                transact(agent, &[check(NODES - 1, "load", "", status)]);
            }
            let start = Instant::now();
            request();
            start.elapsed()
        });
        times.sort();
        println!("{what}, {name}: median {:.0?}, worst {:.0?}", times[4], times[8]);
    }
}

/// A node with 20 of 1,000 services, each with a check.
fn registration(node: usize) -> Vec<Value> {
    let name = format!("host-{node}");
    let mut all =
        vec![json!({ "Node": { "Verb": "set", "Node": { "Node": name, "Address": "10.0.0.1" } } })];
    for number in 0..20 {
        let service = format!("app-{}", (node + 50 * number) % 1_000);
        all.push(json!({ "Service": { "Verb": "set", "Node": name, "Service": { "ID": service, "Service": service } } }));
        all.push(check(node, &service, &service, "passing"));
    }
    all
}

fn check(node: usize, id: &str, service: &str, status: &str) -> Value {
    let row = json!({ "Node": format!("host-{node}"), "CheckID": id, "Name": id, "ServiceID": service, "Status": status });
    json!({ "Check": { "Verb": "set", "Check": row } })
}

fn transact(agent: &Agent, operations: &[Value]) {
    let response = agent.put("/v1/txn", json!(operations).to_string());
    assert_eq!(response.status, 200, "{}", response.text());
}

const NODES: usize = 5_000;
