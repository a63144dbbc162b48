//! `tribune status` and the first page, in incidents on the production set-up.

use std::fs::File;
use std::io::Write as _;
use std::thread::sleep;
use std::time::Duration;

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::delivery::Workplace;

use crate::accidents::failover::use_small_disk;

fn start_with(configure: fn(&mut Agent)) -> Datacenter {
    let all = Datacenter::start_with(Mode::Secure, configure);
    expect(&all.client, 0, "All is well.");
    all
}

fn with_ui(agent: &mut Agent) {
    agent.add_argument("-ui");
}

/// The exit code and the output.
fn status(agent: &Agent) -> (Option<i32>, String) {
    let output = agent.cli(&["status"]);
    (
        output.status.code(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}

/// Waits until the first line of the command and the first note of the page have this text.
#[track_caller]
fn expect(agent: &Agent, code: i32, cause: &str) {
    expect_command(agent, code, cause);
    eventually(&format!("the page begins with {cause:?}"), || {
        let page = agent.get("/ui/dc1/status");
        let first =
            page.text().split_once(r#"class="verdicts""#).and_then(|it| it.1.split_once("</b>"));
        first.is_some_and(|it| it.0.contains(cause))
    });
}

#[track_caller]
fn expect_command(agent: &Agent, code: i32, cause: &str) {
    eventually(&format!("the status begins with {cause:?}"), || {
        let (found, text) = status(agent);
        found == Some(code) && text.lines().next().is_some_and(|it| it.contains(cause))
    });
}

fn register(agent: &Agent, name: &str, id: &str, status: &str) {
    let service = json!({ "Name": name, "ID": id, "Check": { "TTL": "1h", "Status": status } });
    assert_eq!(agent.put("/v1/agent/service/register", service.to_string()).status, 200);
}

fn report(agent: &Agent, id: &str, verb: &str) {
    assert_eq!(
        agent.put(&format!("/v1/agent/check/{verb}/service:{id}?note=refused"), "").status,
        200
    );
}

fn summary(agent: &Agent) -> Value {
    serde_json::from_slice(&agent.cli(&["status", "-format=json"]).stdout).unwrap()
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_deployment_is_well_and_a_lasting_failure_is_not() {
    let all = start_with(with_ui);
    let agent = &all.client;
    register(agent, "web", "web-1", "passing");
    register(agent, "web", "web-2", "critical");
    register(agent, "new", "new-1", "critical");
    for _ in 0..15 {
        assert_eq!(status(agent).0, Some(0), "{}", status(agent).1);
        sleep(Duration::from_secs(1));
    }
    report(agent, "new-1", "pass");
    report(agent, "web-2", "fail");
    expect(agent, 1, "web is degraded: 1 of 2 instances fails, on c1: refused.");
    report(agent, "new-1", "fail");
    expect(agent, 2, "new is down: 1 of 1 instance fails, on c1: refused.");
    let listed = agent.run(&["services", "list", "-failing"]);
    agent.run(&["maint", "-enable", "-service=new-1"]);
    // The diagnosis has to forget the outage.
    sleep(Duration::from_secs(15));
    agent.run(&["maint", "-disable", "-service=new-1"]);
    assert_eq!(status(agent).0, Some(1), "{}", status(agent).1);
    assert_eq!(
        Vec::from_iter(listed.lines().filter_map(|it| it.split(' ').next())),
        ["Service", "new", "web"]
    );
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_dead_node_stands_once_with_all_that_it_explains() {
    let all = start_with(with_ui);
    let mut other = all.add_client("c2");
    for name in ["a", "b", "c"] {
        register(&all.client, name, name, "passing");
        register(&other, name, name, "passing");
    }
    register(&other, "sms", "sms", "passing");
    let disk = json!({ "Name": "disk", "TTL": "1h", "Status": "warning" });
    other.put("/v1/agent/check/register", disk.to_string());
    expect(&all.client, 1, "The check disk does not pass on c2. Degraded: a, b, c, sms.");
    other.kill();
    expect(&all.client, 2, "The node c2 has failed. Down: sms. Degraded: a, b, c.");
    // The diagnosis finds the node and the service too.
    sleep(Duration::from_secs(25));
    assert_eq!(summary(&all.client)["Problems"].as_array().map(Vec::len), Some(1));
    let list = all.client.get("/ui/dc1/services");
    assert_eq!(list.text().matches(r#"data-state="crit""#).count(), 1);
    assert!(list.text().find(r#"id="s-sms""#) < list.text().find(r#"id="s-a""#));

    let rules = r#"service "a" { policy = "read" } node_prefix "" { policy = "read" }"#;
    let token = format!("-token={}", all.client.new_token("tenant", rules));
    let seen = String::from_utf8(all.client.cli(&["status", &token]).stdout).unwrap();
    assert!(seen.starts_with("WARNING   The node c2 has failed. Degraded: a.\n"), "{seen}");
    assert!(!seen.contains("sms") && !seen.contains("Backup"), "{seen}");
    assert_eq!(all.client.cli(&["status", "-token="]).status.code(), Some(3));

    all.client.run(&["services", "deregister", "-node=c2", "-id=sms"]);
    expect(&all.client, 1, "The node c2 has failed. Degraded: a, b, c.");
    assert_eq!(
        summary(&all.client)["Problems"][1]["Problem"],
        "The service sms has lost all its instances."
    );
    all.client.signal("STOP");
    assert_eq!(status(&all.client).0, Some(3));
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_loss_of_one_server_after_the_other_is_named() {
    let mut all = start_with(with_ui);
    let leader = all.leader();
    all.client.run(&["snapshot", "save", all.client.dir().join("a.snap").to_str().unwrap()]);
    eventually("the leader knows the backup", || summary(&all.client)["Backup"].is_object());
    let backup = summary(&all.client)["Backup"].clone();
    let size = all.client.dir().join("a.snap").metadata().unwrap().len();
    assert_eq!(backup["Size"], size);
    all.client.run(&[
        "snapshot",
        "restore",
        "-dry-run",
        all.client.dir().join("a.snap").to_str().unwrap(),
    ]);
    for server in &all.servers {
        eventually("each server knows the backup", || {
            server.get("/v1/agent/metrics").text().contains("backup.age")
        });
    }

    all.servers[leader].kill();
    expect(
        &all.client,
        1,
        &format!("The server n{} has failed. One more failure stops", leader + 1),
    );
    assert_eq!(summary(&all.client)["Backup"], backup);
    all.servers[(leader + 1) % 3].kill();
    expect(&all.client, 2, "There is no leader: 1 of 3 servers can be reached");
    all.servers[(leader + 2) % 3].kill();
    expect_command(&all.client, 2, "no server can be reached");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_bad_release_and_stopped_backups_are_named() {
    let all = start_with(with_ui);
    let (agent, place) = (&all.client, Workplace::new(all.client.http));
    let backups = place.spawn_at(agent, "snapshot agent -interval=1s", &[]);
    backups.expect("Saved and verified");
    drop(backups);
    expect(agent, 1, "The backups of the snapshot agent have stopped");

    agent.run(&["kv", "put", "shop/pool", "1"]);
    let line = "env -prefix=shop/ -report=shop -max-parallel=1 -min-healthy-time=1s -fall-back -exec-kill-signal=SIGTERM";
    let program = ["--", "sh", "-c", r#"[ "$pool" = 1 ] && exec sleep 600"#];
    let _instances = [(); 2].map(|()| place.spawn_at(agent, line, &program));
    eventually("both run", || {
        agent.run(&["delivery", "status", "shop"]).matches("applied").count() == 2
    });
    agent.run(&["kv", "put", "shop/pool", "2"]);
    expect(agent, 2, "The rollout of shop is halted");
    assert_eq!(summary(agent)["Keys"][0]["Key"], "shop/pool");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_failing_schedule_and_a_full_state_are_named() {
    let all = Datacenter::start_with(Mode::Secure, |agent| {
        with_ui(agent);
        if agent.arguments.iter().any(|it| it == "-server") {
            agent.add_argument(r#"-hcl=backup { directory = "/proc/backups" } limits { state_max_size = 1000000 }"#);
        }
    });
    expect(&all.client, 1, "The scheduled backup on n");
    let is_stored = |n: &u32| all.client.put(&format!("/v1/kv/{n}"), [0; 10_000]).status == 200;
    assert!((0..200).take_while(is_stored).count() < 200);
    expect(&all.client, 2, "As the leader, it refuses writes");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_full_disk_is_named() {
    let all = start_with(|agent| {
        with_ui(agent);
        use_small_disk(agent);
    });
    let number = all.follower();
    let server = &all.servers[number];
    let path = format!("/proc/{}/root{}/raft/ballast", server.pid(), server.data().display());
    File::create(path).unwrap().write_all(&vec![1; 256 << 20]).unwrap_err();
    eventually("the log needs another segment", || {
        for _ in 0..10 {
            all.client.put("/v1/kv/large", vec![2; 500_000]);
        }
        server.get("/v1/operator/diagnose").text().contains("disk_full")
    });
    expect(&all.client, 2, &format!("The disk of n{} is full", number + 1));
}
