//! `tribune datacenter list`

use clap::Args;
use serde_json::json;
use tribune_api::federation::{Report, Status};

use super::survey::{Survey, own};
use crate::cli::format::{Format, print_json};
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

/// List the datacenters with their roles, and how old their copies are
#[derive(Args, Debug)]
pub(crate) struct List {
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

impl List {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let mut survey = Survey::for_reading(&self.target, terminal)?;
        let mut reports = survey.ask()?;
        let is_any_silent = reports.iter().any(|it| it.status.is_err());
        let mut retired = own(&reports).map(|it| it.retired.clone()).unwrap_or_default();
        retired.retain(|name| {
            self.target.datacenter.is_none() && reports.iter().all(|it| it.datacenter != *name)
        });
        reports.append(&mut survey.unrelated);
        reports.sort_by(|a, b| a.datacenter.cmp(&b.datacenter));
        if self.format.is_json() {
            let row = |it: &Report| match &it.status {
                Ok(status) => json!(status),
                Err(error) => json!({ "Datacenter": it.datacenter, "Error": error }),
            };
            let retired = retired.iter().map(|it| json!({ "Datacenter": it, "IsRetired": true }));
            print_json(&reports.iter().map(row).chain(retired).collect::<Vec<_>>(), terminal);
        } else {
            let retired_row = |it: &String| {
                Vec::from([it.as_str(), "retired", "-", "-", "-", ""].map(str::to_owned))
            };
            terminal.table(
                &["Datacenter", "Role", "Epoch", "Lag", "Shared", "Note"],
                reports.iter().map(row).chain(retired.iter().map(retired_row)),
            );
        }
        if is_any_silent { Err(Failure::silent(1)) } else { Ok(()) }
    }
}

fn row(Report { datacenter, status }: &Report) -> Vec<String> {
    let status = match status {
        Ok(status) => status,
        Err(error) => {
            let cells = [datacenter.as_str(), "unknown", "-", "-", "-", error];
            return cells.map(str::to_owned).into();
        }
    };
    let folders = if status.folders.is_empty() { "-".to_owned() } else { status.folders.join(" ") };
    vec![
        datacenter.clone(),
        status.role(),
        status.epoch.to_string(),
        status.lag(),
        folders,
        notes(status).join(", "),
    ]
}

fn notes(status: &Status) -> Vec<String> {
    let mut notes = Vec::new();
    if status.is_drained() {
        notes.push("drained".to_owned());
    }
    if !status.is_complete {
        notes.push("copying".to_owned());
    }
    if status.lost != 0 {
        notes.push(crate::cli::counted(status.lost, "lost change"));
    }
    notes.extend(status.error.clone());
    notes
}
