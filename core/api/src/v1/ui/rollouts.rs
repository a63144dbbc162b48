//! Finds the rollouts that are halted.
//!
//! The record of a failure stays after the keys were corrected. So it counts only together with the report of an instance
//! that it still keeps from the current keys.

use serde::Deserialize;
use tribune_acl::{Access, Resource};
use tribune_state::kv::Entry;
use tribune_ui::HaltedRollout;

use super::instances::{KEY_WORK, Read, Report, WORK_MAX, current_version, parse};
use crate::delivery::{FOLDER, HALTED, failures_key, reports_of};
use crate::evaluate::QueryContext;
use crate::sort;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct FailedChange {
    instance: String,
    reason: String,
}

pub(super) fn halted(cx: &QueryContext<'_>) -> Vec<HaltedRollout> {
    // Otherwise each page would step over all reports.
    if cx.snapshot.permissions().most(Resource::Key, FOLDER.as_bytes()) < Access::Read {
        return Vec::new();
    }
    let (mut all, mut work) = (Vec::new(), 0);
    for folder in cx.snapshot.kv_names(FOLDER.as_bytes(), b"/", b"") {
        work += KEY_WORK;
        if WORK_MAX < work || all.len() == ROLLOUTS_MAX {
            break;
        }
        let name = str::from_utf8(&folder[FOLDER.len()..]).ok().and_then(|it| it.strip_suffix('/'));
        all.extend(name.and_then(|it| of_application(it, &mut work, cx)));
    }
    sort::by_key(&mut all, |it| !it.is_running);
    all
}

fn of_application(
    application: &str,
    work: &mut usize,
    cx: &QueryContext<'_>,
) -> Option<HaltedRollout> {
    let (key, folder) = (failures_key(application), reports_of(application));
    let record =
        cx.snapshot.kv_get(key.as_bytes()).1.filter(|it| cx.listable(it.key()).is_some())?;
    *work += record.value().len();
    let failures: Vec<FailedChange> = serde_json::from_slice(record.value()).ok()?;
    let (mut found, mut records, mut is_running) = (None, Vec::new(), false);
    for (name, entry) in cx.snapshot.kv_from(folder.as_bytes(), folder.as_bytes()) {
        *work += KEY_WORK;
        if WORK_MAX < *work {
            break;
        }
        is_running |= entry.session().is_some();
        if entry.session().is_none() && records.len() < ENDED_MAX {
            records.push((String::from_utf8_lossy(name).into_owned(), entry.modify()));
        }
        if found.is_none() {
            found = cause(entry, &failures, work, cx);
        }
    }
    let (failure, report) = found?;
    records.push((key, record.modify()));
    Some(HaltedRollout {
        application: application.to_owned(),
        instance: failure.instance.clone(),
        reason: failure.reason.clone(),
        is_running,
        folder: report.reads.first().map(Read::folder).unwrap_or_default(),
        records,
    })
}

/// The failure that keeps the instance with this report from the current keys, and the report.
fn cause<'a>(
    entry: &Entry,
    failures: &'a [FailedChange],
    work: &mut usize,
    cx: &QueryContext<'_>,
) -> Option<(&'a FailedChange, Report)> {
    // Most reports have no error, and each page reads them.
    str::from_utf8(entry.value()).ok().filter(|it| it.contains(r#""Error":"#))?;
    *work += entry.value().len();
    let (_, id, report) = parse(entry)?;
    let failure = failures.iter().find(|it| match &*report.state {
        "waiting" => {
            report.error.strip_prefix(&it.instance).is_some_and(|it| it.starts_with(HALTED))
        }
        // A crash with keys that were good halts nothing.
        "failed" => {
            it.instance == id
                && report.error.starts_with(&it.reason)
                && report.version != report.seen
        }
        _ => false,
    })?;
    // A running instance replaces its report after each change of the keys.
    let is_current =
        entry.session().is_some() || current_version(&report.reads, work, cx)? == report.seen;
    is_current.then_some((failure, report))
}

const ROLLOUTS_MAX: usize = 100;

/// The reports of ended instances that one form deletes. Further ones halt nothing.
const ENDED_MAX: usize = 20;
