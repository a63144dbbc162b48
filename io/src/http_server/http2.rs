//! HTTP/2. Each stream has a task and a reservation, and ends by itself if its client does not read it.

use std::cell::Cell;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tribune_api::error::Error;
use tribune_api::memory::{CONNECTION_LEN, Purpose};
use tribune_base::time::Duration;

use super::escape::{Http2Escaper, TABLE_LEN};
use super::half_close::{OpenRequest, Requests};
use super::socket::{Socket, Stall};
use super::{Body, Closing, Connection, RequestInfo, head_len, refusal};
use crate::admission::{MemoryBudget, Reservation};
use crate::limit::SPARE_IDLE_MAX;
use crate::net::Stream;

pub(super) async fn serve(
    settings: &Connection<'_>,
    stream: Pin<Box<dyn Stream>>,
    first: Vec<u8>,
    closing: Closing<'_>,
) -> io::Result<()> {
    let _buffers = settings.budget.record(Purpose::Connections, 2 * CONNECTION_LEN);
    let socket = Socket::<Http2Escaper>::new(settings, stream, first);
    let streams = Streams { requests: Arc::clone(&socket.requests), ..Streams::default() };
    let mut connection = pin!(
        Builder::new(Executor(settings.budget.clone()))
            .max_concurrent_streams(STREAMS_MAX)
            // A program may cancel all its blocking queries at once.
            .max_pending_accept_reset_streams(STREAMS_MAX as usize)
            .max_header_list_size(settings.head_len_max as u32)
            // The escaper changes this to zero for the client.
            .header_table_size(TABLE_LEN)
            // Bodies that wait for memory cannot use up the window of the other streams.
            .initial_stream_window_size(WINDOW)
            .initial_connection_window_size(WINDOW * STREAMS_MAX)
            .max_send_buf_size(CHUNK_LEN)
            .auto_date_header(settings.date)
            .serve_connection(TokioIo::new(socket), service_fn(|it| streams.respond(settings, it)))
    );
    tokio::select! {
        biased;
        result = &mut connection => return result.map_err(io::Error::other),
        () = closing => {}
        () = streams.opened.notified(), if settings.is_spare => {}
        () = streams.idle_for(settings.timeouts.idle) => {}
    }
    connection.as_mut().graceful_shutdown();
    tokio::select! {
        biased;
        result = connection => result.map_err(io::Error::other),
        // The client has not confirmed the end.
        () = streams.idle_for(Some(SPARE_IDLE_MAX)) => Ok(()),
    }
}

/// The streams of one connection.
#[derive(Default)]
struct Streams {
    /// Each open stream has a receiver.
    open: watch::Sender<()>,
    opened: Notify,
    requests: Arc<Requests>,
}

/// What a stream keeps until its last byte is written.
struct OpenStream {
    reservation: Reservation,
    _open: watch::Receiver<()>,
    _request: OpenRequest,
}

impl Streams {
    fn respond(
        &self,
        settings: &Connection<'_>,
        request: Request<Incoming>,
    ) -> impl Future<Output = Result<Response<Chunked>, !>> + use<> {
        let (body, budget) = (request.body(), settings.budget);
        let body_len = if body.is_end_stream() { Some(0) } else { body.size_hint().upper() };
        let window = body_len.unwrap_or(u64::MAX).min(WINDOW.into()) as usize;
        let is_write = !request.method().is_safe();
        let (reservation, responding) =
            match budget.reserve_stream(STREAM_LEN + head_len(&request) + window) {
                Ok((it, is_spare)) => {
                    let is_spare = is_spare || settings.is_spare;
                    (it, (settings.handler)(request, RequestInfo { is_spare, last_write: None }))
                }
                Err(error) => (
                    budget.record(Purpose::Connections, 0),
                    refusal(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
                ),
            };
        let _request = self.requests.begin(responding.may_wait);
        let mut open = OpenStream { reservation, _open: self.open.subscribe(), _request };
        let requests = Arc::clone(&self.requests);
        self.opened.notify_one();
        async move {
            if is_write {
                end_if_cancelled().await;
            }
            let response = requests.scope(responding.response).await?;
            // The budget has a longer body already. The streams that it refuses must make room for the others at once.
            let Body { first, rest } = response.body();
            let len = if rest.is_some() { STREAM_LEN } else { ANSWERED_LEN };
            open.reservation
                .resize(len + if CONNECTION_LEN < first.len() { TAIL_LEN } else { first.len() });
            Ok(response.map(|body| Chunked { body, open: Some(open) }))
        }
    }

    /// Waits until there has been no stream for this time.
    async fn idle_for(&self, time: Option<Duration>) {
        let Some(time) = time else { return pending().await };
        loop {
            self.open.closed().await;
            if timeout(time, self.opened.notified()).await.is_err() {
                return;
            }
        }
    }
}

/// Is pending once, so that hyper drops the request if its stream is reset already. Later bytes on the connection hide when
/// the client has given up, so such a write has no place among the others. `yield_now` would cost a system call.
async fn end_if_cancelled() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// A body in chunks. hyper takes the next one when the client has room for it, which shows the client's progress.
struct Chunked {
    body: Body,
    open: Option<OpenStream>,
}

/// hyper may keep this after the task of its stream has ended.
struct LastChunk {
    bytes: Vec<u8>,
    _open: Option<OpenStream>,
}

/// What the task of a stream waits for.
#[derive(Clone, Copy)]
enum Waiting {
    ForAgent,
    ForClient { has_progressed: bool },
}

tokio::task_local!(static WAITING: Cell<Waiting>);

impl hyper::body::Body for Chunked {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        WAITING.with(|it| it.set(Waiting::ForAgent));
        ready!(self.body.poll_fill(cx))?;
        WAITING.with(|it| it.set(Waiting::ForClient { has_progressed: true }));
        let (len, body) = (self.body.first.len(), &mut self.body);
        let chunk = match body.rest {
            _ if TAIL_LEN < len => body.take(CHUNK_LEN.min(len - TAIL_LEN / 2)),
            Some(_) => Bytes::copy_from_slice(&body.take(len)),
            None => Bytes::from_owner(LastChunk {
                bytes: body.take(len).to_vec(),
                _open: self.open.take(),
            }),
        };
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl AsRef<[u8]> for LastChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Runs the tasks of streams. If it drops one, hyper resets that stream.
#[derive(Clone)]
struct Executor(MemoryBudget);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, stream: F) {
        let (budget, mut stream, mut stall) = (self.0.clone(), Box::pin(stream), Stall::default());
        let watched = poll_fn(move |cx| {
            let polled = stream.as_mut().poll(cx);
            let (Poll::Pending, Waiting::ForClient { has_progressed }) =
                (polled, WAITING.with(Cell::get))
            else {
                stall = Stall::default();
                return polled;
            };
            if has_progressed {
                stall.on_progress(&budget);
                WAITING.with(|it| it.set(Waiting::ForClient { has_progressed: false }));
            }
            stall.poll(cx, &budget).map(drop)
        });
        tokio::spawn(WAITING.scope(Cell::new(Waiting::ForAgent), watched));
    }
}

/// The streams of one connection. Clients in Go open another connection for further ones.
const STREAMS_MAX: u32 = 1_000;

/// The memory of a stream and its task, without its head and its body.
const STREAM_LEN: usize = 8 << 10;

/// The same after its request has ended.
const ANSWERED_LEN: usize = 2 << 10;

/// How much of a body a client may send before the agent reads it.
const WINDOW: u32 = 128 << 10;

const CHUNK_LEN: usize = 64 << 10;

/// hyper may keep the last chunk of a piece while the client is not watched. So that chunk is a copy of at most this length.
const TAIL_LEN: usize = 4 << 10;
