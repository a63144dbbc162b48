//! `PUT /v1/snapshot`: passes the backup in a request's body to the servers, chunk by chunk.
//!
//! ```text
//!   body ──> [ thread: decompresses and verifies ] ──> chunks ──> one request each ──> commit
//! ```

use std::io::{self, Read};

use bytes::{Buf as _, Bytes};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tracing::info;
use tribune_api::error::Error;
use tribune_api::history::parse_time;
use tribune_api::http::{Request, Response};
use tribune_api::snapshot::{Upload, UploadAction};
use tribune_base::time::WallTime;
use tribune_core::admission::BODY_TIMEOUT;
use tribune_state::restore::with_right_age;

use crate::admission::BlockingShare;
use crate::backup::archive::{self, Meta};
use crate::edge::api::Api;
use crate::edge::exchange::answer;
use crate::http_server::discard_body;

/// Restores the backup in `body`. `request` has the parameters and the token of the client.
pub(super) async fn restore(request: &Request<'_>, body: Incoming, api: &Api) -> Response {
    let request = request.to_owned(&api.agent.view().context.node);
    let (mut upload, mut action) = Upload::begin(api.agent.new_id(), request);
    let now = api.agent.view().wall(api.agent.now());
    let (mut body, mut archive) = (Some(body), None);
    let response = loop {
        action = match action {
            UploadAction::Send { request, pause } => {
                if !pause.is_zero() {
                    sleep(pause).await;
                }
                let answer = answer(&api.agent, &request.as_request(), Some(api)).await;
                upload.on_response(answer.map_or_else(Response::from, Response::from))
            }
            UploadAction::Read => {
                if let Some(body) = body.take() {
                    archive =
                        Some(read_archive(&api.agent.shared().edge.restores, body, now).await);
                }
                let Some((chunks, _)) = &mut archive else { unreachable!("the body is read once") };
                match chunks.recv().await.unwrap_or(Err(Error::ShuttingDown)) {
                    Ok(Piece::Chunk(chunk)) => upload.on_read(Ok(Some(chunk))),
                    Ok(Piece::End { datacenter }) => {
                        upload.set_origin(datacenter);
                        upload.on_read(Ok(None))
                    }
                    Err(error) => upload.on_read(Err(error)),
                }
            }
            UploadAction::Done(response) => break response,
        };
    };
    if let Some((chunks, reading)) = archive {
        drop(chunks);
        let Ok((meta, rest)) = reading.await else { return response };
        if let Some(meta) = meta.filter(|_| response.status == 200) {
            info!(id = meta.id, "restored a backup");
        }
        body = Some(rest);
    }
    if let Some(body) = body {
        discard_body(body, BODY_TIMEOUT).await;
    }
    response
}

/// What the thread has read.
enum Piece {
    Chunk(Bytes),
    /// The archive is verified.
    End {
        datacenter: String,
    },
}

type Pieces = mpsc::Receiver<Result<Piece, Error>>;

/// Reads the archive in a thread, until the receiver is dropped. The thread returns the rest of the body.
async fn read_archive(
    threads: &BlockingShare,
    body: Incoming,
    now: WallTime,
) -> (Pieces, JoinHandle<(Option<Meta>, Incoming)>) {
    let (sender, chunks) = mpsc::channel(2);
    let mut body = BodyReader { body, rest: Bytes::new(), runtime: Handle::current() };
    let reading = threads.spawn(move || {
        let send = |meta: &Meta, chunk| {
            let chunk = with_right_age(chunk, parse_time(&meta.time).unwrap_or(now), now);
            Ok(sender.blocking_send(Ok(Piece::Chunk(chunk))).map_err(io::Error::other)?)
        };
        let meta = archive::read(&mut body, send);
        let end = meta.as_ref().map(|it| Piece::End { datacenter: it.datacenter.clone() });
        _ = sender.blocking_send(end.map_err(|it| Error::bad(it.to_string())));
        (meta.ok(), body.body)
    });
    (chunks, reading.await)
}

/// The body of a request, for a thread that may block.
struct BodyReader {
    body: Incoming,
    rest: Bytes,
    runtime: Handle,
}

impl Read for BodyReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let frame =
                self.runtime.block_on(async { timeout(BODY_TIMEOUT, self.body.frame()).await });
            let Some(frame) = frame.map_err(|_| io::Error::other(Error::BodyTooSlow))? else {
                break;
            };
            self.rest = frame.map_err(io::Error::other)?.into_data().unwrap_or_default();
        }
        (&mut self.rest).reader().read(buf)
    }
}
