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
use tokio::time::{sleep, timeout};
use tracing::info;
use tribune_api::error::Error;
use tribune_api::http::{OwnedRequest, Request, Response};
use tribune_api::snapshot::UploadStep;
use tribune_base::id::Uuid;
use tribune_base::time::Duration;

use super::receive::BODY_PAUSE_MAX;
use super::{Api, answer};
use crate::backup::archive;

/// Restores the backup in `body`. `request` has the parameters and the token of the client.
pub(super) async fn restore(request: &Request<'_>, body: Incoming, api: &Api) -> Response {
    let request = request.to_owned(&api.agent.view().context.node);
    let upload = Upload { id: api.agent.new_id(), request, api };
    // This step changes nothing. It keeps a client without permission from occupying a thread and memory.
    let probe = upload.send(UploadStep::Abort, Bytes::new()).await;
    if probe.status != 200 {
        discard(body).await;
        return probe;
    }
    let (sender, mut chunks) = mpsc::channel(2);
    let mut body = BodyReader { body, rest: Bytes::new(), runtime: Handle::current() };
    let reading = tokio::task::spawn_blocking(move || {
        let send = |chunk| Ok(sender.blocking_send(chunk).map_err(io::Error::other)?);
        (archive::read(&mut body, send), body.body)
    });
    let (mut count, mut response) = (0, Response::empty(200));
    while response.status == 200
        && let Some(chunk) = chunks.recv().await
    {
        response = upload.send(UploadStep::Chunk(count), chunk).await;
        count += 1;
    }
    drop(chunks);
    let Ok((verified, body)) = reading.await else { return Error::ShuttingDown.into() };
    if response.status == 200 {
        response = match &verified {
            Ok(_) => upload.send(UploadStep::Commit, Bytes::new()).await,
            Err(error) => Error::bad(error.to_string()).into(),
        };
    }
    match verified {
        Ok(meta) if response.status == 200 => info!(id = meta.id, "restored a backup"),
        // If this fails too, the leader discards the upload later.
        _ if count != 0 => _ = upload.send_once(UploadStep::Abort, Bytes::new()).await,
        _ => {}
    }
    discard(body).await;
    response
}

/// Many clients do not read the response before they have sent the whole body.
async fn discard(mut body: Incoming) {
    _ = timeout(BODY_PAUSE_MAX, async { while let Some(Ok(_)) = body.frame().await {} }).await;
}

struct Upload<'a> {
    id: Uuid,
    request: OwnedRequest,
    api: &'a Api,
}

impl Upload<'_> {
    /// Repeats a step after failures of servers, so that a restore survives an election.
    async fn send(&self, step: UploadStep, body: Bytes) -> Response {
        for _ in 0..RETRIES_MAX {
            let response = self.send_once(step, body.clone()).await;
            if !matches!(response.status, 429 | 500..) {
                return response;
            }
            sleep(RETRY_PAUSE).await;
        }
        self.send_once(step, body).await
    }

    async fn send_once(&self, step: UploadStep, body: Bytes) -> Response {
        let request = OwnedRequest { body, ..self.request.for_next(&step.parameters(self.id)) };
        answer(&request.as_request(), self.api).await.map_or_else(Response::from, Response::from)
    }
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
                self.runtime.block_on(async { timeout(BODY_PAUSE_MAX, self.body.frame()).await });
            let Some(frame) = frame.map_err(|_| io::Error::other(Error::BodyTooSlow))? else {
                break;
            };
            self.rest = frame.map_err(io::Error::other)?.into_data().unwrap_or_default();
        }
        (&mut self.rest).reader().read(buf)
    }
}

const RETRIES_MAX: u32 = 3;

const RETRY_PAUSE: Duration = Duration::from_millis(500);
