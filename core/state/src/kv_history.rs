//! Earlier versions of keys, with their authors.
//!
//! [`Rule`]s name the prefixes that have a history. Each log entry that changes a key there adds a
//! [`Version`]. The first change of an older key also adds the row that it replaces, so a new rule copies
//! nothing.
//!
//! The oldest versions of a key are removed when it has too many, or when they were replaced too long ago.
//! A look-up that would need one of them fails with a [`Gap`]. It never returns a wrong or partial answer.
//!
//! `read.rs` has the look-ups, `place.rs` what a wrong clock means for them, and `size.rs` what the [quota](crate::quota) needs.
//!
//! Changes that the servers make, as at the end of a TTL, have no author.

mod adopt;
mod place;
mod read;
mod size;

use std::sync::Arc;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_acl::{Access, Needs, Resource};
use tribune_base::bug;
use tribune_base::cbor;
use tribune_base::id::Index;
use tribune_base::time::{Duration, LeaderTime, WallTime};
use tribune_base::tree::Tree;

pub(crate) use self::adopt::{adopt, adopts};
pub use self::place::Now;
pub use self::read::{Gap, Keys, Moment};
pub(crate) use self::size::{KeyChange, key_of};
use crate::acl::Kind;
use crate::entry::Author;
use crate::format::Format;
use crate::history::falls;
use crate::kv::{self, Entry};
use crate::outcome::{Outcome, Reply};
use crate::shared::Shared;
use crate::size::Rows;
use crate::table::{self, Snapshot, Tx};
use crate::watch::ChangedTopic;

/// How much history the keys with a prefix have. The rule with the longest prefix of a key applies.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Rule {
    /// Empty for all keys.
    #[cbor(n(0), with = "cbor::bytes")]
    pub prefix: Bytes,
    /// The number of versions of each key, including the current one. A deletion is a version.
    #[n(1)]
    pub versions_max: u32,
    /// How long a version is kept after the next one has replaced it.
    #[n(2)]
    pub age_max: Duration,
}

/// A key after a log entry that changed it.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Version {
    /// The key.
    #[cbor(n(0), with = "cbor::bytes")]
    pub key: Bytes,
    /// The index of the log entry.
    #[n(1)]
    pub index: Index,
    /// When the version was written. `None`: before the history began.
    #[n(2)]
    pub time: Option<WallTime>,
    /// `None`: the servers made the change, as at the end of a TTL, or it is older than the history.
    #[n(3)]
    pub author: Option<Author>,
    /// The row. `None`: the key was deleted.
    #[n(4)]
    pub entry: Option<Entry>,
    /// The time from which the age of the version before this one is counted.
    #[n(5)]
    clock: LeaderTime,
    /// From format 3 on. Earlier releases skip it in a backup.
    #[n(6)]
    user: Option<Box<str>>,
}

/// A change of the history, or of keys by their history.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Command {
    /// Replaces all rules, and removes the versions that the new ones do not allow.
    #[n(1)]
    Configure(#[n(0)] Vec<Rule>),
    /// Gives keys their earlier values and flags, and deletes those that did not exist then.
    #[n(2)]
    Rollback {
        #[allow(missing_docs)]
        #[n(0)]
        keys: Keys,
        #[allow(missing_docs)]
        #[n(1)]
        to: Moment,
        /// Only if none of the keys has changed after this index.
        #[n(2)]
        cas: Option<Index>,
    },
    /// Removes the versions that are too old.
    #[n(3)]
    Expire,
}

/// No table reacts to the history.
#[derive(Clone, Debug)]
pub enum Change {}

/// The history of all keys.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Topic;

/// A record of a snapshot. The rules come first, then the versions in order.
#[derive(Clone, Decode, Encode)]
#[cbor(flat)]
pub(crate) enum Record {
    #[n(1)]
    Rules(#[n(0)] Vec<Scope>, #[n(1)] WallTime),
    #[n(2)]
    Version(#[n(0)] u64, #[cbor(n(1), with = "cbor::shared")] Arc<Version>),
}

/// A rule in force.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub(crate) struct Scope {
    #[n(0)]
    rule: Rule,
    /// Keys that were deleted up to this index and time may have left no version.
    #[n(1)]
    since: (Index, WallTime),
}

pub(crate) type Table = Shared<Contents>;

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Contents {
    /// Invariant: sorted by prefix.
    scopes: Arc<Vec<Scope>>,
    /// By key and number. The versions of a key have consecutive numbers, and the first one had zero.
    versions: Rows<(Bytes, u64), Version>,
    /// The time of the last change. It stands still while a new leader is a little behind, and before format 5 never falls.
    newest: WallTime,
    /// When the oldest version of each key is removed. An index over the versions.
    due: Tree<(LeaderTime, Bytes), ()>,
}

impl Table {
    pub(crate) fn size(&self) -> usize {
        self.versions.size()
    }

    pub(crate) fn newest(&self) -> WallTime {
        self.newest
    }

    /// Lets the next versions have the time of their entries again, after a clock was ahead.
    pub(crate) fn set_back(&mut self, stamp: WallTime, format: Format) {
        if falls(self.newest, stamp, format) && !bug!(H05) {
            self.newest = stamp;
        }
    }
}

impl table::Table for Table {
    type Command = Command;
    type Record = Record;
    type Change = Change;
    type Topic = Topic;

    fn needs(_: &Snapshot, command: &Command, needs: &mut Needs<'_>) {
        match command {
            Command::Rollback { keys, .. } if keys.is_prefix => {
                needs.all_below(Resource::Key, &keys.name, Access::Write);
            }
            Command::Rollback { keys, .. } => needs.write(Resource::Key, &keys.name),
            Command::Configure(_) | Command::Expire => needs.management(),
        }
    }

    fn apply(tx: &mut Tx<'_>, command: &Command) -> Outcome {
        let history = &mut tx.state.kv_history;
        let has_changed = match command {
            Command::Configure(rules) => history.configure(rules, tx.effects.at, tx.stamp),
            Command::Expire => history.expire(tx.state.clock),
            Command::Rollback { keys, to, cas } => return roll_back(tx, keys, *to, *cas),
        };
        if has_changed {
            tx.effects.touch(Topic);
        }
        Ok(Reply::Done)
    }

    fn expiry(&self) -> Option<(LeaderTime, Command)> {
        self.due.first().map(|((at, _), ())| (*at + EXPIRY_DELAY, Command::Expire))
    }

    fn save(&self, out: &mut dyn FnMut(Record)) {
        if !self.scopes.is_empty() {
            out(Record::Rules(self.scopes.to_vec(), self.newest));
        }
        self.versions.iter().for_each(|((_, n), it)| out(Record::Version(*n, Arc::clone(it))));
    }

    fn restore(&mut self, record: Record) -> Result<(), &'static str> {
        match record {
            Record::Rules(..) if !self.scopes.is_empty() => return Err("two lists of rules"),
            Record::Rules(scopes, newest) => (self.scopes, self.newest) = (scopes.into(), newest),
            Record::Version(number, version) => {
                let key = version.key.clone();
                let last = self.of(&key).next_back();
                if NUMBER_MAX < number || last.is_some_and(|(last, _)| last + 1 != number) {
                    return Err("the versions of a key are not consecutive");
                }
                self.update(&key, |it| _ = it.versions.insert((key.clone(), number), version));
            }
        }
        Ok(())
    }

    fn check(state: &Snapshot) -> Result<(), &'static str> {
        let history = &state.kv_history;
        if !history.scopes.is_sorted_by(|a, b| a.rule.prefix < b.rule.prefix) {
            return Err("the rules of the history are not sorted");
        }
        if history.versions.iter().any(|((_, n), it)| it.index.0 < *n || state.index < it.index) {
            return Err("the index of a version is wrong");
        }
        for key in history.keys_from(&Bytes::new()) {
            let newest = history.of(key).next_back().and_then(|(_, it)| it.entry.as_ref());
            let current = state.all().kv_get(key).1;
            if history.scope(key).is_none() {
                return Err("a key without a rule has versions");
            }
            if newest.map(Entry::modify) != current.map(Entry::modify) {
                return Err("the newest version of a key differs from its row");
            }
        }
        Ok(())
    }
}

/// Adds versions for the keys that the log entry has changed since the last call.
///
/// This is not [`follow`](table::Table::follow), because a change for other tables would cost each write
/// an allocation, also where there is no history.
pub(crate) fn record(tx: &mut Tx<'_>, author: Option<&Author>) {
    let (index, changes) = (tx.effects.at, tx.effects.take_key_changes());
    if tx.state.kv_history.scopes.is_empty() {
        return;
    }
    let user = author.and_then(|it| user_of(tx.state, it));
    let (history, mut has_changed) = (&mut tx.state.kv_history, false);
    let (scopes, stamp, clock) = (Arc::clone(&history.scopes), tx.stamp, tx.state.clock);
    let mut add = |old: Option<&Entry>, new: Option<&Entry>| {
        if let Some(key) = new.or(old).map(Entry::key)
            && history.scope(key).is_some()
        {
            history.newest = history.newest.max(stamp);
            let version = Version {
                key: Bytes::copy_from_slice(key),
                index,
                time: Some(history.newest),
                author: author.cloned(),
                entry: new.cloned(),
                clock,
                user: user.clone(),
            };
            history.add(old, version);
            has_changed = true;
        }
    };
    for changed in changes {
        match changed {
            ChangedTopic::Key { old, new } => add(old.as_ref(), new.as_ref()),
            ChangedTopic::Tree(tree) => {
                let rows = outermost(&scopes).into_iter().flat_map(|it| tree.rows(it));
                rows.for_each(|it| add(Some(it), None));
            }
            ChangedTopic::Topic(_) => {}
        }
    }
    if has_changed {
        tx.effects.touch(Topic);
    }
}

/// The prefixes of the scopes that are in no other one.
fn outermost(scopes: &[Scope]) -> Vec<&[u8]> {
    let mut prefixes: Vec<_> = scopes.iter().map(|it| &*it.rule.prefix).collect();
    prefixes.dedup_by(|inner, outer| inner.starts_with(outer));
    prefixes
}

fn user_of(state: &Snapshot, author: &Author) -> Option<Box<str>> {
    const LEN_MAX: usize = 128;
    let accessor = author.accessor.filter(|_| Format::THIRD <= state.format)?;
    let text = state.all().acl_row((Kind::Token, accessor))?.login_name()?;
    Some(text[..text.floor_char_boundary(LEN_MAX)].into())
}

fn roll_back(tx: &mut Tx<'_>, keys: &Keys, to: Moment, cas: Option<Index>) -> Outcome {
    let before = tx.state.clone();
    let differences = before.all().kv_compare(keys, Moment::NOW, to)?;
    if let Some(cas) = cas
        && before.all().kv_versions(keys)?.first().is_some_and(|it| cas < it.index)
    {
        return Ok(Reply::Unmet);
    }
    differences.into_iter().for_each(|it| kv::apply_difference(tx, it));
    Ok(Reply::Done)
}

impl Version {
    /// The description of the author's token, if that came from a login and names its user. Such a token
    /// ends long before the version does.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// The version of a row that is older than the history.
    fn initial(entry: &Entry) -> Self {
        let (key, index) = (Bytes::copy_from_slice(entry.key()), entry.modify());
        Self {
            key,
            index,
            time: None,
            author: None,
            user: None,
            entry: Some(entry.clone()),
            clock: LeaderTime(0),
        }
    }
}

impl Table {
    /// Returns whether the rules are different now.
    fn configure(&mut self, rules: &[Rule], at: Index, stamp: WallTime) -> bool {
        let mut rules = rules.to_vec();
        rules.sort_by(|a, b| a.prefix.cmp(&b.prefix));
        rules.dedup_by(|a, b| a.prefix == b.prefix);
        if rules.iter().eq(self.scopes.iter().map(|it| &it.rule)) {
            return false;
        }
        if rules.is_empty() {
            *self = Self::default();
            return true;
        }
        self.newest = self.newest.max(stamp);
        let scope = |rule: Rule| {
            let since = self.since(&Keys::under(rule.prefix.clone()));
            Scope { since: since.unwrap_or((at, self.newest)), rule }
        };
        self.scopes = Arc::new(rules.into_iter().map(scope).collect());
        self.due = Tree::default();
        for key in self.keys_from(&Bytes::new()).cloned().collect::<Vec<_>>() {
            self.update(&key, |it| it.trim(&key));
        }
        true
    }

    /// Adds the version that replaces the row `old`.
    fn add(&mut self, old: Option<&Entry>, version: Version) {
        let key = version.key.clone();
        self.update(&key, |this| {
            if let Some(old) = old
                && this.of(&key).next().is_none()
            {
                this.versions.insert((key.clone(), 0), Version::initial(old).into());
            }
            // Readers never see the rows between two commands of a log entry, so the last one counts.
            let next = |(number, last): (u64, &Version)| {
                number + u64::from(last.index < version.index || bug!(H02))
            };
            let number = this.of(&key).next_back().map_or(0, next);
            this.versions.insert((key.clone(), number), version.into());
            this.trim(&key);
        });
    }

    /// Removes the versions of a key beyond the number that its rule allows.
    fn trim(&mut self, key: &Bytes) {
        let kept = self.scope(key).map_or(0, |it| u64::from(it.rule.versions_max.max(1)));
        let (first, last) = (self.of(key).next(), self.of(key).next_back());
        let (Some((first, _)), Some((last, _))) = (first, last) else { return };
        for number in first..(last + 1).saturating_sub(kept + u64::from(bug!(H01))) {
            self.versions.remove(&(key.clone(), number));
        }
    }

    /// Returns whether a version was removed.
    fn expire(&mut self, clock: LeaderTime) -> bool {
        let mut count = 0;
        while count < EXPIRED_MAX
            && let Some((at, key)) = self.due.first().map(|(it, ())| it.clone())
            && at <= clock
        {
            self.update(&key, |it| it.remove_oldest(&key));
            count += 1;
        }
        count != 0
    }

    fn remove_oldest(&mut self, key: &Bytes) {
        let (number, oldest) = self.of(key).next().expect("a key that is due has a version");
        let removed = (oldest.index, oldest.time.unwrap_or_default());
        self.versions.remove(&(key.clone(), number));
        if self.of(key).next().is_none()
            && let Some(position) = self.position(key)
        {
            let scope = &mut Arc::make_mut(&mut self.scopes)[position];
            scope.since = scope.since.max(removed);
        }
    }

    /// Changes the versions of a key, and updates its deadline.
    fn update(&mut self, key: &Bytes, change: impl FnOnce(&mut Self)) {
        if let Some(at) = self.deadline(key) {
            self.due.remove(&(at, key.clone()));
        }
        change(self);
        if let Some(at) = self.deadline(key) {
            self.due.insert((at, key.clone()), ());
        }
    }

    /// When the oldest version of a key is too old. The current row of a key never is.
    fn deadline(&self, key: &Bytes) -> Option<LeaderTime> {
        let mut versions = self.of(key).map(|(_, it)| it);
        let deletion = versions.next().filter(|it| it.entry.is_none() || bug!(H03));
        Some(versions.next().or(deletion)?.clock + self.scope(key)?.rule.age_max)
    }

    /// The versions of a key with their numbers, oldest first.
    fn of<'a>(
        &'a self,
        key: &Bytes,
    ) -> impl DoubleEndedIterator<Item = (u64, &'a Version)> + use<'a> {
        let all = (key.clone(), 0)..=(key.clone(), u64::MAX);
        self.versions.range(all).map(|((_, number), it)| (*number, &**it))
    }

    /// The keys that have versions, in order, beginning with the key `from`.
    fn keys_from<'a>(&'a self, from: &Bytes) -> impl Iterator<Item = &'a Bytes> + use<'a> {
        let next = |key: &Bytes, number| {
            self.versions.range((key.clone(), number)..).next().map(|it| &it.0.0)
        };
        std::iter::successors(next(from, 0), move |key| next(key, u64::MAX))
    }

    /// The rules in force, sorted by prefix.
    pub(crate) fn rules(&self) -> Vec<Rule> {
        self.scopes.iter().map(|it| it.rule.clone()).collect()
    }

    /// Whether the changes of a key are kept.
    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        self.scope(key).is_some()
    }

    fn scope(&self, key: &[u8]) -> Option<&Scope> {
        self.position(key).map(|it| &self.scopes[it])
    }

    /// The position of the scope with the longest prefix of `key`.
    fn position(&self, key: &[u8]) -> Option<usize> {
        self.scopes.iter().rposition(|it| key.starts_with(&it.rule.prefix))
    }
}

/// The leader removes versions this much later than it could, so that one log entry removes many.
const EXPIRY_DELAY: Duration = Duration::from_secs(1);

/// One log entry removes at most this many versions, so that it takes milliseconds.
const EXPIRED_MAX: usize = 1_000;

/// A snapshot with a greater number of a version is damaged.
const NUMBER_MAX: u64 = u64::MAX / 2;

#[cfg(test)]
mod tests;
