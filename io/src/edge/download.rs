//! Answers the requests for a backup, from the [downloads](crate::backup::downloads) of this server.

use bytes::Bytes;
use tokio::time::{sleep, timeout};
use tribune_api::diagnosis::BackupRecord;
use tribune_api::error::Error;
use tribune_api::http::{Content, ReadMeta, Response};
use tribune_api::plan::Read;
use tribune_api::snapshot::{Download, Piece, Purpose};
use tribune_base::id::{Index, Uuid};
use tribune_base::time::Duration;
use tribune_core::{Answer, Call};

use crate::backup::archive::Backup;
use crate::handle::AgentHandle;

/// Executes a step of a download.
pub(crate) async fn answer(agent: &AgentHandle, download: Download) -> Result<Answer, Error> {
    let (meta, body, next) = match download {
        Download::Begin(read, purpose) => begin(agent, *read, purpose).await?,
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

async fn begin(
    agent: &AgentHandle,
    read: Read,
    purpose: Purpose,
) -> Result<(Option<ReadMeta>, Bytes, Option<Piece>), Error> {
    let fresh = Answer::from(agent.submit(Call::Read { read, seen: None }).await?);
    // The agent publishes its view before it replies, so this one is at least as fresh as the read.
    let (view, id, own) = (agent.view(), agent.new_id(), agent.clone());
    let (time, server) = (view.wall(agent.now()), view.context.node.clone());
    let on_end = move |size| {
        if let Purpose::Backup(interval) = purpose {
            let record = BackupRecord { time, server, path: None, size, interval };
            own.observer().on_backup_known(own.view().wall(own.now()), record);
        }
    };
    agent.shared().edge.downloads.start(id, Backup::of(&view, agent.now()), on_end)?;
    tokio::spawn(give_way(agent.clone(), id, view.snapshot.index()));
    let meta = fresh.response.meta.map(|it| ReadMeta { index: view.snapshot.index(), ..it });
    Ok((meta, Bytes::new(), Some(Piece { download: id, number: 0 })))
}

/// Ends a download if the server needs the memory of its state.
async fn give_way(agent: AgentHandle, id: Uuid, index: Index) {
    let (budget, downloads) = (agent.budget(), &agent.shared().edge.downloads);
    let mark = budget.mark();
    while downloads.lock().get(&id).is_some_and(|it| !it.is_closed()) {
        // The first restore replaces no row before its end.
        let is_restored = index < agent.view().snapshot.restored_at();
        let upload_size = if is_restored { budget.upload_size() } else { 0 };
        if budget.ask(|it, now| it.drops_backup(now, mark, upload_size)) {
            downloads.lock().remove(&id);
        }
        sleep(WAIT_MAX / 4).await;
    }
}

/// If a piece takes longer, the response asks for the same request again. Calls between agents have deadlines.
const WAIT_MAX: Duration = Duration::from_secs(1);
