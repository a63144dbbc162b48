//! What has to change so that a folder equals a directory.
//!
//! `-prune` is refused if the token hides some keys of the folder. It spares and names the keys that an excluded file
//! may have, and without `-expand` those that cannot be files. It refuses to delete the keys of an empty file or
//! folder, unless `-max-deletes` sets a limit. Each key keeps its number `Flags`. A feature flag no longer counts as
//! edited once a deployment finds it equal to its file. `tribune flags import` has the same rules for edited flags.

use std::collections::BTreeMap;

use clap::Args;
use tribune_api::{delivery, diagnosis, syntax};

use super::source::{Source, Wanted, residue};
use crate::cli::kv::change::{Change, FlagRules, Row};
use crate::cli::kv::directory::{self, Exclusion};
use crate::cli::kv::{Pair, cleaned};

#[derive(Args, Debug)]
pub(super) struct Rules {
    /// Write nothing if -prune would delete more keys than this. The default is half of the folder.
    #[arg(long, requires = "prune", value_name = "number")]
    max_deletes: Option<usize>,
    #[command(flatten)]
    flags: FlagRules,
    /// Delete the keys of the folder that the directory lacks. Feature flags also need -overwrite.
    #[arg(long)]
    pub(super) prune: bool,
    /// Write values also if their syntax is wrong.
    #[arg(long)]
    skip_checks: bool,
}

#[derive(Default)]
pub(super) struct Plan {
    pub(super) changes: Vec<Change>,
    /// The index of each key that has its value already.
    pub(super) unchanged: BTreeMap<String, u64>,
    /// The edited feature flags among those. They are written again, to count as deployed.
    pub(super) adoptions: Vec<Change>,
    /// How many keys differ from the directory, and stay as they are.
    pub(super) spared: usize,
    pub(super) warnings: Vec<String>,
    pub(super) errors: Vec<String>,
}

impl Rules {
    pub(super) fn plan(&self, source: &Source, stored: Vec<Pair>, folder: &str) -> Plan {
        let stored = by_name(stored, folder);
        let mut plan = Plan::default();
        for (name, wanted) in &source.keys {
            self.plan_write(format!("{folder}{name}"), wanted, stored.get(name), &mut plan);
        }
        if self.prune {
            self.plan_deletions(source, &stored, folder, &mut plan);
        }
        plan
    }

    /// The keys that a plan would delete.
    pub(super) fn surplus(&self, source: &Source, stored: Vec<Pair>, folder: &str) -> Vec<String> {
        let mut plan = Plan::default();
        if self.prune {
            self.plan_deletions(source, &by_name(stored, folder), folder, &mut plan);
        }
        plan.changes.into_iter().map(|it| it.key).collect()
    }

    fn plan_write(&self, key: String, wanted: &Wanted, stored: Option<&Pair>, plan: &mut Plan) {
        let Wanted { value, origin, is_whole_file } = wanted;
        let old = stored.cloned().map(Row::from);
        let is_locked = stored.is_some_and(|it| it.session.is_some());
        if let Some(row) = old.as_ref().filter(|it| it.value == *value) {
            // The holder of a lock may write its key at any time.
            if !is_locked {
                plan.unchanged.insert(key.clone(), row.index);
                let change = Change::deploying(key, old, value.clone());
                plan.adoptions.extend(Some(change).filter(Change::is_adoption));
            }
            return;
        }
        let checked = if *is_whole_file {
            syntax::check(&key, value, old.as_ref().map(|it| &*it.value))
        } else {
            syntax::check_flag(&key, value)
        };
        if let Err(why) = checked {
            match syntax::check_filled_toml(&key, value).unwrap_or_else(|| Err(why.clone())) {
                Err(why) if !self.skip_checks => plan.errors.push(format!("{origin}: {why}")),
                Ok(()) | Err(_) => plan.warnings.push(format!("{origin}: {why}")),
            }
        }
        let change = Change::deploying(key.clone(), old, value.clone());
        if is_locked {
            return plan.errors.push(format!(
                "{origin}: a session has locked {key}. Wait for its release, or add -exclude"
            ));
        }
        if let Some(why) = self.flags.protection(&change) {
            return plan.spare(format!("{key} stays as it is: {why}"));
        }
        if let Some(residue) =
            residue(&key, value).filter(|_| *is_whole_file && !syntax::is_flag(&key))
        {
            plan.warnings
                .push(format!("{origin}: the value keeps {residue}, unless you add -normalize"));
        }
        if cleaned(&key) != key || key.ends_with('/') {
            plan.warnings.push(format!(
                "{origin}: the key {key:?} has a segment that is empty, . or .., so most clients cannot read it"
            ));
        }
        if key.contains('\u{feff}') && !self.skip_checks {
            plan.errors.push(format!(
                "{origin}: the key {key:?} has a byte order mark, as after joining two files. Remove it, or add -skip-checks"
            ));
        }
        plan.changes.push(change);
    }

    fn plan_deletions(
        &self,
        source: &Source,
        stored: &BTreeMap<String, Pair>,
        folder: &str,
        plan: &mut Plan,
    ) {
        let (mut deleted, mut excluded, mut count) = (Vec::new(), Vec::new(), 0);
        for (name, pair) in stored {
            if delivery::is_reserved(&pair.key) || pair.key.ends_with('/') && pair.value.is_none() {
                continue;
            }
            count += 1;
            if source.keys.contains_key(name) {
                continue;
            }
            let change =
                Change { key: pair.key.clone(), old: Some(pair.clone().into()), new: None };
            let obstacle = match source.exclusion(name) {
                Some(Exclusion::Requested) => {
                    excluded.push(&pair.key);
                    continue;
                }
                Some(Exclusion::Backup) => Some("`kv apply` skips this name as that of a backup"),
                // An export has left such keys out. A setting in a file can have any name.
                None => directory::obstacle(name, stored).filter(|_| !source.is_expanded),
            };
            match self.protection(&change, pair.session.is_some()).or(obstacle) {
                Some(why) => plan.spare(format!("{} is not pruned: {why}", pair.key)),
                None => {
                    deleted.push(name);
                    plan.changes.push(change);
                }
            }
        }
        if !excluded.is_empty() {
            plan.spared += excluded.len();
            plan.warnings.push(format!(
                "-exclude keeps these from being pruned: {}",
                diagnosis::list(&excluded)
            ));
        }
        let summary = format!("-prune deletes {} of the {count} keys of the folder", deleted.len());
        match self.max_deletes {
            Some(max) if max < deleted.len() => {
                plan.errors.push(format!("{summary}, and -max-deletes allows {max}"));
            }
            None if count < 2 * deleted.len() => {
                plan.errors
                    .push(format!("{summary}. To allow that, add -max-deletes={}", deleted.len()));
            }
            Some(_) | None => {}
        }
        for (prefix, origin) in &source.empty {
            let first = deleted.partition_point(|it| *it < prefix);
            if deleted.get(first).is_some_and(|it| it.starts_with(prefix)) {
                plan.errors.push(format!(
                    "{origin} is empty, and -prune deletes keys of {folder}{prefix}. To allow that, remove it"
                ));
            }
        }
    }

    /// Why a key must not be deleted.
    fn protection(&self, change: &Change, is_locked: bool) -> Option<&'static str> {
        if is_locked { Some("a session has locked it") } else { self.flags.protection(change) }
    }
}

impl Plan {
    fn spare(&mut self, warning: String) {
        self.spared += 1;
        self.warnings.push(warning);
    }
}

/// The keys by their names below the folder.
fn by_name(stored: Vec<Pair>, folder: &str) -> BTreeMap<String, Pair> {
    let named = |it: Pair| Some((it.key.strip_prefix(folder)?.to_owned(), it));
    stored.into_iter().filter_map(named).collect()
}
