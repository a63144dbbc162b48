//! Measures what a question to a large fleet costs the servers. `docs/benchmarks.md` has the command.
//!
//! Three real servers require TLS. This process plays the client agents: it announces them by gossip, each with a loopback
//! address of its own, and answers for all of them with the real tables. It listens on all addresses of the machine.

#![allow(clippy::print_stdout, clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tribune_api::traffic::{Origin, Protocol, RequestInfo, Target, Traffic};
use tribune_base::id::{NodeId, ServerId, Uuid};
use tribune_base::{cbor, time};
use tribune_core::rpc::{Call, Forward, Frame, Reply, Request, RpcError};
use tribune_gossip::codec;
use tribune_gossip::message::{Alive, Message};
use tribune_io::rpc::{Limits, Preamble, Received, Rpc, Server};
use tribune_io::tls::{AgentTls, Files, Settings};
use tribune_tests::agent::{Agent, WAIT_MAX, binary, eventually, scratch};
use tribune_tests::child::clean_command;
use tribune_tests::client::Client;
use tribune_tests::cluster::Cluster;
use tribune_tests::ports::Ports;

const AGENTS: u32 = 10_000;

fn main() {
    let (dir, ports) = (scratch(), Ports::reserve());
    let (cluster, port) = (start_servers(&dir), ports.list()[0]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.spawn(answer_calls(files(&dir, "client"), port));
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).unwrap();
    let probed = socket.try_clone().unwrap();
    thread::spawn(move || answer_probes(&probed));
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

fn start_servers(dir: &Path) -> Cluster {
    for line in ["ca create", "cert create -server", "cert create -client"] {
        let output =
            clean_command(binary()).arg("tls").args(line.split(' ')).current_dir(dir).output();
        assert!(output.unwrap().status.success(), "{line}");
    }
    let Files { ca_file: Some(ca), cert_file: Some(cert), key_file: Some(key), .. } =
        files(dir, "server")
    else {
        unreachable!("all three are set")
    };
    let tls = format!(
        "-hcl=tls {{ internal_rpc {{ ca_file = {ca:?} cert_file = {cert:?} key_file = {key:?} \
         verify_incoming = true verify_outgoing = true verify_server_hostname = true }} }}"
    );
    let mut cluster = Cluster { servers: Vec::new() };
    for _ in 0..3 {
        let position = cluster.prepare(&["-bootstrap-expect=3", &tls]);
        cluster.servers[position].spawn();
    }
    cluster.wait_until_ready();
    cluster.wait_for_voters(3);
    cluster
}

fn files(dir: &Path, role: &str) -> Files {
    Files {
        ca_file: Some(dir.join("consul-agent-ca.pem")),
        ca_path: None,
        cert_file: Some(dir.join(format!("dc1-{role}-consul-0.pem"))),
        key_file: Some(dir.join(format!("dc1-{role}-consul-0-key.pem"))),
    }
}

fn packet(messages: &[Message]) -> Vec<u8> {
    let mut packet = Vec::new();
    cbor::encode_to(&mut packet, &codec::VERSION);
    cbor::encode_to(&mut packet, &"dc1");
    for message in messages {
        cbor::encode_to(&mut packet, message);
    }
    packet
}

fn announce(socket: &UdpSocket, server: SocketAddr) {
    let port = socket.local_addr().unwrap().port();
    let alive = |number: u32| {
        let id = NodeId(Uuid::from_entropy(u128::from(number) + 1));
        let tags = BTreeMap::from([
            ("dc", "dc1".to_owned()),
            ("role", "node".into()),
            ("id", id.to_string()),
        ]);
        let addr = (Ipv4Addr::from(0x7f10_0000 + number), port).into();
        let name = format!("agent-{number}").as_str().into();
        Message::Alive(Alive { incarnation: 1, name, id, addr, tags: cbor::encode(&tags) })
    };
    for first in (0..AGENTS).step_by(10) {
        socket.send_to(&packet(&Vec::from_iter((first..first + 10).map(alive))), server).unwrap();
        thread::sleep(Duration::from_millis(3));
    }
}

fn answer_probes(socket: &UdpSocket) {
    let mut buffer = [0; 65_536];
    while let Ok((len, from)) = socket.recv_from(&mut buffer) {
        let messages = codec::open(Bytes::copy_from_slice(&buffer[..len]), None).unwrap();
        for received in messages.flatten() {
            if let Message::Ping { seq, .. } = received.message {
                _ = socket.send_to(&packet(&[Message::Ack { seq, coordinate: None }]), from);
            }
        }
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

async fn answer_calls(files: Files, port: u16) {
    let settings = Settings { files, verify_incoming: true, ..Settings::default() };
    let limits =
        Limits { connections_per_address_max: 9_999, connections_max: 9_999, ..Limits::default() };
    let rpc = Rpc::new(Preamble::new(ServerId(1), "dc1"), limits);
    rpc.set_tls(AgentTls::new(&settings, &settings.read().unwrap(), "consul").unwrap());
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
