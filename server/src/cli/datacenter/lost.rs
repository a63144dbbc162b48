//! `tribune datacenter lost`

use std::collections::BTreeMap;

use bytes::Bytes;
use clap::Args;
use hyper::Method;
use serde::Serialize;
use tribune_api::federation::{LostChange, LostChanges, Report};
use tribune_api::query_pairs;
use tribune_base::json::base64_decode;
use tribune_base::time::WallTime;

use super::survey::{Survey, reason};
use crate::cli::client::Reply;
use crate::cli::counted;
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
    /// Only the deletions and changes of tokens, policies and roles.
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
        for report in survey.ask()? {
            if let Err(why) = fetch(&survey, &report, &mut all) {
                unknown.push(format!("{} may have lost further changes: {why}", report.datacenter));
            }
        }
        all.retain(|it| self.selects(&it.change));
        all.sort_by_key(|it| order(&it.change));
        if all.is_empty() && !self.names.is_empty() {
            unknown.insert(0, "No lost change has such a name".to_owned());
        } else if self.apply {
            unknown.extend(self.apply(&survey, &all, terminal));
        } else if self.discard {
            for listed in &all {
                discard(&survey, listed)
                    .map_err(|it| format!("Error discarding a change: {it}"))?;
            }
            terminal.line(format!("Discarded {}", counted(all.len(), "change")));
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

    /// Repeats the last change of each row. Returns why others remain.
    fn apply(&self, survey: &Survey, all: &[Listed], terminal: &mut Terminal<'_>) -> Vec<String> {
        let mut rows = BTreeMap::<_, Vec<&Listed>>::new();
        for listed in all {
            rows.entry((order(&listed.change), &listed.primary)).or_default().push(listed);
        }
        let (mut due, mut errors, mut count) =
            (rows.into_values().collect::<Vec<_>>(), Vec::new(), 0);
        // A changed token may link to a lost policy, which comes later.
        for _ in 0..2 {
            errors.clear();
            due.retain(|versions| match self.repeat(survey, versions) {
                Ok(()) => {
                    count += 1;
                    false
                }
                Err(error) => {
                    let change = &versions[0].change;
                    errors.push(format!(
                        "The {} {:?} stays in the list: {error}",
                        change.kind, change.name
                    ));
                    true
                }
            });
        }
        terminal.line(format!("Applied {}", counted(count, "change")));
        errors
    }

    /// Repeats the last of the lost changes of one row, and discards them all.
    fn repeat(&self, survey: &Survey, versions: &[&Listed]) -> Result<(), String> {
        // Only a deletion can lack its time and be the last change.
        let age = |it: &&&Listed| (it.change.is_deletion && it.change.at.is_none(), it.change.at);
        let Listed { primary, change, .. } =
            versions.iter().max_by_key(age).expect("a row has a change");
        if change.is_contested && !self.force && !(change.is_revocation && change.is_deletion) {
            return Err(format!("{primary} has changed it too. Use -force or -discard"));
        }
        let request = &change.repetition;
        let method = if change.is_deletion { Method::DELETE } else { Method::PUT };
        let path =
            request.decoded_path().ok_or("its name is not UTF-8, so only the API can repeat it")?;
        let body = base64_decode(&request.body).map_err(|it| it.to_string())?;
        let mut query: Vec<_> = query_pairs(&request.query).filter(|it| !it.0.is_empty()).collect();
        query.push(("dc", primary));
        survey.change(&method, &path, &query, body.into()).map_err(reason)?;
        versions.iter().try_for_each(|it| discard(survey, it))
    }
}

/// Adds the lost changes of a datacenter to `all`. Fails if there may be others.
fn fetch(survey: &Survey, report: &Report, all: &mut Vec<Listed>) -> Result<(), String> {
    let (status, datacenter) = (report.status.as_ref()?, &report.datacenter);
    let mut skip = 0;
    loop {
        let query = [("dc", datacenter.as_str()), ("skip", &skip.to_string())];
        let page = survey.client.get("/v1/federation/lost", &query).and_then(Reply::json);
        let LostChanges { total, is_complete, changes } = page.map_err(reason)?;
        let is_last = changes.is_empty() || total <= skip + changes.len();
        skip += changes.len();
        for change in changes {
            all.push(Listed {
                datacenter: datacenter.clone(),
                primary: status.primary.clone(),
                change,
            });
        }
        if is_last {
            return if is_complete { Ok(()) } else { Err("it still compares its rows".to_owned()) };
        }
    }
}

fn discard(survey: &Survey, Listed { datacenter, change, .. }: &Listed) -> Result<(), String> {
    let path = format!("/v1/federation/lost/{}", change.id);
    survey.change(&Method::DELETE, &path, &[("dc", datacenter)], Bytes::new()).map_err(reason)
}

/// Revocations come first, and then each row after those that it depends on.
fn order(change: &LostChange) -> (bool, Option<usize>, String) {
    const KINDS: [&str; 8] =
        ["policy", "role", "auth method", "binding rule", "token", "datacenter", "folder", "key"];
    (!change.is_revocation, KINDS.iter().position(|it| *it == change.kind), change.name.clone())
}

fn row(Listed { datacenter, primary, change }: &Listed) -> Vec<String> {
    let verb = match (&*change.kind, change.is_deletion) {
        ("datacenter", false) => "drained",
        ("datacenter", true) => "no longer drained",
        ("folder", false) => "shared",
        ("folder", true) => "no longer shared",
        (_, false) => "written",
        (_, true) => "deleted",
    };
    let mut notes = Vec::new();
    if !change.label.is_empty() {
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
