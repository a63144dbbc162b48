//! Restores a backup on a running cluster.
//!
//! A backup is a [snapshot](crate::snapshot). Its chunks arrive as log entries and fill a second state.
//! [`Command::Commit`] then writes the rows that differ, as a client would, at one index. So the history
//! of keys records them, and an interrupted upload changes nothing.
//! `rows.rs` decides which rows are written, `guard.rs` what the leader refuses, and `supplement.rs` what it adds.
//!
//! # Indexes
//!
//! The backup may come from a lost cluster, whose clients still know its indexes and fencing tokens, also
//! those from after the backup. Therefore the commit skips all indexes that this cluster can have used. From
//! then on, [`Snapshot::index`] is greater than [`Snapshot::log_index`]. Their number follows from the backup's age,
//! which `age.rs` corrects.
//!
//! Those clients may also know rows that this cluster has never had. So an answer from before
//! [`Snapshot::restored_at`] counts as outdated.

mod age;
mod guard;
mod preview;
mod rows;
mod size;
mod supplement;

use std::str::FromStr;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_acl::Needs;
use tribune_base::cbor;
use tribune_base::id::{Index, Uuid};
use tribune_base::time::{Duration, LeaderTime};
use tribune_base::tree::Tree;

pub use self::age::with_right_age;
pub use self::guard::{Attempt, DELETED_TOKENS, DeletedTokens, Guard, Request};
pub use self::preview::{Difference, preview, written_after};
pub(crate) use self::size::{size_of_rows, sizes_of_versions};
use crate::format::Format;
use crate::kv_history;
use crate::outcome::{Outcome, Reason, Refusal, Reply};
use crate::snapshot::{KeptChunk, Loader, RestoreError};
use crate::table::{self, Snapshot, Tx};

/// A step of a restore. Each may be repeated if its outcome is unknown.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
#[allow(missing_docs)] // `id` identifies the upload.
pub enum Command {
    /// Adds the next chunk. The one with the number zero begins an upload, and ends any other.
    #[n(1)]
    Chunk {
        #[n(0)]
        id: Uuid,
        #[n(1)]
        number: u64,
        #[cbor(n(2), with = "cbor::bytes")]
        bytes: Bytes,
    },
    /// Restores these parts of a complete upload.
    #[n(2)]
    Commit {
        #[n(0)]
        id: Uuid,
        #[n(1)]
        parts: Vec<Part>,
        /// Only on the way to the leader, so it needs no format. A leader of an earlier release drops it.
        #[n(2)]
        guard: Option<Box<Guard>>,
    },
    /// Discards an upload.
    #[n(3)]
    Abort(#[n(0)] Uuid),
}

/// A part of a backup that can be restored without the others.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(index_only)]
pub enum Part {
    /// Keys and their history.
    #[n(1)]
    Kv,
    /// Nodes with their services, checks and coordinates.
    #[n(2)]
    Catalog,
    /// Prepared queries.
    #[n(3)]
    Query,
    /// The settings of autopilot.
    #[n(4)]
    Autopilot,
    /// Configuration entries and intentions.
    #[n(9)]
    Mesh,
    /// Tokens, policies, roles, auth methods and binding rules.
    #[n(8)]
    Acl,
}

/// A word is not the name of a [`Part`].
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("unknown part {0:?}: a backup has acl, kv, catalog, query, mesh and autopilot")]
pub struct UnknownPart(String);

/// No table reacts to uploads.
#[derive(Clone, Debug)]
pub enum Change {}

/// No query waits for uploads.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Topic {}

/// A record of a snapshot, so that a server can restart during an upload.
#[derive(Clone, Decode, Encode)]
#[cbor(flat)]
pub(crate) enum Record {
    #[n(1)]
    Committed(#[n(0)] Uuid, #[n(1)] u64),
    #[n(2)]
    Upload(#[n(0)] Uuid, #[n(1)] LeaderTime),
    #[n(3)]
    Chunk(#[cbor(n(0), with = "cbor::bytes")] Bytes),
    #[n(4)]
    Jump(#[n(0)] Index, #[n(1)] Index),
}

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Table {
    upload: Option<Arc<Upload>>,
    /// The last upload that was restored.
    committed: Option<Uuid>,
    /// The number of indexes that all restores have skipped.
    skipped: u64,
    /// For the index of each restore, the last index before it that the history of keys knows.
    jumps: Tree<Index, Index>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
struct Upload {
    id: Uuid,
    /// When the leader discards the upload, unless another chunk arrives.
    due: LeaderTime,
    chunks: Tree<usize, KeptChunk>,
    /// The rows of `chunks`.
    loader: Loader,
    /// All versions of this upload share it.
    life: Arc<()>,
}

impl Table {
    /// The table of an [excerpt](crate::excerpt) with this [`Snapshot::restored_at`].
    pub(crate) fn restored_at(index: Index) -> Self {
        let jumps = (index != Index(0)).then_some((index, index)).into_iter().collect();
        Self { committed: Some(Uuid(0)), jumps, ..Self::default() }
    }

    /// The rows of the upload in progress, which are not checked yet.
    pub(crate) fn backup(&self) -> Option<&Snapshot> {
        self.upload.as_ref().map(|it| it.loader.state())
    }

    /// The [rows](Self::backup) of the upload with this id.
    pub(crate) fn uploaded(&self, id: Uuid) -> Option<&Snapshot> {
        self.upload(id).ok().map(|it| it.loader.state())
    }

    /// The [size](Snapshot::size) of the rows that have been uploaded so far.
    pub(crate) fn upload_size(&self) -> usize {
        self.upload.as_ref().map_or(0, |it| it.loader.size())
    }
}

impl table::Table for Table {
    type Command = Command;
    type Record = Record;
    type Change = Change;
    type Topic = Topic;

    fn needs(_: &Snapshot, _: &Command, needs: &mut Needs<'_>) {
        needs.management();
    }

    /// An older server would refuse a backup that a newer one restores.
    fn format(command: &Command) -> Format {
        let Command::Chunk { number: 0, bytes, .. } = command else { return Format::FIRST };
        Format::of_snapshot(bytes).unwrap_or_default()
    }

    fn apply(tx: &mut Tx<'_>, command: &Command) -> Outcome {
        let (due, table) = (tx.state.clock + PAUSE_MAX, &mut tx.state.restore);
        match command {
            Command::Chunk { id, number, bytes } => {
                let mut upload = match table.upload(*id) {
                    Err(_) if *number == 0 => Upload::new(*id, due),
                    found => Upload { due, ..found?.clone() },
                };
                match number.checked_sub(upload.chunks.len() as u64) {
                    None => {}
                    Some(0) => upload.add(bytes).map_err(invalid)?,
                    Some(_) => return Err(invalid("a part of the backup is missing")),
                }
                table.upload = Some(upload.into());
            }
            Command::Commit { id, .. } if table.committed == Some(*id) => {}
            Command::Commit { id, parts, .. } => {
                let backup = table.upload(*id)?.loader.clone().finish().map_err(invalid)?;
                let previous = Index(tx.effects.at.0 - 1);
                skip_indexes(tx, &backup)?;
                let has_adopted = parts.contains(&Part::Kv) && kv_history::adopt(tx, &backup);
                tx.state
                    .restore
                    .jumps
                    .insert(tx.effects.at, if has_adopted { backup.index } else { previous });
                (tx.state.restore.upload, tx.state.restore.committed) = (None, Some(*id));
                rows::write(tx, &backup, parts);
            }
            Command::Abort(id) => _ = table.upload.take_if(|it| it.id == *id),
        }
        Ok(Reply::Done)
    }

    fn expiry(&self) -> Option<(LeaderTime, Command)> {
        self.upload.as_ref().map(|it| (it.due, Command::Abort(it.id)))
    }

    fn save(&self, out: &mut dyn FnMut(Record)) {
        if let Some(id) = self.committed {
            out(Record::Committed(id, self.skipped));
        }
        self.jumps.iter().for_each(|(at, known)| out(Record::Jump(*at, *known)));
        if let Some(upload) = &self.upload {
            out(Record::Upload(upload.id, upload.due));
            upload.chunks.values().for_each(|it| out(Record::Chunk(it.to_bytes())));
        }
    }

    fn restore(&mut self, record: Record) -> Result<(), &'static str> {
        match record {
            Record::Committed(id, skipped) => (self.committed, self.skipped) = (Some(id), skipped),
            Record::Jump(at, known) => _ = self.jumps.insert(at, known),
            Record::Upload(id, due) => self.upload = Some(Upload::new(id, due).into()),
            Record::Chunk(bytes) => {
                let upload = self.upload.as_mut().ok_or("a chunk belongs to no upload")?;
                Arc::make_mut(upload).add(&bytes).map_err(|_| "a chunk of an upload is damaged")?;
            }
        }
        Ok(())
    }

    fn check(state: &Snapshot) -> Result<(), &'static str> {
        if state.index.0 < state.restore.skipped {
            Err("too many indexes were skipped")
        } else {
            Ok(())
        }
    }
}

/// Moves the index of the current entry beyond those of the backup's cluster.
fn skip_indexes(tx: &mut Tx<'_>, backup: &Snapshot) -> Result<(), Refusal> {
    let written = backup.all().time_of(backup.index);
    let age_ms = written.map_or(0, |it| tx.stamp.0.saturating_sub(it.0));
    let used = backup.index.0.saturating_add(age_ms.saturating_mul(ENTRIES_PER_MS_MAX));
    if INDEX_MAX <= used {
        return Err(invalid("the index or the age of the backup is too great"));
    }
    let at = tx.effects.at.max(Index(used + 1));
    tx.state.restore.skipped += at.0 - tx.effects.at.0;
    (tx.state.index, tx.effects.at) = (at, at);
    Ok(())
}

fn invalid(problem: impl ToString) -> Refusal {
    Refusal { reason: Reason::Invalid, text: problem.to_string() }
}

impl Snapshot {
    /// The state as a backup contains it: without receipts, sources, the record of the federation and an upload in progress, and in the oldest format that
    /// can hold its rows, so that earlier releases can restore it.
    #[must_use]
    pub fn to_backup(&self) -> Self {
        let (restore, source, federation) = Default::default();
        let format = if self.format < Format::FOURTH {
            Format::FIRST
        } else if self.all().acl_rows().any(|it| it.global_method().is_some()) {
            Format::FIFTH
        } else {
            self.catalog.oldest_format().max(self.mesh.oldest_format())
        };
        Self { restore, source, federation, receipts: None, format, ..self.clone() }
    }

    /// Removes the upload in progress from a state for readers. They cannot see it, and would keep it in memory after its end.
    pub fn remove_upload(&mut self) {
        self.restore.upload = None;
    }

    /// The [size](Self::size) of the rows of a backup that is being uploaded.
    pub fn upload_size(&self) -> usize {
        self.restore.upload_size()
    }

    /// Lives as long as any state has a part of the upload in progress, also after its end.
    pub fn upload_life(&self) -> Option<Weak<()>> {
        self.restore.upload.as_ref().map(|it| Arc::downgrade(&it.life))
    }

    /// The position in the log of the last entry that was applied. Compare only this with Raft's indexes.
    pub const fn log_index(&self) -> Index {
        Index(self.index.0 - self.restore.skipped)
    }

    /// The index that the rows of the entry at this position in the log have. It may be too low if a restore has followed.
    pub fn past_index_at(&self, position: Index) -> Index {
        let index = self.index_at(position);
        if self.restored_at() <= index { index } else { position }
    }

    /// The index of the last restore. Zero: there was none.
    pub fn restored_at(&self) -> Index {
        if self.restore.committed.is_none() {
            return Index(0);
        }
        self.restore.jumps.range(Index(0)..).next_back().map_or(Index(0), |(at, _)| *at)
    }

    /// Whether only a lost cluster can have used an index. The one right before a restore stands for the state
    /// that the restore has replaced.
    pub(crate) fn is_skipped(&self, index: Index) -> bool {
        self.restore
            .jumps
            .iter()
            .any(|(at, known)| *known < index && index.0 < at.0.saturating_sub(1))
    }

    /// The index that clients see for a later position in the log.
    pub(crate) const fn index_at(&self, log_index: Index) -> Index {
        Index(log_index.0 + self.restore.skipped)
    }
}

impl Table {
    fn upload(&self, id: Uuid) -> Result<&Upload, Refusal> {
        let upload = self.upload.as_deref().filter(|it| it.id == id);
        upload
            .ok_or_else(|| invalid("another restore has begun, or the upload paused for too long"))
    }
}

impl Upload {
    fn new(id: Uuid, due: LeaderTime) -> Self {
        Self {
            id,
            due,
            chunks: Tree::default(),
            loader: Loader::for_backup(),
            life: Arc::default(),
        }
    }

    fn add(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        self.chunks.insert(self.chunks.len(), self.loader.add_and_keep(chunk)?);
        Ok(())
    }
}

impl Part {
    /// All parts.
    pub const ALL: [Self; 6] =
        [Self::Acl, Self::Kv, Self::Catalog, Self::Query, Self::Autopilot, Self::Mesh];

    /// Parses names that are separated by commas. `None` stands for all parts.
    ///
    /// # Errors
    ///
    /// A name is unknown or empty.
    pub fn list(names: Option<&str>) -> Result<Vec<Self>, UnknownPart> {
        names.map_or_else(|| Ok(Self::ALL.to_vec()), |it| it.split(',').map(str::parse).collect())
    }
}

impl FromStr for Part {
    type Err = UnknownPart;

    fn from_str(name: &str) -> Result<Self, UnknownPart> {
        match name {
            "acl" => Ok(Self::Acl),
            "kv" => Ok(Self::Kv),
            "catalog" => Ok(Self::Catalog),
            "mesh" => Ok(Self::Mesh),
            "query" => Ok(Self::Query),
            "autopilot" => Ok(Self::Autopilot),
            _ => Err(UnknownPart(name.to_owned())),
        }
    }
}

/// The longest pause between two steps of an upload.
const PAUSE_MAX: Duration = Duration::from_secs(120);

/// No cluster commits more log entries in a millisecond.
const ENTRIES_PER_MS_MAX: u64 = 1_000;

/// Indexes stay well below 2^53, because many clients read the numbers of JSON as floating-point numbers.
const INDEX_MAX: u64 = 1 << 52;

#[cfg(test)]
mod tests;
