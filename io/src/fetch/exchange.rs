//! One request and its response, over HTTP/1.1 or HTTP/2.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use http::header::{self, HeaderValue};
use http::response::Parts;
use http::{Method, Request};
use http_body_util::Full;
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1;
use hyper::ext::ReasonPhrase;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::JoinSet;
use tribune_local::definition::Tls;

use super::{Hop, address, proxy};
use crate::tls::{Connector, Stream};

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The body of a response. Dropping it closes the connection.
pub(super) struct Body {
    source: Source,
    /// Transfers the data.
    _connection: JoinSet<()>,
}

enum Source {
    Http1(Incoming),
    Http2(h2::RecvStream),
}

impl Body {
    /// The next piece. `None`: the body has ended, or the connection has failed.
    pub(super) async fn next(&mut self) -> Option<Bytes> {
        match &mut self.source {
            Source::Http1(body) => {
                poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await?.ok()?.into_data().ok()
            }
            Source::Http2(body) => {
                let data = body.data().await?.ok()?;
                body.flow_control().release_capacity(data.len()).ok().map(|()| data)
            }
        }
    }
}

/// Connects, sends the request, and returns the head of the response.
pub(super) async fn start(
    connector: &Connector,
    tls: &Tls,
    hop: &Hop,
) -> Result<(Parts, Body), Failure> {
    let tls = (hop.url.scheme() == "https").then_some(tls);
    let protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let target = address::socket(&hop.url);
    let stream = if connector.uses_proxy
        && let Some(proxy) = proxy::of(&hop.url)?
    {
        connector.secure(proxy::tunnel(&proxy, &target).await?, &target, tls, protocols).await?
    } else {
        connector.connect_for(&target, tls, protocols).await?.0
    };
    let is_http2 =
        matches!(&stream, Stream::Right(it) if it.get_ref().1.alpn_protocol() == Some(b"h2"));
    let (mut request, mut tasks) = (head(hop)?, JoinSet::new());
    let (head, source) = if is_http2 {
        let (sender, connection) = h2::client::handshake(stream).await?;
        tasks.spawn(async { _ = connection.await });
        let host = request.headers_mut().remove(header::HOST).expect("each request has a host");
        *request.uri_mut() = format!("https://{}{}", host.to_str()?, request.uri()).parse()?;
        for name in
            ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"]
        {
            request.headers_mut().remove(name);
        }
        let (response, mut body) =
            sender.ready().await?.send_request(request, hop.body.is_empty())?;
        if !hop.body.is_empty() {
            // A server that has ended the request early has sent its reason in the response.
            _ = body.send_data(hop.body.clone(), true);
        }
        let (head, body) = response.await?.into_parts();
        (head, Source::Http2(body))
    } else {
        let stream = TokioIo::new(Tolerant { stream, is_sent: false, reader: None, position: 0 });
        let (mut sender, connection) = lenient().handshake(stream).await?;
        tasks.spawn(async { _ = connection.await });
        let request = request.map(|()| Full::new(hop.body.clone()));
        let (head, body) = sender.send_request(request).await?.into_parts();
        (head, Source::Http1(body))
    };
    Ok((head, Body { source, _connection: tasks }))
}

/// The words after the status.
pub(super) fn reason(head: &Parts) -> String {
    let sent =
        head.extensions.get::<ReasonPhrase>().map(|it| String::from_utf8_lossy(it.as_bytes()));
    sent.unwrap_or_else(|| head.status.canonical_reason().unwrap_or_default().into()).into_owned()
}

fn lenient() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .title_case_headers(true)
        .allow_spaces_after_header_name_in_responses(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .max_headers(HEADERS_MAX);
    builder
}

fn head(hop: &Hop) -> Result<Request<()>, Failure> {
    let mut request =
        Request::builder().method(&hop.method).uri(address::target(&hop.url)).body(())?;
    let headers = request.headers_mut();
    headers.clone_from(&hop.headers);
    headers.entry(header::HOST).or_insert(address::authority(&hop.url).parse()?);
    headers.entry(header::USER_AGENT).or_insert(HeaderValue::from_static("Tribune"));
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    if let Some(credentials) = address::authorization(&hop.url) {
        headers.entry(header::AUTHORIZATION).or_insert(credentials.parse()?);
    }
    if !hop.body.is_empty() || [Method::POST, Method::PUT, Method::PATCH].contains(&hop.method) {
        headers.insert(header::CONTENT_LENGTH, hop.body.len().into());
    }
    Ok(request)
}

/// A connection that hides from hyper what it has no option for.
///
/// A script behind `inetd` may answer and close before it has read the request. So nothing is read before the
/// request is written, and a failed write is no error. Some servers also send several spaces before the status.
struct Tolerant {
    stream: Stream,
    is_sent: bool,
    reader: Option<Waker>,
    /// The number of bytes that were passed on.
    position: usize,
}

impl AsyncRead for Tolerant {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.is_sent {
            self.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        loop {
            let start = buf.filled().len();
            ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
            let new = &mut buf.filled_mut()[start..];
            let status = "HTTP/1.1 "
                .len()
                .checked_sub(self.position)
                .map_or(new.len(), |it| it.min(new.len()));
            let spaces = new[status..].iter().take_while(|it| **it == b' ').count();
            new.copy_within(status + spaces.., status);
            let len = new.len() - spaces;
            buf.set_filled(start + len);
            self.position += len;
            if 0 < len || spaces == 0 {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl AsyncWrite for Tolerant {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.is_sent = true;
        self.reader.take().into_iter().for_each(Waker::wake);
        Poll::Ready(ready!(Pin::new(&mut self.stream).poll_write(cx, buf)).or(Ok(buf.len())))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx).map(|_| Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

const HEADERS_MAX: usize = 1_000;
