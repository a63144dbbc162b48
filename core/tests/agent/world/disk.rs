//! A simulated disk on which every write is durable at once.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use tribune_base::id::{Index, LogId};
use tribune_base::time::Duration;
use tribune_core::identity::SERVER_DIRECTORY;
use tribune_core::{Input, Output};
use tribune_local::{ChangeSeq, PersistedFile};
use tribune_raft::{self as raft, SnapshotMeta};
use tribune_state::Store;

/// The data that survives a restart.
#[derive(Clone, Default)]
pub struct Disk {
    pub raft: raft::Restored,
    pub snapshot: Option<(SnapshotMeta, Bytes)>,
    /// The part of a snapshot that has been received so far.
    pub incoming: BytesMut,
    /// How many snapshots of other servers were installed.
    pub installed: u32,
    /// The files beside the log of a server. Others are not kept.
    files: BTreeMap<String, Bytes>,
}

impl Disk {
    /// Writes or removes files, and returns the completion.
    pub fn save(&mut self, seq: ChangeSeq, writes: Vec<(String, Option<Bytes>)>) -> Input {
        for (name, content) in writes {
            self.files.remove(&name);
            if let Some(bytes) = content.filter(|_| name.starts_with(SERVER_DIRECTORY)) {
                self.files.insert(name, bytes);
            }
        }
        Input::Saved(seq)
    }

    pub fn files(&self) -> Vec<PersistedFile> {
        let files = self.files.clone().into_iter();
        files.map(|(name, bytes)| PersistedFile { name, bytes, age: Duration::ZERO }).collect()
    }

    pub fn persist(&mut self, batch: &raft::Persist) {
        if let Some(hard_state) = batch.hard_state {
            self.raft.hard_state = hard_state;
        }
        if let Some(from) = batch.truncate_from {
            self.raft.entries.retain(|it| it.id.index < from);
        }
        self.raft.entries.extend(batch.entries.iter().cloned());
        let indexes: BTreeSet<_> = self.raft.entries.iter().map(|it| it.id.index).collect();
        assert_eq!(indexes.len(), self.raft.entries.len(), "the log has an index twice");
    }

    /// Removes the beginning of the log.
    pub fn forget(&mut self, through: Index) {
        let covered = self.snapshot.as_ref().map(|it| it.0.last.index);
        assert!(
            Some(through) < covered,
            "a restart needs the last entry of the snapshot to compare the log"
        );
        self.raft.entries.retain(|it| through < it.id.index);
    }

    /// Executes a snapshot output, and returns its completion.
    pub fn snapshot(&mut self, output: Output) -> Input {
        if let Output::SaveSnapshot { meta, snapshot } = output {
            let bytes = concat(snapshot.to_chunks());
            let len = bytes.len() as u64;
            self.snapshot = Some((meta.clone(), bytes));
            return Input::SnapshotSaved { meta, len };
        }
        if let Output::ReadSnapshot { to, last, offset, len } = output {
            return Input::SnapshotRead { to, last, offset, piece: self.read(last, offset, len) };
        }
        if let Output::WriteSnapshot { last, offset, data } = output {
            self.incoming.truncate(usize::try_from(offset).unwrap());
            self.incoming.extend_from_slice(&data);
            return Input::SnapshotWritten { last, end: offset + data.len() as u64 };
        }
        let Output::InstallSnapshot(meta) = output else { panic!("not about a snapshot") };
        let bytes = self.incoming.split().freeze();
        let store = Box::new(Store::restore([bytes.clone()]).unwrap());
        let last = meta.last;
        self.snapshot = Some((meta, bytes));
        self.installed += 1;
        Input::SnapshotInstalled { last, store }
    }

    fn read(&self, last: LogId, offset: u64, len: u64) -> Option<(Bytes, bool)> {
        let (_, bytes) = self.snapshot.as_ref().filter(|(meta, _)| meta.last == last)?;
        let start = usize::try_from(offset).unwrap().min(bytes.len());
        let end = usize::try_from(offset + len).unwrap().min(bytes.len());
        Some((bytes.slice(start..end), end == bytes.len()))
    }
}

fn concat(chunks: impl IntoIterator<Item = Bytes>) -> Bytes {
    chunks
        .into_iter()
        .fold(BytesMut::new(), |mut all, it| {
            all.extend_from_slice(&it);
            all
        })
        .freeze()
}
