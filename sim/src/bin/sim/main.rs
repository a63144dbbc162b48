//! The command line of the simulator.
//!
//! * `sim run FILE` runs a scenario file, and reports what its clients saw.
//! * `sim run --seed 17` runs one seed of level A and prints its trace.
//! * `sim run --scenario wan-cut --seed 42` runs a scenario of level B. `sim list` prints all scenarios.
//! * `sim swarm --seeds 1000` runs many seeds and reports violations.
//! * `sim shrink --seed 17` reduces a failing plan, and `sim replay FILE` runs the result.
//! * `sim access --seeds 1000` is `sim swarm --mode tokens`.
//! * `sim accidents --seeds 1000` runs pairs of operators' accidents.
//! * `sim federation --seeds 1000` moves the primary among three datacenters.
//! * `sim meta` runs seeds in two processes each and compares them.

#![allow(clippy::print_stdout, clippy::print_stderr)] // This program prints to the terminal.

mod federation;
mod file;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Instant;

use clap::{Parser, Subcommand, ValueEnum};
use indicatif::{ProgressBar, ProgressStyle};
use tribune_base::time::Duration;
use tribune_sim::accidents;
use tribune_sim::bugs;
use tribune_sim::chart;
use tribune_sim::fuzz;
use tribune_sim::plan::{Mode, Plan};
use tribune_sim::pool;
use tribune_sim::pool::measure::{self, Setting};
use tribune_sim::pool::storm::{self, Storm};
use tribune_sim::shrink::{self, ReducedPlan};
use tribune_sim::swarm::{Summary, Swarm, cpu_time, processors, thread_time};
use tribune_sim::turmoil::scenarios;
use tribune_sim::turmoil::tap::Tap;
use tribune_sim::turmoil::wan::{self, Progress};
use tribune_sim::world::{self, Outcome};

/// A run allocates and frees many small values, for which this allocator is faster than that of the system.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Simulates clusters of Tribune. One seed determines everything that happens in a run.
#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Print the scenarios of level B.
    List,
    /// Run a scenario file and report what its clients saw, or run one seed and print its events.
    Run {
        #[command(flatten)]
        file: file::Arguments,
        /// The seed. The default for a file is 1.
        #[arg(long, required_unless_present = "file")]
        seed: Option<u64>,
        /// Print only the hash of the run.
        #[arg(long)]
        hash: bool,
        #[command(flatten)]
        size: Size,
        #[command(flatten)]
        output: Output,
        /// Print every request, too. Only for scenarios that print events as they happen.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        level: LevelArgument,
    },
    /// Run many seeds.
    Swarm {
        /// The number of seeds. The default is 1000, or no limit with `--minutes`.
        #[arg(long)]
        seeds: Option<u64>,
        /// The number of minutes after which no more seeds start.
        #[arg(long)]
        minutes: Option<u64>,
        /// The first seed.
        #[arg(long, default_value_t = 0)]
        first: u64,
        #[command(flatten)]
        size: Size,
        /// The number of threads. The default is the number of processors.
        #[arg(long, default_value_t = processors(), hide_default_value = true)]
        threads: usize,
        #[command(flatten)]
        level: LevelArgument,
    },
    /// Run seeds with access control: `swarm` or `run` with `--mode tokens`.
    Access(AccessArguments),
    /// Run seeds with pairs of operators' accidents.
    Accidents {
        /// Damage the files of servers instead.
        #[arg(long)]
        damage: bool,
        /// Run only this seed, and print its events.
        #[arg(long, conflicts_with_all = ["seeds", "first"])]
        seed: Option<u64>,
        /// The number of seeds.
        #[arg(long, default_value_t = 1_000)]
        seeds: u64,
        /// The first seed.
        #[arg(long, default_value_t = 0)]
        first: u64,
    },
    /// Run seeds in which an operator moves the primary among three datacenters.
    Federation(federation::Arguments),
    /// Reduce the plan of a failing seed, as long as it breaks the same invariant.
    Shrink {
        /// The seed.
        #[arg(long)]
        seed: u64,
        #[command(flatten)]
        size: Size,
        /// The maximum number of runs.
        #[arg(long, default_value_t = 1_000)]
        runs: u32,
        /// Write the reduced plan to this file, for `sim replay`.
        #[arg(long)]
        out: Option<PathBuf>,
    },
    /// Run a plan that `sim shrink` has written, or an input of the fuzzer.
    Replay {
        /// The file with the plan.
        file: PathBuf,
        /// The file is an input of this fuzz target.
        #[arg(long, value_enum)]
        fuzzer: Option<FuzzTarget>,
        #[command(flatten)]
        output: Output,
    },
    /// Plant the bugs of the catalogue, one at a time, and measure how soon each is noticed.
    Bugs {
        /// Plant only these bugs, as in `R01,R02`.
        #[arg(long)]
        only: Option<String>,
        /// The maximum CPU time for each bug, in seconds.
        #[arg(long, default_value_t = 120)]
        budget: u64,
        /// Run the tests of other packages that look for planted bugs, too.
        #[arg(long)]
        all: bool,
        /// Write the tables to this file, between its marks for them.
        #[arg(long)]
        write: Option<PathBuf>,
    },
    /// Measure gossip pools: the time to detect a failure, the number of false detections, and the
    /// network traffic.
    Gossip(GossipArguments),
    /// Run seeds in two processes each, and compare the hashes.
    Meta {
        /// The number of seeds.
        #[arg(long, default_value_t = 10)]
        seeds: u64,
        /// Print the hash of each seed, to compare it with another machine or build profile.
        #[arg(long)]
        print: bool,
    },
}

#[derive(clap::Args, Clone, Copy)]
struct Size {
    /// The number of servers. By default it depends on the seed or the scenario.
    #[arg(long)]
    servers: Option<usize>,
    /// The number of client agents. By default it depends on the seed or the scenario.
    #[arg(long)]
    agents: Option<usize>,
    /// The mode of the cluster, at level A. By default it depends on the seed.
    #[arg(long, value_enum)]
    mode: Option<Mode>,
}

#[derive(clap::Args, Default)]
struct Output {
    /// Print only this number of lines, from the end.
    #[arg(long)]
    tail: Option<usize>,
    /// Write a drawing of the run to this HTML file.
    #[arg(long)]
    html: Option<PathBuf>,
}

#[derive(clap::Args)]
struct AccessArguments {
    /// Use `--mode secure`.
    #[arg(long)]
    secure: bool,
    /// Run only this seed, and print its events.
    #[arg(long, conflicts_with_all = ["seeds", "first"])]
    seed: Option<u64>,
    /// The number of seeds.
    #[arg(long, default_value_t = 1_000)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// The number of threads.
    #[arg(long, default_value_t = processors())]
    threads: usize,
}

#[derive(clap::Args)]
struct GossipArguments {
    /// The number of members, or several numbers separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "10,100,1000")]
    nodes: Vec<usize>,
    /// How many of a thousand packets are lost.
    #[arg(long, default_value_t = 0)]
    loss: u64,
    /// The number of members that stall repeatedly.
    #[arg(long, default_value_t = 0)]
    slow: usize,
    /// Switch off Lifeguard: members do not take their own health into account.
    #[arg(long)]
    no_lifeguard: bool,
    /// The number of seeds.
    #[arg(long, default_value_t = 3)]
    seeds: u64,
    /// The number of members that crash in each run.
    #[arg(long, default_value_t = 3)]
    crashes: usize,
    /// The number of seconds before the first crash, or after a storm.
    #[arg(long, default_value_t = 60)]
    quiet: u64,
    /// Measure all settings of the project's gossip page. Write the page to this file, and a plot to
    /// an SVG file with the same name.
    #[arg(long)]
    write: Option<PathBuf>,
    /// Run this number of seeds with random faults in small pools instead, and report violations.
    #[arg(long)]
    swarm: Option<u64>,
    /// Measure these faults of many clients instead, in pools with three servers.
    #[arg(long, value_delimiter = ',')]
    storm: Vec<Storm>,
}

#[derive(clap::Args)]
struct LevelArgument {
    /// The level of the simulation. The default is A, or B with a scenario.
    #[arg(long, value_enum)]
    level: Option<Level>,
    /// The scenario of level B. `sim list` prints all of them.
    #[arg(long, value_parser = scenario_names())]
    scenario: Option<String>,
}

impl LevelArgument {
    /// Returns the scenario to run, or `None` for level A.
    fn scenario(&self) -> Option<&str> {
        let default = || matches!(self.level, Some(Level::B)).then_some("crash");
        self.scenario.as_deref().or_else(default)
    }
}

impl Size {
    /// Returns the size of each datacenter.
    fn of_each(self) -> wan::Size {
        let default = wan::Size::default();
        wan::Size {
            servers: self.servers.unwrap_or(default.servers),
            agents: self.agents.unwrap_or(default.agents),
        }
    }
}

fn scenario_names() -> clap::builder::PossibleValuesParser {
    scenarios::all().into_iter().map(|it| it.0).collect::<Vec<_>>().into()
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Level {
    /// Clusters of state machines, without their shells.
    A,
    /// The production server under turmoil.
    B,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum FuzzTarget {
    Cluster,
    Message,
}

/// Whether all invariants have held, or why the task has failed.
type Verdict = Result<bool, String>;

fn main() -> ExitCode {
    let task = Arguments::parse_from(std::env::args_os().map(file::with_two_dashes)).task;
    if let Task::Run {
        file: file @ file::Arguments { file: Some(path), .. },
        seed,
        all,
        output,
        ..
    } = &task
    {
        return file.run(path, seed.unwrap_or(1), *all, output.html.as_deref());
    }
    let verdict = execute(task).inspect_err(|it| eprintln!("{it}"));
    if verdict == Ok(true) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn load(file: &Path) -> Result<String, String> {
    fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))
}

/// Writes a file, if one is given.
fn save(file: Option<&Path>, text: impl FnOnce() -> String) -> Result<(), String> {
    let Some(file) = file else { return Ok(()) };
    fs::write(file, text()).map_err(|error| format!("{}: {error}", file.display()))
}

fn execute(task: Task) -> Verdict {
    match task {
        Task::List => {
            for (name, what) in scenarios::all() {
                println!("{name:<15} {what}");
            }
            Ok(true)
        }
        Task::Run { seed, hash, size, output, all, level, file: _ } => {
            let seed = seed.expect("a run without a file has a seed");
            if let Some(scenario) = level.scenario() {
                return run_scenario(scenario, seed, size, (hash, all), output.html);
            }
            let outcome = world::run(&plan(seed, size), !hash);
            if hash {
                println!("{:016x}", outcome.hash);
                return Ok(true);
            }
            print_run(&outcome, output, &format!("seed {seed}"))
        }
        Task::Swarm { seeds, minutes, first, size, threads, level } => {
            let seeds =
                seeds.unwrap_or_else(|| if minutes.is_some() { u64::MAX - first } else { 1_000 });
            let longest = minutes.map(|it| Duration::from_secs(60 * it));
            if let Some(scenario) = level.scenario() {
                let size = size.of_each();
                return scenario_swarm(&scenarios::Swarm {
                    scenario,
                    first,
                    seeds,
                    size,
                    threads,
                    longest,
                });
            }
            let Size { servers, agents, mode } = size;
            let failures_max = FAILURES_MAX;
            swarm(Swarm { first, seeds, servers, agents, threads, failures_max, longest }, mode)
        }
        Task::Shrink { seed, size, runs, out } => shrink(&plan(seed, size), runs, out),
        Task::Replay { file, fuzzer: None, output } => replay(&file, output),
        Task::Replay { file, fuzzer: Some(target), output } => {
            replay_input(target, &file, output).inspect(|_| eprintln!("No invariant is broken."))
        }
        Task::Bugs { only, budget, all, write } => {
            bugs(only.as_deref(), Duration::from_secs(budget), all, write)
        }
        Task::Access(arguments) => access(&arguments),
        Task::Accidents { damage, seed, seeds, first } => {
            Ok(run_accidents(damage, seed, first, seeds))
        }
        Task::Federation(arguments) => Ok(arguments.run()),
        Task::Meta { seeds, print } => meta(seeds, print),
        Task::Gossip(arguments) => gossip(&arguments),
    }
}

fn run_accidents(damage: bool, seed: Option<u64>, first: u64, seeds: u64) -> bool {
    let run = if damage { accidents::damage } else { accidents::run };
    let outcomes = match seed {
        Some(seed) => vec![(seed, run(seed, true))],
        None => accidents::swarm(first..first.saturating_add(seeds), run),
    };
    let (mut failures, mut acknowledged, mut halts) = (0, 0, 0);
    for (seed, outcome) in &outcomes {
        for line in &outcome.lines {
            println!("{line}");
        }
        if let Some(it) = &outcome.violation {
            let plan =
                if damage { String::new() } else { format!(" {:?}", accidents::plan(*seed)) };
            println!("seed {seed}{plan}: {} at {}: {}", it.id, it.at, it.text);
            failures += 1;
        }
        (acknowledged, halts) = (acknowledged + outcome.acknowledged, halts + outcome.halts);
    }
    println!(
        "{} seeds, {failures} failed, {acknowledged} acknowledged writes, {halts} halts",
        outcomes.len()
    );
    failures == 0
}

fn access(&AccessArguments { secure, seed, seeds, first, threads }: &AccessArguments) -> Verdict {
    let mode = Some(if secure { Mode::Secure } else { Mode::Tokens });
    let (servers, agents, longest, failures_max) = (None, None, None, FAILURES_MAX);
    let Some(seed) = seed else {
        return swarm(
            Swarm { first, seeds, servers, agents, threads, failures_max, longest },
            mode,
        );
    };
    print_run(&world::run(&plan(seed, Size { servers, agents, mode }), true), Output::default(), "")
}

fn plan(seed: u64, size: Size) -> Plan {
    Plan::in_mode(size.mode.unwrap_or_else(|| Mode::of(seed)), seed, size.servers, size.agents)
}

/// Prints a run of level A, and draws it if `html` is given.
fn print_run(outcome: &Outcome, Output { tail, html }: Output, title: &str) -> Verdict {
    save(html.as_deref(), || chart::draw(outcome, title))?;
    let lines = &outcome.lines;
    let from = lines.len().saturating_sub(tail.unwrap_or(usize::MAX));
    lines[from..].iter().for_each(|line| println!("{line}"));
    println!("{:016x}", outcome.hash);
    outcome
        .violation
        .as_ref()
        .map_or(Ok(true), |it| Err(format!("{} at {}: {}", it.id, it.at, it.text)))
}

fn swarm(swarm: Swarm, mode: Option<Mode>) -> Verdict {
    let bar = bar(swarm.seeds);
    let summary = swarm.run_in(mode, |done| bar.set_position(done));
    bar.finish_and_clear();
    print_summary(&summary);
    for (seed, it) in &summary.failures {
        eprintln!("seed {seed}: {} at {}: {}", it.id, it.at, it.text);
        let mut options =
            format!("--mode {} --seed {seed}", mode.unwrap_or_else(|| Mode::of(*seed)));
        options.extend(swarm.servers.map(|it| format!(" --servers {it}")));
        options.extend(swarm.agents.map(|it| format!(" --agents {it}")));
        eprintln!("    sim run {options}; sim shrink {options}");
    }
    Ok(summary.failures.is_empty())
}

fn print_summary(it: &Summary) {
    let [open, tokens, secure] = Mode::ALL;
    println!("{:5} {open:>9} {tokens:>9} {secure:>9}", "");
    for ((id, kind), [open, tokens, secure]) in &it.counts {
        println!("{id:5} {open:>9} {tokens:>9} {secure:>9} {kind}");
    }
    let cpu = it.cpu.as_secs_f64().max(1e-9);
    println!(
        "{} seeds, {} failed: {:.1} cluster-hours in {:.1} s, {:.1} CPU-seconds",
        it.seeds,
        it.failures.len(),
        it.simulated.as_secs_f64() / 3_600.0,
        it.elapsed.as_secs_f64(),
        cpu,
    );
    println!(
        "{:.1} cluster-hours per CPU-minute, {:.0} events per CPU-second, {} crashes, {} entries \
         committed, {} writes acknowledged, {} reads answered",
        it.cluster_hours_per_minute(),
        it.events as f64 / cpu,
        it.crashes,
        it.committed,
        it.acknowledged,
        it.read,
    );
    println!(
        "{} histories searched, {} given up; a leader within {:.2?} of healing in 99 of 100 runs",
        it.searched.0,
        it.searched.1,
        it.recovery(),
    );
}

/// Runs a scenario of level B, and prints its events as they happen.
fn run_scenario(
    scenario: &str,
    seed: u64,
    size: Size,
    (hash, all): (bool, bool),
    html: Option<PathBuf>,
) -> Verdict {
    let (start, cpu, bar) = (Instant::now(), thread_time(), bar(1));
    let mut progress = |it: Progress<'_>| {
        bar.set_length(it.expected.as_secs().max(it.elapsed.as_secs()));
        bar.set_position(it.elapsed.as_secs());
        let shown = it.events.iter().filter(|it| !hash && (all || it.is_notable()));
        shown.for_each(|it| bar.suspend(|| println!("{it}")));
    };
    let tap = if html.is_some() { Tap::open() } else { Tap::default() };
    let outcome = scenarios::run(scenario, seed, size.of_each(), &tap, &mut progress);
    bar.finish_and_clear();
    if hash {
        println!("{:016x}", outcome.hash);
        return Ok(true);
    }
    outcome.lines.iter().for_each(|line| println!("{line}"));
    if let Some(run) = &outcome.run {
        let (simulated, real) = (outcome.elapsed.as_secs_f64(), start.elapsed().as_secs_f64());
        println!("\n{}", run.verdicts.table());
        println!(
            "{simulated:.0} simulated seconds in {real:.1} s, {:.1} per CPU-second; {} writes \
             acknowledged",
            simulated / thread_time().saturating_sub(cpu).as_secs_f64().max(1e-9),
            run.acknowledged
        );
        save(html.as_deref(), || chart::draw_run("", run, &format!("{scenario} {seed}")))?;
    } else if html.is_some() {
        eprintln!(
            "Warning: only scenarios with several datacenters are drawn, so --html writes no file."
        );
    }
    println!("{:016x}", outcome.hash);
    for (id, text) in &outcome.violations {
        eprintln!("{id} {text}");
    }
    if outcome.violations.is_empty() {
        return Ok(true);
    }
    Err(format!("\n    {}", command_of(scenario, seed, size.of_each())))
}

/// Returns the command that repeats the run.
fn command_of(scenario: &str, seed: u64, size: wan::Size) -> String {
    let mut command = format!("sim run --scenario {scenario} --seed {seed}");
    if size != wan::Size::default() {
        command += &format!(" --servers {} --agents {}", size.servers, size.agents);
    }
    command
}

fn scenario_swarm(swarm: &scenarios::Swarm<'_>) -> Verdict {
    let (bar, cpu) = (bar(swarm.seeds), cpu_time());
    let summary = swarm.run(|done| bar.set_position(done));
    bar.finish_and_clear();
    let cpu = cpu_time().saturating_sub(cpu).as_secs_f64().max(1e-9);
    let (simulated, real) = (summary.simulated.as_secs_f64(), summary.elapsed.as_secs_f64());
    println!(
        "{}: {} seeds, {} failed: {} checks, {simulated:.0} simulated seconds in {real:.1} s, \
         {:.1} per CPU-second",
        swarm.scenario,
        summary.seeds,
        summary.failures.len(),
        summary.checked,
        simulated / cpu
    );
    for (seed, id, text) in &summary.failures {
        eprintln!("seed {seed}: {id} {text}");
        eprintln!("    {}", command_of(swarm.scenario, *seed, swarm.size));
    }
    Ok(summary.failures.is_empty())
}

fn gossip(arguments: &GossipArguments) -> Verdict {
    if let Some(seeds) = arguments.swarm {
        return gossip_swarm(seeds);
    }
    if !arguments.storm.is_empty() {
        return storms(&arguments.storm, &arguments.nodes, Duration::from_secs(arguments.quiet));
    }
    let GossipArguments { loss, slow, seeds, crashes, .. } = *arguments;
    let (quiet, lifeguard) = (Duration::from_secs(arguments.quiet), !arguments.no_lifeguard);
    let setting = |&nodes| Setting { nodes, loss, slow, lifeguard, quiet, crashes, seeds };
    let settings = match arguments.write {
        Some(_) => measure::settings(),
        None => arguments.nodes.iter().map(setting).collect(),
    };
    let bar = bar(settings.len() as u64);
    let mut rows = Vec::new();
    for setting in settings {
        bar.set_message(format!("{} members", setting.nodes));
        rows.push((setting, setting.run()));
        bar.inc(1);
    }
    bar.finish_and_clear();
    println!("{}", measure::table(&rows));
    let plot = arguments.write.as_ref().map(|it| it.with_extension("svg"));
    save(arguments.write.as_deref(), || measure::page(&rows))?;
    save(plot.as_deref(), || measure::plot(&rows))?;
    Ok(true)
}

fn storms(storms: &[Storm], sizes: &[usize], quiet: Duration) -> Verdict {
    if sizes.iter().any(|it| *it < 10) {
        return Err("a storm needs at least 10 members".into());
    }
    let (bar, mut rows) = (bar((storms.len() * sizes.len()) as u64), Vec::new());
    for &storm in storms {
        for &members in sizes {
            let on_out =
                |it| bar.suspend(|| eprintln!("{storm:?} among {members}: out after {it:.1?}"));
            rows.push((storm, members, storm.run(0, members, quiet, on_out)));
            bar.inc(1);
        }
    }
    bar.finish_and_clear();
    println!("{}", storm::table(&rows));
    Ok(rows.iter().all(|it| it.2.wrongly_failed == 0))
}

fn gossip_swarm(seeds: u64) -> Verdict {
    let (start, bar) = (Instant::now(), bar(seeds));
    let (mut failed, mut simulated, mut healed) = (0, 0.0, Vec::new());
    for seed in 0..seeds {
        let outcome = pool::swarm::run(seed);
        bar.inc(1);
        simulated += outcome.simulated.as_secs_f64();
        healed.push(outcome.healed);
        if let Some(it) = outcome.violation {
            failed += 1;
            eprintln!("seed {seed}: {} at {:?}: {}", it.id, it.at.since_start(), it.text);
        }
    }
    bar.finish_and_clear();
    let real = start.elapsed().as_secs_f64();
    println!(
        "{seeds} seeds, {failed} failed: {simulated:.0} simulated seconds in {real:.1} s, {:.0} \
         per second; healed within {:.0} s, half of them within {:.0} s",
        simulated / real,
        measure::worst(&healed),
        measure::median(&healed),
    );
    Ok(failed == 0)
}

fn shrink(plan: &Plan, runs: u32, out: Option<PathBuf>) -> Verdict {
    let bar = ProgressBar::new_spinner();
    let step = |it: &ReducedPlan| {
        bar.set_message(format!("{} faults, {} requests", it.items.len(), it.ops.len()));
        bar.tick();
    };
    let small = shrink::shrink(plan, runs, step);
    bar.finish_and_clear();
    let small = small.ok_or_else(|| format!("seed {} breaks no invariant", plan.seed))?;
    let rest = small.plan();
    println!("# {} faults of {}", rest.items.len(), plan.items.len());
    for item in &rest.items {
        println!("#   {} {:?}", item.at, item.what);
    }
    for (client, script) in rest.scripts.iter().enumerate() {
        for op in &script.ops {
            println!("#   client {client}: {:?}", op.action);
        }
    }
    print!("{small}");
    save(out.as_deref(), || small.to_string())?;
    Ok(true)
}

fn replay(file: &Path, output: Output) -> Verdict {
    let text =
        load(file).map_err(|it| format!("{it}\nAn input of a fuzz target needs --fuzzer."))?;
    let reduced = text.parse::<ReducedPlan>();
    let reduced = reduced.map_err(|it| format!("{}: invalid line: {}", file.display(), it.0))?;
    let title = format!("seed {}, reduced", reduced.seed);
    print_run(&world::run(&reduced.plan(), true), output, &title)
}

fn replay_input(target: FuzzTarget, file: &Path, output: Output) -> Verdict {
    let input = fs::read(file).map_err(|error| format!("{}: {error}", file.display()))?;
    if let FuzzTarget::Cluster = target {
        let outcome = fuzz::with_planted_bug(|| fuzz::cluster(&input, true))?;
        return print_run(&outcome, output, &file.display().to_string());
    }
    if output.html.is_some() {
        return Err("runs of the target `message` are not drawn".to_owned());
    }
    let accidents::Outcome { lines, violation, .. } = fuzz::messages(&input, true);
    for line in &lines[lines.len().saturating_sub(output.tail.unwrap_or(usize::MAX))..] {
        println!("{line}");
    }
    violation.map_or(Ok(true), |it| Err(format!("{} at {}: {}", it.id, it.at, it.text)))
}

fn bugs(only: Option<&str>, budget: Duration, all: bool, write: Option<PathBuf>) -> Verdict {
    if !bugs::PLANTABLE {
        return Err(
            "this program was built without `--features planted-bugs`, so it has no bugs to plant"
                .into(),
        );
    }
    let run_tests = || bugs::run_package_tests(|it| eprintln!("running the tests of {it}"));
    let tests = if all { run_tests().map_err(|it| it.to_string())? } else { Vec::new() };
    let simulations = bugs::score(&bugs::select(only), budget, &tests, |it| eprintln!("{it}"));
    let scores = bugs::merge(simulations, tests);
    let table = bugs::table(&scores);
    print!("{table}");
    if let Some(file) = &write {
        let text = bugs::insert(&load(file)?, &format!("{table}\n{}", bugs::unplanted()));
        let text = text
            .ok_or_else(|| format!("{}: the marks for the tables are missing", file.display()))?;
        save(Some(file), || text)?;
    }
    Ok(scores.values().all(|it| it.first().is_some_and(|it| it.found.is_some())))
}

fn meta(seeds: u64, print: bool) -> Verdict {
    let program = std::env::current_exe().expect("the path of this program is known");
    // The run of three datacenters takes minutes without optimisation, so the shortest search omits it.
    let wan = u64::from(1 < seeds);
    let worlds =
        [("--level", "a", seeds), ("--level", "b", seeds), ("--scenario", "worst-day", wan)];
    for (option, world, seeds) in worlds {
        for seed in 0..seeds {
            let run = || {
                let seed = seed.to_string();
                let arguments = ["run", "--hash", option, world, "--seed", &seed];
                Command::new(&program)
                    .args(arguments)
                    .output()
                    .expect("this program can be started")
                    .stdout
            };
            let (first, second) = (run(), run());
            if first.is_empty() || first != second {
                return Err(format!(
                    "two runs of seed {seed} differ: compare the output of two runs of `sim run \
                     {option} {world} --seed {seed}`"
                ));
            }
            if print {
                print!("{world} {seed} {}", String::from_utf8_lossy(&first));
            }
        }
    }
    println!(
        "{seeds} seeds of each level and {wan} of three datacenters gave equal runs in two processes"
    );
    Ok(true)
}

fn bar(seeds: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} {elapsed} {msg}");
    ProgressBar::new(seeds).with_style(style.expect("the template is valid"))
}

/// The number of failures after which a swarm stops. A few are enough to see whether they have the
/// same cause.
const FAILURES_MAX: usize = 20;
