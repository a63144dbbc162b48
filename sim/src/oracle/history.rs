//! KH-1: the history of a key consists of its newest versions in the model. KH-2: it has as many of them as its
//! rule allows, and no more. KH-3: from format 5 on, a new version has the time of its entry, or at most a minute more.

use bytes::Bytes;
use tribune_base::id::{Index, Uuid};
use tribune_base::time::Duration;
use tribune_state::kv_history::{Command, Keys, Moment, Rule};
use tribune_state::{Entry, Format, Reader, Snapshot, kv};

use super::Report;
use super::model::{Model, Row};

#[derive(Debug)]
pub(crate) struct History {
    /// The rule in the configuration of the servers.
    rule: Option<Rule>,
    /// The entry that put the rule into force.
    since: Option<Index>,
}

impl History {
    pub(crate) const fn new(rule: Option<Rule>) -> Self {
        Self { rule, since: None }
    }

    /// A cluster without any version takes over those of a backup. They are not the newest ones of the model, so the
    /// checks end there.
    pub(crate) fn on_restore(&mut self, before: &Snapshot, model: &Model, upload: Uuid) {
        let has_versions = |state: &Snapshot| {
            let mut keys = model.versions().keys().map(|it| Keys::one(it.clone()));
            keys.any(|it| state.all().kv_versions(&it).is_ok_and(|it| !it.is_empty()))
        };
        self.rule.take_if(|_| !has_versions(before) && has_versions(&model.backups[&upload]));
    }

    /// The row of the model as a read of the past shows it.
    pub(crate) fn shown<'a>(&self, model: &'a Model, key: &[u8], row: &'a Row) -> &'a Row {
        self.since.and_then(|since| recorded(model, key, since, row.modify)).unwrap_or(row)
    }

    /// Checks the keys that an entry has changed, or all keys if it has removed old versions.
    pub(crate) fn on_committed(
        &mut self,
        report: &mut Report,
        entry: &Entry,
        real: Reader<'_>,
        model: &Model,
    ) {
        let (Some(rule), effects) = (&self.rule, &model.state.effects) else { return };
        if self.since.is_none() && entry.commands == [Command::Configure(vec![rule.clone()]).into()]
        {
            self.since = Some(effects.at);
        }
        let Some(since) = self.since else { return };
        let expires = entry.commands.contains(&Command::Expire.into());
        for (key, all) in model.versions() {
            if !key.starts_with(&rule.prefix) || !expires && !effects.keys.contains(key) {
                continue;
            }
            let kept = real.kv_versions(&Keys::one(key.clone())).unwrap_or_default();
            let mut pairs = kept.iter().zip(all.iter().rev());
            let is_suffix = kept.len() <= all.len()
                && pairs.all(|(it, own)| {
                    it.index == own.at
                        && it.time.is_some() == (since < own.at)
                        && is_same(recorded(model, key, since, own.at), it.entry.as_ref())
                });
            report.require(is_suffix, "KH-1", || {
                format!("the history is {kept:?}, not the end of {all:?}")
            });

            if let Some(time) =
                kept.first().filter(|it| it.index == effects.at).and_then(|it| it.time)
                && Format::FIFTH <= real.snapshot().format()
            {
                let right = entry.stamp..=entry.stamp + Duration::from_mins(1);
                report.require(right.contains(&time), "KH-3", || {
                    format!("{key:?} has the time {time}, but was written at {}", entry.stamp)
                });
            }

            // The age of a version counts from the next one. The age of a last deletion counts from itself.
            let is_needed = |n: &usize| {
                let (version, next) = (&all[*n], all.get(n + 1));
                let end = next.unwrap_or(version);
                let is_recorded = since < if version.row.is_some() { end.at } else { version.at };
                let is_current = next.is_none() && version.row.is_some();
                is_current || is_recorded && model.state.clock < end.clock + rule.age_max
            };
            let count_max = rule.versions_max as usize;
            let needed = (0..all.len()).rev().take(count_max).take_while(is_needed);
            // A deletion may have been removed for its age before the key was created again.
            let is_old_deletion = |n: &usize| {
                all[*n].row.is_none() && all[*n].clock + rule.age_max <= model.state.clock
            };
            let min = needed.clone().filter(|it| !is_old_deletion(it)).count();
            let max = if expires { needed.count() } else { count_max };
            report.require((min..=max).contains(&kept.len()), "KH-2", || {
                format!("{key:?} has {} versions at {}, not {min} to {max}", kept.len(), effects.at)
            });
            if let Some(oldest) = kept.last() {
                check_as_of(report, real, key, oldest.index, |at| recorded(model, key, since, at));
            }
        }
    }
}

/// Checks the look-ups around the oldest version of a key. An earlier one may fail, but must not be wrong.
fn check_as_of<'a>(
    report: &mut Report,
    real: Reader<'_>,
    key: &Bytes,
    oldest: Index,
    row: impl Fn(Index) -> Option<&'a Row>,
) {
    for at in [Index(oldest.0 - 1), oldest] {
        let found = real.kv_as_of(&Keys::one(key.clone()), Moment::Index(at));
        let is_right =
            found.as_ref().map_or(at < oldest, |it| is_same(row(at), it.first().copied()));
        report.require(is_right, "KH-1", || format!("{key:?} as of {at} is not {found:?}"));
    }
}

/// The version of a key after index `at`, as a history has it that began at `since`. An earlier version is recorded
/// when it is replaced, and a restore may have renewed its TTL until then.
fn recorded<'a>(model: &'a Model, key: &[u8], since: Index, at: Index) -> Option<&'a Row> {
    let row = model.row(key, at)?;
    Some(if since < row.modify { row } else { model.as_read(key, row, model.state.effects.at) })
}

fn is_same(own: Option<&Row>, real: Option<&kv::Entry>) -> bool {
    own.is_some() == real.is_some() && own.zip(real).is_none_or(|(own, real)| own.matches(real))
}
