//! Serves one connection with hyper, over HTTP/1.1 or HTTP/2. This module knows nothing of the API.
//!
//! hyper parses and frames all messages. The code around it does what hyper has no setting for: it counts buffers in the
//! memory budget, drops clients that stall, and accepts the characters that `curl` sends unescaped.
//!
//! Over HTTP/2, a request with such characters can fail if it is longer than 16 KiB, or if it is one of dozens that
//! arrive on a new connection before the client has the agent's settings.

mod body;
mod escape;
mod gzip;
mod half_close;
mod http1;
mod http2;
mod read_ahead;
mod socket;
mod upload;

use std::future::poll_fn;
use std::io;
use std::os::fd::RawFd;
use std::pin::{Pin, pin};
use std::task::{Poll, Waker};

use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use tokio::io::AsyncReadExt as _;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tribune_api::memory::{CONNECTION_LEN, Purpose};
use tribune_base::time::Duration;

pub(crate) use self::body::{Body, Rest};
pub(crate) use self::gzip::{Gzip, accepts_gzip};
pub(crate) use self::half_close::{await_input_read, has_input_ended, without_client};
pub(crate) use self::upload::{BodyLimit, discard_body, read_body};
use crate::admission::MemoryBudget;
use crate::limit::SPARE_IDLE_MAX;
use crate::net::Stream;

/// The configured time limits of a connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Timeouts {
    /// From the first byte of a request to the end of its head.
    pub head: Duration,
    /// Between two requests. `None`: no limit.
    pub idle: Option<Duration>,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self { head: Duration::from_secs(10), idle: None }
    }
}

/// The settings of one connection.
pub(crate) struct Connection<'a> {
    pub(crate) handler: &'a (dyn Fn(Request<Incoming>, RequestInfo) -> ResponseFuture + Sync),
    /// The socket that carries the stream.
    pub(crate) socket: Option<RawFd>,
    pub(crate) budget: &'a MemoryBudget,
    pub(crate) timeouts: Timeouts,
    pub(crate) head_len_max: usize,
    /// Whether responses have a `Date` header.
    pub(crate) date: bool,
    /// A spare connection ends after its first request.
    pub(crate) is_spare: bool,
    /// When this changes, the connection ends after its current responses.
    pub(crate) stop: watch::Receiver<bool>,
}

/// How a request has arrived.
#[derive(Clone, Copy)]
pub(crate) struct RequestInfo {
    /// Whether it must not wait, because connections or memory are short.
    pub(crate) is_spare: bool,
    /// For a write over HTTP/1: when the last one on its connection was answered.
    pub(crate) last_write: Option<Instant>,
}

/// A request in progress. Dropping it cancels the request.
pub(crate) struct ResponseFuture {
    pub(crate) response: Pin<Box<dyn Future<Output = Result<Response<Body>, !>> + Send>>,
    /// Whether it may wait for long. Such a request ends soon after the input of its client.
    pub(crate) may_wait: bool,
}

/// Is ready when a connection has to end after its current responses.
type Closing<'a> = Pin<&'a mut (dyn Future<Output = ()> + Send)>;

impl Connection<'_> {
    /// Serves a stream until either side closes it.
    pub(crate) async fn serve(mut self, mut stream: Pin<Box<dyn Stream>>) -> io::Result<()> {
        if self.is_spare {
            self.timeouts = Timeouts { head: SPARE_IDLE_MAX, idle: Some(SPARE_IDLE_MAX) };
        }
        let _reservation = self.budget.record(Purpose::Connections, CONNECTION_LEN);
        let mut closing = pin!(self.closing());
        let first = tokio::select! {
            biased;
            first = self.first_bytes(&mut stream) => first?,
            () = &mut closing => return Ok(()),
        };
        if first.starts_with(HTTP2_START) {
            Box::pin(http2::serve(&self, stream, first, closing)).await
        } else {
            http1::serve(&self, stream, first, closing).await
        }
    }

    /// Reads enough to tell the protocol.
    async fn first_bytes(&self, stream: &mut impl Stream) -> io::Result<Vec<u8>> {
        let (mut first, mut limit) = (Vec::with_capacity(1 << 10), self.timeouts.idle);
        while HTTP2_START.starts_with(&first) {
            let reading = stream.read_buf(&mut first);
            let len = match limit.replace(self.timeouts.head) {
                Some(limit) => timeout(limit, reading).await??,
                None => reading.await?,
            };
            if len == 0 {
                break;
            }
        }
        Ok(first)
    }

    /// Waits until the agent stops, or runs out of memory.
    async fn closing(&self) {
        let shedding = self.budget.shedding();
        let (mut own_stop, mut own_shedding) = (self.stop.clone(), shedding.clone());
        // The first request of a new connection may be on its way.
        let spared_until = Instant::now() + SPARE_IDLE_MAX;
        let mut closing = pin!(async {
            tokio::select! {
                biased;
                _ = own_stop.changed() => {}
                _ = own_shedding.changed() => sleep_until(spared_until).await,
            }
        });
        // All connections would contend for the locks of these channels, so they are polled only to register the waker.
        // That changes when the connection moves to another thread.
        let mut registered = Waker::noop().clone();
        poll_fn(|cx| {
            let has_changed =
                self.stop.has_changed().unwrap_or(true) || shedding.has_changed().unwrap_or(true);
            if registered.data() != cx.waker().data() || has_changed {
                registered = cx.waker().clone();
                closing.as_mut().poll(cx)
            } else {
                Poll::Pending
            }
        })
        .await;
    }
}

/// The response to a request that does not reach the API. With HTTP/1.1, it ends the connection.
pub(crate) fn refusal(status: StatusCode, text: impl Into<bytes::Bytes>) -> ResponseFuture {
    let mut response = Response::new(Body::from(text.into()));
    *response.status_mut() = status;
    let mut set =
        |name, value| response.headers_mut().insert(name, HeaderValue::from_static(value));
    set(header::CONTENT_TYPE, "text/plain; charset=utf-8");
    if [StatusCode::TOO_MANY_REQUESTS, StatusCode::SERVICE_UNAVAILABLE].contains(&status) {
        set(header::RETRY_AFTER, "1");
    }
    set(header::CONNECTION, "close");
    ResponseFuture { response: Box::pin(async { Ok(response) }), may_wait: false }
}

/// The length of the target and the headers of a request.
fn head_len(request: &Request<Incoming>) -> usize {
    let headers = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len());
    headers.chain(request.uri().path_and_query().map(|it| it.as_str().len())).sum()
}

/// How the preface of HTTP/2 begins (RFC 9113, section 3.4).
const HTTP2_START: &[u8] = b"PRI *";
