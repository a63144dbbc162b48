//! A client agent restarts: with the signals of its unit, and with its saved cache while all servers are down.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually, root};
use tribune_tests::child::clean_command;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::delivery::Running;
use tribune_tests::dns::{answer_count, question, rcode};

use crate::clocks::{fake_clock, set_clock};

const SERVFAIL: u8 = 2;
const NAMES: [&str; 4] = ["web.service", "blue.web.service", "far.node", "q.query"];

fn cache_file(agent: &Agent) -> PathBuf {
    agent.data().join("cache/lookups")
}

fn file_has(agent: &Agent, text: &str) -> bool {
    fs::read(cache_file(agent)).is_ok_and(|it| String::from_utf8_lossy(&it).contains(text))
}

/// The response code, and the number of addresses.
fn resolve(agent: &Agent, name: &str) -> (u8, u16) {
    let answer = agent.dns(&question(&format!("{name}.consul")));
    (rcode(&answer), answer_count(&answer))
}

fn register(all: &Datacenter, service: &str) {
    let instance = json!({ "Node": "far", "Address": "10.0.0.1", "Service": { "Service": service, "Tags": ["blue"] } });
    assert_eq!(all.client.put("/v1/catalog/register", instance.to_string()).status, 200);
}

/// A datacenter whose client agent has resolved all `NAMES`.
fn with_known_names() -> Datacenter {
    let all = Datacenter::start(Mode::Secure);
    register(&all, "web");
    all.client.call("POST", "/v1/query", br#"{"Name":"q","Service":{"Service":"web"}}"#);
    for name in NAMES {
        eventually(name, || resolve(&all.client, name) == (0, 1));
    }
    // Unlike a view, a last answer is saved only after the servers have described its token.
    eventually("the query is saved", || file_has(&all.client, r#"PreparedQuery("q")"#));
    all
}

/// Waits until the file has all that the agent knows now.
fn wait_until_saved(all: &Datacenter, marker: &str) {
    register(all, marker);
    eventually("the marker resolves", || {
        resolve(&all.client, &format!("{marker}.service")) == (0, 1)
    });
    eventually("the cache is saved", || file_has(&all.client, marker));
}

/// The only token that has looked up the service `private`.
struct PrivateReader(Value);

impl PrivateReader {
    /// Creates a token with these fields, and waits until the file has its rows.
    fn new(all: &Datacenter, mut token: Value) -> Self {
        register(all, "private");
        token["Policies"] = json!([{ "Name": "builtin/global-read-only" }]);
        let this = Self(all.client.put("/v1/acl/token", token.to_string()).json());
        eventually("the token reads", || this.reads(&all.client));
        eventually("the cache is saved", || file_has(&all.client, "private"));
        this
    }

    fn reads(&self, agent: &Agent) -> bool {
        let secret = self.0["SecretID"].as_str().unwrap();
        let path = format!("/v1/health/service/private?stale&token={secret}");
        Agent::call_at(agent.http, "GET", &path, b"").unwrap().status == 200
    }

    fn delete(&self, all: &Datacenter) {
        let path = format!("/v1/acl/token/{}", self.0["AccessorID"].as_str().unwrap());
        assert_eq!(all.client.call("DELETE", &path, b"").status, 200);
    }
}

fn restart(agent: &mut Agent) {
    agent.kill();
    agent.spawn();
    eventually("the agent listens", || agent.try_call("GET", "/v1/status/leader", b"").is_ok());
}

#[test]
#[ignore = "use .ci/run processes"]
fn known_names_resolve_after_restarts_without_servers() {
    let mut all = with_known_names();
    wait_until_saved(&all, "marker");
    assert!(!file_has(&all.client, all.client.token.as_ref().unwrap()));
    all.servers.iter_mut().for_each(Agent::kill);
    for _ in 0..2 {
        restart(&mut all.client);
        for name in NAMES {
            assert_eq!(resolve(&all.client, name), (0, 1), "{name}\n{}", all.client.log());
        }
        assert_eq!(resolve(&all.client, "other.service").0, SERVFAIL);
        let listed = all.client.get("/v1/health/service/web?passing&stale");
        assert_eq!((listed.status, listed.header("x-consul-knownleader")), (200, Some("false")));
        assert!(listed.text().contains("10.0.0.1"));
    }

    all.servers.iter_mut().for_each(Agent::spawn);
    all.wait_until_ready();
    all.servers[0].put("/v1/catalog/deregister", r#"{"Node":"far"}"#);
    for name in NAMES {
        eventually(name, || resolve(&all.client, name).1 == 0);
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_revoked_token_does_not_return_with_the_cache() {
    let mut all = with_known_names();
    let reader = PrivateReader::new(&all, json!({}));
    reader.delete(&all);
    eventually("the file loses its rows", || !file_has(&all.client, "private"));

    all.servers.iter_mut().for_each(Agent::kill);
    restart(&mut all.client);
    assert_eq!(resolve(&all.client, "web.service"), (0, 1));
    assert!(!reader.reads(&all.client));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_truncated_cache_gives_a_warning_and_a_normal_start() {
    let mut all = with_known_names();
    wait_until_saved(&all, "marker");
    all.client.kill();
    let whole = fs::read(cache_file(&all.client)).unwrap();
    fs::write(cache_file(&all.client), &whole[..whole.len() / 2]).unwrap();
    all.client.spawn();
    all.client.wait_until_ready();
    all.client.expect_log("cache/lookups in the data directory is damaged, and is ignored");
    wait_until_saved(&all, "another");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_cache_that_cannot_be_replaced_is_reported_and_stays_until_a_token_in_it_is_deleted() {
    let mut all = with_known_names();
    let reader = PrivateReader::new(&all, json!({}));
    let file = cache_file(&all.client);
    eventually("no save is in progress", || fs::create_dir(file.with_extension("tmp")).is_ok());
    register(&all, "another");
    eventually("the diagnosis reports it", || {
        resolve(&all.client, "another.service");
        all.client.get("/v1/operator/diagnose").text().contains("cache_unsaved")
    });
    all.servers.iter_mut().for_each(Agent::kill);
    restart(&mut all.client);
    assert_eq!(NAMES.map(|it| resolve(&all.client, it)), [(0, 1); 4]);
    assert!(reader.reads(&all.client));

    // After this restart, only the file has the rows of the token.
    restart(&mut all.client);
    all.servers.iter_mut().for_each(Agent::spawn);
    all.wait_until_ready();
    all.client.wait_until_ready();
    register(&all, "newest");
    eventually("the servers answer", || resolve(&all.client, "newest.service") == (0, 1));
    assert!(file_has(&all.client, "private"));
    // A link outlives the deletion, as the file does in a folder that the agent may not change.
    let link = all.client.dir().join("link");
    fs::hard_link(&file, &link).unwrap();
    reader.delete(&all);
    eventually("the content is gone", || !file.exists() && fs::read(&link).unwrap().is_empty());
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_restored_entry_has_a_limited_age() {
    let mut all = with_known_names();
    wait_until_saved(&all, "marker");
    all.servers.iter_mut().for_each(Agent::kill);
    // The entries reach their limit a few seconds after the start.
    fake_clock(&mut all.client, &format!("+{}", 72 * 3_600 - 20));
    restart(&mut all.client);
    assert_eq!(resolve(&all.client, "web.service"), (0, 1));
    eventually("the entry ends", || resolve(&all.client, "web.service").0 == SERVFAIL);
    assert_ne!(all.client.get("/v1/health/service/web?stale").status, 200);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_machine_that_was_off_for_long_does_not_answer_from_its_file() {
    let mut all = with_known_names();
    wait_until_saved(&all, "marker");
    fake_clock(&mut all.client, "+40d");
    restart(&mut all.client);
    assert_eq!(resolve(&all.client, "web.service").0, SERVFAIL);
    all.client.expect_log("is older than cache.max_age");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_wrong_clock_destroys_no_cache_and_the_right_one_gives_its_true_age() {
    let mut all = with_known_names();
    let expiring = PrivateReader::new(&all, json!({ "ExpirationTTL": "1h" }));
    wait_until_saved(&all, "marker");
    all.servers.iter_mut().for_each(Agent::kill);
    all.client.kill();
    let saved = fs::read(cache_file(&all.client)).unwrap();
    fake_clock(&mut all.client, "+0");
    let clocks = [("-4d", 0), ("+4d", SERVFAIL), ("+2h", 0), ("+0", 0), ("-2d", 0)];
    for (offset, answer) in clocks {
        set_clock(&all.client, offset);
        restart(&mut all.client);
        assert_eq!(NAMES.map(|it| resolve(&all.client, it).0), [answer; 4], "{offset}");
        assert_eq!(expiring.reads(&all.client), offset == "+0", "{offset}");
    }
    all.client.expect_log("has a date in the future");
    set_clock(&all.client, "+4d");
    for name in NAMES {
        eventually(name, || resolve(&all.client, name).0 == SERVFAIL);
    }
    all.client.signal("TERM");
    all.client.wait();
    assert!(fs::read(cache_file(&all.client)).unwrap() == saved);
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_own_services_of_an_agent_that_has_left_resolve_after_a_restart_without_servers() {
    let mut all = Datacenter::start(Mode::Secure);
    all.client.put("/v1/agent/service/register", r#"{"Name":"own"}"#);
    let names = ["own.service", "c1.node"];
    eventually("they resolve", || names.map(|it| resolve(&all.client, it)) == [(0, 1); 2]);
    all.client.signal("TERM");
    assert_eq!(all.client.wait(), Some(0));
    all.servers.iter_mut().for_each(Agent::kill);
    restart(&mut all.client);
    assert_eq!(names.map(|it| resolve(&all.client, it)), [(0, 1); 2]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_file_has_the_row_of_a_node_once_for_all_instances_of_a_service() {
    let mut all = Datacenter::start(Mode::Secure);
    let meta = "x".repeat(16 << 10);
    for id in 0..50 {
        let service = json!({ "ID": id.to_string(), "Service": "many" });
        let instance = json!({
            "Node": "big", "Address": "10.0.0.2", "NodeMeta": { "a": meta },
            "Service": service, "Check": { "Name": "of the node", "Status": "passing" },
        });
        assert_eq!(all.client.put("/v1/catalog/register", instance.to_string()).status, 200);
    }
    let read = |agent: &Agent| agent.get("/v1/health/service/many?stale").body;
    let before = read(&all.client);
    wait_until_saved(&all, "marker");
    assert!(fs::metadata(cache_file(&all.client)).unwrap().len() < 2 * meta.len() as u64);
    all.servers.iter_mut().for_each(Agent::kill);
    restart(&mut all.client);
    assert!(read(&all.client) == before);
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_setting_for_the_age_also_ends_the_restored_last_answers() {
    let mut all = with_known_names();
    wait_until_saved(&all, "marker");
    all.servers.iter_mut().for_each(Agent::kill);
    all.client.add_argument(r#"-hcl=cache { max_age = "20s" }"#);
    restart(&mut all.client);
    for name in NAMES {
        eventually(name, || resolve(&all.client, name).0 == SERVFAIL);
    }
}

/// The value of a setting in the unit of the package.
fn unit_setting(name: &str) -> String {
    let unit = fs::read_to_string(root().join("server/packaging/tribune.service")).unwrap();
    unit.lines().find_map(|it| it.strip_prefix(name)?.strip_prefix('=')).unwrap().to_owned()
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_restart_signal_of_the_unit_keeps_the_services_and_a_stop_removes_them() {
    let mut all = Datacenter::start_with(Mode::Secure, |agent| {
        let line = unit_setting("ExecStart");
        line.split(' ').filter(|it| it.starts_with("-hcl")).for_each(|it| agent.add_argument(it));
    });
    let target = all.servers[0].lan.to_string();
    let service =
        json!({ "Name": "web", "Check": { "TCP": target, "Interval": "1h", "Status": "passing" } });
    all.client.put("/v1/agent/service/register", service.to_string());
    let read = |all: &Datacenter| all.servers[0].get("/v1/health/service/web?passing");
    eventually("the instance passes", || read(&all).text() != "[]");
    let created = read(&all).json()[0]["Service"]["CreateIndex"].clone();

    all.client.signal(unit_setting("RestartKillSignal").strip_prefix("SIG").unwrap());
    all.client.wait();
    assert_ne!(read(&all).text(), "[]");
    all.client.spawn();
    all.client.wait_until_ready();
    assert_eq!(read(&all).json()[0]["Service"]["CreateIndex"], created);

    all.client.signal("TERM");
    assert_eq!(all.client.wait(), Some(0));
    eventually("the instance is gone", || {
        all.servers[0].get("/v1/catalog/service/web").text() == "[]"
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_agent_without_servers_feeds_the_watchdog() {
    let agent = Agent::prepare_as("c1", &["-bind=127.0.0.1"]);
    let path = agent.dir().join("notify");
    let systemd = UnixDatagram::bind(&path).unwrap();
    systemd.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let mut command = clean_command(&agent.binary);
    command.args(&agent.arguments).env("NOTIFY_SOCKET", path).env("WATCHDOG_USEC", "400000");
    let _running = Running::start(&mut command);
    let mut messages = Vec::new();
    for _ in 0..4 {
        let mut message = [0; 32];
        let len = systemd.recv(&mut message).unwrap();
        messages.push(String::from_utf8_lossy(&message[..len]).into_owned());
    }
    messages.sort();
    assert_eq!(messages, ["READY=1", "WATCHDOG=1", "WATCHDOG=1", "WATCHDOG=1"]);
}
