//! `tribune datacenter lost -apply` and `-discard`

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::Method;
use tribune_api::federation::Report;
use tribune_api::query_pairs;
use tribune_base::json::base64_decode;

use super::{Listed, order};
use crate::cli::client::RequestError;
use crate::cli::counted;
use crate::cli::datacenter::folder::Folder;
use crate::cli::datacenter::survey::{Survey, reason};
use crate::cli::terminal::Terminal;

/// Takes changes out of the lists.
pub(super) struct Recovery<'a> {
    pub(super) survey: &'a Survey,
    pub(super) reports: &'a [Report],
    /// Whether it overwrites what the primary has changed meanwhile.
    pub(super) force: bool,
}

/// The lost changes of one row, in all datacenters. Invariant: not empty.
type Row<'a> = Vec<&'a Listed>;

/// Why a row stays in the list.
enum Obstacle {
    /// The command has not tried it.
    Refused(String),
    /// A request has failed.
    Failed(String),
}

impl Recovery<'_> {
    /// Repeats the last change of each row. Returns why others remain.
    pub(super) fn apply(&self, all: &[Listed], terminal: &mut Terminal<'_>) -> Vec<String> {
        let (count, errors) = each_row(&rows(all), |it| self.repeat(it), terminal);
        terminal.line(format!("Applied {}", counted(count, "change")));
        errors
    }

    /// Forgets the changes. Returns why some remain.
    pub(super) fn discard(&self, all: &[Listed], terminal: &mut Terminal<'_>) -> Vec<String> {
        let singles: Vec<_> = all.iter().map(|it| vec![it]).collect();
        let (count, errors) = each_row(&singles, |it| self.forget(it), terminal);
        terminal.line(format!("Discarded {}", counted(count, "change")));
        errors
    }

    /// Repeats the last of the lost changes of one row, and forgets them all.
    fn repeat(&self, row: &Row<'_>) -> Result<(), Obstacle> {
        let Listed { datacenter, primary, change } = last(row).map_err(Obstacle::Refused)?;
        if change.is_contested && !self.force && !(change.is_revocation && change.is_deletion) {
            let text = format!("{primary} has changed it too. Use -force or -discard");
            return Err(Obstacle::Refused(text));
        }
        if change.kind == "folder" && !change.is_deletion {
            let folder = Folder { survey: self.survey, name: &change.name };
            folder.bring_keys(datacenter, self.reports, self.force).map_err(Obstacle::Refused)?;
        }
        let request = &change.repetition;
        let method = if request.method == "DELETE" { Method::DELETE } else { Method::PUT };
        let no_text = "its name is not UTF-8, so only the API can repeat it";
        let path = request.decoded_path().ok_or_else(|| Obstacle::Refused(no_text.to_owned()))?;
        let body = base64_decode(&request.body).map_err(|it| Obstacle::Refused(it.to_string()))?;
        let mut query: Vec<_> = query_pairs(&request.query).filter(|it| !it.0.is_empty()).collect();
        // A key goes back to its own datacenter, which passes it on only while its folder is shared.
        query.push(("dc", if change.kind == "key" { datacenter } else { primary }));
        self.survey.change(&method, &path, &query, body.into())?;
        self.forget(row)
    }

    fn forget(&self, row: &Row<'_>) -> Result<(), Obstacle> {
        for Listed { datacenter, change, .. } in row {
            let path = format!("/v1/federation/lost/{}", change.id);
            self.survey.change(&Method::DELETE, &path, &[("dc", datacenter)], Bytes::new())?;
        }
        Ok(())
    }
}

/// The deletions of access control come first, and then each row after those that it depends on.
fn rows(all: &[Listed]) -> Vec<Row<'_>> {
    let mut rows = BTreeMap::<_, Row<'_>>::new();
    for listed in all {
        rows.entry((order(&listed.change), &listed.primary)).or_default().push(listed);
    }
    let mut rows: Vec<_> = rows.into_values().collect();
    rows.sort_by_key(|it| !it.iter().all(|it| it.change.is_revocation && it.change.is_deletion));
    rows
}

/// The change that supersedes the others of its row. Fails if two datacenters differ, and neither change is known to be later.
fn last<'a>(row: &Row<'a>) -> Result<&'a Listed, String> {
    // Only a deletion can lack its time and be the last change.
    let age = |it: &Listed| (it.change.is_deletion && it.change.at.is_none(), it.change.at);
    let last = *row.iter().max_by_key(|it| age(it)).expect("a row has a change");
    let is_rival = |it: &&&Listed| {
        let (a, b) = (&it.change, &last.change);
        // Equal times are those of one change, which two datacenters have copied.
        let is_ordered = age(last).0 || a.at.is_some();
        let is_same = a.repetition == b.repetition || a.is_deletion && b.is_deletion;
        it.datacenter != last.datacenter && !is_same && !is_ordered
    };
    let Some(rival) = row.iter().find(is_rival) else { return Ok(last) };
    let mut names = [&rival.datacenter, &last.datacenter];
    names.sort();
    Err(format!("it differs between {} and {}. Choose one with -datacenter", names[0], names[1]))
}

/// Handles rows in their order, and several of one kind at once. Returns how many are done, and why others stay.
fn each_row<'a>(
    rows: &[Row<'a>],
    handle: impl Fn(&Row<'a>) -> Result<(), Obstacle> + Sync,
    terminal: &mut Terminal<'_>,
) -> (usize, Vec<String>) {
    let (mut count, mut errors, mut said) = (0, Vec::new(), Instant::now());
    let (same_kind, mut failures_in_a_row) =
        (|a: &Row<'a>, b: &Row<'a>| a[0].change.kind == b[0].change.kind, 0);
    for batch in rows.chunk_by(same_kind).flat_map(|it| it.chunks(AT_ONCE)) {
        let results: Vec<_> = thread::scope(|scope| {
            let threads: Vec<_> = batch.iter().map(|it| scope.spawn(|| handle(it))).collect();
            threads.into_iter().map(|it| it.join().expect("a request does not panic")).collect()
        });
        for (row, result) in batch.iter().zip(results) {
            let why = match result {
                Ok(()) => {
                    (count, failures_in_a_row) = (count + 1, 0);
                    continue;
                }
                Err(Obstacle::Refused(why)) => why,
                Err(Obstacle::Failed(why)) => {
                    failures_in_a_row += 1;
                    why
                }
            };
            let change = &row[0].change;
            errors.push(format!("The {} {:?} stays in the list: {why}", change.kind, change.name));
        }
        if AT_ONCE <= failures_in_a_row {
            errors.push(
                "The rest was not tried. Repeat the command when the cause is gone".to_owned(),
            );
            break;
        }
        if PROGRESS_INTERVAL < said.elapsed() {
            terminal.note(format!("{count} of {} are done", rows.len()));
            said = Instant::now();
        }
    }
    (count, errors)
}

impl From<RequestError> for Obstacle {
    fn from(error: RequestError) -> Self {
        Self::Failed(reason(error))
    }
}

/// So many requests share a flush of each log.
const AT_ONCE: usize = 32;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
