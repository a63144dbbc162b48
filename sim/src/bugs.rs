//! Measures how well the simulator finds bugs: plants each bug of the catalogue alone, and runs
//! seeds until an invariant breaks.
//!
//! The simulated world stores logs as lists, so it cannot show bugs in the log's format and files.
//! The tests of other packages look for those, and print a line for each bug that they find.
//! [`run_package_tests`] runs these tests and parses the lines.
//!
//! # Adding a bug
//!
//! Add it to the catalogue in `core/base/src/bug.rs`, and use `bug!` in the code. A test in `tests/swarm.rs` then
//! searches for it, and fails unless a seed breaks an invariant. It searches in level A, in the first mode that
//! can show the bug. With `E`, it searches in the runs of containers, with `F` in those of a federation, and a bug
//! between datacenters in the `scenarios` that this file lists for it. `UPDATE_GOLDEN=1 .ci/run seeds planted` records the seed.
//!
//! If no simulation can show the bug, write a test with `planted` in its name and the bug, such as `Bug::L21`, in
//! its body. [`own_tests()`] finds that test, and the search leaves the bug to it.

mod own_tests;

use std::collections::BTreeMap;
use std::fmt;
use std::fmt::Write as _;
use std::io;
use std::process::Command;

#[cfg(feature = "planted-bugs")]
use tribune_base::bug::violation_with;
use tribune_base::bug::{Bug, BugStatus};
use tribune_base::time::Duration;

use crate::depth;
use crate::plan::{Mode, Plan};
use crate::swarm::{each_seed, processors, thread_time};
use crate::turmoil::tap::Tap;
use crate::turmoil::wan::{Size, WanScenario};
use crate::workload::Action;
use crate::world;

pub use self::own_tests::own_tests;
pub use tribune_base::bug::PLANTABLE;

/// The result of the search for one planted bug.
#[derive(Clone, Debug)]
pub struct Score {
    /// The planted bug.
    pub bug: Bug,
    /// The invariant or the test that noticed the bug, if any.
    pub found: Option<Found>,
    /// The CPU time of the search. `None`, if it was not measured, as for single tests.
    pub cpu: Option<Duration>,
}

/// The invariant or the test that noticed a bug.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Found {
    /// The simulated world, or the package whose test noticed it.
    pub place: &'static str,
    /// The id of the invariant, or the name of the test.
    pub by: String,
    /// The first seed that shows the bug, if the test has seeds.
    pub seed: Option<u64>,
}

/// Returns the planted bugs that simulations can notice. `only` selects some of them by id,
/// separated by commas.
pub fn select(only: Option<&str>) -> Vec<Bug> {
    let is_selected = |bug: &Bug| only.is_none_or(|it| it.split(',').any(|it| it == bug.id()));
    let is_planted = |bug: &Bug| bug.status() == BugStatus::Planted;
    // Simulated logs are lists, so bugs of the log format (`W`) have no effect. Bugs of gossip
    // (`G`) break no invariant of these clusters. Some bugs of datacenters (`D`) are visible only
    // to the tests of `tribune-core`. Only level B has a memory budget (`O`).
    let is_visible = |bug: &Bug| match bug.id().as_bytes()[0] {
        b'W' | b'G' | b'O' => false,
        b'D' => !scenarios(*bug).is_empty(),
        // Simulated connections have no TLS sessions, and all simulated datacenters trust each other.
        _ => ![Bug::A15, Bug::F06].contains(bug),
    };
    Bug::ALL
        .iter()
        .copied()
        .filter(|it| is_planted(it) && is_visible(it) && is_selected(it))
        .collect()
}

/// Searches for each of these bugs, for at most `budget` of CPU time each. Calls `progress` with
/// each result. Bugs that are among the results of `tests` get a twentieth of the budget.
pub fn score(
    bugs: &[Bug],
    budget: Duration,
    tests: &[Score],
    progress: impl Fn(&Score),
) -> Vec<Score> {
    let budget = move |bug| if tests.iter().any(|it| it.bug == bug) { budget / 20 } else { budget };
    let search = |n: u64| search(bugs[n as usize], budget(bugs[n as usize]));
    let mut scores = Vec::new();
    each_seed((0, bugs.len() as u64), processors(), search, |_, score| {
        progress(&score);
        scores.push(score);
        false
    });
    scores.sort_by_key(|it| it.bug);
    scores
}

/// Runs one seed after another with `bug` planted, until an invariant breaks or the budget is
/// spent.
pub fn search(bug: Bug, budget: Duration) -> Score {
    let start = thread_time();
    let spent = || thread_time().saturating_sub(start);
    let found = (0..).take_while(|_| spent() < budget).find_map(|seed| try_seed(bug, seed));
    Score { bug, found, cpu: Some(spent()) }
}

/// Runs one seed with `bug` planted, in the simulation that suits the bug.
///
/// # Panics
///
/// If the seed also fails without the bug.
pub fn try_seed(bug: Bug, seed: u64) -> Option<Found> {
    if let scenarios @ [_, ..] = scenarios(bug) {
        return scenarios.iter().find_map(|scenario| search_scenario(bug, scenario, seed));
    }
    if bug.id().starts_with('F') {
        if !crate::federation::may_show(bug, seed) {
            return None;
        }
        let violation =
            violation_with(bug, seed, |it| crate::federation::run(it, false).violation)?;
        return Some(Found { place: "sim federation", by: violation.id, seed: Some(seed) });
    }
    if bug.id().starts_with('E') {
        let (id, _) = violation_with(bug, seed, |it| crate::containers::run(it).violation)?;
        return Some(Found { place: "containers", by: id.to_owned(), seed: Some(seed) });
    }
    let (mode, place) = match bug.id() {
        "S08" | "S09" | "S10" | "S11" | "S12" | "S13" | "I03" | "I07" => {
            (Mode::Secure, "--mode secure")
        }
        id if id.starts_with('A') || ["D08", "M16", "V04", "V05"].contains(&id) => {
            (Mode::Tokens, "--mode tokens")
        }
        _ => (Mode::Open, LEVEL_A),
    };
    let plan = Plan::in_mode(mode, seed, None, None);
    if !may_show(bug, &plan) {
        return None;
    }
    let violation = violation_with(bug, seed, |_| world::run(&plan, false).violation)?;
    Some(Found { place, by: violation.id, seed: Some(seed) })
}

/// Whether a plan has what a bug needs. The search skips the others.
fn may_show(bug: Bug, plan: &Plan) -> bool {
    let mut actions = plan.scripts.iter().flat_map(|it| &it.ops).map(|it| it.action);
    match bug.id().as_bytes()[0] {
        b'L' | b'T' | b'H' => actions.any(|it| matches!(it, Action::Coordination(_))),
        b'C' | b'V' => plan.agents != 0,
        _ => bug != Bug::R39 || plan.knobs.rate_max == 1_300,
    }
}

/// Runs a scenario of several datacenters with `bug` planted. Returns the first violation.
fn search_scenario(bug: Bug, scenario: &str, seed: u64) -> Option<Found> {
    let violation = violation_with(bug, seed, |seed| {
        let (size, tap) = (Size { servers: 3, agents: 1 }, Tap::default());
        let run = WanScenario::find(scenario)?.run(seed, size, &tap, &mut |_| {});
        run.verdicts.violations().into_iter().next()
    })?;
    Some(Found {
        place: DATACENTERS,
        by: format!("{scenario}: {}", violation.id),
        seed: Some(seed),
    })
}

/// Returns the scenarios of several datacenters that can show a bug.
fn scenarios(bug: Bug) -> &'static [&'static str] {
    match bug.id() {
        "D01" => &["wan-calm"],
        "D03" => &["wan-cut", "dark"],
        "D04" => &["flapping", "wan-asymmetric", "worst-day"],
        _ => &[],
    }
}

#[cfg(not(feature = "planted-bugs"))]
fn violation_with<T>(_: Bug, seed: u64, run: impl Fn(u64) -> Option<T>) -> Option<T> {
    run(seed)
}

/// Runs the tests of other packages that look for planted bugs, and returns what they found. Calls
/// `progress` with the name of each package. The remaining [`own_tests()`] are listed, but only `.ci/run` runs them.
///
/// # Errors
///
/// Fails if cargo or one of the packages cannot be found from the current directory, or if a test
/// fails.
pub fn run_package_tests(progress: impl Fn(&str)) -> io::Result<Vec<Score>> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut scores = Vec::new();
    // These are the two builds of `.ci/run`. Any other choice of packages would compile them again.
    for build in ["--lib", "--profile sim --test random"] {
        // Cargo names each test program on the standard error, before the output of that program.
        let test = format!(
            "SIM_SEEDS={} \"$0\" test --workspace {build} planted_bugs_are_caught -- \
             --nocapture --test-threads=1 2>&1",
            depth::FULL
        );
        let output = Command::new("sh").args(["-c", &test]).arg(&cargo).output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            return Err(io::Error::other(format!("the tests of `{build}` fail: {text}")));
        }
        for (program, place) in PACKAGES {
            let Some(lines) = text.split(" Running ").find(|it| it.contains(program)) else {
                continue;
            };
            progress(place);
            scores.extend(lines.lines().filter_map(|it| parse(place, it)));
        }
    }
    for (bug, file) in own_tests()? {
        if scores.iter().all(|it| it.bug != bug) {
            let found = Found { place: file.leak(), by: "its own test".to_owned(), seed: None };
            scores.push(Score { bug, found: Some(found), cpu: None });
        }
    }
    Ok(scores)
}

/// Parses the line that a test prints for a bug: `planted W01 | crash states 17 | 0.25`.
fn parse(place: &'static str, line: &str) -> Option<Score> {
    // The test harness may have printed the name of the test on the same line.
    let (_, line) = line.split_once("planted ")?;
    let mut parts = line.split(" | ");
    let (id, finding, seconds) = (parts.next()?, parts.next()?.trim(), parts.next());
    let bug = Bug::ALL.iter().copied().find(|it| it.id() == id)?;
    let (by, seed) = match finding.rsplit_once(' ') {
        Some((by, seed)) if seed.parse::<u64>().is_ok() => (by, seed.parse().ok()),
        _ => (finding, None),
    };
    let cpu = seconds.and_then(|it| Duration::try_from_secs_f64(it.trim().parse().ok()?).ok());
    Some(Score { bug, found: Some(Found { place, by: by.to_owned(), seed }), cpu })
}

/// Groups the results by bug. Those that noticed it come first, and among them the result of the
/// simulated world, because its invariants were not written for a particular bug.
pub fn merge(simulations: Vec<Score>, tests: Vec<Score>) -> BTreeMap<Bug, Vec<Score>> {
    let mut all: BTreeMap<Bug, Vec<Score>> = BTreeMap::new();
    for score in simulations.into_iter().chain(tests) {
        all.entry(score.bug).or_default().push(score);
    }
    for scores in all.values_mut() {
        scores.sort_by_key(|it| it.found.is_none());
    }
    all
}

/// Formats the results as a Markdown table, with a summary below it.
pub fn table(scores: &BTreeMap<Bug, Vec<Score>>) -> String {
    let mut text =
        "| Bug | What is wrong | Noticed by | Seed | CPU-seconds | Also by |\n".to_owned();
    text.push_str("| --- | --- | --- | ---: | ---: | --- |\n");
    for (bug, scores) in scores {
        let mut all = scores.iter();
        let Some(Score { found, cpu, .. }) = all.next() else { continue };
        let (by, seed) = match found {
            Some(Found { place, by, seed }) => {
                let seed = seed.map_or_else(String::new, |it| it.to_string());
                (if *place == LEVEL_A { by.clone() } else { format!("{by} (`{place}`)") }, seed)
            }
            None => ("**not noticed**".to_owned(), String::new()),
        };
        let also: Vec<_> = all.filter_map(|it| Some(it.found.as_ref()?.place)).collect();
        let also = also.first().map_or_else(String::new, |it| format!("`{it}`"));
        let (id, title) = (bug.id(), bug.title());
        let cpu = cpu.map_or_else(String::new, |it| format!("{:.2}", it.as_secs_f64()));
        let _ = writeln!(text, "| {id} | {title} | {by} | {seed} | {cpu} | {also} |");
    }
    let first: Vec<_> = scores.values().filter_map(|it| it.first()).collect();
    let found = first.iter().filter(|it| it.found.is_some());
    let mut times: Vec<_> = found.map(|it| it.cpu.unwrap_or_default().as_secs_f64()).collect();
    times.sort_by(f64::total_cmp);
    let (count, all) = (times.len(), first.len());
    let median = times.get(count / 2).copied().unwrap_or_default();
    let worst = times.last().copied().unwrap_or_default();
    let _ = writeln!(text, "\n{count} of {all}; median {median:.2} s, worst {worst:.2} s.");
    text
}

/// Formats the bugs that are not planted, and the reasons, as a Markdown table.
pub fn unplanted() -> String {
    let mut text = "| Bug | What would be wrong | Why not |\n| --- | --- | --- |\n".to_owned();
    for bug in Bug::ALL {
        let why = match bug.status() {
            BugStatus::Planted => continue,
            BugStatus::Equivalent(why) => why.to_owned(),
            BugStatus::NotYet(what) => format!("not yet: {what}"),
        };
        let _ = writeln!(text, "| {} | {} | {why} |", bug.id(), bug.title());
    }
    text
}

/// Returns `document` with `text` between its marks for generated tables. `None`, if a mark is
/// missing.
pub fn insert(document: &str, text: &str) -> Option<String> {
    let (before, rest) = document.split_once(BEGIN)?;
    let (_, after) = rest.split_once(END)?;
    Some(format!("{before}{BEGIN}\n\n{text}\n{END}{after}"))
}

impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (id, cpu) = (self.bug.id(), self.cpu.unwrap_or_default().as_secs_f64());
        match &self.found {
            Some(Found { by, seed: Some(seed), .. }) => {
                write!(f, "{id:7} {by} at seed {seed}, {cpu:.2} s")
            }
            Some(Found { by, .. }) => write!(f, "{id:7} {by}, {cpu:.2} s"),
            None => write!(f, "{id:7} not noticed, {cpu:.2} s"),
        }
    }
}

/// The place of bugs that level A notices in open clusters.
const LEVEL_A: &str = "world";

/// The place of bugs that scenarios of several datacenters notice.
const DATACENTERS: &str = "datacenters";

/// The test programs that look for planted bugs, and their packages.
const PACKAGES: [(&str, &str); 4] = [
    ("/tribune_wal-", "tribune-wal"),
    ("/tribune_io-", "tribune-io"),
    ("/random-", "tribune-raft"),
    ("/tribune_state-", "tribune-state"),
];

/// The marks around the generated tables in a document.
const BEGIN: &str = "<!-- sim bugs -->";
const END: &str = "<!-- end of sim bugs -->";

#[test]
fn the_line_that_a_test_prints_for_a_bug_is_parsed() {
    let millis = |it: Duration| it.as_millis();
    let parsed = |it| parse("tribune-wal", it).map(|it| (it.bug, it.found, it.cpu.map(millis)));
    let found = |by: &str, seed| Some(Found { place: "tribune-wal", by: by.to_owned(), seed });
    let line = "test tests::planted_bugs_are_caught ... planted W01 | crash states 17 | 0.25";
    assert_eq!(parsed(line), Some((Bug::W01, found("crash states", Some(17)), Some(250))));
    let line = "planted W07 | rot in the middle";
    assert_eq!(parsed(line), Some((Bug::W07, found("rot in the middle", None), None)));
    assert_eq!(parsed("planted X99 | what | 1"), None);
    assert_eq!(parsed("running 3 tests"), None);
}

#[test]
fn a_new_table_replaces_the_old_one_in_a_document() {
    let document = format!("above\n{BEGIN}\nold\n{END}\nbelow\n");
    let new = insert(&document, "new").expect("the document has both marks");
    assert_eq!(new, format!("above\n{BEGIN}\n\nnew\n{END}\nbelow\n"));
    assert_eq!(insert(&new, "new"), Some(new));
    assert_eq!(insert("nothing", "new"), None);
}
