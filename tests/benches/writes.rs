//! Compares the rate of writes and their p99 with those of `TRIBUNE_OLD_BINARY`, also while all servers scrub without a
//! pause. The writes go through the client agent of a secure datacenter. Each round starts new datacenters, in turn.

#![allow(clippy::print_stdout, clippy::unwrap_used)]

use std::env;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tribune_tests::agent::{FULL_SEGMENTS, binary};
use tribune_tests::datacenter::{Datacenter, Mode};

/// A number of connections, and the size of their values.
const LOADS: [(u32, u32); 3] = [(1, 256), (64, 256), (16, 16 << 10)];

struct Figures {
    per_second: f64,
    p99_ms: f64,
}

fn main() {
    let old = PathBuf::from(env::var_os("TRIBUNE_OLD_BINARY").expect("TRIBUNE_OLD_BINARY is set"));
    let count = env::var("TRIBUNE_ROUNDS").map_or(9, |it| it.parse().unwrap());
    let sides: [(&str, &Path, &[&str]); 3] = [
        ("old", &old, &[]),
        ("new", binary(), &[FULL_SEGMENTS]),
        ("new, during a scrub", binary(), &[FULL_SEGMENTS, r#"-hcl=raft_scrub_interval = "1s""#]),
    ];
    let mut rounds = Vec::new();
    for _ in 0..count {
        rounds.push(sides.map(|(_, program, flags)| measure(program, flags)));
    }

    println!(
        "| Connections | Bytes | Binary | Writes a second | Times the old | p99 in ms | Times the old |"
    );
    println!("| ---: | ---: | --- | ---: | ---: | ---: | ---: |");
    for (load, (connections, size)) in LOADS.into_iter().enumerate() {
        for (side, (name, ..)) in sides.into_iter().enumerate() {
            let cells = |figure: fn(&Figures) -> f64| {
                let own = rounds.iter().map(|it| figure(&it[side][load]));
                let ratios = rounds.iter().map(|it| figure(&it[side][load]) / figure(&it[0][load]));
                (median(own.collect()), median(ratios.collect()))
            };
            let ((rate, rate_ratio), (p99, p99_ratio)) =
                (cells(|it| it.per_second), cells(|it| it.p99_ms));
            println!(
                "| {connections} | {size} | {name} | {rate:.0} | {rate_ratio:.2} | {p99:.2} | {p99_ratio:.2} |"
            );
        }
    }
}

/// The new binary generates the load for all sides.
fn measure(program: &Path, flags: &'static [&str]) -> [Figures; LOADS.len()] {
    let program = program.to_owned();
    let all = Datacenter::start_with(Mode::Secure, move |agent| {
        agent.binary.clone_from(&program);
        agent.add_argument("-hcl=performance { raft_multiplier = 5 }");
        agent.arguments.extend(flags.iter().map(|it| (*it).to_owned()));
    });
    LOADS.map(|(connections, size)| {
        let options = format!(
            "-connections={connections} -value-size={size} -keys=1000 -duration=2s -format=json"
        );
        let words =
            Vec::from_iter(["bench"].into_iter().chain(options.split(' ')).chain(["write"]));
        let output = all.client.command_of(binary(), &words).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let rows: Value = serde_json::from_slice(&output.stdout).unwrap();
        let figure = |name| rows[0][name].as_f64().unwrap();
        Figures { per_second: figure("per_second"), p99_ms: figure("p99_ms") }
    })
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
