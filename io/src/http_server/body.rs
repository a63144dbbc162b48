//! The body of a response.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use tribune_api::error::Error;

/// A body, of which only the beginning may exist yet.
#[derive(Default)]
pub(crate) struct Body {
    pub(crate) first: Bytes,
    pub(crate) rest: Option<Rest>,
}

/// Produces the rest of a body. An error breaks the response, so that its client does not take it for complete.
pub(crate) type Rest = Pin<Box<dyn Future<Output = Result<Body, Error>> + Send>>;

impl From<Bytes> for Body {
    fn from(first: Bytes) -> Self {
        Self { first, rest: None }
    }
}

impl Body {
    /// Waits until `first` has bytes, or the body has ended.
    pub(super) fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        while self.first.is_empty()
            && let Some(rest) = &mut self.rest
        {
            *self = ready!(rest.as_mut().poll(cx))?;
        }
        Poll::Ready(Ok(()))
    }

    /// Takes at most `len` bytes of `first`.
    pub(super) fn take(&mut self, len: usize) -> Bytes {
        self.first.split_to(len.min(self.first.len()))
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        ready!(self.poll_fill(cx))?;
        let data = std::mem::take(&mut self.first);
        Poll::Ready((!data.is_empty()).then(|| Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_empty() && self.rest.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        if self.rest.is_some() {
            SizeHint::new()
        } else {
            SizeHint::with_exact(self.first.len() as u64)
        }
    }
}
