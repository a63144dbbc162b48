//! Measures the registration of 100 containers on the machine's Docker engine.

#![allow(clippy::print_stdout, clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::thread::{self, sleep};
use std::time::{Duration, SystemTime};

use tribune_tests::agent::{Agent, FULL_SEGMENTS};
use tribune_tests::child::clean_command;
use tribune_tests::dns::{answer_count, question};
use tribune_tests::docker::{Docker, docker};

fn main() {
    let engine = Docker::start();
    let agent = Agent::start(&[
        "-server",
        "-bootstrap-expect=1",
        "-bind=127.0.0.1",
        "-containers",
        FULL_SEGMENTS,
    ]);
    let format = "--format={{.Action}} {{.Actor.Attributes.name}} {{.TimeNano}}";
    let arguments = ["events", "--filter=event=start", "--filter=event=kill", format];
    let mut events =
        clean_command("docker").args(arguments).stdout(Stdio::piped()).spawn().unwrap();
    let mut answered = BTreeMap::new();
    let mut measure = |event: &str, n: usize, count: u16, act: &(dyn Fn() + Sync)| {
        let name = engine.named(&n.to_string());
        thread::scope(|scope| {
            scope.spawn(act);
            while answer_count(&agent.dns(&question(&format!("{name}.service.consul")))) != count {
                sleep(Duration::from_millis(1));
            }
            answered.insert(format!("{event} {name}"), SystemTime::UNIX_EPOCH.elapsed().unwrap());
        });
    };

    idle(&agent, "no containers");
    for n in 0..COUNT {
        let label = format!("SERVICE_NAME={}", engine.named(&n.to_string()));
        measure("start", n, 1, &|| {
            _ = engine.run(&n.to_string(), &["-p", "80", "-l", &label], &[]);
        });
    }
    idle(&agent, "100 containers");
    for n in 0..COUNT {
        measure("kill", n, 0, &|| {
            _ = docker(&["kill", "--signal=TERM", &engine.named(&n.to_string())]);
        });
    }

    let mut delays = BTreeMap::<String, Vec<_>>::new();
    let mut lines = BufReader::new(events.stdout.take().unwrap()).lines();
    while !answered.is_empty() {
        let line = lines.next().unwrap().unwrap();
        let (key, nanos) = line.rsplit_once(' ').unwrap();
        let delay = answered
            .remove(key)
            .map(|it| it.saturating_sub(Duration::from_nanos(nanos.parse().unwrap())));
        delays.entry(key.split(' ').next().unwrap().to_owned()).or_default().extend(delay);
    }
    events.kill().unwrap();
    events.wait().unwrap();
    for (event, mut delays) in delays {
        delays.sort();
        println!(
            "from the event {event} to DNS: p50 {:.1?}, p99 {:.1?}",
            delays[COUNT / 2],
            delays[COUNT * 99 / 100 - 1]
        );
    }
}

/// Prints the processor time of a minute, and the anonymous memory after it.
fn idle(agent: &Agent, what: &str) {
    let read = || fs::read_to_string(format!("/proc/{}/stat", agent.pid())).unwrap();
    let ticks =
        || read().split(' ').skip(13).take(2).map(|it| it.parse::<f64>().unwrap()).sum::<f64>();
    let before = ticks();
    sleep(Duration::from_secs(60));
    println!(
        "idle with {what}: {:.2} % of a core, {} KiB",
        (ticks() - before) / 60.0,
        agent.resident() >> 10
    );
}

const COUNT: usize = 100;
