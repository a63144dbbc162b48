//! Measures what a question to a large fleet costs the servers. `docs/benchmarks.md` has the command.
//!
//! Three real servers require TLS. This process plays the client agents: it announces them by gossip, each with a loopback
//! address of its own, and answers for all of them with the real tables. It listens on all addresses of the machine.
//!
//! It needs `--profile sim`.

#![allow(clippy::print_stdout, clippy::unwrap_used)]

mod played;

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tribune_api::traffic::{Origin, Protocol, RequestInfo, Target, Traffic};
use tribune_base::id::ServerId;
use tribune_base::time;
use tribune_core::rpc::{Call, Forward, Frame, Reply, Request, RpcError};
use tribune_io::rpc::{Limits, Preamble, Received, Rpc, Server};
use tribune_io::tls::AgentTls;
use tribune_tests::agent::{Agent, WAIT_MAX, eventually, scratch};
use tribune_tests::client::Client;
use tribune_tests::ports::Ports;

use played::AGENTS;

fn main() {
    let (dir, ports) = (scratch(), Ports::reserve());
    let (cluster, port) = (played::start_servers(&dir, &[]), ports.list()[0]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.spawn(answer_calls(played::client_tls(&dir), port));
    let socket = played::answer_probes(port);
    for server in &cluster.servers {
        eventually("the server knows the fleet", || {
            announce(&socket, server.lan);
            AGENTS as usize + 3 == server.get("/v1/agent/members").json().as_array().unwrap().len()
        });
    }
    // The leader registers the nodes meanwhile.
    thread::sleep(Duration::from_secs(20));
    let leader = &cluster.servers[cluster.leader()];
    let term = || leader.get("/v1/agent/self").json()["Stats"]["raft"]["term"].clone();
    let first_term = term();
    measure(leader, "no question", &[]);
    measure(leader, "consumers", &["/v1/operator/consumers/service/s1"]);
    measure(leader, "the same again", &["/v1/operator/consumers/service/s1"]);
    measure(leader, "top", &["/v1/operator/top"]);
    let two = ["/v1/operator/consumers/service/s2", "/v1/operator/consumers/service/s3"];
    measure(leader, "two questions at once", &two);
    assert_eq!(term(), first_term, "there was an election");
    println!("no election");
}

/// Asks these questions at the leader while a client writes there.
fn measure(leader: &Agent, name: &str, paths: &[&str]) {
    let (is_done, began) = (&AtomicBool::new(false), Instant::now());
    let mut writer = Client::new(leader.http, WAIT_MAX);
    let (mut times, answered, took) = thread::scope(|scope| {
        let writes = scope.spawn(|| {
            let mut times = Vec::new();
            while !is_done.load(Relaxed) || began.elapsed() < Duration::from_secs(5) {
                let start = Instant::now();
                assert_eq!(writer.call("PUT", "/v1/kv/a", b"1").unwrap().status, 200);
                times.push(start.elapsed());
                thread::sleep(Duration::from_millis(10));
            }
            times
        });
        let ask = |path| {
            leader.caller().call("GET", path, b"").unwrap().json()["Coverage"]["Answered"]
                .to_string()
        };
        let questions: Vec<_> = paths.iter().map(|path| scope.spawn(move || ask(path))).collect();
        let answered: Vec<_> = questions.into_iter().map(|it| it.join().unwrap()).collect();
        let took = began.elapsed();
        is_done.store(true, Relaxed);
        (writes.join().unwrap(), answered, took)
    });
    times.sort();
    println!(
        "{name}: {took:.1?}, answered by [{}]; writes p50 {:.1?}, p99 {:.1?}; the leader has {} MiB",
        answered.join(", "),
        times[times.len() / 2],
        times[times.len() * 99 / 100],
        leader.resident() >> 20
    );
}

fn announce(socket: &UdpSocket, server: SocketAddr) {
    let port = socket.local_addr().unwrap().port();
    for first in (0..AGENTS).step_by(10) {
        let messages: Vec<_> = (first..first + 10).map(|it| played::alive(it, port)).collect();
        socket.send_to(&played::packet(&messages), server).unwrap();
        thread::sleep(Duration::from_millis(3));
    }
}

/// Each agent has 20 callers, and each of these uses two of ten services.
fn traffic(now: time::Instant) -> Traffic {
    let mut traffic = Traffic::new(0);
    for caller in 0..20 {
        let info = RequestInfo {
            origin: Origin::Local,
            protocol: Protocol::Dns,
            address: Some(Ipv4Addr::new(172, 17, 0, caller).into()),
            token: None,
            accessor: None,
            program: "",
            targets: &[caller, caller + 1].map(|it| Target::service(format!("s{}", it % 10))),
        };
        traffic.record(now, &info, 100);
    }
    traffic
}

async fn answer_calls(tls: AgentTls, port: u16) {
    let limits =
        Limits { connections_per_address_max: 9_999, connections_max: 9_999, ..Limits::default() };
    let rpc = Rpc::new(Preamble::new(ServerId(1), "dc1"), limits);
    rpc.set_tls(tls);
    let (sender, mut received) = mpsc::channel(1_024);
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await.unwrap();
    tokio::spawn(Server::new(rpc, sender).listen(listener));
    let (now, traffic) = (time::Instant::START, traffic(time::Instant::START));
    while let Some(next) = received.recv().await {
        let Received::Frames { frames, responses, .. } = next else { continue };
        for frame in frames {
            let Frame::Request { id, call, .. } = frame else { continue };
            let Call::Forward(Forward { request: Request::Survey(question), .. }) = call else {
                responses.send(id, Err(RpcError::Unsupported));
                continue;
            };
            responses
                .send(id, Ok(Reply::Response(traffic.report(now, &question).response().into())));
        }
    }
}
