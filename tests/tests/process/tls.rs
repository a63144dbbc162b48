//! TLS with certificates from files. `consul tls` 1.8.7 has made those in `testdata/consul-tls`, for these tests
//! only.

use std::fs;
use std::process::Output;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use tribune_tests::agent::{Agent, eventually, root};
use tribune_tests::cluster::Cluster;
use tribune_tests::ports::Ports;

pub(crate) fn pem(name: &str) -> String {
    format!("{}/tests/tests/process/testdata/consul-tls/{name}.pem", root().display())
}

/// The settings for the certificate of a server, with the key of `role`.
pub(crate) fn files(role: &str) -> String {
    let [ca, cert, key] =
        ["consul-agent-ca", "dc1-server-consul-0", &format!("dc1-{role}-consul-0-key")].map(pem);
    format!("ca_file = {ca:?} cert_file = {cert:?} key_file = {key:?} ")
}

pub(crate) fn text(output: Output) -> String {
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

fn configure(agent: &Agent, settings: &str) {
    fs::write(agent.dir().join("tls.hcl"), settings).unwrap();
}

fn spawn(agent: &mut Agent, settings: &str) {
    configure(agent, settings);
    agent.add_argument(format!("-config-dir={}", agent.dir().display()));
    agent.spawn();
}

#[test]
#[ignore = "use .ci/run processes"]
fn three_servers_change_from_plain_to_tls_without_a_failed_request() {
    let mut cluster = Cluster { servers: Vec::new() };
    for _ in 0..3 {
        // A busy machine must not cause an election.
        let n =
            cluster.prepare(&["-bootstrap-expect=3", "-hcl=performance { raft_multiplier = 3 }"]);
        spawn(&mut cluster.servers[n], "");
    }
    cluster.wait_until_ready();
    let (servers, rounds) = (&cluster.servers, AtomicUsize::new(0));
    let steps = [
        (&*files("server"), "set verify_outgoing and verify_server_hostname on 3 of 3"),
        ("verify_outgoing = true verify_server_hostname = true ", "set verify_incoming on 3 of 3"),
        ("verify_incoming = true", "All agents require TLS"),
    ];
    let migrate = || {
        let mut settings = String::new();
        for (more, advice) in steps {
            settings += more;
            for server in servers {
                configure(server, &format!("tls {{ defaults {{ {settings} }} }}"));
                assert_eq!(server.put("/v1/agent/reload", "").text(), "");
                let before = rounds.load(Ordering::Relaxed);
                eventually("requests continue", || before + 5 < rounds.load(Ordering::Relaxed));
            }
            eventually(advice, || text(servers[0].cli(&["operator", "tls"])).contains(advice));
        }
    };
    thread::scope(|scope| {
        let migration = scope.spawn(migrate);
        while !migration.is_finished() {
            let round = rounds.fetch_add(1, Ordering::Relaxed);
            let value = round.to_string();
            assert_eq!(servers[round % 3].put("/v1/kv/a", &value).text(), "true");
            assert_eq!(servers[(round + 1) % 3].get("/v1/kv/a?raw&consistent").text(), value);
        }
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_agent_with_only_https_runs_its_watches_and_keeps_its_certificate_after_a_bad_reload() {
    let (mut agent, ports) = (Agent::prepare(&["-dev"]), Ports::reserve());
    let (port, seen) = (ports.list()[0], agent.dir().join("seen"));
    agent.arguments.retain(|it| !it.starts_with("-http-port"));
    let settings = format!(
        r#"ports {{ http = -1 https = {port} }} verify_incoming_https = true
        watches = [{{ type = "key", key = "a", args = ["tee", {seen:?}] }}] "#
    );
    spawn(&mut agent, &(files("server") + &settings));
    let flags = [
        format!("-http-addr=https://localhost:{port}"),
        format!("-ca-file={}", pem("consul-agent-ca")),
        format!("-client-cert={}", pem("dc1-cli-consul-0")),
        format!("-client-key={}", pem("dc1-cli-consul-0-key")),
    ];
    let flags = flags.each_ref().map(String::as_str);
    let put = |count| text(agent.cli(&[&["kv", "put"], &flags[..count], &["a", "1"]].concat()));
    eventually("the agent serves HTTPS", || put(4).starts_with("Success!"));
    assert!(put(1).contains("unknown authority"));
    assert!(put(2).starts_with("Error!"));
    eventually("the watch runs", || fs::read_to_string(&seen).is_ok_and(|it| it.contains("MQ==")));

    configure(&agent, &(files("cli") + &settings));
    assert!(text(agent.cli(&[&["reload"], &flags[..]].concat())).contains("do not match"));
    assert!(put(4).starts_with("Success!"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn with_auto_encrypt_a_client_agent_gets_a_certificate_for_a_token_that_may_write_its_node() {
    let acl = |tokens: &str| {
        format!(r#" acl {{ enabled = true default_policy = "deny" tokens {{ {tokens} }} }}"#)
    };
    let mut server = Agent::prepare(&["-dev"]);
    let settings =
        "verify_incoming = true verify_server_hostname = true auto_encrypt { allow_tls = true }";
    spawn(
        &mut server,
        &(files("server") + settings + &acl(r#"initial_management = "root" default = "root""#)),
    );
    server.wait_until_ready();

    let mut client =
        Agent::prepare_as("c1", &["-bind=127.0.0.1", &format!("-join={}", server.lan)]);
    client.arguments.extend(["-retry-max=3", "-retry-interval=1s"].map(str::to_owned));
    let settings = format!("ca_file = {:?} auto_encrypt {{ tls = true }}", pem("consul-agent-ca"));
    spawn(&mut client, &settings);
    assert_eq!(client.wait(), Some(1));
    assert!(client.log().contains("lacks permission 'node:write'"), "{}", client.log());
    configure(&client, &(settings + &acl(r#"agent = "root" default = "root""#)));
    client.spawn();
    client.wait_until_ready();
}
