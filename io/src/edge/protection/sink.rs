//! A file of the audit log. A thread writes it, so a slow disk blocks no task.

use std::io::{self, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::Duration;
use std::{iter, thread};

use bytes::Bytes;
use tokio::sync::oneshot;
use tracing::{error, info};

use crate::disk::rotate::{RotatingFile, Rotation};

/// The settings of one file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SinkConfig {
    /// The file.
    pub file: Rotation,
    /// Whether a request is executed only after its first record is written.
    pub is_enforced: bool,
}

#[derive(Debug)]
pub(super) struct Sink {
    pub(super) is_enforced: bool,
    queue: SyncSender<Line>,
    dropped: Arc<AtomicU64>,
}

/// A line, and the task that waits until it is written.
type Line = (Bytes, Option<oneshot::Sender<()>>);

impl Sink {
    /// `dropped` counts the lines that are lost.
    pub(super) fn open(config: &SinkConfig, dropped: Arc<AtomicU64>) -> io::Result<Self> {
        let file = RotatingFile::open(config.file.clone()).map_err(|error| {
            io::Error::other(format!("cannot open {}: {error}", config.file.path.display()))
        })?;
        let (queue, lines) = mpsc::sync_channel(QUEUE_LEN_MAX);
        let sink = Self { is_enforced: config.is_enforced, queue, dropped: Arc::clone(&dropped) };
        let config = config.clone();
        thread::Builder::new()
            .name("audit".into())
            .spawn(move || run(file, &lines, &config, &dropped))?;
        Ok(sink)
    }

    pub(super) fn send(&self, line: Bytes, written: Option<oneshot::Sender<()>>) {
        if self.queue.try_send((line, written)).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns whether the operating system has accepted the line in time.
    pub(super) async fn write(&self, line: Bytes) -> bool {
        let (written, result) = oneshot::channel();
        self.send(line, Some(written));
        matches!(tokio::time::timeout(WRITE_MAX, result).await, Ok(Ok(())))
    }
}

fn run(mut file: RotatingFile, lines: &Receiver<Line>, config: &SinkConfig, dropped: &AtomicU64) {
    let (path, mut bytes, mut lost) = (config.file.path.display(), Vec::new(), 0);
    while let Ok(first) = lines.recv() {
        let batch: Vec<_> = iter::once(first).chain(lines.try_iter()).take(BATCH_LEN_MAX).collect();
        let count = batch.len();
        bytes.clear();
        batch.iter().for_each(|it| bytes.extend_from_slice(&it.0));
        if let Err(error) = file.write_all(&bytes) {
            if lost == 0 {
                error!(%path, %error, "cannot write the audit log");
            }
            lost += count;
            dropped.fetch_add(count as u64, Ordering::Relaxed);
            continue;
        }
        if lost != 0 && !bytes.is_empty() {
            info!(%path, lost, "the audit log is written again");
            lost = 0;
        }
        batch.into_iter().filter_map(|it| it.1).for_each(|it| _ = it.send(()));
        if !config.is_enforced && count < BATCH_LEN_MAX {
            // Waking this thread for each line would cost more than making the line.
            thread::sleep(PAUSE);
        }
    }
}

const QUEUE_LEN_MAX: usize = 32_768;
const BATCH_LEN_MAX: usize = 256;
const WRITE_MAX: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(5);
