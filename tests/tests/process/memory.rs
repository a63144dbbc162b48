//! Many requests at once, in a secure datacenter with little memory.
//!
//! `TRIBUNE_FLOOD_SECONDS` makes the flood longer and fills the whole quota, which needs an optimised `TRIBUNE_BINARY`.
//! `TRIBUNE_FLOOD_SEED` chooses other requests. `TRIBUNE_FLOOD_HTTP2` is the percentage of clients with HTTP/2.

#![allow(clippy::print_stderr)] // A long run reports its figures.

use std::collections::BTreeMap;
use std::io::{self, Read, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use serde_json::{Value, json};
use tribune_base::rng::Rng;
use tribune_tests::agent::{Agent, FULL_SEGMENTS, WAIT_MAX, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::dns::{answer_count, question};
use tribune_tests::http2::Http2;

/// The method, the target and the body of a request.
type Request = (String, String, Vec<u8>);

fn variable(name: &str) -> Option<u64> {
    env::var(name).ok().map(|it| it.parse().unwrap())
}

fn configure(agent: &mut Agent) {
    configure_with(agent, Agent::limit_memory);
}

fn configure_with(agent: &mut Agent, limit_memory: fn(&mut Agent, u64)) {
    let is_server = agent.arguments.iter().any(|it| it == "-server");
    limit_memory(agent, if is_server { 512 << 20 } else { 128 << 20 });
    if is_server && variable("TRIBUNE_FLOOD_SECONDS").is_some() {
        agent.add_argument(FULL_SEGMENTS);
    }
    agent.add_argument("-hcl=limits { http_max_conns_per_client = 0 }");
    agent.add_argument("-hcl=performance { raft_multiplier = 5 }");
    agent.add_argument("-ui");
}

/// Writes values of 500 KB below `t/`, and a service `web` whose instances repeat their large node.
fn fill(agent: &Agent, values: usize, instances: usize) {
    let meta: BTreeMap<_, _> = (0..32).map(|it| (format!("m{it}"), "x".repeat(500))).collect();
    let node = json!({ "Node": "big", "Address": "10.0.0.1", "NodeMeta": meta });
    assert_eq!(agent.put("/v1/catalog/register", node.to_string()).status, 200);
    for batch in 0..2 {
        let instance = |n| {
            let service = json!({ "ID": format!("i{batch}-{n}"), "Service": "web" });
            json!({ "Service": { "Verb": "set", "Node": "big", "Service": service } })
        };
        assert_eq!(
            agent
                .put("/v1/txn", Value::from_iter((0..instances / 2).map(instance)).to_string())
                .status,
            200
        );
    }
    let query = json!({ "Name": "web", "Service": { "Service": "web" } });
    assert_eq!(agent.call("POST", "/v1/query", query.to_string().as_bytes()).status, 200);
    for n in 0..values {
        let folder = if n < 60 { "t" } else { "u" };
        let status = agent.put(&format!("/v1/kv/{folder}/{n}"), vec![n as u8; 500_000]).status;
        assert!(matches!(status, 200 | 507), "{status}");
    }
}

/// Requests with large answers or bodies.
fn large_requests() -> Vec<Request> {
    let get = |target: &str| ("GET".to_owned(), target.to_owned(), Vec::new());
    let tree = json!({ "KV": { "Verb": "get-tree", "Key": "t/" } });
    let set = json!({ "KV": { "Verb": "set", "Key": "written" } });
    let transaction = |it: Value| ("PUT".to_owned(), "/v1/txn".to_owned(), it.to_string().into());
    vec![
        transaction(json!([tree])),
        transaction(json!([tree, set])),
        ("PUT".to_owned(), "/v1/kv/t/0".to_owned(), vec![7; 500_000]),
        ("PUT".to_owned(), "/v1/kv/t/0".to_owned(), vec![8; 500_000]),
        get("/v1/kv/t/1"),
        get("/v1/kv/t/?recurse"),
        get("/v1/kv/t/?recurse&index=1&stale"),
        get("/v1/kv/t/?recurse&index=99999999&wait=1s"),
        get("/v1/health/service/web?near=big"),
        get("/v1/health/service/web?stale&pretty"),
        get("/v1/health/service/web?cached&filter=Service.ID+!=+NUMBER"),
        get("/v1/catalog/service/web?cached&near=big&tag=&NUMBER"),
        get("/v1/query/web/execute"),
        get("/v1/query/web/execute?cached&limit=2NUMBER"),
        get("/ui/dc1/services/web"),
    ]
}

/// A request for each route of the API, except for those that end agents, tokens or the leadership.
fn all_routes(agent: &Agent) -> Vec<Request> {
    let description = agent.get("/v1/openapi").json();
    let spared = [
        "leave",
        "/raft/",
        "evict",
        "/acl/",
        "/agent/token",
        "keyring",
        "cluster-key",
        "/join",
        "maintenance",
        "snapshot",
    ];
    let mut requests = Vec::new();
    for (path, methods) in description["paths"].as_object().unwrap() {
        let parts = path.split('/').map(|it| if it.starts_with('{') { "other" } else { it });
        let target = parts.collect::<Vec<_>>().join("/");
        for method in methods.as_object().unwrap().keys().filter(|it| *it != "parameters") {
            if method == "get" && !path.contains("snapshot")
                || spared.iter().all(|it| !path.contains(it))
            {
                requests.push((method.to_uppercase(), target.clone(), Vec::new()));
            }
        }
    }
    assert!(100 < requests.len(), "{requests:?}");
    requests
}

/// Sends a request, and returns the connection after the head of the response.
fn send(
    (http, token): (SocketAddr, &str),
    (method, target, body): &Request,
) -> io::Result<(String, TcpStream)> {
    let mut stream = TcpStream::connect(http)?;
    stream.set_read_timeout(Some(WAIT_MAX))?;
    let headers = format!("X-Consul-Token: {token}\r\nContent-Length: {}", body.len());
    stream.write_all(
        &[format!("{method} {target} HTTP/1.0\r\n{headers}\r\n\r\n").as_bytes(), body].concat(),
    )?;
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") {
        stream.read_exact(&mut byte)?;
        head.push(byte[0]);
    }
    Ok((String::from_utf8_lossy(&head).into_owned(), stream))
}

/// Sends a request over `http2`, or else over HTTP/1. Returns the status, whether it has `Retry-After`, and the body.
fn send_over(
    http2: Option<&Http2>,
    agent: (SocketAddr, &str),
    request: &Request,
) -> io::Result<(String, bool, Box<dyn Read>)> {
    let Some(http2) = http2 else {
        let (head, body) = send(agent, request)?;
        return Ok((head[9..12].to_owned(), head.contains("Retry-After: "), Box::new(body)));
    };
    let (head, body) = http2.send(&request.0, &request.1, agent.1, &request.2)?.into_parts();
    Ok((head.status.as_str().to_owned(), head.headers.contains_key("retry-after"), Box::new(body)))
}

/// Sends requests until the flood `is_over`, and does not read every third answer. Returns the statuses, and
/// the causes of 500.
fn flood(
    http2: Option<&Http2>,
    agent: (SocketAddr, &str),
    [large, all]: [&[Request]; 2],
    mut rng: Rng,
    is_over: &AtomicBool,
) -> Vec<String> {
    let (mut statuses, mut stalled) = (Vec::new(), None);
    while !is_over.load(Ordering::Relaxed) {
        let requests = if rng.chance(1, 3) { all } else { large };
        let (method, target, body) = requests[rng.below(requests.len() as u64) as usize].clone();
        let request = (method, target.replace("NUMBER", &rng.below(100).to_string()), body);
        let Ok((mut status, has_retry, mut stream)) = send_over(http2, agent, &request) else {
            statuses.push("none".to_owned());
            continue;
        };
        assert!(status != "503" || has_retry, "{} has no Retry-After", request.1);
        if status == "500" {
            status.push(' ');
            _ = (&mut stream).take(32).read_to_string(&mut status);
        }
        statuses.push(status);
        if rng.chance(1, 3) {
            stalled = Some(stream);
        } else if !request.1.contains("monitor") && !request.1.contains("stream") {
            _ = io::copy(&mut stream, &mut io::sink());
        }
        thread::sleep(rng.up_to(Duration::from_secs(2)));
    }
    drop(stalled);
    statuses
}

/// Creates what [`probe`] uses, and returns the session.
fn prepare_probes(agents: [&Agent; 2], token: &str) -> String {
    let check = r#"{"Name":"alive","TTL":"1h","Status":"passing"}"#;
    for agent in agents {
        let token = json!({ "Token": token }).to_string();
        assert_eq!(agent.put("/v1/agent/token/dns", token).status, 200);
        assert_eq!(agent.put("/v1/agent/check/register", check).status, 200);
    }
    for key in ["small", "written"] {
        assert_eq!(agents[0].put(&format!("/v1/kv/{key}"), "").status, 200);
    }
    let session = agents[1].put("/v1/session/create", r#"{"TTL":"1h"}"#).json();
    session["ID"].as_str().unwrap().to_owned()
}

/// Makes the requests that always go on. Returns the longest time for one of them.
fn probe(agent: &Agent, session: &str) -> Duration {
    let requests = [
        ("GET", "/v1/kv/small".to_owned()),
        ("PUT", "/v1/kv/small".to_owned()),
        ("PUT", format!("/v1/session/renew/{session}")),
        ("PUT", "/v1/agent/check/pass/alive".to_owned()),
        ("GET", "/v1/agent/metrics".to_owned()),
        ("GET", "/v1/operator/raft/configuration".to_owned()),
    ];
    let timed = |(method, path): (&str, String)| {
        let start = Instant::now();
        let response = agent.call(method, &path, b"");
        assert_eq!(response.status, 200, "{method} {path}: {}", response.text());
        start.elapsed()
    };
    assert_eq!(answer_count(&agent.dns_tcp(&question("c1.node.consul"))), 1);
    requests.map(timed).into_iter().max().unwrap()
}

fn backup(agent: &Agent) -> Vec<u8> {
    let (request, mut body) =
        (("GET".to_owned(), "/v1/snapshot".to_owned(), Vec::new()), Vec::new());
    let (head, mut stream) = send((agent.http, agent.token.as_ref().unwrap()), &request).unwrap();
    assert!(head.starts_with("HTTP/1.0 200"), "{head}");
    stream.read_to_end(&mut body).unwrap();
    body
}

fn peak_mib(agent: &Agent) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", agent.pid())).unwrap();
    let line = status.lines().find_map(|it| it.strip_prefix("VmHWM:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<u64>().unwrap() >> 10
}

fn used_mib(agent: &Agent, purpose: &str) -> u64 {
    let metrics = agent.get("/v1/agent/metrics").json();
    let mut gauges = metrics["Gauges"].as_array().unwrap().iter();
    gauges.find(|it| it["Labels"]["purpose"] == purpose).unwrap()["Value"].as_f64().unwrap() as u64
        >> 20
}

#[test]
#[ignore = "use .ci/run processes"]
fn no_flood_ends_an_agent_or_stops_small_requests() {
    check_flood(Datacenter::start_with(Mode::Secure, |it| {
        configure_flood(it, Agent::limit_memory);
    }));
}

/// A control group also counts the cache of files and the buffers of sockets, and the heap has no fixed size.
#[test]
#[ignore = "needs a Docker engine and busybox-static: use .ci/run processes"]
fn no_flood_ends_an_agent_in_a_container_or_stops_small_requests() {
    let all = Datacenter::start_with(Mode::Secure, |it| configure_flood(it, Agent::use_container));
    assert!(
        all.client.gauge("consul.memory.free_bytes") < f64::from(128 << 20),
        "the limit is unknown"
    );
    check_flood(all);
}

fn configure_flood(agent: &mut Agent, limit_memory: fn(&mut Agent, u64)) {
    configure_with(agent, limit_memory);
    // A short flood fills only a small budget.
    if variable("TRIBUNE_FLOOD_SECONDS").is_none() {
        agent.add_argument("-hcl=limits { requests_max_size = 8000000 }");
    }
}

fn check_flood(mut all: Datacenter) {
    let (seconds, seed) =
        (variable("TRIBUNE_FLOOD_SECONDS"), variable("TRIBUNE_FLOOD_SEED").unwrap_or(1));
    let (values, instances, clients) =
        if seconds.is_some() { (180, 250, 800) } else { (3, 20, 60) };
    let (leader, token) = (all.leader(), all.client.token.clone().unwrap());
    let session = prepare_probes([&all.servers[leader], &all.client], &token);
    fill(&all.servers[leader], values, instances);
    let term = |agent: &Agent| agent.get("/v1/agent/self").json()["Stats"]["raft"]["term"].clone();
    let first_term = term(&all.servers[leader]);
    assert!(first_term.is_string());
    let (large, routes, is_over) =
        (large_requests(), all_routes(&all.client), AtomicBool::new(false));
    let joining = all.prepare_server();
    let (servers, [joining]) = all.cluster.servers.split_at_mut(joining) else { unreachable!() };
    let (agents, mut statuses) = ([&servers[leader], &all.client], BTreeMap::<_, u32>::new());

    // A follower cannot let a restore wait.
    let flooded = [agents[0], agents[1], &servers[(leader + 1) % 3], agents[1]].map(|it| it.http);
    let shared: Vec<_> = flooded.repeat(5).into_iter().map(Http2::new).collect();
    let with_http2 = clients * variable("TRIBUNE_FLOOD_HTTP2").unwrap_or(50) / 100;

    let slowest = thread::scope(|scope| {
        let start = |n: u64| {
            let (agent, requests, is_over) =
                ((flooded[n as usize % 4], &*token), [&*large, &*routes], &is_over);
            let http2 = (n < with_http2).then(|| &shared[n as usize % shared.len()]);
            scope.spawn(move || flood(http2, agent, requests, Rng::new(seed << 16 | n), is_over))
        };
        let floods: Vec<_> = (0..clients).map(start).collect();
        let operator = scope.spawn(|| {
            joining.spawn();
            let backup = backup(agents[0]);
            let restored = agents[0].put("/v1/snapshot", backup);
            assert_eq!(restored.status, 200, "{}", restored.text());
        });
        let (end, mut slowest) =
            (Instant::now() + Duration::from_secs(seconds.unwrap_or(4)), Duration::ZERO);
        let probing = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            while Instant::now() < end || !operator.is_finished() {
                slowest = agents.iter().map(|it| probe(it, &session)).fold(slowest, Duration::max);
                thread::sleep(Duration::from_millis(100));
            }
        }));
        is_over.store(true, Ordering::Relaxed);
        floods
            .into_iter()
            .flat_map(|it| it.join().unwrap())
            .for_each(|it| *statuses.entry(it).or_default() += 1);
        probing.map(|()| slowest)
    });

    all.cluster.servers.iter_mut().chain([&mut all.client]).for_each(Agent::assert_runs);
    let peaks: Vec<_> = all.agents().map(peak_mib).collect();
    eprintln!(
        "seed {seed}: {statuses:?}, the slowest small request took {slowest:?}, peaks in MiB: {peaks:?}"
    );
    assert!(slowest.is_ok() && statuses.contains_key("200"), "{statuses:?}");
    assert_eq!(term(&all.servers[leader]), first_term, "there was an election");
    all.wait_for_voters(4);
    for agent in [&all.servers[leader], &all.client] {
        eventually("the budget is free again", || {
            ["bodies", "queries", "restore"].map(|it| used_mib(agent, it)) == [0; 3]
        });
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn stalled_readers_lose_their_share_to_a_request_that_was_refused() {
    let small = "-hcl=limits { requests_max_size = 20000000 }";
    let server = Agent::start_server("n1", "dc1", &[small]);
    let client =
        Agent::start_as("c1", &["-bind=127.0.0.1", &format!("-retry-join={}", server.lan), small]);
    fill(&server, 16, 2);
    let tree = &large_requests()[0];
    let whole = server.put("/v1/txn", &tree.2).body;
    for agent in [&server, &client] {
        let (head, mut stalled) = send((agent.http, ""), tree).unwrap();
        assert!(head.starts_with("HTTP/1.0 200"), "{head}");
        assert!(10 < used_mib(&server, "answers"));
        let refusal = agent.put("/v1/txn", &tree.2);
        assert_eq!((refusal.status, refusal.header("retry-after")), (503, Some("1")));
        assert!(refusal.text().contains("limits.requests_max_size"), "{}", refusal.text());
        assert_eq!(agent.get("/v1/kv/t/?keys").status, 200);

        eventually("the reader has lost its share", || {
            let mut body = Vec::new();
            _ = send((agent.http, ""), tree).unwrap().1.read_to_end(&mut body);
            body == whole
        });
        assert!(io::copy(&mut stalled, &mut io::sink()).unwrap_or_default() < whole.len() as u64);
    }
    let diagnosis = server.get("/v1/operator/diagnose").text().to_owned();
    assert!(diagnosis.contains("memory_full"), "{diagnosis}");
    assert!(diagnosis.contains("its heaviest caller (127.0.0.1, HTTP"), "{diagnosis}");
}

/// Without a quota, the state takes the memory that the watchers had when they were admitted.
#[test]
#[ignore = "use .ci/run processes"]
fn watchers_and_idle_connections_give_way_when_memory_runs_out() {
    let limits = "-hcl=limits { http_max_conns_per_client = 0, state_max_size = 0 }";
    let mut server = Agent::prepare(&["-dev", limits]);
    server.limit_memory(192 << 20);
    server.spawn();
    server.wait_until_ready();
    eventually("the server leads", || server.put("/v1/kv/small", "").status == 200);
    let connect = |query: &str| {
        let mut stream = TcpStream::connect(server.http).unwrap();
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        write!(stream, "GET /v1/kv/small?{query} HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
        stream
    };
    let clients: Vec<_> =
        (0..200).map(|_| [connect("index=99999999"), connect("index=0")]).collect();
    let put = |n| server.put(&format!("/v1/kv/t/{n}"), vec![0; 500_000]);
    let refusal = (0..400).map(put).find(|it| it.status != 200).unwrap();
    assert_eq!((refusal.status, refusal.header("retry-after")), (503, Some("1")));
    for client in clients {
        let [watcher, idle] = client.map(|it| io::read_to_string(it).unwrap());
        assert!(
            watcher.starts_with("HTTP/1.1 503") && watcher.contains("Retry-After"),
            "{watcher}"
        );
        assert!(idle.starts_with("HTTP/1.1 200"), "{idle}");
    }
    assert_eq!(server.put("/v1/kv/small", "x").status, 200);
    assert!(server.gauge("consul.memory.free_bytes") < f64::from(24 << 20));

    assert_eq!(server.call("DELETE", "/v1/kv/t/?recurse", b"").status, 200);
    eventually("the memory is free again", || put(0).status == 200);
}

#[test]
#[ignore = "use .ci/run processes"]
fn short_bodies_with_many_values_end_no_client_agent() {
    let mut all = Datacenter::start_with(Mode::Secure, configure);
    let body = json!({ "Name": "web", "Checks": vec![json!({ "TTL": "1h" }); 990] }).to_string();
    let request = ("PUT".to_owned(), "/v1/agent/service/register".to_owned(), body.into());
    let client = (all.client.http, all.client.token.as_deref().unwrap());
    let heads = thread::scope(|scope| {
        let register = || [(); 3].map(|()| send(client, &request).map(|it| it.0));
        let clients = [(); 300].map(|()| scope.spawn(register));
        clients.map(|it| it.join().unwrap())
    });
    all.client.assert_runs();
    for head in heads.into_iter().flatten().map(Result::unwrap) {
        assert!(["200", "400", "413", "503"].contains(&&head[9..12]), "{head}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn short_bodies_and_long_targets_count_while_they_wait_for_frozen_servers() {
    let all = Datacenter::start_with(Mode::Secure, configure);
    let (client, token) = (&all.client, all.client.token.as_ref().unwrap());
    assert_eq!(used_mib(client, "bodies"), 0);
    all.servers.iter().for_each(|it| it.signal("STOP"));
    for (query, len) in [(0, 16_000), (15_000, 0)] {
        let (target, body) =
            (format!("/v1/kv/a?token={token}&x={}", "x".repeat(query)), "x".repeat(len));
        let request = format!("GET {target} HTTP/1.0\r\nContent-Length: {len}\r\n\r\n{body}");
        eventually("the requests count", || {
            let streams = [(); 30].map(|()| TcpStream::connect(client.http).unwrap());
            streams.iter().for_each(|mut it| it.write_all(request.as_bytes()).unwrap());
            3 <= used_mib(client, "bodies")
        });
        eventually("the budget is free again", || used_mib(client, "bodies") == 0);
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn paused_uploads_give_their_connections_to_other_clients() {
    let limits = "-hcl=limits { http_max_conns_per_client = 0, requests_max_size = 1000000 }";
    let server = Agent::start_server("n1", "dc1", &[limits]);
    let pause = |len| {
        let mut stream = TcpStream::connect(server.http).unwrap();
        _ = write!(stream, "PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: {len}\r\n\r\nx");
        stream
    };
    for len in [100, 120_000] {
        let _uploads = [len; 300].map(pause);
        assert_eq!(server.put("/v1/kv/small", "x").status, 200, "beside bodies of {len} bytes");
    }
}

/// JSON needs six bytes for each of these characters.
#[test]
#[ignore = "use .ci/run processes"]
fn a_list_of_the_agent_that_cannot_fit_is_refused() {
    let all = Datacenter::start_with(Mode::Secure, |agent| {
        configure(agent);
        agent.add_argument("-hcl=check_output_max_size = 131072");
        // Checks from the configuration may exceed the memory for the agent's own services.
        if agent.arguments.iter().all(|it| it != "-server") {
            let checks: Value =
                (0..60).map(|n| json!({ "name": format!("c{n}"), "ttl": "1h" })).collect();
            agent.add_argument(format!("-hcl=checks = {checks}"));
        }
    });
    for n in 0..60 {
        let update =
            json!({ "Status": "passing", "Output": "\u{1}".repeat(128 << 10) }).to_string();
        assert_eq!(all.client.put(&format!("/v1/agent/check/update/c{n}"), update).status, 200);
    }
    for list in ["/v1/agent/checks", "/v1/agent/checks?pretty"] {
        let refusal = all.client.get(list);
        assert_eq!((refusal.status, refusal.header("retry-after")), (503, Some("1")));
    }
    let caller = &all.client.caller();
    let part =
        || caller.call("GET", "/v1/agent/checks?filter=Name+matches+%22c1.$%22", b"").unwrap();
    thread::scope(|scope| {
        let count = if variable("TRIBUNE_FLOOD_SECONDS").is_some() { 10 } else { 2 };
        let readers: Vec<_> = (0..count).map(|_| scope.spawn(part)).collect();
        let statuses: Vec<_> = readers.into_iter().map(|it| it.join().unwrap().status).collect();
        assert!(statuses.contains(&200) && statuses.iter().all(|it| matches!(it, 200 | 503)));
    });
    assert_eq!(part().json().as_object().unwrap().len(), 10);
}

#[test]
#[ignore = "use .ci/run processes"]
fn tokens_share_the_memory_of_their_large_policies() {
    let all = Datacenter::start(Mode::Secure);
    let server = &all.servers[all.leader()];
    let put = |path: &str, body: Value| {
        let response = server.put(path, body.to_string());
        assert_eq!(response.status, 200, "{}", response.text());
        response.json()
    };
    let policy = |name: &str, count, access| {
        let rule = |n| {
            format!(r#"key_prefix "{name}/{n}/{}" {{ policy = "{access}" }} "#, "x".repeat(999))
        };
        json!({ "Name": name, "Rules": (0..count).map(rule).collect::<String>() })
    };
    let status = |token: &Value, folder: &str| {
        let target =
            format!("/v1/kv/{folder}/0/{}?token={}", "x".repeat(999), token.as_str().unwrap());
        Agent::call_at(server.http, "GET", &target, b"").unwrap().status
    };
    let shared =
        ["a", "b", "c", "d"].map(|it| put("/v1/acl/policy", policy(it, 120, "read"))["ID"].clone());
    let token = |n: usize| {
        let own = put("/v1/acl/policy", policy(&format!("own{n}"), 1, "read"))["ID"].clone();
        let links: Value = shared.iter().chain([&own]).map(|it| json!({ "ID": it })).collect();
        let token = put("/v1/acl/token", json!({ "Policies": links }))["SecretID"].clone();
        assert_eq!(["d", &format!("own{n}"), "own"].map(|it| status(&token, it)), [404, 404, 403]);
        token
    };
    let (first, before) = (token(0), server.resident());
    let others: Vec<_> = (1..100).map(token).collect();
    // With a copy each, they would take 48 MB.
    assert!(server.resident() < before + (20 << 20), "{before} grew to {}", server.resident());

    put(&format!("/v1/acl/policy/{}", shared[3].as_str().unwrap()), policy("d", 120, "deny"));
    assert_eq!([&first, &others[98]].map(|it| [status(it, "c"), status(it, "d")]), [[404, 403]; 2]);
}

/// Large writes and restores keep the disk busy.
#[test]
#[ignore = "needs strace, and the right to attach it: use .ci/run processes"]
fn only_a_health_update_with_another_status_waits_for_a_busy_disk() {
    let mut server = Agent::durable();
    assert_eq!(server.put("/v1/agent/check/register", r#"{"Name":"a","TTL":"1h"}"#).status, 200);
    server.delay_flushes(Duration::from_millis(600));
    let update = |verb: &str| {
        let start = Instant::now();
        let response = server.put(&format!("/v1/agent/check/{verb}/a"), "");
        assert_eq!(response.status, 200, "{}", response.text());
        start.elapsed()
    };
    eventually("an update takes longer than the wait for the catalog", || {
        update("fail");
        Duration::from_secs(1) < update("pass")
    });
    eventually("a heartbeat waits for no flush", || update("pass") < Duration::from_millis(600));
    server.end_flush_delay();
}

/// The states have no key in common, and each fills the quota with values of one length. One follower takes longer for a
/// Raft snapshot than for several restores.
#[test]
#[ignore = "needs a release build and strace: use tests/check-release load"]
fn a_restore_that_fits_the_quota_ends_no_server() {
    let mut all = Datacenter::start_with(Mode::Secure, configure);
    let leader = all.leader();
    all.servers[(leader + 1) % 3].delay_calls("/^rename", Duration::from_secs(10));
    let leader = &all.servers[leader];
    let fill = |folder: &str, len: usize| {
        assert_eq!(leader.call("DELETE", "/v1/kv/t/?recurse", b"").status, 200);
        let (caller, mut count, step) = (leader.caller(), 0, (400_000 / len).min(128));
        let set = |n: usize| json!({ "KV": { "Verb": "set", "Key": format!("t/{folder}/{n:07}"), "Value": "A".repeat(len) } });
        let body = |first| Value::from_iter((first..first + step).map(set)).to_string();
        while caller.call("PUT", "/v1/txn", body(count).as_bytes()).unwrap().status == 200 {
            count += step;
        }
        assert!(80e6 < leader.gauge("consul.state.bytes"));
        backup(leader)
    };
    let backups = [fill("a", 4), fill("b", 400_000), fill("c", 52), fill("d", 400_000)];
    let (token, is_over) = (leader.token.as_ref().unwrap(), &AtomicBool::new(false));
    let lists = ["recurse", "recurse&stale"]
        .map(|it| ("GET".into(), format!("/v1/kv/t/?{it}"), Vec::new()));
    let statuses = thread::scope(|scope| {
        for n in 0..12 {
            let (agent, lists) = (([leader.http, all.client.http][n % 2], &**token), &lists[..]);
            scope.spawn(move || flood(None, agent, [lists; 2], Rng::new(n as u64), is_over));
        }
        let restore = |it: usize| leader.caller().call("PUT", "/v1/snapshot", &backups[it]);
        let statuses = [0, 1, 2, 0, 3, 1].map(|it| restore(it).map(|it| it.status).ok());
        is_over.store(true, Ordering::Relaxed);
        statuses
    });
    all.servers.iter_mut().for_each(Agent::assert_runs);
    assert_eq!(statuses, [Some(200); 6]);
    let leader = &all.servers[all.leader()];
    for server in &all.servers {
        eventually("each server has the backup", || {
            server.get("/v1/kv/t/b/0000007?stale").status == 200
        });
    }
    assert!(leader.gauge("consul.state.bytes") < 1.02 * leader.gauge("consul.state.quota_bytes"));
    all.servers.iter_mut().for_each(Agent::assert_runs);
    eprintln!("peaks in MiB: {:?}", all.servers.iter().map(peak_mib).collect::<Vec<_>>());
}
