//! HTTP/1.0 and HTTP/1.1.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::Poll;

use http::{HeaderValue, Request, StatusCode, Version, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::time::{Instant, timeout};

use super::escape::{Escaper as _, Http1Escaper};
use super::socket::Socket;
use super::{Closing, Connection, RequestInfo, ResponseFuture, head_len, refusal};
use crate::admission::lock;
use crate::net::Stream;

pub(super) async fn serve(
    settings: &Connection<'_>,
    stream: Pin<Box<dyn Stream>>,
    first: Vec<u8>,
    closing: Closing<'_>,
) -> io::Result<()> {
    let mut socket = Socket::<Http1Escaper>::new(settings, stream, first);
    let requests = Arc::clone(&socket.requests);
    let result = requests.scope(answer_all(settings, &mut socket, closing)).await;
    // Closing now would reset a client that still sends its request, before it has read why that was refused.
    let has_responded = result.as_ref().err().is_none_or(hyper::Error::is_parse);
    if has_responded && socket.escaper.is_within_request() && !*settings.stop.borrow() {
        let linger = settings.budget.ask(|it, now| it.linger_timeout(now.at, settings.is_spare));
        _ = timeout(linger, tokio::io::copy(&mut socket.stream, &mut tokio::io::sink())).await;
    }
    result.map_err(io::Error::other)
}

async fn answer_all(
    settings: &Connection<'_>,
    socket: &mut Socket<'_, Http1Escaper>,
    closing: Closing<'_>,
) -> hyper::Result<()> {
    let requests = Arc::clone(&socket.requests);
    let last_write = &Mutex::new(None);
    let service = service_fn(|request: Request<Incoming>| {
        let is_write = !request.method().is_safe();
        let responding =
            respond(settings, request, if is_write { *lock(last_write) } else { None });
        let open = requests.begin(responding.may_wait);
        async move {
            let response = responding.response.await?;
            open.on_head();
            if is_write {
                *lock(last_write) = Some(Instant::now());
            }
            // The request is open until the body is dropped, which then drops this closure.
            let keep_open = move |error| {
                let _open = &open;
                error
            };
            Ok::<_, !>(response.map(|it| it.map_err(keep_open)))
        }
    });
    let mut connection = pin!(
        Builder::new()
            .timer(TokioTimer::new())
            // This timer starts when the connection becomes idle.
            .header_read_timeout(settings.timeouts.idle)
            .max_buf_size(settings.head_len_max)
            .keep_alive(!settings.is_spare)
            .auto_date_header(settings.date)
            // Some clients compare names such as `X-Consul-Index` byte by byte.
            .title_case_headers(true)
            .serve_connection(TokioIo::new(socket), service)
    );
    // Clients do not repeat the first request of a connection, so hyper must see it before it is told to close.
    if let Poll::Ready(result) = poll_fn(|cx| Poll::Ready(connection.as_mut().poll(cx))).await {
        return result;
    }
    tokio::select! {
        biased;
        () = closing => connection.as_mut().graceful_shutdown(),
        result = &mut connection => return result,
    }
    connection.await
}

fn respond(
    settings: &Connection<'_>,
    request: Request<Incoming>,
    last_write: Option<Instant>,
) -> ResponseFuture {
    let mut codings = request.headers().get_all(header::TRANSFER_ENCODING).iter();
    let is_plain = codings.next().is_none_or(|it| it.as_bytes().eq_ignore_ascii_case(b"chunked"));
    if !is_plain || codings.next().is_some() {
        return refusal(StatusCode::NOT_IMPLEMENTED, "Unsupported transfer encoding");
    }
    if request.headers().get_all(header::HOST).iter().nth(1).is_some() {
        return refusal(StatusCode::BAD_REQUEST, "The request has several Host headers");
    }
    let (is_long, version) = (LONG_HEAD_LEN < head_len(&request), request.version());
    let responding =
        (settings.handler)(request, RequestInfo { is_spare: settings.is_spare, last_write });
    if !is_long && version == Version::HTTP_11 {
        return responding;
    }
    let response = Box::pin(async move {
        let mut response = responding.response.await?;
        if is_long {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        // HTTP/1.0 has no chunks. Unless the response has that version, hyper would still promise `keep-alive`.
        if response.body().rest.is_some() || response.headers().contains_key(header::CONNECTION) {
            *response.version_mut() = version;
        }
        Ok(response)
    });
    ResponseFuture { response, ..responding }
}

/// The connection of a longer head ends after the response, because hyper would keep the buffer.
const LONG_HEAD_LEN: usize = 32 << 10;
