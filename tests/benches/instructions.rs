//! Counts the instructions of a request in user space, with Callgrind. `docs/benchmarks.md` explains its use.
//!
//! A count covers all threads of the agent with their periodic work, so it varies by a few percent. Callgrind lacks the
//! processor's instructions for SHA-256, so the digest of a token counts as 3,700.

#![allow(clippy::print_stdout, clippy::unwrap_used)]

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;
use std::{env, fs, mem, thread};

use tribune_tests::agent::{Agent, FULL_SEGMENTS, WAIT_MAX, eventually, parse, root, target};
use tribune_tests::child::clean_command;
use tribune_tests::secure::secret;

fn main() {
    if env::var_os("TRIBUNE_BINARY").is_none() {
        return build_and_measure();
    }
    let words: Vec<_> = env::args().skip(1).filter(|it| !it.starts_with('-')).collect();
    let is_wanted = |name| words.is_empty() || words.iter().any(|it| it == name);
    if is_wanted("open") {
        let mut server = start("open", &["-server", "-bootstrap-expect=1"], true);
        server.wait_until_ready();
        measure("open", &server);
    }
    if is_wanted("secure") {
        let server = found("secure");
        measure("secure", &server);
    }
    if is_wanted("cluster") {
        let leader = found("leader");
        let join = |name, role: &[&str], is_counted| {
            let token = leader.run(&[&["join-token", "create"], role].concat());
            let flags =
                [&format!("-join-token={}", token.trim()), &*format!("-retry-join={}", leader.lan)];
            let mut agent = start(name, &[&flags, role].concat(), is_counted);
            agent.token.clone_from(&leader.token);
            agent.wait_until_ready();
            agent
        };
        let _followers = ["n2", "n3"].map(|it| join(it, &["-server"], false));
        eventually("three servers vote", || leader.get("/v1/status/peers").json()[2].is_string());
        let client = join("client", &[], true);
        measure("leader", &leader);
        measure("client", &client);
        assert_eq!(leader.get("/v1/status/leader").json(), leader.server.to_string());
    }
}

/// Builds the binary as for a package, and runs this program again with it.
fn build_and_measure() {
    let mut build = Command::new(env!("CARGO"));
    build.args(["build", "--profile=dist", "-p", "tribune-server"]).current_dir(root());
    assert!(build.status().unwrap().success(), "the binary does not build");
    let binary = target().join("dist/tribune");
    let mut again = clean_command(env::current_exe().unwrap());
    again.args(env::args_os().skip(1)).env("TRIBUNE_BINARY", binary);
    assert!(again.status().unwrap().success(), "the benchmark has failed");
}

/// Starts the first server of a secure cluster.
fn found(name: &str) -> Agent {
    let mut server = start(name, &["-server", "-secure"], true);
    eventually("the server prints how to join", || server.log().contains("export CONSUL_"));
    server.token = Some(secret(&server, "management.token"));
    server.wait_until_ready();
    server
}

fn start(name: &str, flags: &[&str], is_counted: bool) -> Agent {
    let mut agent =
        Agent::prepare_as(name, &[&["-bind=127.0.0.1", "-https-port=-1"], flags].concat());
    if is_counted {
        let binary = mem::replace(&mut agent.binary, "valgrind".into()).display().to_string();
        let file = format!("--callgrind-out-file={}/profile", agent.dir().display());
        agent.arguments.splice(..0, ["--tool=callgrind".to_owned(), file, binary]);
    } else {
        agent.add_argument(FULL_SEGMENTS);
    }
    agent.spawn();
    agent
}

/// Prints what each kind of request costs the agent, and keeps the profiles.
fn measure(name: &str, agent: &Agent) {
    let connect = |_| TcpStream::connect(agent.http).unwrap();
    let streams: Vec<_> = (0..64).map(connect).collect();
    streams.iter().for_each(|it| it.set_read_timeout(Some(WAIT_MAX)).unwrap());
    let token =
        agent.token.as_ref().map(|it| format!("X-Consul-Token: {it}\r\n")).unwrap_or_default();
    let mut numbers = 0..;
    let mut load = |method, connections| {
        for _ in 0..REQUESTS / connections {
            for (mut stream, n) in streams[..connections].iter().zip(&mut numbers) {
                let line = format!("{method} /v1/kv/bench/key-{:06} HTTP/1.1", n % KEYS);
                // Each value is new, because the state ignores a write that changes nothing.
                let body = format!("Content-Length: {VALUE_LEN}\r\n\r\n{n:VALUE_LEN$}");
                let rest = if method == "PUT" { &body } else { "\r\n" };
                stream.write_all(format!("{line}\r\n{HEADERS}{token}{rest}").as_bytes()).unwrap();
            }
            streams[..connections].iter().for_each(receive);
        }
    };
    load("PUT", 64);
    // An idle log prepares its next segment, which is no work of the reads.
    thread::sleep(Duration::from_secs(4));
    for (dump, (method, connections)) in
        (1..).zip([("GET", 1), ("GET", 64), ("PUT", 1), ("PUT", 64)])
    {
        control(agent, "zero");
        load(method, connections);
        control(agent, "dump");
        let profile = fs::read_to_string(agent.dir().join(format!("profile.{dump}"))).unwrap();
        let total = profile.lines().find_map(|it| it.strip_prefix("totals: ")).unwrap();
        let count = total.parse::<usize>().unwrap() / REQUESTS;
        println!("{name:<8}{method}, {connections:>2} at a time: {count:>7}");
        let file = format!("callgrind.{name}.{method}.{connections}");
        fs::write(target().join("tmp").join(file), profile).unwrap();
    }
}

fn receive(mut stream: &TcpStream) {
    let (mut bytes, mut len) = ([0; 4_096], 0);
    loop {
        let read = stream.read(&mut bytes[len..]).unwrap();
        assert_ne!(read, 0, "the response is incomplete");
        len += read;
        if let Some(it) = parse(&bytes[..len])
            && it.header("content-length") == Some(&it.body.len().to_string())
        {
            return assert_eq!(it.status, 200, "{}", it.text());
        }
    }
}

fn control(agent: &Agent, command: &str) {
    let output = clean_command("vgdb").arg(format!("--pid={}", agent.pid())).arg(command).output();
    assert!(output.as_ref().is_ok_and(|it| it.status.success()), "{output:?}");
}

/// What the client library for Go sends.
const HEADERS: &str =
    "Host: 127.0.0.1:8500\r\nUser-Agent: Go-http-client/1.1\r\nAccept-Encoding: gzip\r\n";

const KEYS: u64 = 1_000;
const VALUE_LEN: usize = 128;
const REQUESTS: usize = 2_048;
