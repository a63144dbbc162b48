//! Restarts, upgrades and rollbacks. `TRIBUNE_OLD_BINARY` names the old build, which `tests/build-old` makes.

mod datacenters;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::{env, fs};

use tribune_api::history::parse_time;
use tribune_tests::agent::{Agent, Caller, binary, eventually, root};
use tribune_tests::child::clean_command;
use tribune_tests::cluster::Cluster;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::in_both_modes;

use crate::accidents::finding;
use crate::clocks::{fake_clock, set_clock, wall};

in_both_modes!(
    #[ignore = "use .ci/run processes"]
    servers_are_restarted_under_load_without_a_failed_request,
    #[ignore = "needs an earlier release: use tests/check-release upgrades"]
    servers_are_upgraded_and_rolled_back_under_load_without_a_failed_request,
    #[ignore = "use .ci/run processes"]
    one_capped_server_keeps_the_format_until_its_cap_is_removed,
);

fn servers_are_restarted_under_load_without_a_failed_request(mode: Mode) {
    under_load(&mut Datacenter::start_with(mode, configure), |servers, loads| {
        servers.iter_mut().for_each(|it| replace(it, binary(), loads));
    });
}

fn servers_are_upgraded_and_rolled_back_under_load_without_a_failed_request(mode: Mode) {
    under_load(&mut start_old(mode), |servers, loads| {
        for server in &mut *servers {
            server.add_argument(CAP);
            replace(server, binary(), loads);
        }
        write_rows(&servers[0], &NEW_FIELDS);
        for server in servers {
            server.arguments.retain(|it| it != CAP);
            replace(server, &old_binary().unwrap(), loads);
            check_rows(server, &NEW_FIELDS);
        }
    });
}

#[test]
#[ignore = "needs a release before 0.4.0: use tests/check-release upgrades"]
fn an_agent_that_is_too_old_is_refused_in_both_pools() {
    let old = old_binary().unwrap();
    let server = start_ready("n1", binary(), &["-server", "-bootstrap"]);
    let client = start_as("c1", &old, &[&format!("-retry-join={}", server.lan)]);
    let wan = format!("-retry-join-wan={}", server.wan);
    let remote = start_as("m1", &old, &["-server", "-bootstrap", "-datacenter=dc2", &wan]);
    for (agent, name, pool) in [(&client, "c1", ""), (&remote, "m1.dc2", "?wan=1")] {
        server.expect_log(&format!("Member '{name}' has release 0."));
        agent.expect_log(&format!("upgrade {name}"));
        let members = server.get(&format!("/v1/agent/members{pool}")).json();
        assert_eq!(members.as_array().unwrap().len(), 1, "{members}");
    }
    assert!(finding(&server, "member_refused").contains("upgrade all agents to 0.4.0"));
    assert_eq!(server.put("/v1/kv/a", "").text(), "true");
}

#[test]
#[ignore = "needs a release before 0.4.0: use tests/check-release upgrades"]
fn a_server_stops_in_a_cluster_that_is_too_old_and_can_go_back() {
    let old = old_binary().unwrap();
    let mut all = start_old(Mode::Open);
    write_rows(&all.client, &ROWS);
    let server = &mut all.servers[0];
    server.signal("TERM");
    assert_eq!(server.wait(), Some(0));
    start(server, binary());
    assert!(server.wait().is_some_and(|code| code != 0), "{}", server.log());
    server.expect_log("its cluster needs servers with a release before 0.4.0");
    check_rows(&all.client, &ROWS);

    let server = &mut all.servers[0];
    start(server, &old);
    server.wait_until_ready();
    check_rows(server, &ROWS);
}

#[test]
#[ignore = "use tests/check-release upgrades"]
fn format_3_of_a_replica_waits_for_the_last_server() {
    let source = start_ready("s1", binary(), &["-server", "-bootstrap", "-datacenter=dc2"]);
    under_load(&mut start_capped(Mode::Open, 2), |servers, loads| {
        for server in &mut *servers {
            server.add_argument(format!("-retry-join-wan={}", source.wan));
            server.add_argument(
                r#"-hcl=kv_replication { source_datacenter = "dc2", prefixes = ["copy/"] }"#,
            );
            replace(server, binary(), loads);
        }
        for n in 0..servers.len() {
            assert!(!servers.iter().any(|it| it.log().contains(THIRD)), "after {n} servers");
            remove_cap(&mut servers[n], loads);
            let key = format!("/v1/kv/copy/{n}");
            source.put(&key, "");
            eventually("the key is copied", || servers[n].get(&key).status == 200);
        }
        servers.iter().for_each(|it| it.expect_log(THIRD));
    });
}

#[test]
#[ignore = "needs an earlier release: use tests/check-release upgrades"]
fn single_sign_on_waits_for_the_last_server_and_the_old_build_restores_its_history() {
    use crate::sign_on::{HISTORY, Provider, REDIRECT, USER};

    let (mut all, provider) = (start_capped(Mode::Secure, 2), Provider::start());
    let create = |it: &Agent| it.put("/v1/acl/auth-method", provider.method(REDIRECT).to_string());
    for n in 0..3 {
        assert_ne!(create(&all.servers[0]).status, 200, "after {n} servers");
        all.servers[n].add_argument(HISTORY);
        all.servers[n].arguments.retain(|it| !it.starts_with(MAX_FORMAT));
        all.servers[n].kill();
        all.servers[n].spawn();
        all.servers[n].wait_until_ready();
    }
    let server = &all.servers[all.follower()];
    eventually("all servers accept the method", || create(server).status == 200);
    provider.register(server, REDIRECT);
    provider.write_as_user(server);
    assert!(all.client.get("/v1/history/versions/shop/size").text().contains(USER));
    let backup = server.dir().join("backup.snap").display().to_string();
    server.run(&["snapshot", "save", &backup]);
    let restored = start_ready("n1", &old_binary().unwrap(), &["-server", "-bootstrap", HISTORY]);
    restored.run(&["snapshot", "restore", &backup]);
    assert_eq!(restored.get("/v1/kv/shop/size?raw").text(), "9");
}

#[test]
#[ignore = "needs an earlier release: use tests/check-release upgrades"]
fn servers_in_format_3_are_upgraded_and_rolled_back_with_single_sign_on() {
    use crate::sign_on::{HISTORY, Provider, REDIRECT, USER};

    let (mut all, provider) = (start_old(Mode::Secure), Provider::start());
    provider.register(&all.client, REDIRECT);
    all.servers.iter().for_each(|it| it.expect_log(THIRD));
    all.servers.iter_mut().for_each(|it| it.add_argument(HISTORY));
    under_load(&mut all, |servers, loads| {
        for build in [binary(), &old_binary().unwrap()] {
            for server in &mut *servers {
                replace(server, build, loads);
                // A write of the same value makes no version.
                server.put("/v1/kv/shop/size", "0");
                provider.write_as_user(server);
            }
        }
    });
    assert!(all.client.get("/v1/history/versions/shop/size").text().contains(USER));
}

#[test]
#[ignore = "use tests/check-release upgrades"]
fn format_4_waits_for_the_last_server() {
    use crate::sequences::{
        SESSION_CHECK, change_service_and_check, expect_check_to_follow_its_session,
    };

    let mut all = start_capped(Mode::Secure, 3);
    under_load(&mut all, |servers, loads| {
        for n in 0..servers.len() {
            if n != 0 {
                let refusal = servers[0].put("/v1/catalog/register", SESSION_CHECK);
                assert!(refusal.text().contains("needs a later release"), "after {n}: {refusal:?}");
                assert_eq!(change_service_and_check(&servers[0], "v1", "cas"), 409, "after {n}");
            }
            remove_cap(&mut servers[n], loads);
        }
        eventually("all servers accept the check", || {
            servers[0].put("/v1/catalog/register", SESSION_CHECK).status == 200
        });
    });
    all.servers.iter().for_each(|it| it.expect_log("the data has format 4 from now on"));
    expect_check_to_follow_its_session(&all.client);
    assert_eq!(change_service_and_check(&all.client, "v1", "cas"), 200);
}

#[test]
#[ignore = "needs an earlier release: use tests/check-release upgrades"]
fn a_rotation_needs_all_servers_upgraded() {
    let mut all = start_old(Mode::Secure);
    write_rows(&all.client, &ROWS);
    for n in 0..3 {
        let refusal = all.servers[0].command_of(binary(), &["cluster-key", "rotate"]).output();
        let refusal = String::from_utf8(refusal.unwrap().stderr).unwrap();
        assert!(refusal.contains("Upgrade all servers first"), "{refusal}");
        replace(&mut all.servers[n], binary(), &[]);
    }
    eventually("the rotation begins", || {
        all.servers[0].cli(&["cluster-key", "rotate"]).status.success()
    });
}

#[test]
#[ignore = "needs an earlier release: use tests/check-release upgrades"]
fn format_5_needs_all_servers_and_until_then_their_times_stay_equal() {
    let (old, mut cluster) = (old_binary().unwrap(), Cluster { servers: Vec::new() });
    for _ in 0..3 {
        let n = cluster.prepare(&["-bootstrap-expect=3", r#"-hcl=kv_history { prefix = "" }"#]);
        cluster.servers[n].binary.clone_from(&old);
        fake_clock(&mut cluster.servers[n], "+1h");
        cluster.servers[n].spawn();
    }
    cluster.wait_until_ready();
    // Writes a version, and returns whether it has the right time. All servers must have the same one.
    let has_right_time = |servers: &[Agent]| {
        assert_eq!(servers[0].put("/v1/kv/a", format!("{:#}", wall())).status, 200);
        let newest = |it: &Agent| it.get("/v1/history/versions/a?stale&limit=1").json()[0].clone();
        eventually("the versions are equal", || {
            servers.iter().all(|it| newest(it) == newest(&servers[0]))
        });
        parse_time(newest(&servers[0])["Time"].as_str().unwrap()).unwrap() <= wall()
    };
    assert!(!has_right_time(&cluster.servers));
    cluster.servers.iter().for_each(|it| set_clock(it, "+0"));
    for n in 0..3 {
        assert!(!has_right_time(&cluster.servers), "after {n} servers");
        let server = &mut cluster.servers[n];
        server.kill();
        *server.arguments.iter_mut().find(|it| **it == old).unwrap() =
            binary().display().to_string();
        server.spawn();
        cluster.wait_until_ready();
        let id = fs::read_to_string(cluster.servers[n].data().join("node-id")).unwrap();
        eventually("the new release leads", || {
            let transfer = format!("/v1/operator/raft/transfer-leader?id={}", id.trim());
            cluster.servers[n].put(&transfer, "");
            cluster.servers[n].get("/v1/status/leader").json()
                == cluster.servers[n].server.to_string()
        });
    }
    eventually("new versions have the right time", || has_right_time(&cluster.servers));
    cluster.servers.iter().for_each(|it| it.expect_log("the data has format 5 from now on"));
}

#[test]
#[ignore = "needs an earlier release: use tests/check-release upgrades"]
fn writes_pass_between_datacenters_of_any_release_and_format() {
    let (old, mut agents) = (old_binary().unwrap(), Vec::<Agent>::new());
    let datacenters =
        [("new", binary(), None), ("old", &*old, None), ("capped", binary(), Some(CAP))];
    for (name, of_server, cap) in datacenters {
        let datacenter = format!("-datacenter={name}");
        let wan = agents.first().map(|it| format!("-retry-join-wan={}", it.wan));
        let mut arguments = vec!["-server", "-bootstrap", &datacenter];
        arguments.extend(wan.as_deref().into_iter().chain(cap));
        let server = start_ready("n1", of_server, &arguments);
        let join = format!("-retry-join={}", server.lan);
        let client = |name, binary| start_ready(name, binary, &[&datacenter, &join]);
        agents.extend([server, client("c1", &old), client("c2", binary())]);
    }
    for (n, agent) in agents.iter().enumerate() {
        for (name, ..) in datacenters {
            let path = format!("/v1/kv/{n}?dc={name}");
            eventually("the datacenters are joined", || agent.get(&path).status == 404);
            for answer in ["true", "false"] {
                assert_eq!(agent.put(&format!("{path}&cas=0"), "").text(), answer, "{path}");
            }
        }
    }
    assert_eq!([0, 6].map(|it| formats(&agents[it], "")), [["5", "2"], ["1", "1"]]);
}

fn one_capped_server_keeps_the_format_until_its_cap_is_removed(mode: Mode) {
    let mut all = start_capped(mode, 1);
    under_load(&mut all, |servers, loads| {
        for n in 0..servers.len() {
            assert!(servers.iter().all(|it| formats(it, "")[1] == "1"), "after {n} servers");
            assert_eq!(formats(&servers[n], "?wan=1"), ["1", "1"]);
            remove_cap(&mut servers[n], loads);
        }
        for server in &*servers {
            server.expect_log(RAISED);
            assert_eq!(["", "?wan=1"].map(|it| formats(server, it)), [["5", "2"]; 2]);
        }
        servers[0].add_argument(CAP);
        replace(&mut servers[0], binary(), loads);
        servers[0].expect_log("max_format is ignored: the data already has format 2");
        assert_eq!(formats(&servers[0], ""), ["2", "2"]);
    });

    let (leader, new) = (all.leader(), all.prepare_server());
    all.servers[new].spawn();
    all.servers[new].expect_log("the cluster has format 2, and does not add this server");
    all.servers[leader].expect_log("raise its max_format");
    assert_eq!(all.client.put("/v1/kv/a", "").text(), "true");
    let peers = all.servers[leader].get("/v1/operator/raft/configuration").json();
    assert_eq!(peers["Servers"].as_array().unwrap().len(), 3);
    all.servers[new].kill();
    all.servers[new].arguments.retain(|it| it != CAP);
    all.servers[new].spawn();
    all.servers[new].expect_log(RAISED);
}

/// The format that a server announces in a pool, and that of its data.
fn formats(server: &Agent, pool: &str) -> [String; 2] {
    let members = server.get(&format!("/v1/agent/members{pool}")).json();
    let port = server.server.port().to_string();
    let own = members.as_array().unwrap().iter().find(|it| it["Tags"]["port"] == port).unwrap();
    ["format", "data_format"].map(|it| own["Tags"][it].as_str().unwrap().to_owned())
}

fn start_old(mode: Mode) -> Datacenter {
    let old = old_binary().expect("TRIBUNE_OLD_BINARY is set");
    assert!(fs::read(&old).unwrap() != fs::read(binary()).unwrap(), "the builds are equal");
    Datacenter::start_with(mode, |agent| {
        configure(agent);
        // The second client agent has the new build from the beginning.
        if !agent.arguments.iter().any(|it| it == "-node=c2") {
            agent.binary = old_binary().unwrap();
        }
    })
}

fn start_capped(mode: Mode, format: u8) -> Datacenter {
    Datacenter::start_with(mode, move |agent| {
        configure(agent);
        agent.add_argument(format!("{MAX_FORMAT} = {format}"));
    })
}

fn remove_cap(server: &mut Agent, loads: &[Load]) {
    server.arguments.retain(|it| !it.starts_with(MAX_FORMAT));
    replace(server, binary(), loads);
}

fn configure(agent: &mut Agent) {
    agent.add_argument(format!("-hcl={FREQUENT_SNAPSHOTS}"));
    // With the default timeouts, a busy machine causes no election.
    agent.add_argument("-hcl=performance { raft_multiplier = 5 }");
}

/// Changes the servers while clients write through two client agents. No request may fail.
fn under_load(all: &mut Datacenter, change: impl FnOnce(&mut [Agent], &[Load])) {
    let second = all.add_client("c2");
    write_rows(&all.client, &ROWS);
    let loads = [0, 1, 2, 3].map(|n| Load::start(n, [&all.client, &second][n % 2].caller()));
    change(&mut all.servers, &loads);

    let results: Vec<_> = loads.into_iter().flat_map(Load::finish).collect();
    for server in &all.servers {
        let keys = server.cli(&["kv", "get", "-keys", "-separator=", "load"]).stdout;
        let keys: BTreeSet<_> = str::from_utf8(&keys).unwrap().lines().collect();
        let lost = results.iter().flatten().find(|it| !keys.contains(it.as_str()));
        assert_eq!(lost, None, "an acknowledged write is lost");
    }
    let failed: Vec<_> = results.iter().filter(|it| it.is_err()).collect();
    assert!(failed.is_empty(), "{} of {} failed: {failed:#?}", failed.len(), results.len());
}

/// Restarts a server with this build.
fn replace(server: &mut Agent, binary: &Path, loads: &[Load]) {
    server.signal("TERM");
    assert_eq!(server.wait(), Some(0), "{}", server.log());
    loads.iter().for_each(Load::wait_for_progress);
    start(server, binary);
    eventually("the server is ready", || {
        server.assert_runs();
        server.try_call("GET", "/v1/kv/row", b"").is_ok_and(|it| it.status == 200)
    });
    server.run(&["ready"]);
    check_rows(server, &ROWS);
    loads.iter().for_each(Load::wait_for_progress);
}

/// With `TRIBUNE_OLD_BINARY`, `UPDATE_GOLDEN=1` records the directory again.
#[test]
#[ignore = "use .ci/run processes"]
fn a_server_starts_from_the_data_directory_of_the_oldest_supported_build() {
    const SERVER: [&str; 3] = ["-server", "-bootstrap-expect=1", "-bind=127.0.0.1"];
    if let Some(old) = old_binary().filter(|_| tribune_golden::is_updating()) {
        record(Agent::prepare(&SERVER), &old);
    }
    let mut server = Agent::prepare(&SERVER);
    tar("-xzf", &server);
    server.spawn();
    server.wait_until_ready();
    check_rows(&server, &ROWS);
    assert_eq!(server.get("/v1/kv/last?raw").text(), "in the log");
    assert_eq!(server.get("/v1/agent/service/web").status, 200);
    assert!(!server.log().contains("snapshot=0"), "the snapshot was not read: {}", server.log());
}

/// Archives a data directory with rows in a snapshot, and a key in the log after it.
fn record(mut server: Agent, binary: &Path) {
    server.add_argument(format!("-hcl={FREQUENT_SNAPSHOTS}"));
    start(&mut server, binary);
    server.wait_until_ready();
    write_rows(&server, &ROWS);
    let snapshots = |it: &Agent| it.log().matches("snapshot").count();
    let before = snapshots(&server);
    eventually("snapshots are saved", || server.is_ready() && before + 1 < snapshots(&server));
    server.put("/v1/kv/last", "in the log");
    server.kill();
    tar("-czf", &server);
}

fn tar(operation: &str, agent: &Agent) {
    let archive = root().join("tests/tests/process/testdata/oldest-data.tar.gz");
    let mut tar = clean_command("tar");
    tar.args(["--sparse", "--hole-detection=raw", operation]).arg(archive).arg("data");
    assert!(tar.current_dir(agent.dir()).status().unwrap().success());
}

pub(crate) fn old_binary() -> Option<PathBuf> {
    env::var_os("TRIBUNE_OLD_BINARY").map(PathBuf::from)
}

fn start(agent: &mut Agent, binary: &Path) {
    binary.clone_into(&mut agent.binary);
    agent.spawn();
}

fn start_as(name: &str, binary: &Path, arguments: &[&str]) -> Agent {
    let mut agent = Agent::prepare_as(name, &[&["-bind=127.0.0.1"], arguments].concat());
    start(&mut agent, binary);
    agent
}

fn start_ready(name: &str, binary: &Path, arguments: &[&str]) -> Agent {
    let mut agent = start_as(name, binary, arguments);
    agent.wait_until_ready();
    agent
}

fn write_rows(agent: &Agent, rows: &[Row]) {
    for (request, body, _) in rows {
        let (method, path) = request.split_once(' ').unwrap();
        let response = agent.call(method, path, body.as_bytes());
        assert_eq!(response.status, 200, "{request}: {}", response.text());
    }
}

fn check_rows(agent: &Agent, rows: &[Row]) {
    for (_, _, path) in rows {
        eventually(path, || agent.get(path).text().contains("kept"));
    }
}

/// A client that writes new keys and reads them back, without retries, until it is dropped.
struct Load {
    count: Arc<AtomicUsize>,
    thread: JoinHandle<Vec<Result<String, String>>>,
}

impl Load {
    fn start(id: usize, caller: Caller) -> Self {
        let count = Arc::new(AtomicUsize::new(0));
        let shared = Arc::downgrade(&count);
        let round = move || {
            let key = format!("load/{id}/{}", shared.upgrade()?.fetch_add(1, Ordering::Relaxed));
            let call = |method, query, body| match caller.call(
                method,
                &format!("/v1/kv/{key}?{query}"),
                body,
            ) {
                Ok(response) if response.text() == "true" => Ok(()),
                other => Err(format!("{method} {key}: {:?}", other.map(|it| it.text().to_owned()))),
            };
            // With `cas=0`, a write that is executed twice answers `false`.
            Some(
                call("PUT", "cas=0", b"true")
                    .and_then(|()| call("GET", "raw", b""))
                    .map(|()| key.clone()),
            )
        };
        Self { count, thread: thread::spawn(|| std::iter::from_fn(round).collect()) }
    }

    fn wait_for_progress(&self) {
        let before = self.count.load(Ordering::Relaxed);
        eventually("the client continues", || before + 3 < self.count.load(Ordering::Relaxed));
    }

    /// Returns the key or the failure of each round.
    fn finish(self) -> Vec<Result<String, String>> {
        drop(self.count);
        self.thread.join().unwrap()
    }
}

const MAX_FORMAT: &str = "-hcl=max_format";
const CAP: &str = "-hcl=max_format = 1";

/// What a server logs when its format rises.
const RAISED: &str = "the data has format 2 from now on";

const THIRD: &str = "the data has format 3 from now on";

/// Each build then starts from snapshots of the other one.
const FREQUENT_SNAPSHOTS: &str =
    "raft_snapshot_threshold = 20 raft_snapshot_interval = \"100ms\" raft_trailing_logs = 10";

/// A request that writes a row with the word "kept", its body, and the path that shows the row.
type Row = (&'static str, &'static str, &'static str);

const ROWS: [Row; 6] = [
    ("PUT /v1/kv/row", "kept", "/v1/kv/row?raw"),
    ("PUT /v1/catalog/register", r#"{"Node":"kept","Address":"10.0.0.1"}"#, "/v1/catalog/nodes"),
    (
        "PUT /v1/agent/service/register",
        r#"{"Name":"web","Tags":["kept"]}"#,
        "/v1/health/service/web",
    ),
    ("PUT /v1/session/create", r#"{"Node":"kept","NodeChecks":[]}"#, "/v1/session/list"),
    ("POST /v1/query", r#"{"Name":"kept","Service":{"Service":"web"}}"#, "/v1/query"),
    (
        "PUT /v1/config",
        r#"{"Kind":"service-defaults","Name":"kept"}"#,
        "/v1/config/service-defaults",
    ),
];

/// Rows that have the word in a field of format 2.
const NEW_FIELDS: [Row; 4] = [
    (
        "PUT /v1/catalog/register",
        r#"{"Node":"a","Address":"10.0.0.2","Service":{"Service":"socket","SocketPath":"/kept"}}"#,
        "/v1/health/service/socket?stale",
    ),
    (
        "PUT /v1/catalog/register",
        r#"{"Node":"b","Address":"10.0.0.3","Service":{"Service":"ports","Ports":[{"Name":"kept","Port":1,"Default":true}]}}"#,
        "/v1/health/service/ports?stale",
    ),
    (
        "PUT /v1/catalog/register",
        r#"{"Node":"c","Address":"10.0.0.4","Service":{"Service":"odd"},"Check":{"CheckID":"odd","Status":"kept"}}"#,
        "/v1/health/service/odd?stale",
    ),
    (
        "POST /v1/query",
        r#"{"Name":"targets","Service":{"Service":"a","Failover":{"Targets":[{"Datacenter":"kept"}]}}}"#,
        "/v1/query/targets/explain?stale",
    ),
];
