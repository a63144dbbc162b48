//! Secure clusters whose wall clocks are set while they run. libfaketime moves the clock of single processes.

mod suspend;

use std::fs;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant, UNIX_EPOCH};

use serde_json::Value;
use tribune_api::history::parse_time;
use tribune_base::time::WallTime;
use tribune_tests::agent::{Agent, Response, eventually};
use tribune_tests::disk::SmallDisk;

/// Prepares an agent whose clock is ahead by `offset`, such as `+30m`.
fn prepare(name: &str, offset: &str, flags: &[&str]) -> Agent {
    let common =
        ["-bind=127.0.0.1", "-https-port=-1", "-hcl", "performance { raft_multiplier = 1 }"];
    let mut agent = Agent::prepare_as(name, &[&common, flags].concat());
    fake_clock(&mut agent, offset);
    agent
}

/// Sets the clock of an agent ahead by `offset` from its next start on.
pub(crate) fn fake_clock(agent: &mut Agent, offset: &str) {
    let folders = fs::read_dir("/usr/lib").unwrap().map(|it| it.unwrap().path());
    let library = folders.map(|it| it.join("faketime/libfaketimeMT.so.1")).find(|it| it.exists());
    let start = [
        format!("LD_PRELOAD={}", library.expect("libfaketime is installed").display()),
        format!("FAKETIME_TIMESTAMP_FILE={}", agent.dir().join("clock").display()),
        "FAKETIME_NO_CACHE=1".to_owned(),
        "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
        agent.binary.display().to_string(),
    ];
    agent.arguments.splice(..0, start);
    agent.binary = PathBuf::from("env");
    agent.limit_memory(512 << 20);
    set_clock(agent, offset);
}

pub(crate) fn set_clock(agent: &Agent, offset: &str) {
    let next = agent.dir().join("clock.next");
    fs::write(&next, offset).unwrap();
    fs::rename(next, agent.dir().join("clock")).unwrap();
}

/// The servers of a secure cluster, and its management token.
struct Secure {
    servers: Vec<Agent>,
    token: String,
}

impl Secure {
    /// Starts a server for each offset. Does not wait for a leader.
    fn start(offsets: &[&str]) -> Self {
        let expect = format!("-bootstrap-expect={}", offsets.len());
        let prepare = |(n, offset): (usize, &&str)| {
            prepare(&format!("n{}", n + 1), offset, &["-server", "-secure", &expect])
        };
        let mut servers: Vec<_> = offsets.iter().enumerate().map(prepare).collect();
        let (key, first) = (servers[0].dir().join("cluster.key"), servers[0].lan);
        let keygen = servers[0].cli(&["keygen"]);
        fs::write(&key, keygen.stdout).unwrap();
        for server in &mut servers {
            server.add_argument(format!("-hcl=cluster_key_file = \"{}\"", key.display()));
            server.add_argument(format!("-retry-join={first}"));
            server.add_argument("-retry-interval=1s");
            server.spawn();
        }
        let read = || fs::read_to_string(servers[0].data().join("management.token"));
        eventually("the management token exists", || read().is_ok());
        Self { token: read().unwrap().trim().to_owned(), servers }
    }

    fn call(&self, agent: &Agent, method: &str, path: &str, body: &str) -> Response {
        agent.call(method, &format!("{path}?token={}", self.token), body.as_bytes())
    }

    fn wait_for(&self, agent: &Agent) {
        let path = format!("/v1/kv/a?token={}", self.token);
        eventually("the agent writes", || {
            agent.try_call("PUT", &path, b"").is_ok_and(|it| it.status == 200)
        });
    }

    /// Returns the field `name` of the row that a request creates.
    fn create(&self, path: &str, body: &str, name: &str) -> String {
        let created = self.call(&self.servers[0], "PUT", path, body);
        assert_eq!(created.status, 200, "{}", created.text());
        serde_json::from_slice::<Value>(&created.body).unwrap()[name].as_str().unwrap().to_owned()
    }

    /// The finding of this kind in the diagnosis at an agent, as JSON.
    fn finding(&self, agent: &Agent, kind: &str) -> Option<String> {
        let diagnosis = self.call(agent, "GET", "/v1/operator/diagnose", "").json();
        diagnosis["Findings"].as_array()?.iter().find(|it| it["Kind"] == kind).map(Value::to_string)
    }

    fn has_skew(&self) -> bool {
        self.finding(&self.servers[0], "clock_skew").is_some()
    }
}

#[test]
#[ignore = "needs libfaketime: use .ci/run processes"]
fn tokens_expire_by_the_clock_as_it_is_set_now_and_sessions_do_not() {
    let cluster = Secure::start(&["+0", "+0", "+30m"]);
    cluster.servers.iter().for_each(|it| cluster.wait_for(it));
    assert!(cluster.has_skew());
    set_clock(&cluster.servers[2], "+0");
    eventually("the clocks agree", || !cluster.has_skew());

    let secret = cluster.create("/v1/acl/token", r#"{"ExpirationTTL": "20m"}"#, "SecretID");
    let status = |it: &Agent| it.get(&format!("/v1/acl/token/self?token={secret}")).status;
    assert_eq!(cluster.servers.iter().map(status).collect::<Vec<_>>(), [200; 3]);
    let id = fs::read_to_string(cluster.servers[2].data().join("node-id")).unwrap();
    let leader = format!("\"{}\"", cluster.servers[2].server);
    let transfer =
        format!("/v1/operator/raft/transfer-leader?id={}&token={}", id.trim(), cluster.token);
    eventually("the corrected server leads", || {
        cluster.servers[2].call("POST", &transfer, b"");
        cluster.servers[2].get("/v1/status/leader").text() == leader
    });
    let session = cluster.create("/v1/session/create", r#"{"TTL": "5m", "Checks": []}"#, "ID");
    assert_eq!(cluster.servers.iter().map(status).collect::<Vec<_>>(), [200; 3]);

    cluster.servers.iter().for_each(|it| set_clock(it, "+25m"));
    eventually("the token expires", || cluster.servers.iter().all(|it| status(it) == 403));
    let renewed =
        cluster.call(&cluster.servers[0], "PUT", &format!("/v1/session/renew/{session}"), "");
    assert_eq!(renewed.status, 200);
}

#[test]
#[ignore = "needs libfaketime: use .ci/run processes"]
fn a_server_whose_clock_was_hours_ahead_replaces_its_certificate() {
    let cluster = Secure::start(&["+0", "+0", "+10h"]);
    eventually("the server is refused", || cluster.servers[2].log().contains("cannot connect"));
    set_clock(&cluster.servers[2], "+0");
    cluster.wait_for(&cluster.servers[2]);
}

#[test]
#[ignore = "needs libfaketime: use .ci/run processes"]
fn agents_connect_again_after_all_clocks_were_days_ahead() {
    let mut cluster = Secure::start(&["+0"]);
    cluster.wait_for(&cluster.servers[0]);
    let created =
        cluster.servers[0].cli(&["join-token", "create", "-uses=2", "-token", &cluster.token]);
    let token = format!("-join-token={}", String::from_utf8(created.stdout).unwrap().trim());
    let join = format!("-retry-join={}", cluster.servers[0].lan);
    let mut clients = ["c1", "c2"].map(|it| prepare(it, "+0", &[&token, &join]));
    clients.iter_mut().for_each(Agent::spawn);
    clients.iter().for_each(|it| cluster.wait_for(it));
    let renewals = |it: &Agent| it.log().matches("renewed the certificate").count();

    let before = clients.each_ref().map(renewals);
    cluster.servers.iter().chain(&clients).for_each(|it| set_clock(it, "+4d"));
    eventually("both renew", || clients.iter().zip(before).all(|(it, count)| count < renewals(it)));

    // One client agent runs while the clocks are set back, and the other one is off.
    clients[1].kill();
    let before = renewals(&clients[0]);
    cluster.servers.iter().chain(&clients).for_each(|it| set_clock(it, "+0"));
    eventually("the running agent renews", || before < renewals(&clients[0]));
    for agent in cluster.servers.iter_mut().chain(&mut clients) {
        agent.kill();
        agent.spawn();
    }
    clients.iter().for_each(|it| cluster.wait_for(it));
}

#[test]
#[ignore = "needs libfaketime and root: use .ci/run processes"]
fn a_client_agent_with_a_full_disk_uses_its_new_certificates_and_saves_them_later() {
    let mut cluster = Secure::start(&["+0"]);
    cluster.wait_for(&cluster.servers[0]);
    let created = cluster.servers[0].cli(&["join-token", "create", "-token", &cluster.token]);
    let token = format!("-join-token={}", String::from_utf8(created.stdout).unwrap().trim());
    let join = format!("-retry-join={}", cluster.servers[0].lan);
    let mut client = prepare("c1", "+0", &[&token, &join]);
    let disk = SmallDisk::mount(client.data(), 1 << 20);
    client.spawn();
    cluster.wait_for(&client);
    let file = client.data().join("tls/identity.json");
    let first = fs::read(&file).unwrap();

    assert_eq!(cluster.finding(&client, "disk_full"), None);
    disk.fill();
    for offset in ["+40h", "+80h"] {
        let warnings = || client.log().matches("cannot save it yet").count();
        let before = warnings();
        [&cluster.servers[0], &client].iter().for_each(|it| set_clock(it, offset));
        eventually("the agent renews", || before < warnings());
    }
    let finding = cluster.finding(&client, "disk_full").expect("the diagnosis reports the disk");
    assert!(finding.contains("c1 uses a new certificate") && finding.contains("No space left"));
    // The saved certificate has expired, and a new connection needs a valid one.
    cluster.servers[0].kill();
    cluster.servers[0].spawn();
    cluster.wait_for(&client);
    client.kill();
    client.spawn();
    cluster.wait_for(&client);

    assert_eq!(fs::read(&file).unwrap(), first);
    eventually("the finding is back", || cluster.finding(&client, "disk_full").is_some());
    disk.free();
    eventually("the agent saves its certificate", || fs::read(&file).unwrap() != first);
    eventually("the finding ends", || cluster.finding(&client, "disk_full").is_none());
}

/// Restarts a server with a clock that is ahead, as after a boot before the time service has run. Then it writes `app/a`
/// twice with a right clock. Returns the server, and a time between those writes.
fn write_after_a_fast_clock(flags: &[&str]) -> (Agent, WallTime) {
    let own = ["-server", "-bootstrap-expect=1", r#"-hcl=kv_history { prefix = "app/" }"#];
    let mut server = prepare("n1", "+0", &[&own, flags].concat());
    let mut killed = Instant::now();
    for (offset, key) in [("+0", "a"), ("+1h", "boot")] {
        killed = Instant::now();
        server.kill();
        set_clock(&server, offset);
        server.spawn();
        server.wait_until_ready();
        assert_eq!(server.put(&format!("/v1/kv/app/{key}"), "1").status, 200);
    }
    set_clock(&server, "+0");
    // A server reads its wall clock when it wakes.
    sleep(Duration::from_secs(1));
    server.put("/v1/kv/app/a", "2");
    server.put("/v1/kv/app/b", "1");
    sleep(Duration::from_secs(1));
    let between = wall();
    // Longer than the restart has taken, for which the history has no clock.
    sleep(killed.elapsed());
    server.put("/v1/kv/app/a", "3");
    (server, between)
}

pub(crate) fn wall() -> WallTime {
    WallTime(UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap())
}

#[test]
#[ignore = "needs libfaketime: use .ci/run processes"]
fn a_rollback_after_a_fast_clock_is_right_or_refused() {
    let (server, between) = write_after_a_fast_clock(&["-hcl=max_format = 4"]);
    assert_eq!(server.get(&format!("/v1/history/kv/app/a?raw&at={between:#}")).text(), "2");
    let roll_back =
        |to: WallTime| server.put(&format!("/v1/history/rollback/app/?recurse&to={to:#}"), "");
    let refusal = roll_back(between + Duration::from_mins(30));
    assert!(refusal.status == 410 && refusal.text().contains("a clock was wrong"), "{refusal:?}");
    assert_eq!(roll_back(between).text(), "true");
    assert_eq!(["a", "b"].map(|it| server.get(&format!("/v1/kv/app/{it}?raw")).body), [b"2", b"1"]);
}

#[test]
#[ignore = "needs libfaketime: use .ci/run processes"]
fn versions_have_the_right_time_as_soon_as_the_clock_has() {
    let (server, between) = write_after_a_fast_clock(&[]);
    let time =
        |path: &str| parse_time(server.get(path).json()[0]["Time"].as_str().unwrap()).unwrap();
    assert!(time("/v1/history/versions/app/b") < between);
    assert!((between..=wall()).contains(&time("/v1/history/versions/app/a")));
    server.expect_log("the data has format 5 from now on");
    server.run(&["kv", "rollback", "-recurse", &format!("-to={between:#}"), "app/"]);
    assert_eq!(["a", "b"].map(|it| server.get(&format!("/v1/kv/app/{it}?raw")).body), [b"2", b"1"]);
}
