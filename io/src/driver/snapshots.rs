//! Reads and writes snapshots that servers send to each other.

use std::io;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tracing::error;
use tribune_api::memory::Purpose;
use tribune_base::id::{LogId, ServerId};
use tribune_core::Input;
use tribune_core::admission::Claim;
use tribune_raft::SnapshotMeta;

use super::SAVE_RETRY;
use crate::admission::MemoryBudget;
use crate::disk::damage::is_temporary;
use crate::disk::storage::Storage;
use crate::handle::ToAgent;

/// One operation on a snapshot.
#[derive(Debug)]
pub(super) enum SnapshotTask {
    /// Read a piece for a follower.
    Read { to: ServerId, last: LogId, offset: u64, len: u64 },
    /// Write a piece from the leader.
    Write { last: LogId, offset: u64, data: Bytes },
    /// Install the complete snapshot from the leader.
    Install(SnapshotMeta),
}

/// A task that executes these operations in order, on a thread that may wait for the disk. Raft
/// limits how many are queued.
#[derive(Debug)]
pub(super) struct Snapshots(mpsc::UnboundedSender<SnapshotTask>);

impl Snapshots {
    /// Starts the task on the runtime `edge`. It sends its results to the agent over `messages`. The task
    /// draws on the `budget` while it loads a second state.
    pub(super) fn start<S: Storage>(
        storage: S,
        edge: &Handle,
        messages: mpsc::UnboundedSender<ToAgent>,
        budget: MemoryBudget,
    ) -> Self {
        let (tasks, mut queue) = mpsc::unbounded_channel();
        edge.spawn(async move {
            let (mut received, mut reservation) = (0, budget.record(Purpose::Restore, 0));
            let mut sent = None;
            while let Some(task) = queue.recv().await {
                match &task {
                    SnapshotTask::Write { offset, data, .. } => {
                        received = *offset as usize + data.len();
                    }
                    SnapshotTask::Install(_) => {
                        reservation.resize(3 * received);
                        // Long lists would keep the whole state that the snapshot replaces.
                        budget.on_written(received);
                        _ = budget.reserve(Claim::RESTORE).await;
                    }
                    SnapshotTask::Read { .. } => {}
                }
                let result = execute(&storage, task, &mut sent).await;
                reservation.resize(0);
                if messages.send(ToAgent::Report(result)).is_err() {
                    return;
                }
            }
        });
        Self(tasks)
    }

    pub(super) fn add(&self, task: SnapshotTask) {
        // The receiver exists as long as the process.
        let _ = self.0.send(task);
    }
}

/// Reads a piece for a follower. `sent` is the snapshot that was last read up to its end. Its receiver checks it, so
/// the sender does that only before it begins again.
async fn read<S: Storage>(
    storage: &S,
    last: LogId,
    offset: u64,
    len: u64,
    sent: &mut Option<LogId>,
) -> io::Result<Option<(Bytes, bool)>> {
    if offset == 0 && *sent == Some(last) {
        storage.check_snapshot(last).await?;
        *sent = None;
    }
    let piece = storage.read_snapshot(last, offset, len).await?;
    if let Some((_, true)) = piece {
        *sent = Some(last);
    }
    Ok(piece)
}

async fn execute<S: Storage>(storage: &S, task: SnapshotTask, sent: &mut Option<LogId>) -> Input {
    match task {
        SnapshotTask::Read { to, last, offset, len } => loop {
            match read(storage, last, offset, len, sent).await {
                Ok(piece) => break Input::SnapshotRead { to, last, offset, piece },
                Err(error) => {
                    error!(%error, "cannot read the snapshot for another server");
                    if !is_temporary(&error) {
                        break Input::SnapshotRead { to, last, offset, piece: None };
                    }
                    tokio::time::sleep(SAVE_RETRY).await;
                }
            }
        },
        SnapshotTask::Write { last, offset, data } => {
            let end = offset + data.len() as u64;
            while let Err(error) = storage.write_snapshot_piece(last, offset, data.clone()).await {
                // The file is shorter than expected. The installation will detect that.
                if error.kind() == io::ErrorKind::InvalidData {
                    break;
                }
                error!(%error, "cannot write the snapshot from the leader; trying again");
                tokio::time::sleep(SAVE_RETRY).await;
            }
            Input::SnapshotWritten { last, end }
        }
        SnapshotTask::Install(meta) => loop {
            let last = meta.last;
            match storage.install_snapshot(meta.clone()).await {
                Ok(store) => break Input::SnapshotInstalled { last, store: Box::new(store) },
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    error!(%error, "the snapshot from the leader is damaged; waiting for another one");
                    break Input::SnapshotDamaged { last };
                }
                Err(error) => {
                    error!(%error, "cannot install the snapshot from the leader; trying again");
                    tokio::time::sleep(SAVE_RETRY).await;
                }
            }
        },
    }
}
