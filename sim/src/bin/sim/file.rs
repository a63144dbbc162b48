//! `sim run FILE`: runs a scenario file, and prints its report.

use std::ffi::OsString;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::rc::Rc;

use clap::ValueEnum;
use tribune_client::text::{self, one_line};
use tribune_sim::chart;
use tribune_sim::scenario::{self, Mistake, Report, Scenario, Timeline, WorstCase};
use tribune_sim::swarm::processors;
use tribune_sim::turmoil::tap::Tap;
use tribune_sim::turmoil::wan::{Progress, Run};

use crate::{bar, save};

#[derive(clap::Args)]
#[group(id = "file_options")]
pub(crate) struct Arguments {
    /// A scenario file. The exit code is 1 if an expectation or an invariant fails, and 2 for a mistake in the file.
    #[arg(conflicts_with_all = ["hash", "servers", "agents", "mode", "tail", "level", "scenario"])]
    pub(crate) file: Option<PathBuf>,
    /// Run this number of seeds of the file, and report the worst case.
    #[arg(long, requires = "file", conflicts_with = "scenario", value_parser = clap::value_parser!(u64).range(1..=10_000))]
    seeds: Option<u64>,
    /// The format of the report.
    #[arg(long, requires = "file", conflicts_with = "scenario", value_enum)]
    format: Option<Format>,
    /// Print the events of the file's run before its report.
    #[arg(long, requires = "file", conflicts_with_all = ["seeds", "format"])]
    trace: bool,
}

#[derive(Clone, Copy, Eq, PartialEq, ValueEnum)]
enum Format {
    Text,
    Json,
}

/// The commands of `tribune` have `-format`, so this program accepts it too.
pub(crate) fn with_two_dashes(argument: OsString) -> OsString {
    match argument.to_str() {
        Some(flag) if flag == "-format" || flag.starts_with("-format=") => {
            format!("-{flag}").into()
        }
        _ => argument,
    }
}

impl Arguments {
    /// `all`: the trace has each request too.
    pub(crate) fn run(&self, path: &Path, seed: u64, all: bool, html: Option<&Path>) -> ExitCode {
        let title = one_line(&path.display().to_string());
        match self.report(path, &title, seed, all, html) {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => ExitCode::FAILURE,
            Err(Mistake { line, cause }) => {
                let line = line.map(|it| format!(":{it}")).unwrap_or_default();
                eprintln!("{title}{line}: {}", one_line(&cause));
                ExitCode::from(2)
            }
        }
    }

    fn report(
        &self,
        path: &Path,
        title: &str,
        seed: u64,
        all: bool,
        html: Option<&Path>,
    ) -> Result<bool, Mistake> {
        let without_line = |cause| Mistake { line: None, cause };
        let scenario = Rc::new(Scenario::parse(
            &text::read(path).map_err(|it| without_line(it.to_string()))?,
        )?);
        let mut worst_case = None;
        if let Some(seeds) = self.seeds {
            let (bar, seeds) = (bar(seeds), seeds.min(u64::MAX - seed));
            worst_case =
                Some(WorstCase::search(&scenario, seed, seeds, processors(), || bar.inc(1))?);
        }
        let seed = worst_case.as_ref().map_or(seed, |it| it.worst(&scenario).timeline.seed);
        let (report, run) = run_seed(&scenario, seed, html.is_some())?;
        let (mut text, mut json, has_passed) = match &worst_case {
            Some(it) => (it.text(&scenario, title), it.json(&scenario), it.has_passed(&scenario)),
            None => (
                report.text(&scenario, title),
                report.json(&scenario),
                report.has_passed(&scenario),
            ),
        };
        let bar = bar(report.timeline.fault_count() as u64);
        if let Some((needed, description)) = scenario::shrink(&scenario, &report, || bar.inc(1)) {
            text += &description;
            json["NeededFaults"] = needed.json(&scenario);
        }
        bar.finish_and_clear();
        if self.format == Some(Format::Json) {
            text = format!("{json:#}\n");
        } else if self.trace || all {
            let events = run.journal.events(0).into_iter().filter(|it| all || it.is_notable());
            text = events.map(|it| format!("{it}\n")).collect::<String>() + "\n" + &text;
        }
        // A reader may have closed the pipe.
        _ = std::io::stdout().write_all(text.as_bytes());
        let title = format!("{title}, seed {seed}");
        let page = || chart::draw_run(&report.html(&scenario, &title), &run, &title);
        save(html, page).map_err(without_line)?;
        Ok(has_passed)
    }
}

fn run_seed(scenario: &Rc<Scenario>, seed: u64, is_drawn: bool) -> Result<(Report, Run), Mistake> {
    let (tap, bar) = (if is_drawn { Tap::open() } else { Tap::default() }, bar(1));
    let mut progress = |it: Progress<'_>| {
        bar.set_length(it.expected.as_secs().max(it.elapsed.as_secs()));
        bar.set_position(it.elapsed.as_secs());
    };
    let result =
        scenario::run(Rc::clone(scenario), Timeline::draw(scenario, seed), &tap, &mut progress);
    bar.finish_and_clear();
    result.map(|(report, run)| (report, run.of_timeline()))
}
