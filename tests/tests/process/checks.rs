//! Tests of checks that involve the catalog, with agents as processes.

use serde_json::Value;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::web::Web;

fn register(agent: &Agent, node: &str, status: &str) {
    let check = format!(r#"{{"Name":"up","ServiceID":"db","Status":"{status}"}}"#);
    let body = format!(
        r#"{{"Node":"{node}","Address":"192.0.2.1","Service":{{"Service":"db"}},"Check":{check}}}"#
    );
    assert_eq!(agent.put("/v1/catalog/register", body).status, 200);
}

/// Starts the agent with an environment variable, as `NAME=value`.
fn spawn_with(agent: &mut Agent, variable: &str) {
    let binary = std::mem::replace(&mut agent.binary, "env".into());
    agent.arguments.splice(..0, [variable.to_owned(), binary.display().to_string()]);
    agent.spawn();
    agent.wait_until_ready();
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_alias_follows_a_service_on_another_node() {
    let agent = Agent::dev();
    let alias = r#"{"Name":"alias","AliasNode":"other","AliasService":"db","Interval":"1s"}"#;
    assert_eq!(agent.put("/v1/agent/check/register", alias).status, 200);
    let shows = |text| agent.get("/v1/agent/checks").text().contains(text);
    eventually("the target is missing", || shows("Service db could not be found"));
    register(&agent, "other", "warning");
    eventually("the alias has the status of its target", || shows("warning"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_node_fails_its_check_above_a_share_of_its_memory_or_disk() {
    let agent = Agent::start(&["-dev", "-enable-script-checks"]);
    let dir = agent.dir().display();
    let cases = [
        ("memory -critical=100".to_owned(), "passing", "Memory is "),
        ("memory -critical=100 -warning=0".to_owned(), "warning", "full, which is above 0 %"),
        ("memory -critical=0".to_owned(), "critical", "full, which is above 0 %"),
        (format!("disk -critical=100 {dir}"), "passing", " % full"),
        (format!("disk -critical=0 {dir}"), "critical", "full, which is above 0 %"),
        (format!("disk {dir}/none"), "critical", "cannot be measured: no such file"),
    ];
    for (line, status, output) in cases {
        let mut args = vec![agent.binary.to_str().unwrap(), "check"];
        args.extend(line.split(' '));
        let check = serde_json::json!({ "Name": line, "Args": args, "Interval": "1s" });
        assert_eq!(agent.put("/v1/agent/check/register", check.to_string()).status, 200);
        eventually(&line, || {
            let check = &agent.get("/v1/agent/checks").json()[&line];
            check["Status"] == status && check["Output"].as_str().unwrap().contains(output)
        });
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn by_default_a_mass_failure_is_only_reported() {
    let agent = Agent::dev();
    for status in ["passing", "critical"] {
        for node in ["a", "b", "c"] {
            register(&agent, node, status);
        }
    }
    let passing = agent.get("/v1/health/service/db?passing");
    assert_eq!((passing.text().trim(), passing.header("x-mass-failure")), ("[]", Some("report")));
    let metrics = agent.get("/v1/agent/metrics?format=prometheus");
    assert!(
        metrics.text().lines().any(|it| it.contains("state_mass_failures") && it.ends_with(" 1"))
    );
    eventually("the leader logs it", || agent.log().contains("mass failure: most instances"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn checks_connect_without_a_proxy_and_the_agent_says_so() {
    let (web, proxy, mut agent) = (Web::start(), Web::start(), Agent::prepare(&["-dev"]));
    proxy.answer("502 Bad Gateway", "");
    spawn_with(&mut agent, &format!("HTTP_PROXY=http://{}", proxy.addr));
    eventually("the agent warns", || agent.log().contains("HTTP_PROXY is ignored"));
    let port = web.addr.port();
    for (name, target) in [("TCP", format!(":{port}")), ("HTTP", format!("http://:{port}/"))] {
        let check = format!(r#"{{"Name":"{name}","{name}":"{target}","Interval":"1s"}}"#);
        assert_eq!(agent.put("/v1/agent/check/register", check).status, 200);
    }
    eventually("both pass", || {
        agent.get("/v1/agent/checks").text().matches("passing").count() == 2
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_children_of_a_script_end_with_its_timeout_also_without_a_path() {
    let mut agent = Agent::prepare(&["-dev", "-enable-script-checks"]);
    spawn_with(&mut agent, "PATH=/nowhere");
    let args = ["/bin/sh", "-c", "/bin/sleep 100 & echo $!; wait"];
    let check = format!(r#"{{"Name":"a","Args":{args:?},"Interval":"1s","Timeout":"1s"}}"#);
    assert_eq!(agent.put("/v1/agent/check/register", check).status, 200);
    let mut child = None;
    eventually("the script is too slow", || {
        let checks: Value = agent.get("/v1/agent/checks").text().parse().unwrap();
        child =
            checks["a"]["Output"].as_str().and_then(|it| it.lines().last()?.parse::<u32>().ok());
        child.is_some()
    });
    agent.put("/v1/agent/check/deregister/a", "");
    // A zombie has no command line.
    let command = format!("/proc/{}/cmdline", child.unwrap());
    eventually("its child ends", || std::fs::read(&command).unwrap_or_default().is_empty());
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_output_of_a_check_names_the_cause_of_its_failure() {
    let (agent, listener) = (Agent::dev(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let port = listener.local_addr().unwrap().port();
    // Closing a socket with unread bytes resets the connection.
    std::thread::spawn(move || listener.incoming().flatten().for_each(|it| _ = it.peek(&mut [0])));
    let cases = [
        ("HTTP", format!("http://127.0.0.1:{port}/"), "connection reset by peer"),
        ("HTTP", "http://::1:9003/".to_owned(), "brackets"),
        ("TCP", "::1:9003".to_owned(), "too many colons"),
        ("TCP", "127.0.0.1:90030".to_owned(), "invalid port"),
        ("TCP", format!("[127.0.0.1]:{port}"), "Success"),
    ];
    for (number, (kind, target, _)) in cases.iter().enumerate() {
        let check = format!(r#"{{"Name":"c{number}","{kind}":"{target}","Interval":"1s"}}"#);
        assert_eq!(agent.put("/v1/agent/check/register", check).status, 200);
    }
    for (number, (_, target, reason)) in cases.iter().enumerate() {
        eventually(&format!("the check of {target} says {reason}"), || {
            agent.get("/v1/agent/checks").json()[format!("c{number}")]["Output"]
                .to_string()
                .contains(reason)
        });
    }
}
