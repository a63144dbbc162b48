//! A fleet moves from a real Consul, with access control on both sides. The test prints its measurements.

#![allow(clippy::print_stdout)]

use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, thread};

use serde_json::json;
use tribune_tests::agent::{Agent, WAIT_MAX, binary, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::dns::{answer_count, question};

use super::bridge::{Follower, healthy, put};
use super::{SHOP, get, import};

const SHARED: &str = r#"-hcl=primary_datacenter = "dc1"
    disable_update_check = true
    disable_coordinates = true
    performance { raft_multiplier = 1 }
    acl { enabled = true, default_policy = "deny", tokens { master = "root", agent = "root", default = "root" } }"#;

/// The rules in `docs/moving.md`.
pub(super) const RULES: &str = r#"node_prefix "" { policy = "write" } service_prefix "" { policy = "write" }
    session_prefix "" { policy = "write" } key_prefix "" { policy = "read" }
    key_prefix "service/bridge/" { policy = "write" } agent_prefix "" { policy = "read" }"#;

pub(super) const CONSUL: usize = 0;
pub(super) const TRIBUNE: usize = 1;

fn start(side: usize, name: &str, arguments: &[&str]) -> Agent {
    let mut agent = Agent::prepare_as(name, &[&["-bind=127.0.0.1", SHARED], arguments].concat());
    if side == CONSUL {
        agent.binary = env::var_os("TRIBUNE_CONSUL_BINARY").unwrap().into();
    }
    agent.spawn();
    agent.wait_until_ready();
    agent
}

/// Starts a server, and creates the bridge's token with some more `rules`.
pub(super) fn server(side: usize, rules: &str, arguments: &[&str]) -> Agent {
    let server = start(
        side,
        ["old", "new"][side],
        &[&["-server", "-bootstrap-expect=1"], arguments].concat(),
    );
    put(&server, "acl/policy", &json!({ "Name": "bridge", "Rules": format!("{RULES} {rules}") }));
    put(&server, "acl/token", &json!({ "SecretID": SHOP[1], "Policies": [{ "Name": "bridge" }] }));
    server
}

pub(super) fn servers() -> [Agent; 2] {
    [CONSUL, TRIBUNE].map(|it| server(it, "", &[]))
}

fn bridge([old, new]: &[Agent; 2], name: &str) -> Follower {
    let mut command = clean_command(binary());
    command.args(["elect", "bridge", "--"]).arg(binary());
    command.args(["import", "-follow", "-only=services", "-write-to-consul"]);
    command.args([format!("-consul={}", old.http), format!("-source-token={}", SHOP[1])]);
    command.env("CONSUL_HTTP_ADDR", new.http.to_string()).env("CONSUL_HTTP_TOKEN", SHOP[1]);
    Follower::start(command, new.dir().join(name))
}

/// Machine `n` shares each of its two services with one neighbour.
fn services_of(n: usize) -> [String; 2] {
    [n, (n + 1) % 10].map(|it| format!("s{it}"))
}

fn machine(servers: &[Agent; 2], side: usize, n: usize) -> Agent {
    let check = format!(r#"{{ tcp = "{}", interval = "1s" }}"#, servers[TRIBUNE].http);
    let service = |it| format!(r#"{{ name = "{it}", port = {}, check = {check} }}"#, 8_000 + n);
    let services = format!("-hcl=services = [{}]", services_of(n).map(service).join(", "));
    let join = format!("-retry-join={}", servers[side].lan);
    // An agent that moves back finds its data directory, with its node id.
    let data = format!("-data-dir={}/m{n}", servers[side].dir().display());
    start(side, &format!("m{n}"), &[&services, &join, &data])
}

/// Waits until both sides have exactly one healthy instance of each service of machine `n`, the original on `side`.
fn await_machine(servers: &[Agent; 2], side: usize, n: usize) {
    for (at, service) in
        [CONSUL, TRIBUNE].into_iter().flat_map(|at| services_of(n).map(|it| (at, it)))
    {
        eventually(&format!("{service} of m{n} on side {at}"), || {
            thread::sleep(Duration::from_millis(50));
            let all = healthy(&servers[at], &service);
            let own: Vec<_> =
                all.split(' ').filter(|it| it.starts_with(&format!("m{n}"))).collect();
            own.len() == 1 && own[0].ends_with('*') == (at != side)
        });
    }
}

/// Resolves each service ten times a second. Returns the number of answers, and the names of the empty ones.
fn resolve(dns: SocketAddr, is_over: &AtomicBool) -> (usize, Vec<String>) {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(WAIT_MAX)).unwrap();
    let (mut count, mut empty, mut next, mut answer) = (0, Vec::new(), Instant::now(), [0; 512]);
    while !is_over.load(Ordering::Relaxed) {
        for name in (0..10).map(|n| format!("s{n}.service.consul")) {
            socket.send_to(&question(&name), dns).unwrap();
            socket.recv(&mut answer).unwrap();
            count += 1;
            empty.extend((answer_count(&answer) == 0).then_some(name));
        }
        next += Duration::from_millis(100);
        thread::sleep(next.saturating_duration_since(Instant::now()));
    }
    (count, empty)
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn ten_machines_move_and_two_move_back_without_an_empty_answer() {
    static IS_OVER: AtomicBool = AtomicBool::new(false);
    let servers = servers();
    let mut machines: Vec<_> = (0..10).map(|n| machine(&servers, CONSUL, n)).collect();
    let mut first = bridge(&servers, "first.log");
    (0..10).for_each(|n| await_machine(&servers, CONSUL, n));
    let mut second = bridge(&servers, "second.log");
    let resolvers =
        servers.each_ref().map(|it| it.dns).map(|it| thread::spawn(move || resolve(it, &IS_OVER)));
    let start = Instant::now();
    for (n, side) in (0..10).map(|n| (n, TRIBUNE)).chain([(0, CONSUL), (1, CONSUL)]) {
        if (n, side) == (1, CONSUL) {
            // This agent finds a copy under its name.
            eventually("the own name", || healthy(&servers[CONSUL], "s1").contains("m1*"));
        }
        if n % 3 == 1 {
            machines[n].kill();
        } else {
            machines[n].signal("INT");
            machines[n].wait();
        }
        machines[n] = machine(&servers, side, n);
        await_machine(&servers, side, n);
        if n == 3 {
            assert_eq!(servers[CONSUL].put("/v1/agent/force-leave/m1?prune", "").status, 200);
        } else if n == 4 {
            second.says("Waiting");
            first.stop("KILL");
            second.says("The bridge follows Consul");
        }
    }
    // Consul's leader compares its pool with its catalog once a minute.
    thread::sleep(Duration::from_secs(70));
    IS_OVER.store(true, Ordering::Relaxed);
    let answers = resolvers.map(|it| it.join().unwrap());
    println!(
        "answers of Consul and of Tribune in {:?}, and the empty ones: {answers:?}",
        start.elapsed()
    );
    assert!(answers.iter().all(|it| it.1.is_empty()), "{}", second.log());
    for node in
        servers.iter().flat_map(|it| get(it, "internal/ui/nodes").as_array().cloned().unwrap())
    {
        assert!(node["ID"] == "" || !node.to_string().contains("copy"), "{node}");
    }
    let flags = format!("-consul={} -source-token={}", servers[CONSUL].http, SHOP[1]);
    println!("{}", import(&servers[TRIBUNE], &format!("{flags} -status"), 0));
    second.stop("INT");
    let flags = flags.replace(SHOP[1], "root");
    import(&servers[TRIBUNE], &format!("{flags} -remove-copies -write-to-consul"), 0);
    assert!(servers.iter().all(|it| !get(it, "internal/ui/nodes").to_string().contains("copy")));
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn the_health_of_a_thousand_services_crosses_and_an_idle_bridge_writes_nothing() {
    let servers = servers();
    let set = |n: usize, status: &str| {
        let name = format!("s{n}");
        let check = json!({ "Name": name, "ServiceID": name, "Status": status });
        let service = json!({ "Service": name, "Port": 80, "Tags": ["v1"] });
        let body = json!({ "Node": format!("m{}", n % 100), "Address": "192.0.2.1", "Service": service, "Check": check });
        put(&servers[n % 2], "catalog/register", &body);
    };
    (0..1_000).for_each(|n| set(n, "passing"));
    let bridge = bridge(&servers, "bridge.log");
    for server in &servers {
        eventually("all services", || {
            get(server, "catalog/services").as_object().unwrap().len() == 1_001
        });
    }
    let mut times = [Vec::new(), Vec::new()];
    for n in 0..400 {
        let (other, path) = (&servers[1 - n % 2], format!("/v1/health/checks/s{n}?token=root"));
        let (mut response, start) = (other.get(&path), Instant::now());
        set(n, "critical");
        while !response.text().contains("critical") {
            assert!(start.elapsed() < WAIT_MAX, "{}", bridge.log());
            response = other.get(&format!("{path}&wait=5s&index={}", response.index()));
        }
        times[n % 2].push(start.elapsed());
    }
    for (to, mut times) in ["Tribune", "Consul"].into_iter().zip(times) {
        times.sort();
        println!("to {to}: median {:?}, p99 {:?}, maximum {:?}", times[99], times[197], times[199]);
    }

    let last_entry = |it: &Agent| -> u64 {
        get(it, "agent/self")["Stats"]["raft"]["last_log_index"].as_str().unwrap().parse().unwrap()
    };
    let before = servers.each_ref().map(last_entry);
    thread::sleep(Duration::from_secs(40));
    let [in_consul, in_tribune] = [CONSUL, TRIBUNE].map(|it| last_entry(&servers[it]) - before[it]);
    // Consul's leader writes an empty entry once a minute.
    assert!(in_consul <= 1 && in_tribune == 0, "{in_consul} and {in_tribune} new log entries");
}
