//! Tests of what operators see: log messages, reactions to signals, and unsupported definitions.

use tribune_tests::agent::{Agent, eventually};

#[test]
#[ignore = "use .ci/run processes"]
fn a_server_that_waits_for_others_logs_which_servers_it_can_reach() {
    let mut agent = Agent::prepare(&["-server", "-bootstrap-expect=3", "-bind=127.0.0.1"]);
    agent.spawn();
    agent.expect_log("waiting for 3 servers to begin a cluster");
    agent.expect_log("1 can be reached: n1");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_client_agent_logs_that_it_has_no_server_and_which_servers_join() {
    let mut client = Agent::prepare_as("c1", &["-bind=127.0.0.1"]);
    client.spawn();
    client.expect_log("no server can be reached");

    // The command prints an address to join.
    let join = format!("-retry-join=exec=echo {}", client.lan);
    let arguments = ["-server", "-bootstrap-expect=1", "-bind=127.0.0.1", &join];
    let server = Agent::start_as("s1", &arguments);
    client.expect_log("member joined: pool=lan name=s1");
    client.expect_log("the servers have a leader: this agent answers");
    server.expect_log("cluster leadership acquired");
    let id = std::fs::read_to_string(server.data().join("node-id")).unwrap();
    server.expect_log(&format!("id={}", id.trim()));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_signal_prints_statistics_and_others_are_ignored() {
    let mut agent = Agent::dev();
    for signal in ["USR2", "ALRM", "PROF", "USR1"] {
        agent.signal(signal);
    }
    agent.expect_log("raft.applied_index: ");
    agent.assert_runs();
    assert_eq!(agent.get("/v1/status/leader").status, 200);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_service_stays_when_the_engine_of_its_docker_check_is_unreachable() {
    let mut agent = Agent::prepare(&["-dev"]);
    let file = agent.dir().join("web.hcl");
    let service = "enable_local_script_checks = true\ncontainers { endpoint = \"/nowhere.sock\" }\n\
                   service {\n name = \"web\"\n connect { native = true }\n checks = [\n\
                   { docker_container_id = \"a\", args = [\"b\"], interval = \"1s\" },\n\
                   { id = \"tls\", http = \"https://127.0.0.1:1/\", interval = \"1s\" }]\n}\n";
    std::fs::write(&file, format!("data_dir = \"/tmp\"\nbind_addr = \"127.0.0.1\"\n{service}"))
        .unwrap();
    let path = file.to_str().unwrap();
    let validated = agent.cli(&["validate", path]);
    assert!(validated.status.success(), "{validated:?}");

    agent.add_argument(format!("-config-file={path}"));
    agent.spawn();
    agent.wait_until_ready();
    eventually("the Docker check runs", || {
        agent
            .get("/v1/health/service/web")
            .text()
            .contains("Docker check in a: no such file or directory")
    });
    eventually("the HTTPS check runs", || {
        let checks = agent.get("/v1/agent/checks").text().to_owned();
        checks.contains("127.0.0.1:1: connect: connection refused")
    });
}
