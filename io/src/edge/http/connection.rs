//! Takes one connection from request to request, until it ends.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::debug;
use tribune_api::http::Method;
use tribune_api::snapshot;
use tribune_base::time::Duration;

use super::head::Head;
use super::receive::{End, NextHead, Timeouts};
use super::response::{self, Body, CONTINUE};
use super::socket::Socket;
use super::{Api, HEAD_LEN, Remote, body, respond, restore};
use crate::limit::SPARE_IDLE_MAX;
use crate::net::Stream;

struct Connection<'a> {
    socket: Socket<'a>,
    remote: Remote,
    api: &'a Arc<Api>,
    /// Whether the connection ends after the current response. Only its own task uses this.
    is_stopping: &'a AtomicBool,
    /// Whether the last request had a body and has failed.
    is_refused: bool,
}

/// Serves one connection until either side closes it. If `stop` is true or memory runs out, it ends after the current
/// response.
pub(super) fn serve(
    stream: Pin<Box<dyn Stream>>,
    remote: Remote,
    api: Arc<Api>,
    stop: watch::Receiver<bool>,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    // The boxes let all kinds of listeners share one copy of the code.
    Box::pin(async move {
        let (account, is_stopping) = (api.agent.protection().account(), &AtomicBool::new(false));
        let socket = Socket::new(stream, account);
        let mut connection =
            Connection { socket, remote, api: &api, is_stopping, is_refused: false };
        let Err(end) = connection.answer_until(&stop).await;
        let Connection { mut socket, is_refused, .. } = connection;
        if !matches!(end, End::Closed) {
            debug!(from = %remote.from, error = %end, "an HTTP connection failed");
        }
        if let End::Refused(status) = end {
            response::refuse(&mut socket.output, status, &api);
            _ = socket.send(b"", b"").await;
        }
        if matches!(end, End::Closed | End::Refused(_)) {
            _ = socket.shut_down().await;
        }
        // Closing now would reset a client that still sends its body, before it has read why the body was refused.
        if is_refused && !*stop.borrow() {
            let is_needed = remote.is_spare || account.is_crowded();
            let linger = if is_needed { LINGER_MAX / 8 } else { LINGER_MAX };
            _ = timeout(linger, tokio::io::copy(&mut socket.into_stream(), &mut tokio::io::sink()))
                .await;
        }
    })
}

impl Connection<'_> {
    /// Answers requests, and watches for a reason to stop.
    async fn answer_until(&mut self, stop: &watch::Receiver<bool>) -> Result<Infallible, End> {
        let (remote, is_stopping, shedding) =
            (self.remote, self.is_stopping, self.socket.account.shedding());
        let mut watchers = (stop.clone(), shedding.clone());
        // The first request of a new connection may be on its way.
        let spared_until = Instant::now() + SPARE_IDLE_MAX;
        let mut stopped = pin!(async {
            let shed = async {
                _ = watchers.1.changed().await;
                Box::pin(sleep_until(spared_until)).await;
            };
            tokio::select! {
                biased;
                _ = watchers.0.changed() => {}
                () = shed, if !remote.is_spare => {}
            }
        });

        let mut answering = pin!(self.answer_all());
        let mut is_registered = false;
        // `select!` would poll `stop` whenever this task runs, and all connections would contend for its lock.
        // One poll is enough to register the waker.
        poll_fn(|cx| {
            let has_changed =
                || stop.has_changed().unwrap_or(true) || shedding.has_changed().unwrap_or(true);
            if !is_stopping.load(Ordering::Relaxed) && (!is_registered || has_changed()) {
                is_stopping.store(stopped.as_mut().poll(cx).is_ready(), Ordering::Relaxed);
            }
            is_registered = true;
            answering.as_mut().poll(cx)
        })
        .await
    }

    async fn answer_all(&mut self) -> Result<Infallible, End> {
        let short = Timeouts { head: SPARE_IDLE_MAX, idle: Some(SPARE_IDLE_MAX) };
        let timeouts = if self.remote.is_spare { short } else { self.api.timeouts };
        let limits = (&timeouts, self.api.head_len_max.clamp(*HEAD_LEN.start(), *HEAD_LEN.end()));
        let mut is_new = true;
        loop {
            let (Body { first, rest }, has_chunks, keeps_alive) = {
                let (mut next, socket, is_stopping) =
                    (NextHead::default(), &mut self.socket, self.is_stopping);
                let bytes = poll_fn(move |cx| match is_stopping.load(Ordering::Relaxed) {
                    // Clients repeat a request only if a connection breaks that they have used before.
                    true if !is_new || socket.input.is_empty() => Poll::Ready(Err(End::Closed)),
                    _ => next.poll(cx, socket, limits),
                })
                .await?;
                let mut head = Head::default();
                head.parse(&bytes).map_err(End::Refused)?;
                (self.answer(&mut head).await?, !head.is_http_10, head.keeps_alive)
            };
            match rest {
                None => self.socket.send(&first, b"").await?,
                Some(mut rest) => rest.send(&mut self.socket, first, has_chunks).await?,
            }
            if !keeps_alive {
                return Err(End::Closed);
            }
            self.socket.shrink();
            is_new = false;
        }
    }

    /// Reads the body of a request, and begins its response. If the client goes, the request is cancelled.
    async fn answer(&mut self, head: &mut Head<'_>) -> Result<Body, End> {
        let (api, socket, has_body) = (self.api, &mut self.socket, !head.framing.has_ended());
        let (mut share, mut backup, mut body) = (None, None, Ok(Bytes::new()));
        let mut upload = None;
        if head.path == snapshot::PATH && head.method() == Method::Put {
            // A backup has any length, so it is not collected.
            if has_body && head.expects_continue {
                socket.send(CONTINUE, b"").await?;
            }
            (upload, backup) = Some(tokio::sync::mpsc::channel(1)).unzip();
        } else if has_body {
            let limit = if head.path.starts_with("/v1/kv/") {
                (api.agent.view().context.kv_value_max as u64, "limits.kv_max_value_size")
            } else {
                (BODY_LEN_MAX, "This release, and no configuration,")
            };
            let collected = body::collect((socket, head), limit, &mut share).await;
            head.keeps_alive &= collected.is_ok();
            // Other bodies mean nothing. They are read only because the next request comes after them.
            if head.method().changes() {
                body = collected;
            }
        }
        let (is_restore, mut framing) = (upload.is_some(), head.framing);
        let mut outcome = None;
        {
            let mut responding = pin!(respond(head, body, backup, self.remote, api, &mut outcome));
            let mut closed = pin!(async {
                if let Some(upload) = upload {
                    Box::pin(restore::pass_body(socket, &mut framing, upload)).await;
                }
                poll_fn(
                    |cx| if framing.has_ended() { socket.poll_closed(cx) } else { Poll::Pending },
                )
                .await
            });
            poll_fn(|cx| match responding.as_mut().poll(cx) {
                Poll::Ready(()) => Poll::Ready(Ok(())),
                Poll::Pending => closed.as_mut().poll(cx).map(Err),
            })
            .await?;
        }
        let answer = outcome.as_mut().expect("each request has a response");
        let has_failed = !matches!(answer.0.response.status, 200..300);
        let is_last = self.remote.is_spare
            || self.is_stopping.load(Ordering::Relaxed)
            || is_restore && has_failed;
        self.is_refused = has_body && has_failed;
        head.keeps_alive &= framing.has_ended() && !is_last;
        Ok(response::begin(&mut socket.output, answer, head, api))
    }
}

/// The maximum length of a request body, except for the value of a key.
const BODY_LEN_MAX: u64 = 4 << 20;

/// How long the rest of a refused body is discarded.
const LINGER_MAX: Duration = Duration::from_secs(2);
