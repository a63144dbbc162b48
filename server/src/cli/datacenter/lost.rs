//! `tribune datacenter lost`

mod apply;

use clap::Args;
use serde::Serialize;
use tribune_api::federation::{LostChange, LostChanges, Report};
use tribune_base::time::WallTime;

use self::apply::Recovery;
use super::survey::{Survey, reason};
use crate::cli::client::Reply;
use crate::cli::format::{Format, print_json};
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

/// List the changes that a datacenter has had and the primary has not, and apply or discard them
#[derive(Args, Debug)]
pub(crate) struct Lost {
    /// Repeat the changes in the primary.
    #[arg(long, conflicts_with_all = ["discard", "format"])]
    apply: bool,
    /// Forget the changes.
    #[arg(long, conflicts_with = "format")]
    discard: bool,
    /// With -apply, also overwrite what the primary has changed meanwhile.
    #[arg(long, requires = "apply")]
    force: bool,
    /// Only the deletions and changes of tokens, policies and roles, and the retirements of datacenters.
    #[arg(long)]
    revocations: bool,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
    /// Only these keys and ids, and the keys in these folders.
    #[arg(value_name = "NAME")]
    names: Vec<String>,
}

/// A change, and where it is listed.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    datacenter: String,
    #[serde(skip)]
    primary: String,
    #[serde(flatten)]
    change: LostChange,
}

impl Lost {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let mut survey = Survey::for_reading(&self.target, terminal)?;
        let (mut all, mut unknown) = (Vec::new(), Vec::new());
        let reports = survey.ask()?;
        for report in &reports {
            if let Err(why) = fetch(&survey, report, &mut all) {
                unknown.push(format!("{} may have lost further changes: {why}", report.datacenter));
            }
        }
        all.retain(|it| self.selects(&it.change));
        all.sort_by_key(|it| (!it.change.is_revocation, order(&it.change)));
        let recovery = Recovery { survey: &survey, reports: &reports, force: self.force };
        if all.is_empty() && !self.names.is_empty() {
            unknown.insert(0, "No lost change has such a name".to_owned());
        } else if self.apply {
            unknown.extend(recovery.apply(&all, terminal));
        } else if self.discard {
            unknown.extend(recovery.discard(&all, terminal));
        } else if self.format.is_json() {
            print_json(&all, terminal);
        } else if !all.is_empty() {
            terminal.table(&["Datacenter", "Change", "Name", "Time", "Note"], all.iter().map(row));
        } else if unknown.is_empty() {
            terminal.line("No change is lost");
        }
        if unknown.is_empty() {
            return Ok(());
        }
        Err(Failure::new(format!("Error! {}", unknown.join("\nError! "))))
    }

    fn selects(&self, change: &LostChange) -> bool {
        let is_named =
            |it: &String| change.name == *it || it.ends_with('/') && change.name.starts_with(it);
        (change.is_revocation || !self.revocations)
            && (self.names.is_empty() || self.names.iter().any(is_named))
    }
}

/// Adds the lost changes of a datacenter to `all`. Fails if there may be others.
fn fetch(survey: &Survey, report: &Report, all: &mut Vec<Listed>) -> Result<(), String> {
    let (status, datacenter) = (report.status.as_ref()?, &report.datacenter);
    let mut after: Option<String> = None;
    loop {
        let mut query = vec![("dc", datacenter.as_str())];
        query.extend(after.as_deref().map(|it| ("after", it)));
        let page = survey.client.get("/v1/federation/lost", &query).and_then(Reply::json);
        let LostChanges { has_more, is_complete, changes } = page.map_err(reason)?;
        after = changes.last().map(|it| it.id.clone());
        for change in changes {
            all.push(Listed {
                datacenter: datacenter.clone(),
                primary: status.primary.clone(),
                change,
            });
        }
        if !has_more {
            return if is_complete { Ok(()) } else { Err("it still compares its rows".to_owned()) };
        }
    }
}

/// Each row comes after those that it depends on. Keys are written while their folder is still shared.
fn order(change: &LostChange) -> (Option<usize>, String) {
    const KINDS: [&str; 9] = [
        "datacenter",
        "member",
        "policy",
        "role",
        "auth method",
        "binding rule",
        "token",
        "key",
        "folder",
    ];
    (KINDS.iter().position(|it| *it == change.kind), change.name.clone())
}

fn row(Listed { datacenter, primary, change }: &Listed) -> Vec<String> {
    let verb = match (&*change.kind, change.is_deletion) {
        ("datacenter", _) => &change.label,
        ("member", false) => "joined",
        ("folder", false) => "shared",
        ("folder", true) => "no longer shared",
        (_, false) => "written",
        (_, true) => "deleted",
    };
    let mut notes = Vec::new();
    if !change.label.is_empty() && change.kind != "datacenter" {
        notes.push(format!("{:?}", change.label));
    }
    if change.is_revocation && change.is_deletion {
        notes.push("works again".to_owned());
    }
    if change.is_contested {
        notes.push(format!("changed in {primary} too"));
    }
    let time = change.at.map_or_else(|| "unknown".to_owned(), |it| WallTime(it).to_string());
    vec![
        datacenter.clone(),
        format!("{} {verb}", change.kind),
        change.name.clone(),
        time,
        notes.join(", "),
    ]
}
