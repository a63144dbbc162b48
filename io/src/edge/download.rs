//! Downloads of backups from this server.
//!
//! Each download has a thread that writes the archive, and stops after each piece until a request takes it. So
//! a download needs no file, and memory only for two pieces and for the rows that change in the meantime.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tribune_api::error::Error;
use tribune_api::http::{Content, ReadMeta, Response};
use tribune_api::plan::Read;
use tribune_api::snapshot::{Download, Piece};
use tribune_base::id::{Index, Uuid};
use tribune_base::time::Duration;
use tribune_core::{Answer, Call};

use crate::backup::archive::Backup;
use crate::backup::in_background;
use crate::handle::AgentHandle;

/// The downloads in progress.
#[derive(Clone, Debug, Default)]
pub(crate) struct Downloads(Arc<Mutex<BTreeMap<Uuid, mpsc::Sender<PieceRequest>>>>);

/// The number of a piece, and the channel for it. An empty piece is the end of the archive.
type PieceRequest = (u64, oneshot::Sender<Bytes>);

/// Executes a step of a download.
pub(crate) async fn answer(agent: &AgentHandle, download: Download) -> Result<Answer, Error> {
    let (meta, body, next) = match download {
        Download::Begin(read) => {
            let (meta, download) = begin(agent, *read).await?;
            (meta, Bytes::new(), Some(Piece { download, number: 0 }))
        }
        Download::Piece(piece) => {
            match timeout(WAIT_MAX, agent.shared().edge.downloads.take(piece)).await {
                Ok(Some(body)) if body.is_empty() => (None, body, None),
                Ok(Some(body)) => (None, body, Some(Piece { number: piece.number + 1, ..piece })),
                Ok(None) => return Err(Error::not_found("The download of this backup has ended")),
                Err(_) => (None, Bytes::new(), Some(piece)),
            }
        }
    };
    let next = next.map(|it| it.parameters(&agent.view().context.node));
    Ok(Response { content: Content::Archive, meta, body, next, ..Response::empty(200) }.into())
}

async fn begin(agent: &AgentHandle, read: Read) -> Result<(Option<ReadMeta>, Uuid), Error> {
    let fresh = Answer::from(agent.submit(Call::Read { read, seen: None }).await?);
    // The agent publishes its view before it replies, so this one is at least as fresh as the read.
    let (view, id) = (agent.view(), agent.new_id());
    agent.shared().edge.downloads.start(id, Backup::of(&view, agent.now()))?;
    tokio::spawn(give_way(agent.clone(), id, view.snapshot.index()));
    Ok((fresh.response.meta.map(|it| ReadMeta { index: view.snapshot.index(), ..it }), id))
}

/// Ends a download if the server needs the memory of its state.
async fn give_way(agent: AgentHandle, id: Uuid, index: Index) {
    let (budget, downloads) = (agent.budget(), &agent.shared().edge.downloads);
    let mark = budget.mark();
    while downloads.lock().get(&id).is_some_and(|it| !it.is_closed()) {
        let state = agent.view().snapshot.clone();
        // The first restore replaces no row before its end.
        let upload_size = if state.restored_at() <= index { 0 } else { state.upload_size() };
        if budget.ask(|it, now| it.drops_backup(now, mark, upload_size)) {
            downloads.lock().remove(&id);
        }
        drop(state);
        sleep(WAIT_MAX / 4).await;
    }
}

impl Downloads {
    fn start(&self, id: Uuid, backup: Backup) -> Result<(), Error> {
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
        tokio::spawn(serve(pieces, requests));
        all.insert(id, requester);
        Ok(())
    }

    async fn take(&self, piece: Piece) -> Option<Bytes> {
        let requester = self.lock().get(&piece.download)?.clone();
        let (reply, bytes) = oneshot::channel();
        requester.send((piece.number, reply)).await.ok()?;
        bytes.await.ok()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Uuid, mpsc::Sender<PieceRequest>>> {
        self.0.lock().expect("no thread panics while it holds the lock")
    }
}

/// Answers requests for the next piece, and for the last one again, whose response may have been lost.
async fn serve(mut pieces: mpsc::Receiver<Bytes>, mut requests: mpsc::Receiver<PieceRequest>) {
    let (mut next, mut last) = (0, Bytes::new());
    while let Ok(Some((number, reply))) = timeout(IDLE_MAX, requests.recv()).await {
        if number == next {
            let Some(piece) = pieces.recv().await else { return };
            (next, last) = (next + 1, piece);
        }
        if next.checked_sub(1) == Some(number)
            && reply.send(last.clone()).is_ok()
            && last.is_empty()
        {
            return;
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

/// If a piece takes longer, the response asks for the same request again. Calls between agents have deadlines.
const WAIT_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::archive::{load, tests::backup};

    #[tokio::test]
    async fn a_piece_can_be_requested_again_but_not_skipped() {
        let (downloads, download) = (Downloads::default(), Uuid(1));
        downloads.start(download, backup()).unwrap();
        let take = |number| downloads.take(Piece { download, number });
        assert_eq!(take(1).await, None);
        let first = take(0).await.unwrap();
        load(&*first).unwrap();
        assert_eq!(take(0).await, Some(first));
        assert_eq!(take(1).await, Some(Bytes::new()));
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_downloads_make_room_for_new_ones() {
        let downloads = Downloads::default();
        let start = |id: usize| downloads.start(Uuid(id as u128), backup());
        (0..DOWNLOADS_MAX).for_each(|it| start(it).unwrap());
        assert_eq!(start(99).unwrap_err().status(), 429);
        sleep(2 * IDLE_MAX).await;
        start(99).unwrap();
    }
}
