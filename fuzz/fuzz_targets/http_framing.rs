//! The bytes of one connection, on their way to hyper. The first byte of the input is the length of the pieces in which
//! they arrive.
#![cfg_attr(fuzzing, no_main)]

use std::cell::RefCell;
use std::pin::pin;
use std::task::{Context, Waker};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::TokioIo;
use tribune_fuzz::fuzz_target;

#[allow(dead_code, unused_imports)] // The server uses more of it.
#[path = "../../io/src/http_server/escape/mod.rs"]
mod escape;

fuzz_target!(|input: &[u8]| {
    let Some((len, bytes)) = input.split_first() else { return };
    let len = 1 + usize::from(*len);
    let passed = escaped::<escape::Http1Escaper>(bytes, len);
    let (before, after) = (requests(bytes), requests(&passed));
    let is_refused = memchr::memmem::find(&passed, escape::Http1Escaper::MALFORMED).is_some();
    assert!(after.starts_with(&before) || is_refused && before.starts_with(&after));
    let [whole, in_pieces] =
        [input.len(), len].map(|it| escaped::<escape::Http2Escaper>(bytes, it));
    assert_eq!(whole, in_pieces);
});

fn escaped<E: escape::Escaper>(bytes: &[u8], len: usize) -> Vec<u8> {
    let mut escaper = E::default();
    bytes.chunks(len).flat_map(|it| escaper.escape(it).into_owned()).collect()
}

/// The headers and the bodies that hyper finds.
fn requests(bytes: &[u8]) -> Vec<(HeaderMap, Bytes)> {
    let found = &RefCell::new(Vec::new());
    let service = hyper::service::service_fn(|request: Request<Incoming>| async move {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        found.borrow_mut().push((head.headers, body));
        hyper::Result::Ok(Response::new(String::new()))
    });
    let stream = TokioIo::new(tokio::io::join(bytes, tokio::io::sink()));
    let mut connection = pin!(Builder::new().half_close(true).serve_connection(stream, service));
    while connection.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {}
    found.take()
}
