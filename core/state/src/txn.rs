//! The operations of transactions. A transaction is an atomic [`Entry`](crate::Entry) with one of these
//! commands for each operation.
//!
//! They differ from the commands of other tables in their replies: an operation returns the rows that it
//! read or wrote, and it is refused with a text if its condition does not hold. A transaction that only
//! reads needs no entry: [`Reader::read`] executes its operations on any state.
//!
//! This table has no rows of its own.

use std::fmt;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_acl::{Access, Needs, Resource};
use tribune_base::bug;
use tribune_base::cbor;
use tribune_base::id::{Index, SessionId};

use crate::catalog::{self, RowName};
use crate::kv::{self, Entry};
use crate::limits::{Exceeded, Limit, escaped_len, measure};
use crate::outcome::{Outcome, Refusal, Reply};
use crate::reader::Reader;
use crate::session;
use crate::table::{self, Snapshot, Tx};

/// An operation.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Command {
    /// Reads rows or checks them.
    #[n(1)]
    Read(#[n(0)] Read),
    /// Changes keys.
    #[n(2)]
    Kv(#[n(0)] kv::Command),
    /// Adds or replaces a row of the catalog. The node of a service or check must exist.
    #[n(3)]
    Put {
        #[allow(missing_docs)]
        #[n(0)]
        row: catalog::Row,
        /// Only if the last change of the row was at this index, or at zero, if it does not exist.
        #[n(1)]
        cas: Option<Index>,
    },
    /// Removes a row of the catalog, if it exists, with the rows that belong to it.
    #[n(4)]
    Remove {
        #[allow(missing_docs)]
        #[n(0)]
        row: RowName,
        /// Only if the row exists and its last change was at this index.
        #[n(1)]
        cas: Option<Index>,
    },
    /// Ends a session, if it exists.
    #[n(5)]
    EndSession(#[n(0)] SessionId),
}

/// An operation that changes nothing.
#[derive(Clone, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[cbor(flat)]
pub enum Read {
    /// Returns a key.
    #[n(1)]
    Get(#[cbor(n(0), with = "cbor::bytes")] Bytes),
    /// Returns a key, or an empty row if it does not exist.
    #[n(2)]
    GetOrEmpty(#[cbor(n(0), with = "cbor::bytes")] Bytes),
    /// Returns all keys that start with this.
    #[n(3)]
    GetTree(#[cbor(n(0), with = "cbor::bytes")] Bytes),
    /// Requires that the last change of a key was at `index`.
    #[n(4)]
    CheckIndex {
        #[allow(missing_docs)]
        #[cbor(n(0), with = "cbor::bytes")]
        key: Bytes,
        #[allow(missing_docs)]
        #[n(1)]
        index: Index,
    },
    /// Requires that `session` has locked a key, or that no session has.
    #[n(5)]
    CheckSession {
        #[allow(missing_docs)]
        #[cbor(n(0), with = "cbor::bytes")]
        key: Bytes,
        #[allow(missing_docs)]
        #[n(1)]
        session: Option<SessionId>,
    },
    /// Requires that a key does not exist.
    #[n(6)]
    CheckNotExists(#[cbor(n(0), with = "cbor::bytes")] Bytes),
    /// Returns a row of the catalog.
    #[n(7)]
    Catalog(#[n(0)] RowName),
    /// Returns no row. It replaces the read of a key that the client may not see.
    #[n(8)]
    Omitted,
}

/// A row that an operation has read or written.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Row {
    /// A key. It has its value only if the operation was a read.
    #[n(1)]
    Key(#[n(0)] Entry),
    /// A node, service or check.
    #[n(2)]
    Catalog(#[n(0)] catalog::Row),
}

/// Collects the rows of a transaction up to a limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Results {
    /// An estimate of the length of the answer so far, in bytes.
    len: usize,
    limit: Limit,
}

impl Results {
    /// Collects no rows.
    pub(crate) const NONE: Self = Self { len: 1, limit: Limit::fixed(0, "bytes") };

    pub(crate) const fn within(limit: Limit) -> Self {
        Self { len: 0, limit }
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Fails if rows were left out.
    pub(crate) const fn check(&self) -> Result<(), Exceeded> {
        self.check_against(self.limit)
    }

    pub(crate) const fn check_against(&self, limit: Limit) -> Result<(), Exceeded> {
        limit.check("The results of the transaction", self.len)
    }

    /// The reply with these rows. Beyond the limit, it has none, and `rows` is not called.
    fn reply<I: IntoIterator<Item = Row>>(&mut self, rows: impl FnOnce() -> I) -> Outcome {
        let mut found = Vec::new();
        for row in self.check().is_ok().then(rows).into_iter().flatten() {
            self.len += ROW_LEN
                + match &row {
                    Row::Key(it) => escaped_len(it.key()) + it.value().len().div_ceil(3) * 4,
                    Row::Catalog(it) => measure(it, escaped_len),
                };
            if self.check().is_err() {
                return Ok(Reply::Rows(Vec::new()));
            }
            found.push(row);
        }
        Ok(Reply::Rows(found))
    }
}

/// The length of the names and numbers in the JSON of a row.
const ROW_LEN: usize = 96;

impl Command {
    /// Whether the reply can be much longer than the operation.
    pub(crate) const fn has_long_results(&self) -> bool {
        matches!(
            self,
            Self::Read(Read::Get(_) | Read::GetOrEmpty(_) | Read::GetTree(_) | Read::Catalog(_))
                | Self::Put { row: catalog::Row::Check(_), .. }
        )
    }
}

/// No table reacts to operations, because they change the rows of other tables.
#[derive(Clone, Debug)]
pub enum Change {}

/// No query waits for operations.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Topic {}

/// The table has no rows, so it saves no records.
pub(crate) type Record = ();

/// A table without rows.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Table;

impl table::Table for Table {
    type Command = Command;
    type Record = Record;
    type Change = Change;
    type Topic = Topic;

    fn needs(state: &Snapshot, command: &Command, needs: &mut Needs<'_>) {
        match command {
            Command::Read(
                Read::Get(key)
                | Read::GetOrEmpty(key)
                | Read::CheckIndex { key, .. }
                | Read::CheckSession { key, .. }
                | Read::CheckNotExists(key),
            ) => needs.read(Resource::Key, key),
            Command::Read(Read::Omitted) => {}
            Command::Read(Read::GetTree(prefix)) => {
                needs.all_below(Resource::Key, prefix, Access::Read);
            }
            Command::Read(Read::Catalog(row)) => {
                catalog::needs::stored(state, row, Access::Read, needs);
            }
            Command::Kv(command) => kv::Table::needs(state, command, needs),
            Command::EndSession(id) => {
                session::Table::needs(state, &session::Command::Destroy(*id), needs);
            }
            Command::Put { row, .. } => catalog::needs::put(state, row, needs),
            Command::Remove { row, .. } => catalog::needs::stored(state, row, Access::Write, needs),
        }
    }

    fn format(command: &Command) -> crate::Format {
        let Command::Put { row: catalog::Row::Check(check), .. } = command else {
            return crate::Format::FIRST;
        };
        check.format()
    }

    fn apply(tx: &mut Tx<'_>, command: &Command) -> Outcome {
        match command {
            Command::Read(read) => tx.state.all().read_into(read, &mut tx.effects.results),
            Command::Kv(command) => change_keys(tx, command),
            Command::EndSession(id) => session::Table::apply(tx, &session::Command::Destroy(*id)),
            Command::Put { row, cas } => {
                let name = row.name();
                if cas
                    .is_some_and(|it| it != catalog::compared_index(tx, &name).unwrap_or_default())
                {
                    return refuse(format!("failed to set {name}, index is stale"));
                }
                catalog::put(tx, row)?;
                tx.effects.results.reply(|| tx.state.all().catalog_row(&name).map(Row::Catalog))
            }
            Command::Remove { row, cas } => {
                if cas.is_some() && *cas != catalog::compared_index(tx, row) {
                    return refuse(format!("failed to delete {row}, index is stale"));
                }
                catalog::remove(tx, row);
                Ok(Reply::Rows(Vec::new()))
            }
        }
    }

    fn save(&self, _: &mut dyn FnMut(Record)) {}

    fn restore(&mut self, (): Record) -> Result<(), &'static str> {
        Err("a record of a table without rows")
    }
}

impl Reader<'_> {
    /// Executes an operation that changes nothing.
    ///
    /// # Errors
    ///
    /// The row does not exist, or a condition does not hold.
    pub fn read(self, read: &Read) -> Outcome {
        self.read_into(read, &mut Results::within(Limit::fixed(usize::MAX, "bytes")))
    }

    /// Executes the operations of a transaction that changes nothing.
    ///
    /// # Errors
    ///
    /// Their rows together exceed the limit.
    pub fn read_all(self, reads: &[Read], limit: Limit) -> Result<Vec<Outcome>, Exceeded> {
        let mut results = Results::within(limit);
        let execute = |mut read: Read| {
            if let Read::Catalog(row) = &mut read {
                self.state.resolve_id(row);
            }
            self.read_into(&read, &mut results)
        };
        let outcomes = reads.iter().cloned().map(execute).collect();
        results.check().map(|()| outcomes)
    }

    fn read_into(self, read: &Read, results: &mut Results) -> Outcome {
        let entry = |key: &Bytes| self.kv_get(key).1;
        match read {
            Read::Get(key) => match entry(key) {
                Some(entry) => results.reply(|| [Row::Key(entry.clone())]),
                None => refuse(format!("key {} doesn't exist", Quoted(key))),
            },
            Read::GetOrEmpty(key) => results
                .reply(|| [Row::Key(entry(key).cloned().unwrap_or_else(|| Entry::absent(key)))]),
            Read::GetTree(prefix) => {
                results.reply(|| self.kv_list(prefix).1.map(|(_, it)| Row::Key(it.clone())))
            }
            Read::CheckIndex { key, index } => match entry(key).map(Entry::modify) {
                Some(modify) if modify == *index => results.reply(|| self.written(key)),
                Some(modify) => refuse(format!(
                    "failed index check for key {}, current modify index {modify} != {index}",
                    Quoted(key)
                )),
                None => refuse(missing("index", key)),
            },
            Read::CheckSession { key, session } => match entry(key).map(Entry::session) {
                Some(current) if current == *session || bug!(T02) => {
                    results.reply(|| self.written(key))
                }
                Some(current) => {
                    let text = |it: Option<SessionId>| it.map(|it| it.0.to_string());
                    refuse(format!(
                        "failed session check for key {}, current session {:?} != {:?}",
                        Quoted(key),
                        text(current).unwrap_or_default(),
                        text(*session).unwrap_or_default()
                    ))
                }
                None => refuse(missing("session", key)),
            },
            Read::CheckNotExists(key) if entry(key).is_some() => {
                refuse(format!("key {} exists", Quoted(key)))
            }
            Read::CheckNotExists(_) | Read::Omitted => Ok(Reply::Rows(Vec::new())),
            Read::Catalog(name) => match self.catalog_row(name) {
                Some(row) => results.reply(|| [Row::Catalog(row)]),
                None => refuse(format!("{name} doesn't exist")),
            },
        }
    }

    /// The row of a key without its value, if it exists.
    pub(crate) fn written(self, key: &[u8]) -> Vec<Row> {
        self.kv_get(key).1.map(|it| Row::Key(it.without_value())).into_iter().collect()
    }
}

/// Executes a command of the table `kv`, and replies as transactions do.
fn change_keys(tx: &mut Tx<'_>, command: &kv::Command) -> Outcome {
    use kv::Command::{
        Acquire, Cas, Delete, DeleteCas, DeleteTree, Enqueue, Expire, Limit, ReapTombstones,
        Release, Set, Withdraw,
    };
    if let Acquire { session, .. } | Release { session, .. } = command
        && *session == SessionId::default()
    {
        return refuse("missing session".to_owned());
    }
    let reply = <kv::Table as table::Table>::apply(tx, command)?;
    let is_met = reply != Reply::Unmet || bug!(T03);
    match command {
        Set { key, .. } | Cas { key, .. } | Acquire { key, .. } | Release { key, .. } if is_met => {
            tx.effects.results.reply(|| tx.state.all().written(key))
        }
        Set { key, .. } | Cas { key, .. } => {
            refuse(format!("failed to set key {}, index is stale", Quoted(key)))
        }
        Acquire { key, .. } => {
            let why = match tx.state.lock_availability(key) {
                kv::Availability::Delayed(_) => " due to lock delay",
                kv::Availability::Held(_) | kv::Availability::Free => ", lock is already held",
            };
            refuse(format!("failed to lock key {}{why}", Quoted(key)))
        }
        Release { key, .. } => refuse(format!(
            "failed to unlock key {}, lock isn't held, or is held by another session",
            Quoted(key)
        )),
        Delete { .. } | DeleteCas { .. } | DeleteTree { .. } | ReapTombstones { .. } if is_met => {
            Ok(Reply::Rows(Vec::new()))
        }
        Delete { key } | DeleteCas { key, .. } | DeleteTree { prefix: key } => {
            refuse(format!("failed to delete key {}, index is stale", Quoted(key)))
        }
        ReapTombstones { .. } | Enqueue(_) | Withdraw { .. } | Limit { .. } | Expire => Ok(reply),
    }
}

fn refuse(text: String) -> Outcome {
    Err(Refusal::new(text))
}

fn missing(what: &str, key: &[u8]) -> String {
    format!("failed to check {what}, key {} doesn't exist", Quoted(key))
}

/// A key in an error message.
struct Quoted<'a>(&'a [u8]);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", String::from_utf8_lossy(self.0))
    }
}

#[cfg(test)]
mod tests;
