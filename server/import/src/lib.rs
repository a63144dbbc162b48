//! `tribune import`: copies data from Consul, etcd or ZooKeeper.
//!
//! This crate is a part of the `tribune` binary, and not meant for other programs.
//!
//! A *pass* reads one part of the data from the `source` and from the target, in the common form of `object`.
//! `plan` compares both with the `journal` of earlier writes, and `write` sends the differences. Resuming and
//! following are more passes. The `bridge` mirrors services, and works without passes.
//!
//! This crate is a part of the binary `tribune`.

#![forbid(unsafe_code)]

mod batch;
mod bridge;
mod canonical;
mod consul;
mod etcd;
mod follow;
pub mod fuzz;
mod http;
mod journal;
mod object;
mod plan;
mod rebuilt;
mod report;
mod scope;
mod snapshot;
mod source;
mod write;
mod zookeeper;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum as _};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use tribune_base::duration;
use tribune_client::blocking::block_on;
use tribune_client::command::client::Client;
use tribune_client::command::target::Target;
use tribune_client::command::terminal::{Failure, Terminal};

use self::follow::Event;
use self::journal::Journal;
use self::object::{Id, Objects, Part, lacks};
use self::plan::{Permissions, Plan};
use self::report::Report;
use self::scope::Scope;
use self::source::Source;

/// Copy data from Consul, a Consul snapshot, etcd or ZooKeeper
#[derive(Args, Debug)]
pub struct Import {
    /// Report what would change, and write nothing.
    #[arg(long)]
    dry_run: bool,
    /// Keep copying changes, including deletions. After Ctrl-C, copy once more and end.
    #[arg(long)]
    follow: bool,
    /// The pause between two comparisons of -follow.
    #[arg(long, requires = "follow", default_value = "2s", value_name = "duration", value_parser = duration::parse)]
    interval: Duration,
    /// Copy only these parts, separated by commas.
    #[arg(long, value_delimiter = ',', value_name = "parts")]
    only: Vec<Part>,
    /// Also replace objects that were created or changed in the target. With -remove-copies: also remove
    /// another cluster's copies from Consul.
    #[arg(long)]
    overwrite: bool,
    /// Delete the copies of objects that the source no longer has.
    #[arg(long)]
    prune: bool,
    /// Remove the copies of -services from Tribune, and with -write-to-consul from Consul, and end.
    #[arg(long)]
    remove_copies: bool,
    /// With -follow and -consul: also mirror Consul's nodes, services and health. -only=services does nothing else.
    #[arg(long)]
    services: bool,
    /// The directory for the record of what was copied.
    #[arg(long, default_value = ".", value_name = "path")]
    state_dir: PathBuf,
    /// Show the side of each node, the lag of -services and the locks on Consul, and end.
    #[arg(long)]
    status: bool,
    /// List each change, and each object that is not copied.
    #[arg(long)]
    verbose: bool,
    /// With -services: also mirror Tribune's nodes, services and health into Consul.
    #[arg(long)]
    write_to_consul: bool,
    #[command(flatten)]
    source: source::SourceFlags,
    #[command(flatten)]
    target: Target,
}

struct Importer<'a> {
    flags: &'a Import,
    source: Source<'a>,
    target: Client,
    targets_consul: bool,
    parts: Vec<Part>,
    journal: Journal,
    report: Report,
    /// The source's version of each part before its last complete pass.
    versions: BTreeMap<Part, String>,
}

impl Import {
    /// Runs the command.
    pub fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if self.follow && (self.dry_run || self.source.snapshot.is_some()) {
            return Err(Failure::new("-follow cannot be combined with -dry-run or -snapshot"));
        }
        let target = Client::new(&self.target, terminal).map_err(|it| it.to_string())?;
        let is_consul = block_on(&target.runtime, bridge::is_consul(&target.api));
        if is_consul {
            if self.mirrors() && self.follow
                || self.status
                || self.remove_copies && !self.write_to_consul
            {
                return Err(format!("{}, but of Consul", bridge::NOT_TRIBUNE).into());
            }
            terminal.note(format!("Warning: {}, but of Consul.", bridge::NOT_TRIBUNE));
        }
        if self.status || self.remove_copies {
            return self.show_or_finish(&target, is_consul, terminal);
        }
        let source = Source::open(&self.source)?;
        let (sender, events) = mpsc::channel();
        let _bridge = self.start_bridge(&source, &target, &sender)?;
        if self.only == [Part::Services] {
            follow::report_stop(sender).map_err(signal_error)?;
            while let Ok(Event::Note(text)) = events.recv() {
                terminal.note(text);
            }
            terminal.note("The bridge has stopped. Its copies stay, until -remove-copies.");
            return Ok(());
        }
        let journal = self.journal(&target, self.dry_run)?;
        let mut parts = Part::value_variants().to_vec();
        parts.retain(|it| *it != Part::Services);
        parts.retain(|it| source.has(*it) && (self.only.is_empty() || self.only.contains(it)));
        if source.may_hide().map_err(source_error)? {
            terminal.note("Warning: -source-token is no management token. Consul before 1.11 hides data from it silently.");
        }
        let (report, versions) = Default::default();
        let mut importer = Importer {
            flags: self,
            source,
            target,
            targets_consul: is_consul,
            parts,
            journal,
            report,
            versions,
        };
        importer.copy(&mut importer.parts.iter().copied().collect(), terminal)?;
        if self.follow {
            importer.follow(&sender, &events, terminal)?;
        }
        importer.report.print(self.verbose, terminal);
        importer.report.conclude(self.dry_run, terminal)
    }

    fn mirrors(&self) -> bool {
        self.services || self.only.contains(&Part::Services)
    }

    fn journal(&self, target: &Client, is_read_only: bool) -> Result<Journal, String> {
        let (endpoint, datacenter) =
            (target.api.endpoint.host(), self.target.datacenter.as_deref());
        let route =
            format!("{}\n{endpoint}\n{}", self.source.identity(), datacenter.unwrap_or_default());
        Journal::open(&self.state_dir, &route, is_read_only)
    }

    fn start_bridge(
        &self,
        source: &Source<'_>,
        target: &Client,
        events: &Sender<Event>,
    ) -> Result<Option<bridge::Running>, String> {
        let is_wanted = self.mirrors();
        match source.consul().filter(|_| self.follow) {
            _ if !is_wanted && self.write_to_consul => {
                Err("-write-to-consul needs -services".into())
            }
            _ if !is_wanted => Ok(None),
            None => Err("Mirroring services needs -follow and -consul".into()),
            Some(Client { api, .. }) => {
                // The bridge may run as a user who cannot read the journal.
                let journal = self.journal(target, true).unwrap_or_default();
                let imported = bridge::Shared::of(journal.copies());
                bridge::Running::start(
                    api,
                    &target.api,
                    self.write_to_consul,
                    imported,
                    events.clone(),
                )
                .map(Some)
                .map_err(|it| format!("Error starting the bridge: {it}"))
            }
        }
    }

    fn show_or_finish(
        &self,
        target: &Client,
        targets_consul: bool,
        terminal: &mut Terminal<'_>,
    ) -> Result<(), Failure> {
        if self.follow || self.dry_run || self.status && self.remove_copies {
            return Err(Failure::new(
                "-status and -remove-copies cannot be combined with each other, -follow or -dry-run",
            ));
        }
        let (source, Client { api, runtime, .. }) = (self.source.consul()?, target);
        match source.as_ref().map(|it| &it.api) {
            None if self.status || self.write_to_consul => {
                Err(Failure::new("Must specify -consul"))
            }
            Some(consul) if self.status => {
                block_on(runtime, bridge::status::print(consul, api, self.verbose, terminal))
            }
            consul => {
                if consul.is_some() && !self.write_to_consul {
                    terminal.note("The copies in Consul stay without -write-to-consul.");
                }
                // Even with swapped addresses, a running bridge and the copies of other clusters are noticed.
                let (consul, api) = match consul.filter(|_| self.write_to_consul) {
                    Some(other) if targets_consul => (Some(api), other),
                    consul => (consul, api),
                };
                block_on(
                    runtime,
                    bridge::finish::remove_copies(consul, api, self.overwrite, terminal),
                )
            }
        }
    }
}

impl Importer<'_> {
    fn follow(
        &mut self,
        sender: &Sender<Event>,
        events: &Receiver<Event>,
        terminal: &mut Terminal<'_>,
    ) -> Result<(), String> {
        follow::report_stop(sender.clone()).map_err(signal_error)?;
        let (prefix, pause) = (&self.flags.source.source_prefix, self.flags.interval);
        let followed = self.source.consul().map_or(Ok(Vec::new()), |it| {
            follow::report_changes(&it.api, &self.parts, prefix, pause, sender)
        });
        let followed = followed.map_err(|it| format!("Error following the source: {it}"))?;
        self.report.print(self.flags.verbose, terminal);
        terminal.note("Following the source. To switch, stop its writers and press Ctrl-C.");
        let (mut last, mut rounds) = (Instant::now(), 0_u64);
        'following: loop {
            let first = events.recv_timeout(pause.saturating_sub(last.elapsed())).ok();
            let mut due = BTreeSet::new();
            for event in first.into_iter().chain(events.try_iter()) {
                match event {
                    Event::Changed(part) => _ = due.insert(part),
                    Event::Note(text) => terminal.note(text),
                    Event::Stop => break 'following,
                }
            }
            let is_time = pause <= last.elapsed();
            let is_polled = |it: &&Part| !followed.contains(it) || !self.versions.contains_key(it);
            due.extend(self.parts.iter().filter(|it| is_time && is_polled(it)));
            if let Err(error) = self.copy(&mut due, terminal) {
                due.iter().for_each(|it| _ = self.versions.remove(it));
                terminal.note(format!("{error}. Trying again."));
            }
            if is_time {
                (last, rounds) = (Instant::now(), rounds + 1);
                // Objects that were hidden can appear without a new index.
                let partial = &self.report.partial;
                self.versions.retain(|it, _| rounds % 10 != 0 || partial.get(it) != Some(&true));
            }
        }
        terminal.note("Comparing for the last time. Press Ctrl-C again to abort.");
        self.versions.clear();
        self.copy(&mut self.parts.iter().copied().collect(), terminal)
    }

    /// Makes a pass over each of these parts that may have changed. After an error, the unfinished ones are left.
    fn copy(
        &mut self,
        due: &mut BTreeSet<Part>,
        terminal: &mut Terminal<'_>,
    ) -> Result<(), String> {
        while let Some(&part) = due.first() {
            let (old, new) = (self.versions.remove(&part), self.source.version(part));
            let new = new.map_err(source_error)?;
            let versions = old.as_deref().zip(new.as_deref());
            if versions.is_some_and(|it| it.0 == it.1)
                || self.pass(part, versions.is_some(), terminal)?
            {
                self.versions.extend(new.map(|it| (part, it)));
            }
            due.remove(&part);
        }
        Ok(())
    }

    /// Reads a part from the source and from the target. If the last pass `was_complete`, only the keys that may
    /// have changed are read, and their scopes are returned too.
    fn read(
        &mut self,
        part: Part,
        was_complete: bool,
    ) -> Result<([Objects; 2], Option<Vec<Scope>>), String> {
        let target_error = |it| format!("Error reading the target: {it}");
        // Keys that were hidden can appear without a new index.
        let is_narrow = part == Part::Kv && self.report.partial.get(&part) == Some(&false);
        if was_complete
            && is_narrow
            && let Some((source, scopes)) = self.source.read_changes().map_err(source_error)?
        {
            let target = consul::read_keys(&self.target, &scopes).map_err(target_error)?;
            return Ok(([source, target], Some(scopes)));
        }
        let source = self.source.read(part).map_err(source_error)?;
        let target = consul::read(&self.target, part, &self.flags.source.target_prefix());
        Ok(([source, target.map_err(target_error)?], None))
    }

    /// Returns whether the target has accepted all changes, and the next pass can build on this one.
    fn pass(
        &mut self,
        part: Part,
        was_complete: bool,
        terminal: &mut Terminal<'_>,
    ) -> Result<bool, String> {
        let Import { dry_run, follow, overwrite, prune, verbose, .. } = *self.flags;
        let bar = progress_bar(format!("Comparing {part}"));
        let ([source, target], scopes) = self.read(part, was_complete)?;
        let covers = |id: &Id| {
            let is_in = |all: &Vec<Scope>| all.iter().any(|it| it.contains(&id.name));
            id.kind.part() == part && scopes.as_ref().is_none_or(is_in)
        };
        if part == Part::Acl && target.is_empty() && !source.is_empty() {
            return Err(TARGET_IS_OPEN.to_owned());
        }
        let is_partial = self.source.has_hidden();
        if self.report.partial.insert(part, is_partial) != Some(true) && is_partial && follow {
            bar.suspend(|| terminal.note(format!("Warning: the source hides some of {part} from -source-token. Deletions wait until that ends.")));
        }
        // An object that is hidden looks like one that was deleted.
        let prune = (prune || follow) && !is_partial;
        let permissions = Permissions { overwrite, prune, follow, has_others: scopes.is_some() };
        let mut plan = Plan::new(&source, &target, &self.journal, permissions);
        let is_emptied = part == Part::Kv && source.is_empty();
        let is_idle = plan.changes.is_empty() && plan.settled.is_empty() && !is_emptied;
        let warning = self.notice_rebuild(&source, is_idle)?;
        if let Some(warning) = &warning {
            bar.suspend(|| terminal.note(warning));
            plan = Plan::new(&source, &target, &self.journal, permissions);
        }
        let planned = plan.changes.len();
        if !dry_run {
            bar.set_message(format!("Copying {part}"));
            bar.set_length(planned as u64);
            let is_listed = part == Part::Catalog && !self.targets_consul;
            let before = is_listed.then(|| bridge::Shared::of(self.journal.copies()));
            self.journal.forget(|id| {
                !is_partial && covers(id) && lacks(&source, id) && lacks(&target, id)
            })?;
            let result = write::apply(&self.target, &mut plan, &mut self.journal, &bar);
            if let Some(before) = before {
                let edit = |it: &mut bridge::Shared| {
                    it.on_import(&before, &self.journal, &source, &target);
                };
                let listed =
                    block_on(&self.target.runtime, bridge::record::edit(&self.target.api, edit));
                if let Err(error) = listed
                    && (!was_complete || 0 < planned)
                {
                    bar.finish_and_clear();
                    terminal.note(format!("Warning: a bridge may bring deleted nodes back, because the list of shared nodes was not updated: {error}"));
                }
            }
            result?;
        }
        drop(bar);
        if verbose {
            plan.changes.iter().for_each(|it| terminal.item(it.to_string()));
        }
        if let Some(news) = self.report.add(part, &source, &plan, covers).filter(|_| !dry_run) {
            terminal.note(news);
        }
        Ok(plan.changes.len() == planned && warning.is_none())
    }
}

const TARGET_IS_OPEN: &str = "The source has access control, but the target does not. Enable it there, \
    or choose other parts with -only";

fn progress_bar(message: String) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg:24} {wide_bar} {human_pos}/{human_len}");
    let bar = ProgressBar::no_length().with_style(style.expect("the template is valid"));
    let bar = bar.with_finish(ProgressFinish::AndClear);
    bar.set_message(message);
    bar
}

fn source_error(error: String) -> String {
    format!("Error reading the source: {error}")
}

fn signal_error(error: std::io::Error) -> String {
    format!("Error listening for signals: {error}")
}
