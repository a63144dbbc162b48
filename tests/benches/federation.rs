//! Measures global writes and planned promotions in three secure datacenters, with a round trip of 50 ms between them.
//! The argument `trial` makes the run small.

#![allow(clippy::print_stdout, clippy::unwrap_used)]

mod relay;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, thread};

use serde_json::json;
use tribune_tests::agent::{Agent, FULL_SEGMENTS, WAIT_MAX, eventually};
use tribune_tests::client::Client;
use tribune_tests::federation;

struct Size {
    keys: [usize; 2],
    changes: usize,
    promotions: usize,
}

fn main() {
    let size = if env::args().any(|it| it == "trial") {
        Size { keys: [100, 3_000], changes: 20, promotions: 3 }
    } else {
        Size { keys: [1_000, 100_000], changes: 300, promotions: 9 }
    };
    let all = start();
    check_round_trip(&all[1]);
    all[0].run(&["datacenter", "share", "config/"]);

    println!("Until a change is acknowledged, and readable everywhere (goal: 200 ms at p99):\n");
    println!("| Shared keys | Written in | p50 | p99 | Processor time of all servers |");
    println!("| ---: | --- | ---: | ---: | ---: |");
    let mut filled = 0;
    for keys in size.keys {
        fill(&all, filled..keys);
        filled = keys;
        for (writer, role) in all.iter().zip(["the primary", "another datacenter"]) {
            let processor_time = || all.iter().map(Agent::processor_time).sum::<Duration>();
            let before = processor_time();
            let times = change(&all, writer, size.changes);
            let cost = (processor_time() - before) / size.changes as u32;
            let (p50, p99) = (percentile(&times, 50), percentile(&times, 99));
            println!("| {keys} | {role} | {p50:.1?} | {p99:.1?} | {cost:.2?} |");
        }
    }

    let mut pauses: Vec<_> = (1..=size.promotions).map(|n| promote(&all, n % 3)).collect();
    pauses.sort();
    println!(
        "\nThe slowest global write during a planned promotion (goal: under 1 s): {:.0?} in the median, {:.0?} in the worst of {}",
        percentile(&pauses, 50),
        percentile(&pauses, 100),
        pauses.len()
    );
}

fn start() -> [Agent; 3] {
    let mut pool = Vec::new();
    federation::start_with(|_, server| {
        server.add_argument(FULL_SEGMENTS);
        server.add_argument(format!("-advertise-wan={}", relay::IP));
        relay::connections(server.server, ROUND_TRIP / 2);
        relay::connections(server.wan, ROUND_TRIP / 2);
        pool.push(server.wan);
        if pool.len() == 3 {
            relay::packets(&pool, ROUND_TRIP / 2);
        }
    })
}

/// No figure counts unless each request to another datacenter takes a round trip.
fn check_round_trip(server: &Agent) {
    let mut client = connect(server);
    let mut times = [(); 21].map(|()| {
        let start = Instant::now();
        assert_eq!(client.call("GET", "/v1/kv/none?dc=dc1", b"").unwrap().status, 404);
        start.elapsed()
    });
    times.sort();
    assert!(ROUND_TRIP <= times[0], "the relay is bypassed: {times:?}");
    println!("A read in another datacenter: {:.1?}\n", percentile(&times, 50));
}

/// Creates shared keys, and waits until all datacenters have them.
fn fill(all: &[Agent], numbers: Range<usize>) {
    let (mut client, value) = (connect(&all[0]), "dmFs".repeat(33));
    let set = |n| json!({ "KV": { "Verb": "set", "Key": format!("config/{n}"), "Value": value } });
    for first in numbers.clone().step_by(100) {
        let operations: Vec<_> = (first..numbers.end.min(first + 100)).map(set).collect();
        let response = client.call("PUT", "/v1/txn", json!(operations).to_string().as_bytes());
        assert_eq!(response.unwrap().status, 200);
    }
    let last = format!("/v1/kv/config/{}", numbers.end - 1);
    eventually("all have the keys", || all.iter().all(|it| it.get(&last).status == 200));
    // Snapshots of these keys are no cost of the next change.
    thread::sleep(Duration::from_secs(3));
}

/// Changes a key again and again, while a blocking query waits for it in each datacenter. Returns the sorted times.
fn change(all: &[Agent], writer: &Agent, count: usize) -> Vec<Duration> {
    const PATH: &str = "/v1/kv/config/0";
    let mut writer = connect(writer);
    let mut watchers: Vec<_> = all.iter().map(|it| (connect(it), it.get(PATH).index())).collect();
    let mut times = Vec::new();
    for n in 0..count {
        for (watcher, index) in &mut watchers {
            watcher.send("GET", &format!("{PATH}?raw&index={index}"), b"").unwrap();
        }
        let (value, start) = (n.to_string(), Instant::now());
        assert_eq!(writer.call("PUT", PATH, value.as_bytes()).unwrap().text(), "true");
        for (watcher, index) in &mut watchers {
            let response = watcher.receive().unwrap();
            assert_eq!(response.text(), value);
            *index = response.index();
        }
        times.push(start.elapsed());
    }
    times.sort();
    times
}

/// Promotes a datacenter, while a client in each one writes. Returns the longest time that a write has taken.
fn promote(all: &[Agent], target: usize) -> Duration {
    let is_over = AtomicBool::new(false);
    let write = |mut client: Client| {
        let mut longest = Duration::ZERO;
        while !is_over.load(Ordering::Relaxed) {
            let start = Instant::now();
            let value = format!("{start:?}");
            let response = client.call("PUT", "/v1/kv/config/1", value.as_bytes()).unwrap();
            assert_eq!(response.text(), "true");
            longest = longest.max(start.elapsed());
            thread::sleep(Duration::from_millis(5));
        }
        longest
    };
    thread::scope(|scope| {
        let clients = all.iter().map(connect);
        let writers: Vec<_> = clients.map(|it| scope.spawn(move || write(it))).collect();
        let output = all[target].cli(&["datacenter", "promote", &format!("dc{}", target + 1)]);
        thread::sleep(Duration::from_secs(1));
        is_over.store(true, Ordering::Relaxed);
        assert!(output.status.success(), "{output:?}");
        writers.into_iter().map(|it| it.join().unwrap()).max().unwrap()
    })
}

fn connect(server: &Agent) -> Client {
    Client::of(&server.caller(), WAIT_MAX)
}

fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    sorted[(sorted.len() * percent).div_ceil(100) - 1]
}

const ROUND_TRIP: Duration = Duration::from_millis(50);
