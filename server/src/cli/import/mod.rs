//! `tribune import`: copies data from Consul, etcd or ZooKeeper.
//!
//! A *pass* reads one part of the data from the `source` and from the target, in the common form of `object`.
//! `plan` compares both with the `journal` of earlier writes, and `write` sends the differences. Resuming and
//! following are more passes.

mod canonical;
mod consul;
mod etcd;
pub(super) mod fuzz;
mod http;
mod journal;
mod object;
mod plan;
mod report;
mod snapshot;
mod source;
mod write;
mod zookeeper;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;
use std::{io, process, thread};

use clap::{Args, ValueEnum as _};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use tribune_base::duration;

use self::journal::Journal;
use self::object::Part;
use self::plan::{Permissions, Plan};
use self::report::Report;
use self::source::Source;
use super::client::Client;
use super::target::Target;
use super::terminal::{Failure, Terminal};
use crate::signal::StopSignals;

/// Copy data from Consul, a Consul snapshot, etcd or ZooKeeper
#[derive(Args, Debug)]
pub(crate) struct Import {
    /// Report what would change, and write nothing.
    #[arg(long)]
    dry_run: bool,
    /// Keep copying changes, including deletions. After Ctrl-C, copy once more and end.
    #[arg(long)]
    follow: bool,
    /// The pause between two comparisons of -follow.
    #[arg(long, default_value = "2s", value_name = "duration", value_parser = duration::parse)]
    interval: Duration,
    /// Copy only these parts, separated by commas.
    #[arg(long, value_delimiter = ',', value_name = "parts")]
    only: Vec<Part>,
    /// Also replace objects that were created or changed in the target.
    #[arg(long)]
    overwrite: bool,
    /// Delete the copies of objects that the source no longer has.
    #[arg(long)]
    prune: bool,
    /// The directory for the record of what was copied.
    #[arg(long, default_value = ".", value_name = "path")]
    state_dir: PathBuf,
    /// List each change, and each object that is not copied.
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    source: source::SourceFlags,
    #[command(flatten)]
    target: Target,
}

struct Importer<'a> {
    flags: &'a Import,
    source: Source<'a>,
    target: Client,
    parts: Vec<Part>,
    journal: Journal,
    report: Report,
    /// The source's version of each part before its last complete pass.
    versions: BTreeMap<Part, String>,
}

impl Import {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if self.follow && (self.dry_run || self.source.snapshot.is_some()) {
            return Err(Failure::new("-follow cannot be combined with -dry-run or -snapshot"));
        }
        let source = Source::open(&self.source)?;
        let target = Client::new(&self.target, terminal).map_err(|it| it.to_string())?;
        let (endpoint, datacenter) =
            (target.api.endpoint.host(), self.target.datacenter.as_deref());
        let route =
            format!("{}\n{endpoint}\n{}", self.source.identity(), datacenter.unwrap_or_default());
        let journal = Journal::open(&self.state_dir, &route, self.dry_run)?;
        let mut parts = Part::value_variants().to_vec();
        parts.retain(|it| source.has(*it) && (self.only.is_empty() || self.only.contains(it)));
        if source.may_hide().map_err(source_error)? {
            terminal.note("Warning: -source-token is no management token. Consul before 1.11 hides data from it silently.");
        }
        let (report, versions) = Default::default();
        let mut importer =
            Importer { flags: self, source, target, parts, journal, report, versions };
        importer.copy(terminal)?;
        if self.follow {
            importer.follow(terminal)?;
        }
        importer.report.print(self.verbose, terminal);
        importer.report.conclude(self.dry_run, terminal)
    }
}

impl Importer<'_> {
    fn follow(&mut self, terminal: &mut Terminal<'_>) -> Result<(), String> {
        let stop = stop_request().map_err(|it| format!("Error listening for signals: {it}"))?;
        self.report.print(self.flags.verbose, terminal);
        terminal.note("Following the source. To switch, stop its writers and press Ctrl-C.");
        while stop.recv_timeout(self.flags.interval) == Err(RecvTimeoutError::Timeout) {
            if let Err(error) = self.copy(terminal) {
                terminal.note(format!("{error}. Trying again."));
            }
        }
        terminal.note("Comparing for the last time. Press Ctrl-C again to abort.");
        self.versions.clear();
        self.copy(terminal)
    }

    /// Makes a pass over each part that may have changed.
    fn copy(&mut self, terminal: &mut Terminal<'_>) -> Result<(), String> {
        for part in self.parts.clone() {
            let version = self.source.version(part).map_err(source_error)?;
            if version.is_some() && version.as_ref() == self.versions.get(&part) {
                continue;
            }
            if self.pass(part, terminal)? {
                self.versions.extend(version.map(|it| (part, it)));
            }
        }
        Ok(())
    }

    /// Returns whether the target has accepted all changes.
    fn pass(&mut self, part: Part, terminal: &mut Terminal<'_>) -> Result<bool, String> {
        let Import { dry_run, follow, overwrite, prune, verbose, .. } = *self.flags;
        let style = ProgressStyle::with_template("{msg:24} {wide_bar} {human_pos}/{human_len}");
        let bar = ProgressBar::no_length().with_style(style.expect("the template is valid"));
        let bar = bar.with_finish(ProgressFinish::AndClear);
        bar.set_message(format!("Comparing {part}"));
        let source = self.source.read(part).map_err(source_error)?;
        let target = consul::read(&self.target, part, &self.flags.source.target_prefix())
            .map_err(|it| format!("Error reading the target: {it}"))?;
        if part == Part::Acl && target.is_empty() && !source.is_empty() {
            return Err(
                "The source has access control, but the target does not. Enable it there, \
                        or choose other parts with -only"
                    .to_owned(),
            );
        }
        let is_partial = self.source.has_hidden();
        self.report.partial.insert(part, is_partial);
        // An object that is hidden looks like one that was deleted.
        let permissions = Permissions { overwrite, prune: (prune || follow) && !is_partial };
        let mut plan = Plan::new(&source, &target, &self.journal, permissions);
        let planned = plan.changes.len();
        if !dry_run {
            bar.set_message(format!("Copying {part}"));
            bar.set_length(planned as u64);
            self.journal.forget(|id| {
                id.kind.part() == part && !source.contains_key(id) && !target.contains_key(id)
            })?;
            write::apply(&self.target, &mut plan, &mut self.journal, &bar)?;
        }
        drop(bar);
        if verbose {
            plan.changes.iter().for_each(|it| terminal.item(it.to_string()));
        }
        if let Some(news) = self.report.add(part, &source, &plan).filter(|_| !dry_run) {
            terminal.note(news);
        }
        Ok(plan.changes.len() == planned)
    }
}

fn source_error(error: String) -> String {
    format!("Error reading the source: {error}")
}

/// Reports the first signal to stop. The second one ends the process, also in the middle of a pass.
fn stop_request() -> io::Result<Receiver<()>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut signals = runtime.block_on(async { StopSignals::new() })?;
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        runtime.block_on(signals.next());
        _ = sender.send(());
        runtime.block_on(signals.next());
        process::exit(1);
    });
    Ok(receiver)
}
