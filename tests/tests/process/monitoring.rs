//! Tests of metrics, log files, diagnoses and debug bundles.

use std::fs;
use std::net::UdpSocket;
use std::time::Duration;

use tribune_tests::agent::{Agent, eventually, root};
use tribune_tests::cluster::Cluster;

#[track_caller]
fn diagnoses(agent: &Agent, code: i32, text: &str) {
    eventually(&format!("the diagnosis contains {text:?}"), || {
        let output = agent.cli(&["operator", "diagnose"]);
        output.status.code() == Some(code) && String::from_utf8_lossy(&output.stdout).contains(text)
    });
}

fn metrics(agent: &Agent) -> String {
    agent.get("/v1/agent/metrics?format=prometheus").text().to_owned()
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_diagnosis_names_stopped_servers_with_and_without_a_quorum() {
    let mut cluster = Cluster::start(3);
    // Only an agent without a disk is healthy on every machine.
    diagnoses(&Agent::dev(), 0, "n1 found no problems. Servers that answered: n1.");
    cluster.servers[2].kill();
    diagnoses(&cluster.servers[0], 2, "WARNING server_down\n  The server n3 at");
    cluster.servers[1].kill();
    diagnoses(&cluster.servers[0], 2, "CRITICAL no_quorum\n  There is no leader: 1 of 3");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_lasting_problem_is_in_the_log_the_metrics_and_the_web_interface() {
    let agent = Agent::start(&["-dev", "-hcl=backup { directory = \"/dev/null/a\" }"]);
    let series =
        r#"consul_diagnose_finding{kind="backup_failed",severity="warning",subject="n1"} 1"#;
    eventually("the finding is a metric", || metrics(&agent).contains(series));
    let text = "The scheduled backup on n1 has failed";
    agent.expect_log(text);
    assert!(agent.get("/ui/dc1/cluster").text().contains(text));
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_dashboard_and_the_alerts_use_only_metrics_that_exist() {
    let agent = Agent::durable();
    agent.put("/v1/kv/a", "b");
    agent.get(&format!("/v1/kv/a?wait=1ms&index={}", agent.get("/v1/kv/a").index()));
    // A single healthy server without TLS and DNS questions lacks these.
    let absent = "consul_diagnose_finding consul_raft_replication_lag consul_agent_tls_cert_expiry \
                  consul_dns_domain_query_seconds_count consul_backup_age consul_backup_interval \
                  consul_federation_lag";
    let names = |text: &str| -> Vec<String> {
        let words = text.split(|it: char| !it.is_alphanumeric() && it != '_');
        words.filter(|it| it.starts_with("consul_")).map(str::to_owned).collect()
    };
    let files = ["alerts.yml", "dashboard.json"].map(|it| root().join("docs/monitoring").join(it));
    let used = names(&files.map(|it| fs::read_to_string(it).unwrap()).concat());
    assert!(20 < used.len());
    for name in used {
        eventually(&name, || names(&(metrics(&agent) + absent)).contains(&name));
    }
}

#[test]
fn each_kind_of_finding_but_the_notices_has_an_alert() {
    let [page, rules] = ["findings.md", "monitoring/alerts.yml"]
        .map(|it| fs::read_to_string(root().join("docs").join(it)).unwrap());
    let rows = page.lines().filter_map(|it| it.strip_prefix("| `")?.split_once("` |"));
    let kinds: Vec<_> =
        rows.filter(|it| !it.1.contains("notice")).flat_map(|it| it.0.split("`, `")).collect();
    assert!(30 < kinds.len());
    for kind in kinds {
        assert!(rules.split(['"', '|']).any(|it| it == kind), "{kind}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn statsd_gets_the_metrics_that_pass_the_filter() {
    let (statsd, mut buf) = (UdpSocket::bind("127.0.0.1:0").unwrap(), [0; 1_500]);
    statsd.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let address = statsd.local_addr().unwrap();
    let sink = format!(r#"-hcl=telemetry {{ statsd_address = "{address}" metrics_prefix = "t" }}"#);
    let filter = r#"-hcl=telemetry { filter_default = false prefix_filter = ["+t.state.sess"] }"#;
    let _agent = Agent::start(&["-dev", &sink, filter]);
    let len = statsd.recv(&mut buf).unwrap();
    assert_eq!(String::from_utf8_lossy(&buf[..len]), "t.n1.state.sessions:0|g\n");
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_log_file_has_the_reason_why_the_agent_did_not_start() {
    let mut agent = Agent::prepare(&["-dev", "-pid-file=/dev/null/a"]);
    agent.add_argument(format!("-log-file={}/", agent.dir().display()));
    agent.spawn();
    assert_eq!(agent.wait(), Some(1));
    assert!(
        fs::read_to_string(agent.dir().join("consul.log"))
            .unwrap()
            .contains("pid_file: cannot write")
    );
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_debug_bundle_has_the_configuration_without_its_secrets() {
    let key = "-encrypt=5ec2e700AAAAAAAAAAAAAA==";
    let others = r#"-hcl=acl { tokens { agent = "5ec2e700" } }
        service { name = "web" token = "5ec2e700" }
        connect { ca_config { private = "5ec2e700" } }
        retry_interval_wan = "100ms"
        retry_join_wan = ["exec=false 5ec2e700"]"#;
    let agent = Agent::start(&["-dev", key, others]);
    let dir = agent.dir().join("bundle");
    let output =
        agent.cli(&["debug", "-duration=1s", "-archive=false", "-output", dir.to_str().unwrap()]);
    assert!(output.status.success(), "{output:?}");
    let files =
        fs::read_dir(dir).unwrap().map(|it| fs::read_to_string(it.unwrap().path()).unwrap());
    let all: String = files.collect();
    for part in ["acl.tokens.agent", "kernelVersion", "Findings", "consul_raft_term", "[DEBUG]"] {
        assert!(all.contains(part), "{part}");
    }
    assert_eq!(all.lines().find(|it| it.contains("5ec2e700")), None);
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_diagnosis_says_why_an_agent_cannot_join() {
    let allow = |it| format!("-serf-lan-allowed-cidrs={it}.0.0.0/8");
    for (network, datacenter, text) in [(127, "dc2", "dc2"), (10, "dc1", "allowed_cidrs")] {
        let server = Agent::start(&["-dev", &allow(network)]);
        let join = format!("-retry-join={}", server.lan);
        let mut client =
            Agent::prepare_as("c1", &["-bind=127.0.0.1", "-datacenter", datacenter, &join]);
        client.spawn();
        diagnoses(&server, 2, text);
        assert!(!server.get("/v1/agent/members").text().contains("\"c1\""));
    }
}
