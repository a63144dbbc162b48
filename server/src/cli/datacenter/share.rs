//! `tribune datacenter share` and `drain`: changes of the record, which the primary makes for all datacenters.

use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use hyper::Method;
use tribune_api::error::Error;
use tribune_api::federation::{REBUILT_REMEDY, Report, Status, rebuilt_text};

use super::folder::Folder;
use super::survey::{Survey, own, primary, reason};
use crate::cli::client::RequestError;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

/// Give all datacenters the keys that the primary has in a folder
#[derive(Args, Debug)]
pub(crate) struct Share {
    /// Go on although other datacenters have different keys there, or do not answer. `tribune datacenter lost` lists those keys.
    #[arg(long, conflicts_with = "undo")]
    force: bool,
    /// End the sharing. Each datacenter keeps its copy.
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    target: Target,
    /// The folder, with its final slash.
    #[arg(value_name = "FOLDER")]
    folder: String,
}

/// Take a datacenter out of the failover of the others, and let its own queries prefer them
#[derive(Args, Debug)]
pub(crate) struct Drain {
    /// Put the datacenter back.
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    target: Target,
    /// The datacenter.
    #[arg(value_name = "NAME")]
    name: String,
}

impl Share {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let folder = &self.folder;
        if !folder.ends_with('/') {
            return Err(Failure::new(format!(
                "Error! A folder ends with a slash, such as {folder}/"
            )));
        }
        if folder.starts_with('/') && !self.undo {
            return Err(Failure::new(
                "Error! A key does not begin with a slash. Name each folder to share, such as config/",
            ));
        }
        let mut survey = Survey::for_changing(&self.target, terminal)?;
        let reports = survey.ask()?;
        let own = own(&reports)?;
        let is_shared = |it: &Status| it.folders.iter().any(|it| folder.starts_with(it));
        if self.undo && !is_shared(own) {
            terminal.note(format!("Warning: {folder} is not shared, so nothing was changed"));
            return Ok(());
        }
        if !self.undo && !is_shared(own) {
            let folder = Folder { survey: &survey, name: folder };
            if self.force {
                for lock in folder.locks(own, &reports) {
                    terminal.note(format!("Warning: this ends the lock {lock}"));
                }
            } else {
                folder.check(own, &reports).map_err(|it| format!("Error! {it}"))?;
            }
        }
        let path = format!("/v1/federation/folder/{folder}");
        let reached = change(&mut survey, &reports, &path, self.undo, is_shared, terminal)?;
        let state = if self.undo { "no longer shared in" } else { "shared by" };
        terminal.item(format!("Success! {folder} is {state} {reached}"));
        Ok(())
    }
}

impl Drain {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let name = &self.name;
        let mut survey = Survey::for_changing(&self.target, terminal)?;
        let reports = survey.ask()?;
        let is_drained = |it: &Status| it.draining.contains(name);
        if self.undo && !is_drained(own(&reports)?) {
            terminal.note(format!("Warning: {name} is not drained, so nothing was changed"));
            return Ok(());
        }
        if own(&reports)?.retired.contains(name) {
            return Err(Failure::new(format!("Error! {}", Error::Retired(name.clone()))));
        }
        if !self.undo && !survey.names.contains(name) {
            return Err(Failure::new(format!("Error! There is no datacenter {name}")));
        }
        let path = format!("/v1/federation/drain/{name}");
        let reached = change(&mut survey, &reports, &path, self.undo, is_drained, terminal)?;
        let state = if self.undo { "is no longer drained" } else { "is drained" };
        terminal.item(format!("Success! {name} {state} for {reached}"));
        Ok(())
    }
}

/// Sets a row of the record in the primary, or deletes it. Waits for the datacenters that answer, and returns the names of those
/// that have the change.
pub(super) fn change(
    survey: &mut Survey,
    before: &[Report],
    path: &str,
    is_deletion: bool,
    has_row: impl Fn(&Status) -> bool,
    terminal: &mut Terminal<'_>,
) -> Result<String, Failure> {
    let own = own(before)?;
    let (primary, start) = (primary(own, before), Instant::now());
    let answers: Vec<_> = before.iter().filter_map(|it| it.status.as_ref().ok()).collect();
    // It would begin a second record.
    if let Some(there) = answers.iter().find(|it| it.datacenter == primary && it.epoch == 0)
        && answers.iter().any(|it| it.has_rebuilt_primary(there))
    {
        return Err(Failure::new(format!("Error! {}. {REBUILT_REMEDY}", rebuilt_text(primary))));
    }
    let method = if is_deletion { Method::DELETE } else { Method::PUT };
    if let Err(error) = survey.change(&method, path, &[("dc", primary)], Bytes::new()) {
        let is_old = matches!(error, RequestError::Status { status: 404, .. });
        let why = if is_old { reason(error) } else { error.to_string() };
        return Err(Failure::new(format!("Error changing the record in {primary}: {why}")));
    }
    let has_change = |it: &Status| has_row(it) != is_deletion && it.is_complete;
    loop {
        let reports = survey.ask()?;
        let mut answers = reports.iter().filter_map(|it| it.status.as_ref().ok());
        if answers.any(|it| it.is_related(own) && !has_change(it)) && start.elapsed() < WAIT_MAX {
            thread::sleep(PAUSE);
            continue;
        }
        let mut reached = Vec::new();
        for Report { datacenter, status } in &reports {
            match status {
                Ok(status) if !status.is_related(own) => terminal.note(format!(
                    "Warning: {datacenter} does not get this change, because its primary_datacenter is {}",
                    status.primary
                )),
                Ok(status) if has_change(status) => reached.push(datacenter.as_str()),
                Ok(_) | Err(_) => terminal.note(format!(
                    "Warning: {datacenter} gets this change later. `tribune datacenter list` shows why"
                )),
            }
        }
        reached.sort_unstable();
        return Ok(reached.join(", "));
    }
}

const PAUSE: Duration = Duration::from_millis(200);

/// A datacenter learns of the first record by gossip.
const WAIT_MAX: Duration = Duration::from_secs(20);
