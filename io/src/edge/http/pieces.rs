//! Bodies whose pieces are the responses to further requests, see [`Response::next`].

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tribune_api::error::Error;
use tribune_api::http::Response;

/// A request in progress, whose response contains the next piece.
pub(super) type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response, Error>> + Send>>;

/// The pieces of a body after the first one. Each piece is requested when the connection has room for it, so
/// a slow client needs no memory. Dropping this value cancels the current request.
pub(super) struct LaterPieces {
    /// The parameters for the next piece. `None` after the last one.
    next: Option<String>,
    request: Box<dyn FnMut(&str) -> ResponseFuture + Send>,
    pending: Option<ResponseFuture>,
}

/// The error for a piece that cannot be read. It breaks the connection. Otherwise the client would treat the
/// earlier pieces as the whole body.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the rest of the body is not available")]
pub(super) struct Incomplete;

impl LaterPieces {
    /// Returns the pieces that start with the response to `request(next)`. `request` takes the parameters of
    /// the next piece.
    pub(super) fn new(
        next: String,
        request: impl FnMut(&str) -> ResponseFuture + Send + 'static,
    ) -> Self {
        Self { next: Some(next), request: Box::new(request), pending: None }
    }

    /// Returns the next piece, which may be empty, or `None` if the body is complete.
    pub(super) fn poll_piece(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Incomplete>>> {
        if let Some(next) = self.next.take() {
            self.pending = Some((self.request)(&next));
        }
        let Some(pending) = &mut self.pending else { return Poll::Ready(None) };
        let response = ready!(pending.as_mut().poll(cx));
        self.pending = None;
        Poll::Ready(Some(match response {
            Ok(Response { status: 200, body, next, .. }) => {
                self.next = next;
                Ok(body)
            }
            Ok(_) | Err(_) => Err(Incomplete),
        }))
    }
}

impl fmt::Debug for LaterPieces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LaterPieces").field("next", &self.next).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::{AsyncReadExt as _, DuplexStream};

    use super::*;
    use crate::account::Account;
    use crate::edge::http::response::Rest;
    use crate::edge::http::socket::Socket;

    /// Sends one body with the pieces that `request` returns. Returns its client.
    fn connect(request: impl FnMut(&str) -> ResponseFuture + Send + 'static) -> DuplexStream {
        let (client, server) = tokio::io::duplex(16 << 10);
        let mut rest = Rest::Requested(LaterPieces::new("1".to_owned(), request));
        tokio::spawn(async move {
            let account = Account::default();
            rest.send(&mut Socket::new(Box::pin(server), &account), "0,".into(), true).await
        });
        client
    }

    async fn read(mut client: DuplexStream) -> String {
        let mut text = String::new();
        client.read_to_string(&mut text).await.unwrap();
        text
    }

    fn piece(body: &str, next: Option<&str>) -> Result<Response, Error> {
        let next = next.map(ToOwned::to_owned);
        Ok(Response { next, ..Response::text(200, body.to_owned()) })
    }

    #[tokio::test]
    async fn a_body_ends_after_the_piece_that_names_no_next_one() {
        let client = connect(|next| {
            let response = match next {
                "1" => piece("1,", Some("2")),
                "2" => piece("", Some("3")),
                _ => piece("3", None),
            };
            Box::pin(async { response })
        });
        let text = read(client).await;
        assert_eq!(text, "2\r\n0,\r\n2\r\n1,\r\n1\r\n3\r\n0\r\n\r\n");
    }

    #[tokio::test]
    async fn a_missing_piece_ends_the_connection_without_the_last_chunk() {
        for failure in [Err(Error::ShuttingDown), Ok(Response::text(404, "gone"))] {
            let client = connect(move |_| {
                let failure = failure.clone();
                Box::pin(async { failure })
            });
            let text = read(client).await;
            assert!(text.ends_with("2\r\n0,\r\n"), "{text}");
        }
    }

    #[tokio::test]
    async fn pieces_are_requested_as_the_client_reads() {
        let requested = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&requested);
        let mut client = connect(move |_| {
            count.fetch_add(1, Ordering::Relaxed);
            Box::pin(async { piece(&"x".repeat(64 << 10), Some("more")) })
        });
        let mut before = 0;
        for _ in 0..3 {
            for _ in 0..100 {
                tokio::task::yield_now().await;
            }
            let requested = requested.load(Ordering::Relaxed);
            assert!(before < requested, "no more pieces were requested");
            assert!(requested < before + 20, "{requested} pieces wait for the client");
            before = requested;
            client.read_exact(&mut vec![0; 1 << 20]).await.unwrap();
        }
    }

    #[tokio::test]
    async fn the_request_for_a_piece_is_cancelled_when_the_client_disconnects() {
        let alive = Arc::new(());
        let in_closure = Arc::clone(&alive);
        let mut client = connect(move |_| {
            let in_request = Arc::clone(&in_closure);
            Box::pin(async move {
                std::future::pending::<()>().await;
                drop(in_request);
                Err(Error::Timeout)
            })
        });
        _ = client.read(&mut [0; 1_024]).await.unwrap();
        while Arc::strong_count(&alive) < 3 {
            tokio::task::yield_now().await;
        }
        drop(client);
        while Arc::strong_count(&alive) != 1 {
            tokio::task::yield_now().await;
        }
    }
}
