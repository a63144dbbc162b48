//! Measures `tribune kv apply` and rolling changes in a secure datacenter. `docs/benchmarks.md` has the command.

#![allow(clippy::print_stdout, clippy::unwrap_used)]

use std::fs;
use std::time::{Duration, Instant};

use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::delivery::Workplace;

const POLL: Duration = Duration::from_millis(20);

fn main() {
    // All instances share one address.
    let all = Datacenter::start_with(Mode::Secure, |it| {
        it.add_argument("-hcl=limits { http_max_conns_per_client = 10000 }");
    });
    let (agent, place) = (&all.client, Workplace::new(all.client.http));
    let apply = |folder: &str, flag: &str| {
        let start = Instant::now();
        agent.run(&[
            "kv",
            "apply",
            "-prefix",
            folder,
            flag,
            place.dir.join(folder).to_str().unwrap(),
        ]);
        start.elapsed()
    };
    for round in 1..=3 {
        (0..2_000).for_each(|n| {
            place.write(&format!("files/{}/key{n}", n % 20), round.to_string().repeat(100));
        });
        println!(
            "2,000 changed files: {:.0?}, unchanged: {:.0?}",
            apply("files", "-prune"),
            apply("files", "-prune")
        );
    }
    place.write("in", "{{ key `shop/pool` }}");
    agent.put("/v1/kv/shop/pool", "0");
    let mut instances = Vec::new();
    for count in [100, 1_000] {
        while instances.len() < count {
            let line = format!(
                "template -template=in:out{} -report=shop -max-parallel=1 -min-healthy-time=0s",
                instances.len()
            );
            instances.push(place.spawn(&line, &["-consul-token", agent.token.as_ref().unwrap()]));
        }
        agent.run(&["delivery", "status", "-wait", &format!("-instances={count}"), "shop"]);
        let work = || {
            let agents: f64 = all.agents().map(|it| cpu_millis(it.pid())).sum();
            let own: f64 = instances.iter().map(|it| cpu_millis(it.child.id())).sum();
            [agents, own, agent.get("/v1/kv/delivery/?keys").index() as f64]
        };
        for round in 1..=3 {
            place.write("shop/pool", (count + round).to_string());
            let (before, start) = (work(), Instant::now());
            let mut running = place.spawn_at(agent, "kv apply -prefix=shop -verify=shop shop", &[]);
            // The time that then shows whether the instances live is the same for each number of them.
            while !running.log().contains("watching") && !running.has_ended() {
                std::thread::sleep(POLL);
            }
            let (time, after) = (start.elapsed(), work());
            running.ends(0, "Success!");
            let idle_from = work();
            // Idle instances renew their sessions too, so the work of an equal time without a change is subtracted.
            std::thread::sleep(time);
            let idle = work();
            let added = |n: usize| (after[n] - before[n]) - (idle[n] - idle_from[n]);
            let [agents, own, writes] = [0, 1, 2].map(|n| added(n) / count as f64);
            println!(
                "{count} instances: {time:.1?}. For each: {writes:.1} writes, {agents:.1} ms of CPU in agents, {own:.1} ms in itself"
            );
        }
    }
}

fn cpu_millis(pid: u32) -> f64 {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    let lines = threads.filter_map(|it| fs::read_to_string(it.path().join("schedstat")).ok());
    lines.map(|it| it.split(' ').next().unwrap().parse::<f64>().unwrap() / 1e6).sum()
}
