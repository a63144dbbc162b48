//! Look-ups in the history of keys.

use std::cmp::Reverse;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_base::bug;
use tribune_base::cbor;
use tribune_base::id::Index;
use tribune_base::time::WallTime;

use super::{Rule, Table, Version};
use crate::change_log::BeforeAfter;
use crate::kv::{self, Entry};
use crate::outcome::{Reason, Refusal};
use crate::reader::Reader;
use crate::table::Snapshot;

/// One key, or all keys with a prefix.
#[derive(Clone, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
pub struct Keys {
    /// The key or the prefix.
    #[cbor(n(0), with = "cbor::bytes")]
    pub name: Bytes,
    /// Whether the name is a prefix.
    #[n(1)]
    pub is_prefix: bool,
}

/// A point in the history. It includes the changes at this index or time. A future one means now.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[cbor(flat)]
pub enum Moment {
    /// The index of a log entry.
    #[n(1)]
    Index(#[n(0)] Index),
    /// A time on the clock of the leader.
    #[n(2)]
    Time(#[n(0)] WallTime),
}

/// Why the history cannot answer. Each variant has the key or prefix.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Gap {
    /// No rule covers all the keys. An operator has to add one.
    #[error("\"{}\" has no history: the servers' setting kv_history does not include it", .0.escape_ascii())]
    Off(Bytes),
    /// The history began later, or the versions were removed. A later moment may be known.
    #[error("the history of \"{}\" does not go back that far", .0.escape_ascii())]
    Forgotten(Bytes),
    /// Versions around the time were written while a clock was wrong.
    #[error("the history of \"{}\" cannot place that time, because a clock was wrong: give an index", .0.escape_ascii())]
    Unplaced(Bytes),
}

impl Keys {
    /// One key.
    pub const fn one(key: Bytes) -> Self {
        Self { name: key, is_prefix: false }
    }

    /// All keys that start with `prefix`.
    pub const fn under(prefix: Bytes) -> Self {
        Self { name: prefix, is_prefix: true }
    }

    /// Whether `key` is one of the keys.
    pub fn contains(&self, key: &[u8]) -> bool {
        if self.is_prefix { key.starts_with(&self.name) } else { self.name == key }
    }
}

impl Moment {
    /// The current state.
    pub const NOW: Self = Self::Index(Index(u64::MAX));

    fn includes(self, (index, time): (Index, WallTime)) -> bool {
        match self {
            Self::Index(it) => index <= it,
            Self::Time(it) => time <= it,
        }
    }
}

impl From<Gap> for Refusal {
    fn from(gap: Gap) -> Self {
        let reason = match gap {
            Gap::Off(_) => Reason::Invalid,
            Gap::Forgotten(_) | Gap::Unplaced(_) => Reason::Forgotten,
        };
        Self { reason, text: gap.to_string() }
    }
}

impl Snapshot {
    /// The rule for a key. `None`: the key has no history.
    pub fn kv_history_rule(&self, key: &[u8]) -> Option<&Rule> {
        self.kv_history.scope(key).map(|it| &it.rule)
    }

    /// All rules.
    pub fn kv_history_rules(&self) -> Vec<Rule> {
        self.kv_history.rules()
    }

    /// Whether any prefix has a history.
    pub fn has_kv_history(&self) -> bool {
        !self.kv_history.scopes.is_empty()
    }
}

/// The history of keys. Its topic is [`Topic`](super::Topic).
impl<'a> Reader<'a> {
    /// All versions of existing and deleted keys, newest first.
    ///
    /// # Errors
    ///
    /// The keys have no history.
    pub fn kv_versions(self, keys: &Keys) -> Result<Vec<Version>, Gap> {
        let history = &self.state.kv_history;
        history.since(keys)?;
        let mut versions = Vec::new();
        for key in self.known_keys(keys) {
            let len = versions.len();
            versions.extend(history.of(&key).rev().map(|(_, it)| it.clone()));
            if versions.len() == len {
                versions.extend(self.kv_get(&key).1.map(Version::initial));
            }
        }
        versions.sort_by_key(|it| Reverse(it.index));
        Ok(versions)
    }

    /// The last change of a key that the history has.
    pub fn kv_newest_version(self, key: &[u8]) -> Option<&'a Version> {
        let newest = self.state.kv_history.of(&Bytes::copy_from_slice(key)).next_back();
        newest.filter(|_| self.sees_key(key)).map(|it| it.1)
    }

    /// The rows of the keys that existed at a moment, in order.
    ///
    /// # Errors
    ///
    /// The history does not know all the keys at that moment.
    pub fn kv_as_of(self, keys: &Keys, at: Moment) -> Result<Vec<&'a Entry>, Gap> {
        let since = self.state.kv_history.since(keys)?;
        let known = self.known_keys(keys);
        let is_skipped = matches!(at, Moment::Index(it) if self.state.is_skipped(it));
        if is_skipped || (keys.is_prefix || known.is_empty()) && !at.includes(since) {
            return Err(Gap::Forgotten(keys.name.clone()));
        }
        known.into_iter().filter_map(|it| self.key_as_of(it, at, since).transpose()).collect()
    }

    /// The rows at two moments of the keys whose existence, value or flags differ, in order.
    ///
    /// # Errors
    ///
    /// The history does not know all the keys at both moments.
    pub fn kv_compare(
        self,
        keys: &Keys,
        from: Moment,
        to: Moment,
    ) -> Result<Vec<BeforeAfter<&'a Entry>>, Gap> {
        Ok(kv::differences(self.kv_as_of(keys, from)?, self.kv_as_of(keys, to)?).collect())
    }

    /// The visible keys that exist or have versions, in order.
    fn known_keys(self, keys: &Keys) -> Vec<Bytes> {
        let rows = self.state.all().kv_from(&keys.name, &keys.name);
        let rows = rows.map(|(key, _)| Bytes::copy_from_slice(key));
        let versions = self.state.kv_history.keys_from(&keys.name).cloned();
        let is_wanted = |it: &Bytes| keys.contains(it);
        let known = rows.take_while(is_wanted).chain(versions.take_while(is_wanted));
        let mut known: Vec<_> = known.filter(|it| self.sees_key(it)).collect();
        known.sort();
        known.dedup();
        known
    }

    fn key_as_of(
        self,
        key: Bytes,
        at: Moment,
        since: (Index, WallTime),
    ) -> Result<Option<&'a Entry>, Gap> {
        // A row without a time was written before the history began.
        let was_written =
            |index, time: Option<WallTime>| at.includes((index, time.unwrap_or(since.1)));
        let versions = || self.state.kv_history.of(&key);
        if let Some((_, version)) = versions().rfind(|(_, it)| was_written(it.index, it.time)) {
            return Ok(version.entry.as_ref());
        }
        match (versions().next(), self.kv_get(&key).1) {
            (None, Some(row)) if was_written(row.modify(), None) => Ok(Some(row)),
            // The key still has its first version, which is its creation.
            (Some((0, _)), _) if at.includes(since) => Ok(None),
            _ if bug!(H04) => Ok(None),
            _ => Err(Gap::Forgotten(key)),
        }
    }
}

impl Table {
    /// The index and time after which each change of one of the keys has left a trace.
    pub(super) fn since(&self, keys: &Keys) -> Result<(Index, WallTime), Gap> {
        let outer = self.scope(&keys.name).ok_or_else(|| Gap::Off(keys.name.clone()))?;
        let inner = self.scopes.iter().filter(|it| keys.contains(&it.rule.prefix));
        Ok(inner.fold(outer.since, |since, it| since.max(it.since)))
    }
}
