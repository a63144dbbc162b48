//! The tables of the replicated state. To add one, write its module and add a line to `tables!`.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use minicbor::{Decode, Encode};
use tribune_acl::Needs;
use tribune_base::id::Index;
use tribune_base::time::{LeaderTime, WallTime};
use tribune_base::tree::Key;

use crate::acl::RowKey;
use crate::catalog::{FormerIndexes, FormerNodes, Notified};
use crate::entry::Entry;
use crate::format::Format;
use crate::kv;
use crate::outcome::Outcome;
use crate::receipt::{self, Receipts};
use crate::txn::Results;
use crate::watch::ChangedTopic;

/// One table of the state.
///
/// Log entries contain its commands, and snapshots its records. Both derive their formats, which
/// later releases must read. The module of the table adds its look-ups to [`Reader`](crate::Reader).
pub trait Table: Clone + Default + Eq {
    /// One change that a client or the leader requests.
    type Command;
    /// One row, or other data of the table.
    type Record;
    /// A change that other tables react to. An empty enum, if there is none.
    type Change;
    /// A part of the table that blocking queries wait for.
    type Topic;

    /// Lists the permissions that a client needs for a command. The leader checks them before it proposes the
    /// command.
    fn needs(state: &Snapshot, command: &Self::Command, needs: &mut Needs<'_>);

    /// The oldest format whose servers execute a command exactly as this release does.
    fn format(_: &Self::Command) -> Format {
        Format::FIRST
    }

    /// Executes a command at the index [`Effects::at`].
    ///
    /// Check all conditions first: a command that is refused or whose condition does not hold must
    /// not change anything. Touch the topic of every query whose answer is different now, and no other.
    ///
    /// # Errors
    ///
    /// The state forbids the command.
    fn apply(tx: &mut Tx<'_>, command: &Self::Command) -> Outcome;

    /// Reacts to a change of any table, before the next command.
    fn follow(_: &mut Tx<'_>, _: &Change) {}

    /// The next deadline of the table, and the command to commit then. The leader repeats the command until
    /// no deadline has passed. Compare deadlines with [`Snapshot::clock`].
    fn expiry(&self) -> Option<(LeaderTime, Self::Command)> {
        None
    }

    /// The index of the queries that wait for `topic`. `None`: the last change of the table.
    fn index(&self, _: &Self::Topic) -> Option<Index> {
        None
    }

    /// Passes all records to `out`. Equal tables pass equal records in equal order.
    fn save(&self, out: &mut dyn FnMut(Self::Record));

    /// Adds a record that [`save`](Self::save) passed on.
    ///
    /// # Errors
    ///
    /// The record contradicts earlier ones.
    fn restore(&mut self, record: Self::Record) -> Result<(), &'static str>;

    /// Checks the invariants of the table. O(size).
    ///
    /// # Errors
    ///
    /// The invariant that does not hold.
    fn check(_: &Snapshot) -> Result<(), &'static str> {
        Ok(())
    }
}

/// The execution of one log entry.
#[derive(Debug)]
pub struct Tx<'a> {
    /// All tables, with the effects of earlier commands.
    pub state: &'a mut Snapshot,
    /// The leader's wall-clock time when it proposed the entry.
    pub stamp: WallTime,
    /// The index of the entry, and what its commands have changed.
    pub effects: Effects,
}

/// The effects of a log entry, in addition to its changes of the tables.
#[derive(Debug)]
pub struct Effects {
    /// The index of the entry.
    pub at: Index,
    pub(crate) former_nodes: FormerNodes,
    pub(crate) former_indexes: FormerIndexes,
    pub(crate) notified: Notified,
    pub(crate) results: Results,
    /// The keys with waiters whose lock or lock delay has ended.
    pub(crate) freed_locks: Vec<Key>,
    /// The global rows of access control that were written or removed.
    pub(crate) global_acl_rows: Vec<RowKey>,
    touched: Vec<ChangedTopic>,
    taken_len: usize,
    topics: BTreeSet<Topic>,
    changes: VecDeque<Change>,
}

impl Effects {
    pub(crate) fn new(at: Index) -> Self {
        // Most entries touch one key.
        let touched = Vec::with_capacity(1);
        let (former_nodes, topics) = (FormerNodes::default(), BTreeSet::new());
        Self {
            at,
            former_nodes,
            former_indexes: FormerIndexes::default(),
            notified: Notified::default(),
            results: Results::NONE,
            freed_locks: Vec::new(),
            global_acl_rows: Vec::new(),
            touched,
            taken_len: 0,
            topics,
            changes: VecDeque::new(),
        }
    }

    /// Wakes the blocking queries for a key and for its prefixes. `old` is its row before the change,
    /// and `new` the one after it.
    pub(crate) fn change_key(&mut self, old: Option<kv::Entry>, new: Option<kv::Entry>) {
        self.touched.push(ChangedTopic::Key { old, new });
    }

    /// Like [`change_key`](Self::change_key), for all keys of a deleted prefix.
    pub(crate) fn delete_tree(&mut self, tree: kv::DeletedTree) {
        self.touched.push(ChangedTopic::Tree(tree.into()));
    }

    /// Replaces the new row in the last change of a key, after a later command has added a part that wakes no
    /// query, such as a TTL. That change is [taken](Self::take_key_changes) again.
    pub(crate) fn amend_key(&mut self, row: &kv::Entry) {
        for (position, changed) in self.touched.iter_mut().enumerate().rev() {
            if let ChangedTopic::Key { new: Some(new), .. } = changed
                && new.key() == row.key()
            {
                *new = row.clone();
                self.taken_len = self.taken_len.min(position);
                return;
            }
        }
    }

    /// The changes of keys since the last call, in their order.
    pub(crate) fn take_key_changes(&mut self) -> &[ChangedTopic] {
        &self.touched[std::mem::replace(&mut self.taken_len, self.touched.len())..]
    }

    /// The changes of keys after the first `len`.
    pub(crate) fn key_changes_from(&self, len: usize) -> &[ChangedTopic] {
        &self.touched[len..]
    }

    pub(crate) const fn key_changes_len(&self) -> usize {
        self.touched.len()
    }

    /// Keeps the first `len` changes of keys. Returns whether there were more.
    pub(crate) fn forget_key_changes(&mut self, len: usize) -> bool {
        self.touched.drain(len..).next().is_some()
    }

    /// Wakes the blocking queries that wait for `topic`.
    pub fn touch(&mut self, topic: impl Into<Topic>) {
        self.topics.insert(topic.into());
    }

    /// Reports a change to all tables, which [react](Table::follow) to it after the current command.
    pub fn change(&mut self, change: impl Into<Change>) {
        self.changes.push_back(change.into());
    }

    /// The touched keys, and then the touched topics.
    pub(crate) fn into_touched(mut self) -> Vec<ChangedTopic> {
        self.touched.extend(self.topics.into_iter().map(ChangedTopic::Topic));
        self.touched
    }
}

/// Generates the types that have one variant or field per table, and their dispatch.
macro_rules! tables {
    ($($number:literal $module:ident $Variant:ident)*) => {
        /// All tables after some log entry. Cloning takes constant time, so readers have their own.
        ///
        /// A [`Reader`](crate::Reader) looks up rows.
        #[derive(Clone, Debug, Default, Eq, PartialEq)]
        pub struct Snapshot {
            pub(crate) index: Index,
            pub(crate) clock: LeaderTime,
            pub(crate) format: Format,
            $(pub(crate) $module: crate::$module::Table,)*
            /// The index of the last touched topic of each table, by the table's number.
            pub(crate) last_changes: [Index; NUMBERS],
            /// Only on the way between a store and a file. Readers would make each write copy them.
            pub(crate) receipts: Option<Arc<Receipts>>,
        }

        /// One change of the state.
        #[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
        #[cbor(flat)]
        #[allow(missing_docs)] // See the module of each table.
        pub enum Command { $(#[n($number)] $Variant(#[n(0)] crate::$module::Command),)* }

        /// One record of a snapshot.
        #[derive(Clone, Decode, Encode)]
        #[cbor(flat)]
        pub(crate) enum Record {
            #[n(0)]
            Receipt(#[n(0)] receipt::Record),
            $(#[n($number)] $Variant(#[n(0)] crate::$module::Record),)*
        }

        /// A change that other tables react to.
        #[derive(Clone, Debug)]
        #[allow(missing_docs)] // See the module of each table.
        pub enum Change { $($Variant(crate::$module::Change),)* }

        /// A part of the state that blocking queries wait for.
        #[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
        #[allow(missing_docs)] // See the module of each table.
        pub enum Topic { $($Variant(crate::$module::Topic),)* }

        $(
            impl From<crate::$module::Command> for Command {
                fn from(command: crate::$module::Command) -> Self {
                    Self::$Variant(command)
                }
            }

            impl From<crate::$module::Command> for Entry {
                fn from(command: crate::$module::Command) -> Self {
                    Command::from(command).into()
                }
            }

            impl From<crate::$module::Change> for Change {
                fn from(change: crate::$module::Change) -> Self {
                    Self::$Variant(change)
                }
            }

            impl From<crate::$module::Topic> for Topic {
                fn from(topic: crate::$module::Topic) -> Self {
                    Self::$Variant(topic)
                }
            }
        )*

        impl Command {
            pub(crate) fn format(&self) -> Format {
                match self { $(Self::$Variant(it) => crate::$module::Table::format(it),)* }
            }
        }

        impl Snapshot {
            /// Lists the permissions that a client needs for a command.
            pub fn needs(&self, command: &Command, needs: &mut Needs<'_>) {
                match command {
                    $(Command::$Variant(it) => crate::$module::Table::needs(self, it, needs),)*
                }
            }

            /// Executes a command. Afterwards, all tables react to its changes.
            pub(crate) fn apply(tx: &mut Tx<'_>, command: &Command) -> Outcome {
                let outcome = match command {
                    $(Command::$Variant(it) => crate::$module::Table::apply(tx, it),)*
                };
                while let Some(change) = tx.effects.changes.pop_front() {
                    $(crate::$module::Table::follow(tx, &change);)*
                }
                outcome
            }

            /// Records the index at which each table last had a touched topic.
            pub(crate) fn set_last_changes(&mut self, effects: &Effects) {
                for topic in &effects.topics {
                    let number: usize = match topic { $(Topic::$Variant(_) => $number,)* };
                    if let Some(last) = self.last_changes.get_mut(number) {
                        *last = self.index;
                    }
                }
            }

            /// The index of the queries that wait for `topic`.
            pub fn index_of(&self, topic: &Topic) -> Index {
                let index = match topic {
                    $(Topic::$Variant(it) => {
                        self.$module.index(it).or(self.last_changes.get($number).copied())
                    })*
                };
                index.unwrap_or_default().max(Index(1))
            }

            /// The next deadline of each table, and the command to commit then.
            pub fn expiries(&self) -> impl Iterator<Item = (LeaderTime, Command)> {
                let all = [$(self.$module.expiry().map(|(at, it)| (at, Command::$Variant(it))),)*];
                all.into_iter().flatten()
            }

            pub(crate) fn save_records(&self, out: &mut dyn FnMut(Record)) {
                $(self.$module.save(&mut |it| out(Record::$Variant(it)));)*
                self.receipts.iter().flat_map(|it| it.records()).map(Record::Receipt).for_each(out);
            }

            pub(crate) fn restore_record(&mut self, record: Record) -> Result<(), &'static str> {
                match record {
                    Record::Receipt(it) => Arc::make_mut(self.receipts.get_or_insert_default()).restore(it),
                    $(Record::$Variant(it) => self.$module.restore(it),)*
                }
            }

            /// Checks the invariants of all tables. O(size).
            ///
            /// # Errors
            ///
            /// The invariant that does not hold. The server must stop.
            pub fn check_integrity(&self) -> Result<(), &'static str> {
                if self.last_changes.iter().any(|it| self.index < *it) {
                    return Err("a change is newer than the state");
                }
                $(crate::$module::Table::check(self)?;)*
                Ok(())
            }
        }
    };
}

/// The tables with a smaller number have their last change in the header of a snapshot. The others keep it themselves.
pub(crate) const NUMBERS: usize = 16;

// The number in the log and in snapshots, the module, and the name of the variants. A number is never
// used again. Snapshots save the tables in this order.
tables! {
    1 kv             Kv
    2 catalog        Catalog
    3 session        Session
    4 prepared_query PreparedQuery
    5 autopilot      Autopilot
    6 coordinate     Coordinate
    7 txn            Txn
    8 acl            Acl
    9 kv_history     KvHistory
    10 restore       Restore
    11 trust         Trust
    12 mesh          Mesh
    13 history       History
    14 mass_failure  MassFailure
    15 source        Source
    16 federation    Federation
}
