//! `tribune datacenter share` and `drain`: changes of the record, which the primary makes for all datacenters.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use hyper::Method;
use serde::Deserialize;
use tribune_api::diagnosis;
use tribune_api::federation::{Report, Status};

use super::survey::{Survey, own, primary, reason};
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

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    key: String,
    #[serde(flatten)]
    content: Content,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "PascalCase")]
struct Content {
    value: Option<String>,
    flags: u64,
    session: Option<String>,
}

impl Share {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let folder = &self.folder;
        if !folder.ends_with('/') {
            return Err(Failure::new(format!(
                "Error! A folder ends with a slash, such as {folder}/"
            )));
        }
        let mut survey = Survey::for_changing(&self.target, terminal)?;
        let reports = survey.ask()?;
        let own = own(&reports)?;
        let is_shared = |it: &Status| it.folders.iter().any(|it| folder.starts_with(it));
        if self.undo && !is_shared(own) {
            terminal.note(format!("Warning: {folder} is not shared, so nothing was changed"));
            return Ok(());
        }
        if !self.undo && !self.force && !is_shared(own) {
            self.check(&survey, own, &reports)?;
        }
        let path = format!("/v1/federation/folder/{folder}");
        let reached = change(&mut survey, &reports, &path, self.undo, is_shared, terminal)?;
        let state = if self.undo { "no longer shared in" } else { "shared by" };
        terminal.item(format!("Success! {folder} is {state} {reached}"));
        Ok(())
    }

    /// Fails if the keys of the primary would replace others.
    fn check(&self, survey: &Survey, own: &Status, reports: &[Report]) -> Result<(), Failure> {
        let primary = primary(own, reports);
        let refuse = |problem: String| {
            Failure::new(format!(
                "Error! {problem}. With -force, the keys of {primary} replace those of the others, and `tribune datacenter lost` \
                 lists the differences"
            ))
        };
        let wanted =
            self.keys(survey, primary).map_err(|it| Failure::new(format!("Error! {it}")))?;
        for Report { datacenter, status } in reports.iter().filter(|it| it.datacenter != primary) {
            match status {
                Ok(status) if !status.is_related(own) => continue,
                Ok(_) => {}
                Err(error) => {
                    return Err(refuse(format!("The keys of {datacenter} are unknown: {error}")));
                }
            }
            let keys = self.keys(survey, datacenter).map_err(refuse)?;
            let different = keys.iter().filter(|(key, content)| wanted.get(*key) != Some(content));
            let different: Vec<_> = different.map(|it| format!("{:?}", it.0)).collect();
            if !different.is_empty() {
                let names = diagnosis::list(&different);
                return Err(refuse(format!(
                    "{datacenter} has keys that {primary} lacks or has otherwise: {names}"
                )));
            }
        }
        Ok(())
    }

    fn keys(&self, survey: &Survey, datacenter: &str) -> Result<BTreeMap<String, Content>, String> {
        let unknown = |why| format!("The keys of {datacenter} are unknown: {why}");
        let query = [("dc", datacenter), ("recurse", "")];
        let reply = survey.client.get(&format!("/v1/kv/{}", self.folder), &query);
        let reply = reply.map_err(|it| unknown(reason(it)))?;
        if reply.is_filtered {
            return Err(unknown("the token may not read all of them".to_owned()));
        }
        if reply.status == 404 {
            return Ok(BTreeMap::new());
        }
        let rows: Vec<Row> = reply.json().map_err(|it| unknown(reason(it)))?;
        Ok(rows.into_iter().map(|it| (it.key, it.content)).collect())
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
fn change(
    survey: &mut Survey,
    before: &[Report],
    path: &str,
    is_deletion: bool,
    has_row: impl Fn(&Status) -> bool,
    terminal: &mut Terminal<'_>,
) -> Result<String, Failure> {
    let own = own(before)?;
    let (primary, start) = (primary(own, before), Instant::now());
    let method = if is_deletion { Method::DELETE } else { Method::PUT };
    survey
        .change(&method, path, &[("dc", primary)], Bytes::new())
        .map_err(|error| format!("Error changing the record in {primary}: {error}"))?;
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
