//! The record of a federation: which datacenter is the primary, and the versions of the global rows. It needs format 5.
//!
//! Global rows are tokens, policies, roles and global auth methods, the keys in shared folders, the list of those folders, and the
//! members with their standings. The primary writes them, and gives each change the next *number*. The other datacenters copy the rows
//! in the order of these numbers, so one number says how far a copy is, whichever datacenter it came from.
//!
//! ```text
//!   epoch 1, dc1   1 2 3 4 5 6 7        dc1 was cut off, and has written 6 and 7 alone
//!   epoch 2, dc2             6 7 8      forced, with the fork 5
//!   epoch 3, dc3                   9    handed over, with the fork 8
//! ```
//!
//! A datacenter that learns of a higher epoch follows it. If it has changes beyond the fork, it compares all its rows with
//! those of the new primary, and keeps the ones that differ as [`Lost`].
//!
//! | File | Has |
//! | --- | --- |
//! | `lineage.rs` | the epochs |
//! | `row.rs` | the names and the contents of global rows |
//! | `versions.rs` | the number of each row's last change |
//! | `fence.rs` | which commands write global rows, and their refusal outside of the primary |
//! | `passing.rs` | which writes of clients go to the primary, and what their conditions mean there |
//! | `primary.rs` | how a datacenter becomes the primary, and what it does then |
//! | `members.rs` | the datacenters that take part, and their standings |
//! | `follow.rs` | how a datacenter takes over a higher epoch |
//! | `copy.rs` | the pages of changes, and how they are applied |
//!
//! Without a record, the configuration names the primary, and this table is empty. Backups omit it, so no restore lowers
//! an epoch.

mod copy;
mod fence;
mod follow;
mod lineage;
mod members;
mod passing;
mod primary;
mod row;
#[cfg(test)]
mod tests;
mod versions;

use std::ops::Bound;
use std::sync::Arc;

use minicbor::{Decode, Encode};
use tribune_acl::{Access, Needs, Resource};
use tribune_base::id::Index;
use tribune_base::time::WallTime;
use tribune_base::tree::Tree;

pub use self::copy::{End, Page, Update};
pub use self::fence::{ChangedKeys, Scope};
pub use self::lineage::{Checkpoint, Cluster, Epoch, EpochId, Lineage};
pub use self::members::{Member, Standing, retired_text};
pub(crate) use self::primary::apply_and_number;
pub use self::row::{Content, Name};
pub use self::versions::Version;
use self::versions::Versions;
use crate::format::Format;
use crate::outcome::{Outcome, Reply};
use crate::shared::Shared;
use crate::size;
use crate::table::{self, Snapshot, Tx};

/// A change of the record.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Command {
    /// Creates the record in the configured primary, unless there is one.
    #[n(1)]
    Begin(#[n(0)] Box<Configured>),
    /// The primary gives the epoch with this number to another cluster, and writes no more.
    #[n(2)]
    HandOver(#[n(0)] Box<Cluster>, #[n(1)] u64),
    /// This datacenter takes the epoch with this number, without the changes that it has not copied.
    #[n(3)]
    TakeOver(#[n(0)] Box<Configured>, #[n(1)] u64),
    /// Makes the keys in a folder global.
    #[n(4)]
    Share(#[n(0)] String),
    /// Leaves each datacenter its own copy of a shared folder.
    #[n(5)]
    Unshare(#[n(0)] String),
    /// Sets the standing of the datacenter with this name, unless it is retired.
    #[n(6)]
    SetStanding(#[n(0)] String, #[n(1)] Standing),
    /// Follows a lineage, if its epoch is higher.
    #[n(7)]
    Follow(#[n(0)] Box<Configured>, #[n(1)] Lineage),
    /// Writes changes of the primary, if they are the next ones.
    #[n(8)]
    Copy(#[n(0)] Box<Page>),
    /// Forgets a lost change.
    #[n(9)]
    Discard(#[n(0)] Box<LostId>),
    /// Changes nothing. Its receipt says that the write with its mark goes to the primary of this epoch.
    #[n(10)]
    PassOn(#[n(0)] EpochId),
    /// Records what a datacenter says about itself, unless it is retired.
    #[n(11)]
    Register(#[n(0)] String, #[n(1)] Member),
    /// Makes a retired datacenter active again.
    #[n(12)]
    Reinstate(#[n(0)] String),
}

/// What the configuration says about this datacenter.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Configured {
    /// Its name.
    #[n(0)]
    pub datacenter: String,
    /// Its `primary_datacenter`, if that is another one.
    #[n(1)]
    pub primary: Option<String>,
}

/// The place of this datacenter in its federation.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Position {
    /// This cluster.
    #[n(0)]
    pub own: Cluster,
    /// The epochs that it knows.
    #[n(1)]
    pub lineage: Lineage,
    /// The number after which it asks for changes.
    #[n(2)]
    pub cursor: u64,
    /// The last number at which its rows were exactly those of the primary. Zero while it compares all rows.
    #[n(3)]
    pub complete: u64,
    /// When a primary last confirmed that, and at which of its indexes. `None`: none ever has.
    #[n(4)]
    pub confirmed: Option<(WallTime, Checkpoint)>,
    /// While it compares all rows: it has had each row that was created up to this number, so it has deleted those that
    /// it lacks.
    #[n(5)]
    known: u64,
    /// The newest deletion whose version is forgotten.
    #[n(6)]
    pruned: u64,
    /// The index of the last change of the lineage, the cursor or the lost changes.
    #[n(7)]
    changed: Index,
    /// When this datacenter got its record.
    #[n(8)]
    pub since: WallTime,
}

/// Why a row here may be a change that the primary lacks.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
pub(crate) struct PossibleLoss {
    /// The primary's changes after this number were made without knowing the row.
    #[n(0)]
    fork: u64,
    /// When the row was changed, if that is known.
    #[n(1)]
    at: Option<WallTime>,
    /// False if the row may also be merely outdated.
    #[n(2)]
    is_certain: bool,
}

/// A row that the primary has not sent yet.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub(crate) struct Unconfirmed {
    #[n(0)]
    loss: Option<PossibleLoss>,
    /// Its version before the comparison. A further promotion may have an earlier fork.
    #[n(1)]
    version: Option<Version>,
}

impl From<PossibleLoss> for Unconfirmed {
    fn from(loss: PossibleLoss) -> Self {
        Self { loss: Some(loss), version: None }
    }
}

/// A change beyond a fork that is not lost so far, because the primary of this epoch has the same content, or lacks the row too.
/// Another datacenter may have copied the content before that change, and may win a later epoch.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
pub(crate) struct MatchedChange {
    #[n(0)]
    loss: PossibleLoss,
    #[n(1)]
    epoch: u64,
}

/// Identifies a [`Lost`] change.
#[derive(Clone, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
pub struct LostId {
    /// The row.
    #[n(0)]
    pub name: Name,
    /// The index at which the primary's row has replaced it.
    #[n(1)]
    pub index: Index,
}

/// A change that this datacenter has had, and the primary has not. It stays until an operator discards it, or the primary
/// gets the same content.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Lost {
    /// The row. `None`: it was deleted.
    #[n(0)]
    pub content: Option<Content>,
    /// When it was changed, if that is known.
    #[n(1)]
    pub at: Option<WallTime>,
    /// The primary's changes after this number were made without knowing it.
    #[n(2)]
    pub fork: u64,
}

/// No table reacts to the record.
#[derive(Clone, Debug)]
pub enum Change {}

/// The lineage, the cursor and the lost changes.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Topic;

#[derive(Clone, Decode, Encode)]
#[cbor(flat)]
pub(crate) enum Record {
    #[n(1)]
    Position(#[n(0)] Box<Position>),
    #[n(2)]
    Folder(#[n(0)] String),
    #[n(3)]
    Standing(#[n(0)] String, #[n(1)] Standing),
    #[n(4)]
    Version(#[n(0)] Name, #[n(1)] Version),
    #[n(5)]
    Unconfirmed(#[n(0)] Name, #[n(1)] Unconfirmed),
    #[n(6)]
    Lost(#[n(0)] Box<LostId>, #[n(1)] Box<Lost>),
    #[n(7)]
    Matched(#[n(0)] Name, #[n(1)] MatchedChange),
    #[n(8)]
    Member(#[n(0)] String, #[n(1)] Member),
}

/// `None`: there is no record.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Table(Option<Shared<Federation>>);

/// The record of a federation, as one datacenter has it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Federation {
    position: Position,
    /// The shared folders. Each ends with a slash.
    folders: Vec<String>,
    /// The datacenters that have registered, also the retired ones.
    members: Tree<String, Member>,
    /// The datacenters that are not active.
    standings: Tree<String, Standing>,
    versions: Versions,
    /// The rows that the primary has not sent yet since a comparison began. Those that remain at its end are deleted.
    /// Invariant: none has a version.
    unconfirmed: Tree<Name, Unconfirmed>,
    lost: size::Rows<LostId, Lost>,
    /// Each stays until its row changes, or this datacenter follows a lineage without its epoch.
    matched: Tree<Name, MatchedChange>,
}

impl Federation {
    fn new(position: Position) -> Self {
        Self {
            position,
            folders: Vec::new(),
            members: Tree::default(),
            standings: Tree::default(),
            versions: Versions::default(),
            unconfirmed: Tree::default(),
            lost: size::Rows::default(),
            matched: Tree::default(),
        }
    }

    /// The place of this datacenter.
    pub const fn position(&self) -> &Position {
        &self.position
    }

    /// The newest epoch that this datacenter knows.
    pub fn epoch(&self) -> &Epoch {
        self.position.lineage.current()
    }

    /// Whether this datacenter writes the global rows: the epoch is its own, and it has all changes of the earlier ones.
    pub fn is_primary(&self) -> bool {
        let epoch = self.epoch();
        epoch.primary == self.position.own
            && epoch.fork <= self.position.complete
            && self.is_whole()
    }

    /// Whether its rows are those of the primary at one moment.
    pub fn is_whole(&self) -> bool {
        let Position { cursor, complete, .. } = self.position;
        cursor == complete && self.versions.newest() <= complete && self.unconfirmed.is_empty()
    }

    /// The shared folders, in order.
    pub fn folders(&self) -> &[String] {
        &self.folders
    }

    /// Whether a key is in a shared folder.
    pub fn shares(&self, key: &[u8]) -> bool {
        self.folders.iter().any(|it| key.starts_with(it.as_bytes()))
    }

    /// The last change of a row. `None`: the row is unconfirmed, or was deleted long ago, or has never existed.
    pub fn version(&self, name: &Name) -> Option<Version> {
        self.versions.get(name)
    }

    /// The lost changes, by their names.
    pub fn lost(&self) -> impl Iterator<Item = (&LostId, &Lost)> {
        self.lost_after(None)
    }

    /// The lost changes after one, which need not be in the list any more.
    pub fn lost_after(&self, id: Option<&LostId>) -> impl Iterator<Item = (&LostId, &Lost)> {
        let start = id.cloned().map_or(Bound::Unbounded, Bound::Excluded);
        self.lost.range((start, Bound::Unbounded)).map(|(id, lost)| (id, &**lost))
    }

    /// Whether a change of this row is lost.
    pub fn has_lost(&self, name: &Name) -> bool {
        self.lost_of(name).next().is_some()
    }

    /// Whether this row would undo a lost change: its deletion, or a change that is newer than the primary's last one.
    pub fn undoes_lost(&self, name: &Name) -> bool {
        let number = self.version(name).map_or(0, |it| it.number);
        self.lost_of(name).any(|(_, it)| it.content.is_none() || number <= it.fork)
    }

    fn lost_of(&self, name: &Name) -> impl Iterator<Item = (&LostId, &Arc<Lost>)> {
        let id = |index| LostId { name: name.clone(), index: Index(index) };
        self.lost.range(id(0)..=id(u64::MAX))
    }

    /// The number of lost changes.
    pub fn lost_count(&self) -> usize {
        self.lost.len()
    }
}

impl Snapshot {
    /// The record, once a command of an operator has created one.
    pub fn federation(&self) -> Option<&Federation> {
        self.federation.0.as_deref()
    }

    /// Whether a key is global.
    pub fn is_shared(&self, key: &[u8]) -> bool {
        self.federation().is_some_and(|it| it.shares(key))
    }

    /// Whether the global rows here are copies from another datacenter.
    pub fn is_secondary(&self) -> bool {
        self.federation()
            .map_or_else(|| self.acl_status().settings.is_secondary, |it| !it.is_primary())
    }
}

impl Table {
    pub(crate) fn size(&self) -> usize {
        self.0.as_ref().map_or(0, |it| it.versions.size() + it.lost.size())
    }

    /// The record, for a command that has checked that there is one.
    fn get_mut(&mut self) -> &mut Federation {
        self.0.as_mut().expect("the command has found a record")
    }
}

impl table::Table for Table {
    type Command = Command;
    type Record = Record;
    type Change = Change;
    type Topic = Topic;

    fn needs(_: &Snapshot, command: &Command, needs: &mut Needs<'_>) {
        match command {
            Command::Begin(_)
            | Command::HandOver(..)
            | Command::TakeOver(..)
            | Command::SetStanding(..) => needs.write(Resource::Operator, ""),
            Command::Share(folder) | Command::Unshare(folder) => {
                needs.write(Resource::Operator, "");
                needs.all_below(Resource::Key, folder.as_bytes(), Access::Write);
            }
            // A member reads all global rows.
            Command::Register(..)
            | Command::Reinstate(_)
            | Command::Follow(..)
            | Command::Copy(_)
            | Command::Discard(_)
            | Command::PassOn(_) => needs.management(),
        }
    }

    fn format(_: &Command) -> Format {
        Format::FIFTH
    }

    fn apply(tx: &mut Tx<'_>, command: &Command) -> Outcome {
        match command {
            Command::Begin(configured) => primary::begin(tx, configured),
            Command::HandOver(to, number) => primary::hand_over(tx, to, *number),
            Command::TakeOver(configured, number) => primary::take_over(tx, configured, *number),
            Command::Share(folder) => primary::share(tx, folder),
            Command::Unshare(folder) => primary::unshare(tx, folder),
            Command::SetStanding(name, standing) => members::set_standing(tx, name, *standing),
            Command::Register(name, member) => members::register(tx, name, member),
            Command::Reinstate(name) => members::reinstate(tx, name),
            Command::Follow(configured, lineage) => Ok(follow::follow(tx, configured, lineage)),
            Command::Copy(page) => Ok(copy::apply(tx, page)),
            Command::PassOn(epoch) => Ok(Reply::PassedOn(*epoch)),
            Command::Discard(id) => {
                if tx.state.federation().is_some_and(|it| it.lost.contains_key(&**id)) {
                    tx.state.federation.get_mut().lost.remove(&**id);
                    touch(tx);
                }
                Ok(Reply::Done)
            }
        }
    }

    fn index(&self, _: &Topic) -> Option<Index> {
        Some(self.0.as_ref().map_or(Index(0), |it| it.position.changed))
    }

    fn save(&self, out: &mut dyn FnMut(Record)) {
        let Some(federation) = &self.0 else { return };
        out(Record::Position(federation.position.clone().into()));
        for folder in &federation.folders {
            out(Record::Folder(folder.clone()));
        }
        for (name, member) in federation.members.iter() {
            out(Record::Member(name.clone(), member.clone()));
        }
        for (name, standing) in federation.standings.iter() {
            out(Record::Standing(name.clone(), *standing));
        }
        for (name, version) in federation.versions.after(0) {
            out(Record::Version(name.clone(), version));
        }
        for (name, row) in federation.unconfirmed.iter() {
            out(Record::Unconfirmed(name.clone(), *row));
        }
        for (id, lost) in federation.lost() {
            out(Record::Lost(id.clone().into(), lost.clone().into()));
        }
        for (name, change) in federation.matched.iter() {
            out(Record::Matched(name.clone(), *change));
        }
    }

    fn restore(&mut self, record: Record) -> Result<(), &'static str> {
        let Some(federation) = self.0.as_deref_mut() else {
            let Record::Position(position) = record else {
                return Err("a row of the federation comes before its record");
            };
            self.0 = Some(Shared::new(Federation::new(*position)));
            return Ok(());
        };
        let is_new = match record {
            Record::Position(_) => false,
            Record::Folder(folder) => federation.add_folder(&folder),
            Record::Member(name, it) => federation.members.insert(name, it).is_none(),
            Record::Standing(name, it) => federation.standings.insert(name, it).is_none(),
            Record::Version(name, version) => {
                let is_next = federation.versions.newest() < version.number;
                is_next && federation.versions.insert(name, version).is_none()
            }
            Record::Unconfirmed(name, it) => federation.unconfirmed.insert(name, it).is_none(),
            Record::Lost(id, lost) => federation.lost.insert(*id, Arc::new(*lost)).is_none(),
            Record::Matched(name, it) => federation.matched.insert(name, it).is_none(),
        };
        if is_new { Ok(()) } else { Err("a row of the federation has two records") }
    }

    fn check(state: &Snapshot) -> Result<(), &'static str> {
        let Some(federation) = state.federation() else { return Ok(()) };
        let Position { cursor, complete, changed, ref lineage, .. } = federation.position;
        if !lineage.is_valid() || cursor < complete || state.index < changed {
            return Err("the record of the federation contradicts itself");
        }
        if federation.unconfirmed.iter().any(|(name, _)| federation.version(name).is_some()) {
            return Err("an unconfirmed row has a version");
        }
        Ok(())
    }
}

/// Wakes the queries that wait for the record.
fn touch(tx: &mut Tx<'_>) {
    tx.state.federation.get_mut().position.changed = tx.effects.at;
    tx.effects.touch(Topic);
}
