//! Commands for objects that exist and for others, at a client agent with and without servers.

use std::process::Stdio;
use std::thread;
use std::time::Instant;

use serde_json::json;
use tribune_tests::agent::Agent;

use super::outcome::Scale;
use super::trial::{Trial, insist};
use super::{Workload, in_parallel, seconds};
use crate::nemesis::{Fault, Target, inject};

pub(super) fn workloads() -> Vec<Workload> {
    let outages = [
        ("servers frozen", Some((Fault::Pause, Target::Servers))),
        ("servers killed", Some((Fault::Kill, Target::Servers))),
        ("no outage", None),
    ];
    let workload =
        |(name, it)| Workload::new(format!("commands/{name}"), move |trial| run(trial, it));
    outages.map(workload).into()
}

fn run(trial: &Trial, outage: Option<(Fault, Target)>) {
    let (mut all, mut rng) = (trial.start(1), trial.rng("commands"));
    let mut runs = Vec::new();
    for line in COMMANDS {
        let kinds = if line.contains('@') { &["present", "absent"][..] } else { &[""] };
        for kind in kinds.iter().cycle().take(kinds.len() * SAMPLES) {
            let name = format!("{kind}{}", runs.len());
            if *kind == "present" {
                insist(all.client(), "PUT /v1/agent/service/register", &json!({ "Name": name }));
                insist(all.client(), &format!("PUT /v1/kv/{name}"), &json!(1));
            }
            runs.push((line, *kind, name, rng.up_to(seconds(4))));
        }
    }
    thread::sleep(seconds(2));
    inject(&mut all, outage.as_slice());
    in_parallel(runs, |(line, kind, name, pause)| {
        thread::sleep(pause);
        let shown = line.replace('@', &kind.to_uppercase());
        let has_warned = execute(trial, all.client(), &line.replace('@', &name), &shown);
        if shown.contains("ABSENT") && outage.is_none() {
            trial.count(&format!("{shown}: says nothing of that"), !has_warned);
        } else if shown.contains("PRESENT") && outage.is_none() {
            trial.count(&format!("{shown}: warns needlessly"), has_warned);
        }
    });
}

/// Returns whether the command has printed a warning or an error.
fn execute(trial: &Trial, agent: &Agent, line: &str, shown: &str) -> bool {
    let mut command = agent.command_of(&trial.binary, &Vec::from_iter(line.split(' ')));
    let began = Instant::now();
    let mut child =
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    while child.try_wait().unwrap().is_none() && began.elapsed() < seconds(40) {
        thread::sleep(seconds(1) / 10);
    }
    let time = began.elapsed();
    _ = child.kill();
    let output = child.wait_with_output().unwrap();
    trial.log(&format!("{line}: {time:.1?}, {output:?}"));
    trial.measure(&format!("{shown}: time"), Scale::Seconds, time.as_secs_f64());
    if !shown.contains("ABSENT") {
        trial.count(&format!("{shown}: fails"), !output.status.success());
    }
    !output.stderr.is_empty()
}

/// `@` stands for the name of a service and of a key, which are present or absent.
const COMMANDS: [&str; 14] = [
    "services register -name=new",
    "services deregister -id=@",
    "maint -enable -service=@",
    "maint -enable",
    "maint",
    "event -name=x",
    "event -name=x -service=@",
    "event -name=x -node=c1 -service=@",
    "force-leave ABSENT",
    "members",
    "catalog services",
    "kv put new 1",
    "kv get @",
    "kv delete @",
];

const SAMPLES: usize = 3;
