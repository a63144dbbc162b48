//! A simple model of keys, sessions and locks, computed from the log and independent of the store's own
//! code. It keeps all versions of all keys.

mod state;

use std::collections::BTreeMap;

use bytes::Bytes;
use tribune_base::id::{Index, SessionId, Uuid};
use tribune_base::time::LeaderTime;
use tribune_state::kv_history::{self, Moment};
use tribune_state::{Command, Entry, Snapshot, kv, session, txn};

use self::state::{Effects, written};
pub(crate) use self::state::{Row, Rows, State, lifetime, ttl};
use super::truth::CommittedEntry;

/// The current state and its history.
#[derive(Debug, Default)]
pub(crate) struct Model {
    pub(crate) state: State,
    /// The backups that operators have uploaded. Each is a state that was compared with the model.
    pub(crate) backups: BTreeMap<Uuid, Snapshot>,
    /// The versions of each key, oldest first.
    keys: BTreeMap<Bytes, Vec<Version>>,
    /// The changed keys, in the order of the log.
    changes: Vec<(Index, Bytes)>,
    /// The rows that have kept their version in a restore, which may have set their TTL and lock index.
    amended: Vec<(Index, Bytes, Row)>,
    /// The index of the entry with each [`value`], and the results of its commands.
    writes: BTreeMap<Bytes, (Index, Vec<Rows>)>,
    /// All deletions, in the order of the log.
    deletes: Vec<Delete>,
    /// The index at which each session has ended.
    ended: BTreeMap<SessionId, Index>,
}

/// A key after a log entry that changed it.
#[derive(Debug)]
pub(crate) struct Version {
    pub(crate) at: Index,
    pub(crate) clock: LeaderTime,
    /// `None` stands for a deletion.
    pub(crate) row: Option<Row>,
}

/// A deletion in the log.
#[derive(Clone, Debug)]
pub(crate) struct Delete {
    pub(crate) at: Index,
    pub(crate) command: kv::Command,
    pub(crate) held: bool,
    /// Whether the response to a client was matched with this deletion.
    pub(crate) claimed: bool,
}

impl Model {
    /// Applies the commands of a committed entry, and returns their results.
    pub(crate) fn apply(&mut self, committed: &CommittedEntry, entry: &Entry) -> Vec<Rows> {
        let (at, clock) = (committed.index, self.state.clock.max(entry.clock));
        self.state.clock = clock;
        self.state.effects = Effects { at, stamp: entry.stamp, ..Effects::default() };
        let before = is_atomic(entry).then(|| self.state.clone());
        let results: Vec<_> = entry
            .commands
            .iter()
            .enumerate()
            .map(|(n, it)| self.execute(committed, n, it))
            .collect();
        self.state.grant_free_locks();
        if let Some(before) = before.filter(|_| results.contains(&None)) {
            self.state = before;
        }
        let State { effects, rows, sessions, .. } = &self.state;
        for key in &effects.keys {
            self.keys.entry(key.clone()).or_default().push(Version {
                at,
                clock,
                row: rows.get(key).cloned(),
            });
            self.changes.push((at, key.clone()));
        }
        if committed.restores.is_some() {
            let kept = rows.iter().filter(|it| it.1.modify < at);
            self.amended.extend(kept.map(|(key, row)| (at, key.clone(), row.clone())));
        }
        self.ended.extend(
            effects.sessions.iter().filter(|it| !sessions.contains_key(it)).map(|it| (*it, at)),
        );
        self.writes.extend(value(entry).map(|it| (it, (at, results.clone()))));
        results
    }

    /// Executes the command at position `n`. Where the model cannot know the outcome, it takes the store's.
    fn execute(&mut self, committed: &CommittedEntry, n: usize, command: &Command) -> Rows {
        use kv::Command::{DeleteCas, DeleteTree};
        let mut held = committed.succeeded[n];
        if let Command::Txn(command) = command {
            return self.state.apply_txn(command);
        } else if let Command::Kv(command) = command {
            held = self.state.apply_kv(command);
            if matches!(command, kv::Command::Delete { .. } | DeleteCas { .. } | DeleteTree { .. })
            {
                let (at, command) = (committed.index, command.clone());
                self.deletes.push(Delete { at, command, held, claimed: false });
            }
        } else if let Command::Session(command) = command {
            held = self.state.apply_session(command, &committed.state);
        } else if let Command::Catalog(command) = command
            && held
        {
            self.state.follow_catalog(command, &committed.state);
        } else if let Command::KvHistory(kv_history::Command::Rollback { keys, to, .. }) = command
            && let Moment::Index(to) = to
            && held
        {
            self.roll_back(&keys.name, *to);
        } else if let Some(id) = committed.restores {
            self.state.restore(&self.backups[&id], &committed.state);
        }
        held.then(Vec::new)
    }

    /// Gives the keys under a prefix the values that they had after the index `to`.
    fn roll_back(&mut self, prefix: &[u8], to: Index) {
        let old: BTreeMap<_, _> =
            self.rows(prefix, to).map(|(key, it)| (key.clone(), it.clone())).collect();
        self.state.delete(|key, _| key.starts_with(prefix) && !old.contains_key(key));
        for (key, row) in old {
            if self.state.rows.get(&key).is_none_or(|it| it.value != row.value) {
                self.state.set(&key, &row.value, row.flags);
            }
        }
    }

    pub(crate) const fn versions(&self) -> &BTreeMap<Bytes, Vec<Version>> {
        &self.keys
    }

    /// Returns the index at which a session has ended, if it has.
    pub(crate) fn end_of(&self, session: SessionId) -> Option<Index> {
        self.ended.get(&session).copied()
    }

    /// Returns the results of the commands in the entry that has this value.
    pub(crate) fn results(&self, value: &[u8]) -> &[Rows] {
        self.writes.get(value).map_or(&[], |it| &it.1)
    }

    /// Returns the version of a key after index `at`.
    pub(crate) fn row(&self, key: &[u8], at: Index) -> Option<&Row> {
        let versions = self.keys.get(key)?;
        let count = versions.partition_point(|it| it.at <= at);
        versions[..count].last()?.row.as_ref()
    }

    /// Returns a version of a key as a read after index `at` shows it. The history shows it as it was recorded.
    pub(crate) fn as_read<'a>(&'a self, key: &[u8], row: &'a Row, at: Index) -> &'a Row {
        let is_same =
            |it: &&(Index, Bytes, Row)| it.0 <= at && it.1 == key && it.2.modify == row.modify;
        self.amended.iter().rfind(is_same).map_or(row, |it| &it.2)
    }

    /// Returns the indexes at which [`Self::as_read`] may change.
    pub(crate) fn amendments(&self) -> impl Iterator<Item = Index> {
        self.amended.chunk_by(|a, b| a.0 == b.0).map(|it| it[0].0)
    }

    /// Returns all keys under a prefix, with their versions after index `at`.
    pub(crate) fn rows<'a>(
        &'a self,
        prefix: &'a [u8],
        at: Index,
    ) -> impl Iterator<Item = (&'a Bytes, &'a Row)> {
        let from = (std::ops::Bound::Included(prefix), std::ops::Bound::Unbounded);
        let keys = self.keys.range::<[u8], _>(from);
        let keys = keys.take_while(move |(key, _)| key.starts_with(prefix));
        keys.filter_map(move |(key, _)| Some((key, self.row(key, at)?)))
    }

    /// Returns the changes after index `after`, up to and including `until`.
    pub(crate) fn changes(&self, after: Index, until: Index) -> &[(Index, Bytes)] {
        let from = self.changes.partition_point(|(at, _)| *at <= after);
        let to = self.changes.partition_point(|(at, _)| *at <= until);
        &self.changes[from..to.max(from)]
    }

    /// Returns the index at which a value was written, if it was, and whether the condition held.
    pub(crate) fn write(&self, value: &[u8]) -> Option<(Index, bool)> {
        self.writes.get(value).map(|(at, results)| (*at, !results.contains(&None)))
    }

    /// Finds the first deletion after `floor` that fits this response, and marks it as claimed, so that
    /// it matches no other response.
    pub(crate) fn claim(
        &mut self,
        floor: Index,
        command: &kv::Command,
        held: bool,
    ) -> Option<Index> {
        let from = self.deletes.partition_point(|it| it.at <= floor);
        let mut later = self.deletes[from..].iter_mut();
        let found = later.find(|it| !it.claimed && it.held == held && it.command == *command)?;
        found.claimed = true;
        Some(found.at)
    }
}

/// Returns the unique value of the request that an entry executes. For a session, it is the name. Requests that
/// wait for a lock have none, because they may be executed twice.
pub(crate) fn value(entry: &Entry) -> Option<Bytes> {
    entry.commands.iter().find_map(|command| {
        if let Command::Session(session::Command::Create(it)) = command {
            return Some(it.name.clone().into());
        }
        let (Command::Kv(it) | Command::Txn(txn::Command::Kv(it))) = command else { return None };
        written(it).map(|it| it.1.clone()).filter(|it| !it.is_empty())
    })
}

/// Whether all commands of an entry must take effect, or none.
pub(crate) fn is_atomic(entry: &Entry) -> bool {
    entry.atomic || matches!(entry.commands.first(), Some(Command::Txn(_)))
}
