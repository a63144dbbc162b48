//! Reads the bodies of requests within limits, and produces the bodies of responses.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use tokio::time::{Instant, timeout_at};
use tribune_api::error::Error;
use tribune_api::memory::{Purpose, Rank, cost_of_body};
use tribune_core::Pieces;

use super::pieces::{Incomplete, LaterPieces};
use super::receive::{BODY_PAUSE_MAX, BODY_STEP, ResponseGuard};
use crate::account::{Account, CROWDED_STALL, Mark, STALL, Share, WAIT_MAX};

/// Reads a body of at most `max` bytes, even if `Content-Length` is missing. The client must make progress,
/// see [`BODY_PAUSE_MAX`]. `setting` is the setting that the error names if the body is too long. A long body gets a
/// `share` of the account.
pub(super) async fn collect(
    (body, path): (&mut Incoming, &str),
    (max, setting): (u64, &'static str),
    account: &Account,
    share: &mut Option<Share>,
) -> Result<Bytes, Error> {
    if body.is_end_stream() {
        return Ok(Bytes::new());
    }
    let announced = body.size_hint().lower();
    let too_large = |len| Error::BodyTooLarge { len, max, setting };
    if max < announced {
        return Err(too_large(announced));
    }
    let (len, mut bytes) = (announced as usize, BytesMut::new());
    if let Some(cost) = cost_of_body(path, len) {
        let waiting =
            account.wait_for((Purpose::Bodies, Rank::of("", len)), cost, Instant::now() + WAIT_MAX);
        *share = Some(Box::pin(waiting).await?);
    }
    let mut first = Bytes::new();
    let began = Instant::now();
    let mut now = began;
    let (mut deadline, mut len_next) = (began + BODY_PAUSE_MAX, BODY_STEP as u64);
    while !body.is_end_stream() {
        let check = deadline.min(now + CROWDED_STALL);
        let frame = timeout_at(check, poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx))).await;
        if !body.is_end_stream() {
            now = Instant::now();
            let is_slow = frame.is_err() || STALL / 5 <= now - began;
            if frame.is_err() && check == deadline
                || is_slow && account.is_crowded()
                || share.is_some() && account.is_needed_after(now - began)
            {
                return Err(Error::BodyTooSlow);
            }
        }
        let Ok(frame) = frame else { continue };
        let Some(frame) = frame else { break };
        let frame = frame.map_err(|_| Error::bad("the body ended early"))?;
        let Ok(data) = frame.into_data() else { continue };
        let len = (first.len() + bytes.len() + data.len()) as u64;
        if max < len {
            return Err(too_large(len));
        }
        if announced < len
            && let Some(cost) = cost_of_body(path, len as usize)
        {
            let share = share.get_or_insert_with(|| account.record(Purpose::Bodies, 0));
            share.grow_to(Rank::of("", len as usize), cost)?;
        }
        if len_next <= len {
            (deadline, len_next) = (now + BODY_PAUSE_MAX, len + BODY_STEP as u64);
        }
        // Most bodies arrive in one frame, which needs no copy.
        if first.is_empty() && bytes.is_empty() {
            first = data;
            continue;
        }
        bytes.reserve((announced as usize).saturating_sub(bytes.len()));
        bytes.extend_from_slice(&std::mem::take(&mut first));
        bytes.extend_from_slice(&data);
    }
    Ok(if bytes.is_empty() { first } else { bytes.freeze() })
}

/// The content of a response body.
#[derive(Debug)]
pub(super) enum Body {
    /// The whole body.
    Full(Bytes),
    /// A long list. Each piece is rendered when the connection has room for it.
    List(Pieces, Account, Mark),
    /// The first piece, and the pieces that are requested later.
    Stream { first: Bytes, later: LaterPieces },
}

/// The body of a response. The connection counts as busy until this value is dropped.
#[derive(Debug)]
pub(super) struct ResponseBody {
    body: Body,
    /// Whether this task has yielded to other tasks since the last piece.
    yielded: bool,
    _guard: ResponseGuard,
}

impl ResponseBody {
    pub(super) const fn new(body: Body, guard: ResponseGuard) -> Self {
        Self { body, yielded: true, _guard: guard }
    }
}

impl hyper::body::Body for ResponseBody {
    type Data = Bytes;
    type Error = Incomplete;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Incomplete>>> {
        let this = &mut *self;
        let piece = match &mut this.body {
            Body::Full(bytes) => Some(std::mem::take(bytes)).filter(|it| !it.is_empty()).map(Ok),
            // Yield before each further piece. Otherwise a long body for a fast client could occupy this
            // thread for seconds.
            Body::List(..) | Body::Stream { .. } if !std::mem::replace(&mut this.yielded, true) => {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            Body::List(_, account, began) if account.is_outdated(*began) => Some(Err(Incomplete)),
            Body::List(pieces, account, _) => {
                if pieces.current_mut().is_empty() {
                    *pieces.current_mut() = pieces.next_rendered().unwrap_or_default();
                    account.hold(pieces.current_mut(), None);
                }
                pieces.next().map(Ok)
            }
            Body::Stream { first, .. } if !first.is_empty() => Some(Ok(std::mem::take(first))),
            Body::Stream { later, .. } => ready!(later.poll_piece(cx)),
        };
        this.yielded = false;
        Poll::Ready(piece.map(|it| it.map(Frame::data)))
    }

    fn is_end_stream(&self) -> bool {
        matches!(&self.body, Body::Full(bytes) if bytes.is_empty())
    }

    fn size_hint(&self) -> SizeHint {
        match &self.body {
            Body::Full(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Body::List(..) | Body::Stream { .. } => SizeHint::default(),
        }
    }
}
