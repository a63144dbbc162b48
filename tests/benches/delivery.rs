//! Measures `tribune template` and feature flags at a client agent. `docs/benchmarks.md` has the command.

#![allow(clippy::print_stdout, clippy::unwrap_used)]

use std::fs::{self, File};
use std::io::Write as _;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use serde_json::json;
use tribune_tests::agent::{Agent, FULL_SEGMENTS, WAIT_MAX, eventually};
use tribune_tests::client::Client;
use tribune_tests::delivery::Workplace;

fn main() {
    let server =
        Agent::start(&["-server", "-bootstrap-expect=1", "-bind=127.0.0.1", FULL_SEGMENTS]);
    let agent = Agent::start_as("c1", &["-bind=127.0.0.1", &format!("-retry-join={}", server.lan)]);
    let mut client = Client::new(agent.http, WAIT_MAX);
    let mut put = |path: &str, body: &str| {
        assert_eq!(client.call("PUT", path, body.as_bytes()).unwrap().status, 200);
    };
    (0..1_000).for_each(|n| put(&format!("/v1/kv/app/{n}"), &"x".repeat(100)));
    for n in 0..300 {
        let service = json!({ "Service": format!("s{}", n % 100), "ID": n.to_string(), "Port": n });
        let node =
            json!({ "Node": format!("m{}", n % 7), "Address": "10.0.0.1", "Service": service });
        put("/v1/catalog/register", &node.to_string());
    }

    let place = Workplace::new(agent.http);
    let mut file = File::create(place.dir.join("plain")).unwrap();
    latencies("a write and a flushed file, without delivery", |n| {
        put("/v1/kv/app/0", &n.to_string());
        file.write_all(b"x").and_then(|()| file.sync_all()).unwrap();
    });
    let services = "{{ range services }}{{ range service .Name }}{{ .Address }}:{{ .Port }} {{ end }}{{ end }}";
    let templates = [
        ("one key", String::new()),
        (
            "1,000 keys by `ls`, 100 services",
            format!("{{{{ range ls `app/` }}}}{{{{ .Value }}}}{{{{ end }}}}{services}"),
        ),
        (
            "1,000 keys by `key`, 100 services",
            format!("{{{{ range 1000 }}}}{{{{ key (print `app/` .) }}}}{{{{ end }}}}{services}"),
        ),
    ];
    for (title, rest) in templates {
        put("/v1/kv/app/0", title);
        place.write("in", format!("{{{{ key `app/0` }}}} {rest}"));
        let running = place.spawn("template -template=in:out", &[]);
        eventually("the file exists", || place.read("out").starts_with(title));
        latencies(title, |n| {
            put("/v1/kv/app/0", &n.to_string());
            while !place.read("out").starts_with(&format!("{n} ")) {
                sleep(Duration::from_micros(250));
            }
        });
        let status = fs::read_to_string(format!("/proc/{}/status", running.child.id())).unwrap();
        let peak = status.lines().find_map(|it| it.strip_prefix("VmHWM:")).unwrap().trim();
        println!("  {} connections, at most {peak}", running.connections());
    }

    put("/v1/kv/flags/dark", "true");
    put("/v1/kv/flags/beta", RULE);
    let context = r#"{"context":{"targetingKey":"user-17","email":"a@example.org"}}"#;
    for round in 1..=3 {
        let keys = rate(&agent, "GET", "/v1/kv/flags/dark?stale", "");
        let [plain, split] = ["dark", "beta"].map(|it| {
            rate(&agent, "POST", &format!("/ofrep/v1/evaluate/flags/{it}"), context) / keys
        });
        println!(
            "round {round}: {keys:.0} stale reads/s; a constant flag {plain:.2}, one with rules {split:.2} of that"
        );
    }
}

const RULE: &str = r#"{"state":"ENABLED","variants":{"on":true,"off":false},"defaultVariant":"off","targeting":
{"if":[{"ends_with":[{"var":"email"},"@example.com"]},"on",{"fractional":[["on",10],["off",90]]}]}}"#;

fn latencies(title: &str, mut change: impl FnMut(usize)) {
    let time = |n| {
        sleep(Duration::from_millis(10));
        let start = Instant::now();
        change(n);
        start.elapsed()
    };
    let mut times: Vec<_> = (0..1_000).map(time).collect();
    times.sort();
    println!("{title}: p50 {:.1?}, p99 {:.1?}", times[499], times[989]);
}

/// The answers per second over 32 connections.
fn rate(agent: &Agent, method: &str, path: &str, body: &str) -> f64 {
    let (http, start, time) = (agent.http, Instant::now(), Duration::from_secs(3));
    let count = || {
        let mut client = Client::new(http, WAIT_MAX);
        let call = |_| assert_eq!(client.call(method, path, body.as_bytes()).unwrap().status, 200);
        (0..).take_while(|_| start.elapsed() < time).map(call).fold(0, |count, ()| count + 1)
    };
    let total: u32 = thread::scope(|scope| {
        let threads: Vec<_> = (0..32).map(|_| scope.spawn(count)).collect();
        threads.into_iter().map(|it| it.join().unwrap()).sum()
    });
    f64::from(total) / time.as_secs_f64()
}
