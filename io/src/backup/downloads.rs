//! Downloads of backups from this server.
//!
//! Each download has a thread that writes the archive, and stops after each piece until a request takes it. So
//! a download needs no file, and memory only for two pieces and for the rows that change in the meantime.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tribune_api::error::Error;
use tribune_api::snapshot::Piece;
use tribune_base::id::Uuid;
use tribune_base::time::Duration;

use super::archive::Backup;
use super::in_background;

/// The downloads in progress.
#[derive(Clone, Debug, Default)]
pub(crate) struct Downloads(Arc<Mutex<BTreeMap<Uuid, mpsc::Sender<PieceRequest>>>>);

/// The number of a piece, and the channel for it. An empty piece is the end of the archive.
type PieceRequest = (u64, oneshot::Sender<Bytes>);

impl Downloads {
    /// `on_end` gets the size of the archive, once the client has taken all of it.
    pub(crate) fn start(
        &self,
        id: Uuid,
        backup: Backup,
        on_end: impl FnOnce(u64) + Send + 'static,
    ) -> Result<(), Error> {
        let mut all = self.lock();
        all.retain(|_, it| !it.is_closed());
        if DOWNLOADS_MAX <= all.len() {
            let limit = "the number of backups in progress";
            return Err(Error::Limited { limit, retry_after_secs: 1, is_last_resort: false });
        }
        let ((sender, pieces), (requester, requests)) = (mpsc::channel(1), mpsc::channel(1));
        // Writing fails only if the client has given up.
        in_background(move || _ = PieceWriter { piece: Vec::new(), sender }.write_archive(&backup))
            .map_err(|_| Error::Overloaded)?;
        tokio::spawn(serve(pieces, requests, on_end));
        all.insert(id, requester);
        Ok(())
    }

    pub(crate) async fn take(&self, piece: Piece) -> Option<Bytes> {
        let requester = self.lock().get(&piece.download)?.clone();
        let (reply, bytes) = oneshot::channel();
        requester.send((piece.number, reply)).await.ok()?;
        bytes.await.ok()
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<Uuid, mpsc::Sender<PieceRequest>>> {
        self.0.lock().expect("no thread panics while it holds the lock")
    }
}

/// Answers requests for the next piece, and for the last one again, whose response may have been lost.
async fn serve(
    mut pieces: mpsc::Receiver<Bytes>,
    mut requests: mpsc::Receiver<PieceRequest>,
    on_end: impl FnOnce(u64),
) {
    let (mut next, mut last, mut size) = (0, Bytes::new(), 0);
    while let Ok(Some((number, reply))) = timeout(IDLE_MAX, requests.recv()).await {
        if number == next {
            let Some(piece) = pieces.recv().await else { return };
            size += piece.len() as u64;
            (next, last) = (next + 1, piece);
        }
        if next.checked_sub(1) == Some(number)
            && reply.send(last.clone()).is_ok()
            && last.is_empty()
        {
            return on_end(size);
        }
    }
}

struct PieceWriter {
    piece: Vec<u8>,
    sender: mpsc::Sender<Bytes>,
}

impl PieceWriter {
    fn write_archive(mut self, backup: &Backup) -> io::Result<()> {
        backup.write(&mut self)?;
        self.flush()?;
        self.send()
    }

    fn send(&mut self) -> io::Result<()> {
        self.sender.blocking_send(std::mem::take(&mut self.piece).into()).map_err(io::Error::other)
    }
}

impl Write for PieceWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if PIECE_LEN <= self.piece.len() {
            self.send()?;
        }
        self.piece.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.piece.is_empty() { Ok(()) } else { self.send() }
    }
}

const PIECE_LEN: usize = 256 << 10;

const DOWNLOADS_MAX: usize = 8;

/// A download ends if its client requests no piece for this long.
const IDLE_MAX: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::archive::{load, tests::backup};

    #[tokio::test]
    async fn a_piece_can_be_requested_again_but_not_skipped() {
        let (downloads, download) = (Downloads::default(), Uuid(1));
        let (ended, size) = oneshot::channel();
        downloads.start(download, backup(), |it| _ = ended.send(it)).unwrap();
        let take = |number| downloads.take(Piece { download, number });
        assert_eq!(take(1).await, None);
        let first = take(0).await.unwrap();
        load(&*first).unwrap();
        assert_eq!(take(0).await, Some(first.clone()));
        assert_eq!(take(1).await, Some(Bytes::new()));
        assert_eq!(size.await, Ok(first.len() as u64));
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_downloads_make_room_for_new_ones() {
        let downloads = Downloads::default();
        let start = |id: usize| {
            downloads.start(Uuid(id as u128), backup(), |_| unreachable!("no download ends"))
        };
        (0..DOWNLOADS_MAX).for_each(|it| start(it).unwrap());
        assert_eq!(start(99).unwrap_err().status(), 429);
        tokio::time::sleep(2 * IDLE_MAX).await;
        start(99).unwrap();
    }
}
