//! Which instances read the keys of a folder, and which versions they run, according to their reports.

use std::collections::BTreeMap;

use serde::Deserialize;
use tribune_acl::{Access, Resource};
use tribune_state::kv::Entry;
use tribune_ui::page::{InstanceState, Instances};

use crate::delivery::{self, FOLDER};
use crate::evaluate::QueryContext;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Report {
    index: u64,
    /// The digest of the keys that the instance has last applied.
    pub(super) version: String,
    pub(super) state: String,
    #[serde(default)]
    pub(super) error: String,
    /// The digest of the keys that `state` is about.
    pub(super) seen: String,
    pub(super) reads: Vec<Read>,
}

#[derive(Deserialize, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Read {
    Key(String),
    Prefix(String),
}

/// The bytes of reports and of the names of keys that one page reads, with [`KEY_WORK`] for each key.
pub(super) const WORK_MAX: usize = 4 << 20;
pub(super) const KEY_WORK: usize = 64;

pub(super) fn of(folder: &[u8], cx: &QueryContext<'_>) -> Instances {
    let (mut all, mut versions, mut work) = (Instances::default(), BTreeMap::new(), 0);
    let folder = String::from_utf8_lossy(folder);
    for (key, entry) in cx.snapshot.kv_from(FOLDER.as_bytes(), FOLDER.as_bytes()) {
        work += KEY_WORK + key.len() + entry.value().len();
        if WORK_MAX < work {
            return Instances { is_incomplete: true, ..all };
        }
        let Some((application, id, report)) = parse(entry) else { continue };
        if !report.reads.iter().any(|it| it.overlaps(&folder)) || cx.listable(key).is_none() {
            continue;
        }
        let Report { index, version, state, error, seen, reads } = report;
        let current =
            versions.entry(reads).or_insert_with_key(|it| current_version(it, &mut work, cx));
        let (state, reason) = match current.as_ref().map(|it| *it == seen) {
            Some(true) => (state, error),
            Some(false) => ("behind".to_owned(), String::new()),
            None => (
                "unknown".to_owned(),
                "It reads keys that you may not see, or too many to compare".to_owned(),
            ),
        };
        let has_ended = entry.session().is_none();
        if !has_ended || state == "failed" {
            let state = InstanceState {
                application: application.to_owned(),
                state,
                has_ended,
                version,
                reason,
            };
            let group = all.groups.entry(state).or_default();
            group.index = group.index.max(index);
            group.ids.push(id.to_owned());
        }
    }
    all
}

/// The application, the id of the instance, and its report.
pub(super) fn parse(entry: &Entry) -> Option<(&str, &str, Report)> {
    let key = str::from_utf8(entry.key()).ok()?;
    let application = key.split('/').nth(1)?;
    Some((
        application,
        key.strip_prefix(&delivery::reports_of(application))?,
        serde_json::from_slice(entry.value()).ok()?,
    ))
}

impl Read {
    /// A folder whose page lists the instances with this read.
    pub(super) fn folder(&self) -> String {
        match self {
            Self::Prefix(prefix) if prefix.is_empty() || prefix.ends_with('/') => prefix.clone(),
            Self::Prefix(prefix) => format!("{prefix}/"),
            Self::Key(key) => key.rfind('/').map(|end| key[..=end].to_owned()).unwrap_or_default(),
        }
    }

    fn overlaps(&self, folder: &str) -> bool {
        match self {
            Self::Key(key) => key.starts_with(folder),
            Self::Prefix(prefix) => prefix.starts_with(folder) || delivery::covers(prefix, folder),
        }
    }
}

/// `None`: the user may not read all these keys, or they exceed the limit.
pub(super) fn current_version(
    reads: &[Read],
    work: &mut usize,
    cx: &QueryContext<'_>,
) -> Option<String> {
    let (mut keys, permissions) = (Vec::new(), cx.snapshot.permissions());
    for read in reads {
        match read {
            Read::Key(key) if cx.may_read(Resource::Key, key) => {
                keys.extend(
                    cx.snapshot.kv_get(key.as_bytes()).1.map(|it| (key.as_str(), it.modify().0)),
                );
            }
            Read::Prefix(prefix)
                if Access::Read <= permissions.least(Resource::Key, prefix.as_bytes()) =>
            {
                for (key, entry) in cx.snapshot.kv_from(prefix.as_bytes(), prefix.as_bytes()) {
                    *work += KEY_WORK + key.len();
                    let key = str::from_utf8(key).ok().filter(|_| *work <= WORK_MAX)?;
                    keys.extend(delivery::covers(prefix, key).then_some((key, entry.modify().0)));
                }
            }
            Read::Key(_) | Read::Prefix(_) => return None,
        }
    }
    Some(delivery::version(&mut keys.into_iter()))
}
