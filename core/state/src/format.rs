//! Formats: which releases can apply a log entry or read a snapshot.
//!
//! | Format | Adds |
//! | --- | --- |
//! | 1 | all tables and commands. Data of format [`zero`] is converted to it |
//! | 2 | marks in entries and [receipts](crate::receipt) in snapshots; the fields in `format/fields.rs` |
//! | 3 | the table [`source`](crate::source); [`Rejoin`](crate::trust::Command::Rejoin); the end of a mass failure leaves the indexes of others; single sign-on, and its [users](crate::kv_history::Version::user) in the history |
//! | 4 | checks that follow a [session's name](crate::catalog::Definition::session_name); the [policy](crate::mesh::LookupPolicy) of a configuration entry; conditions that [ignore the copies in a check](crate::Snapshot::format_for_conditions) |
//! | 5 | the times of the history [fall](crate::Snapshot::format_for_time) after a clock was ahead; the table [`federation`](crate::federation); [global auth methods](crate::acl::GlobalMethod) |
//!
//! A state and its snapshots have the newest format among the entries that it has applied, so it never falls. The
//! leader writes entries in the format of the state, or in format 2 as soon as all servers run and announce that.
//! A later format waits for an entry that needs it too, so most clusters can still go back to the previous release. The
//! leader refuses an entry whose format some server lacks.
//!
//! A [backup](crate::Snapshot::to_backup) has format 1, so that earlier releases restore it, unless a row needs format 4 or 5.
//! Agents send each other entries in the oldest format that suffices.
//!
//! # Changing a released format
//!
//! A new command, field or table needs a new format. So does any other effect of an existing command: add a
//! command for it, because old logs must give the same state as before.
//!
//! 1. Raise [`Format::NEWEST`], once per release.
//! 2. Return the new number from [`Table::format`](crate::table::Table::format) for the commands concerned.
//! 3. Save new records and fields only in a state of that format. A backup that has any needs the format too.
//! 4. A duty of the leader proposes such a command only when all servers support its format.
//! 5. Add the bytes to `tests/formats/`, and a data directory to the process tests in `released.rs`.

pub(crate) mod fields;
pub mod zero;

use std::fmt;

use tribune_base::cbor;

/// The number of a format. Each contains all earlier ones.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Format(pub u64);

impl Format {
    /// The format that all releases support.
    pub const FIRST: Self = Self(1);

    /// The format with [receipts](crate::receipt).
    pub const SECOND: Self = Self(2);

    /// The format with the [sources](crate::source) of replicated rows.
    pub const THIRD: Self = Self(3);

    /// The format with the checks of sessions.
    pub const FOURTH: Self = Self(4);

    /// The format with the record of a federation, in which times can fall.
    pub const FIFTH: Self = Self(5);

    /// The newest format that this release supports.
    pub const NEWEST: Self = Self::FIFTH;

    /// The format of an encoded entry of any release. `None`: the bytes are not an entry.
    pub fn of_entry(bytes: &[u8]) -> Option<Self> {
        cbor::decode_first(bytes).ok().map(|(it, _)| Self(it))
    }

    /// The format of a snapshot of any release, from its first chunk. `None`: the bytes are not a snapshot.
    pub(crate) fn of_snapshot(chunk: &[u8]) -> Option<Self> {
        let mut header = minicbor::Decoder::new(chunk);
        header.array().and_then(|_| header.u64()).ok().map(Self)
    }

    /// Whether this release supports the format.
    pub fn is_supported(self) -> bool {
        (Self::FIRST..=Self::NEWEST).contains(&self)
    }
}

impl Default for Format {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[test]
fn entries_and_snapshots_have_the_oldest_format_that_suffices() {
    use tribune_base::id::{Index, Uuid};

    use crate::{Command, Entry, Store, kv, restore};

    let old = Command::from(kv::Command::Delete { key: "a".into() });
    // The start of a backup in format 7.
    let new = restore::Command::Chunk { id: Uuid(1), number: 0, bytes: vec![0x84, 7].into() };
    let mut store = Store::default();
    let mut formats = |at, commands: Vec<Command>| {
        let entry = Entry::from(commands);
        store.apply(Index(at), &entry);
        [Format::of_entry(&entry.encode()), Format::of_snapshot(&store.view().to_chunks()[0])]
            .map(|it| it.unwrap().0)
    };
    assert_eq!(formats(1, vec![old.clone()]), [1, 1]);
    assert_eq!(formats(2, vec![old.clone(), new.into()]), [7, 7]);
    assert_eq!(formats(3, vec![old]), [1, 7]);
}
