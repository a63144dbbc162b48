//! Restarts, upgrades and rollbacks. `TRIBUNE_OLD_BINARY` names the old build, which `tests/build-old` makes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::{env, fs};

use tribune_tests::agent::{Agent, Caller, binary, eventually, root};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::in_both_modes;

in_both_modes!(
    servers_are_restarted_under_load_without_a_failed_request,
    #[cfg_attr(lacks = "old_binary", ignore = "needs TRIBUNE_OLD_BINARY, from tests/build-old")]
    servers_are_upgraded_and_rolled_back_under_load_without_a_failed_request,
);

fn servers_are_restarted_under_load_without_a_failed_request(mode: Mode) {
    replace_under_load(Datacenter::start_with(mode, configure), &[binary()]);
}

fn servers_are_upgraded_and_rolled_back_under_load_without_a_failed_request(mode: Mode) {
    let old = old_binary().expect("TRIBUNE_OLD_BINARY is set");
    assert!(fs::read(&old).unwrap() != fs::read(binary()).unwrap(), "the builds are equal");
    let all = Datacenter::start_with(mode, |agent| {
        configure(agent);
        // The second client agent has the new build from the beginning.
        if !agent.arguments.iter().any(|it| it == "-node=c2") {
            agent.binary = old_binary().unwrap();
        }
    });
    replace_under_load(all, &[binary(), &old]);
}

fn configure(agent: &mut Agent) {
    agent.add_argument(format!("-hcl={FREQUENT_SNAPSHOTS}"));
    // With the default timeouts, a busy machine causes no election.
    agent.add_argument("-hcl=performance { raft_multiplier = 5 }");
}

/// Restarts the servers one by one with each build of `rounds`.
fn replace_under_load(all: Datacenter, rounds: &[&Path]) {
    let second = all.add_client("c2");
    let (mut cluster, clients) = (all.cluster, [all.client, second]);
    write_rows(&clients[0]);

    let loads = [0, 1, 2, 3].map(|n| Load::start(n, clients[n % 2].caller()));
    for binary in rounds {
        for server in &mut cluster.servers {
            server.signal("TERM");
            assert_eq!(server.wait(), Some(0), "{}", server.log());
            loads.iter().for_each(Load::wait_for_progress);
            start(server, binary);
            eventually("the server is ready", || {
                server.assert_runs();
                server.try_call("GET", "/v1/kv/row", b"").is_ok_and(|it| it.status == 200)
            });
            server.run(&["ready"]);
            check_rows(server);
        }
    }

    let results: Vec<_> = loads.into_iter().flat_map(Load::finish).collect();
    for server in &cluster.servers {
        let keys = server.cli(&["kv", "get", "-keys", "-separator=", "load"]).stdout;
        let keys: BTreeSet<_> = str::from_utf8(&keys).unwrap().lines().collect();
        let lost = results.iter().flatten().find(|it| !keys.contains(it.as_str()));
        assert_eq!(lost, None, "an acknowledged write is lost");
    }
    let failed: Vec<_> = results.iter().filter(|it| it.is_err()).collect();
    assert!(failed.is_empty(), "{} of {} failed: {failed:#?}", failed.len(), results.len());
}

/// With `TRIBUNE_OLD_BINARY`, `UPDATE_GOLDEN=1` records the directory again.
#[test]
fn a_server_starts_from_the_data_directory_of_the_oldest_supported_build() {
    const SERVER: [&str; 3] = ["-server", "-bootstrap-expect=1", "-bind=127.0.0.1"];
    if let Some(old) = old_binary().filter(|_| tribune_golden::is_updating()) {
        record(Agent::prepare(&SERVER), &old);
    }
    let mut server = Agent::prepare(&SERVER);
    tar("-xzf", &server);
    server.spawn();
    server.wait_until_ready();
    check_rows(&server);
    assert_eq!(server.get("/v1/kv/last?raw").text(), "in the log");
    assert_eq!(server.get("/v1/agent/service/web").status, 200);
    assert!(!server.log().contains("snapshot=0"), "the snapshot was not read: {}", server.log());
}

/// Archives a data directory with rows in a snapshot, and a key in the log after it.
fn record(mut server: Agent, binary: &Path) {
    server.add_argument(format!("-hcl={FREQUENT_SNAPSHOTS}"));
    start(&mut server, binary);
    server.wait_until_ready();
    write_rows(&server);
    let snapshots = |it: &Agent| it.log().matches("snapshot").count();
    let before = snapshots(&server);
    eventually("snapshots are saved", || server.is_ready() && before + 1 < snapshots(&server));
    server.put("/v1/kv/last", "in the log");
    server.kill();
    tar("-czf", &server);
}

fn tar(operation: &str, agent: &Agent) {
    let archive = root().join("tests/tests/process/testdata/oldest-data.tar.gz");
    let mut tar = Command::new("tar");
    tar.args(["--sparse", "--hole-detection=raw", operation]).arg(archive).arg("data");
    assert!(tar.current_dir(agent.dir()).status().unwrap().success());
}

fn old_binary() -> Option<PathBuf> {
    env::var_os("TRIBUNE_OLD_BINARY").map(PathBuf::from)
}

fn start(agent: &mut Agent, binary: &Path) {
    binary.clone_into(&mut agent.binary);
    agent.spawn();
}

fn write_rows(agent: &Agent) {
    for (request, body, _) in ROWS {
        let (method, path) = request.split_once(' ').unwrap();
        let response = agent.call(method, path, body.as_bytes());
        assert_eq!(response.status, 200, "{request}: {}", response.text());
    }
}

fn check_rows(agent: &Agent) {
    for (_, _, path) in ROWS {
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

/// Each build then starts from snapshots of the other one.
const FREQUENT_SNAPSHOTS: &str =
    "raft_snapshot_threshold = 20 raft_snapshot_interval = \"100ms\" raft_trailing_logs = 10";

/// A request that writes a row with the word "kept", its body, and the path that shows the row.
const ROWS: [(&str, &str, &str); 6] = [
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
