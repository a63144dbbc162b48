//! DNS at agents whose token may read nothing, or only some services.

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::dns::{question, rcode};

const SERVFAIL: u8 = 2;
const NXDOMAIN: u8 = 3;

#[test]
#[ignore = "use .ci/run processes"]
fn without_a_token_names_fail_and_the_diagnosis_says_why() {
    let all =
        Datacenter::start_with(Mode::Secure, |it| it.arguments.retain(|it| !it.contains("dns =")));
    let ask = |agent: &Agent, name| rcode(&agent.dns(&question(name)));
    let refused = || {
        let diagnosis = all.servers[1].get("/v1/operator/diagnose").json();
        let findings = diagnosis["Findings"].as_array().unwrap().iter();
        let subjects = findings
            .filter(|it| it["Kind"] == "token_refused")
            .map(|it| it["Subject"].as_str().unwrap());
        subjects.collect::<Vec<_>>().join(" ")
    };
    for name in ["web", "db"] {
        all.client.run(&["services", "register", &format!("-name={name}")]);
    }
    assert_eq!(refused(), "", "no client uses DNS");

    for agent in [&all.client, &all.servers[0]] {
        for name in
            ["web.service.consul", "missing.service.consul", "c1.node.consul", "web.connect.consul"]
        {
            assert_eq!([ask(agent, name), ask(agent, name)], [SERVFAIL; 2], "{name}");
        }
    }
    eventually("both agents are named", || refused() == "c1 n1");

    let rules = r#"-rules=service "web" { policy = "read" } node_prefix "" { policy = "read" }"#;
    all.client.run(&["acl", "policy", "create", "-name=dns", rules]);
    all.client.run(&["acl", "token", "update", "-id=anonymous", "-policy-name=dns"]);
    for agent in [&all.client, &all.servers[0]] {
        eventually("a hidden name looks like a missing one", || {
            let names = ["web.service.consul", "db.service.consul", "missing.service.consul"];
            names.map(|it| ask(agent, it)) == [0, NXDOMAIN, NXDOMAIN]
        });
    }
    eventually("the findings end", || refused().is_empty());
}
