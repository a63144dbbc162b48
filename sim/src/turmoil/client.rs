//! A real HTTP client on a simulated network.

use std::io;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::HeaderMap;
use hyper::client::conn::http1;
use hyper::http::request::Builder;
use hyper_util::rt::TokioIo;
use tribune_base::time::Duration;
use tribune_io::net::Stream;
use turmoil::net::TcpStream;

/// An HTTP response of an agent.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// `X-Consul-Index`, if there was one.
    pub index: Option<u64>,
    /// The body.
    pub body: Bytes,
}

/// The management token, which each request carries. An agent without access control ignores it.
pub(crate) const TOKEN: &str = "root";

/// Sends a request on a new connection. It has a deadline, because neither a simulated nor a real
/// connection notices when its peer is gone.
///
/// # Errors
///
/// There was no response. The request may or may not have had an effect.
pub async fn call(
    host: &str,
    method: &str,
    path: &str,
    body: impl Into<Bytes>,
    wait_max: Duration,
) -> io::Result<Answer> {
    tokio::time::timeout(wait_max, exchange(host, method, path, body.into())).await?
}

/// Repeats a request until it succeeds, and returns the body of its response.
pub(super) async fn until_done(host: &str, method: &str, path: &str, body: &str) -> String {
    loop {
        match call(host, method, path, body.to_owned(), Duration::from_secs(8)).await {
            Ok(it) if it.status == 200 => return String::from_utf8_lossy(&it.body).into_owned(),
            Ok(_) | Err(_) => tokio::time::sleep(Duration::from_millis(500)).await,
        }
    }
}

async fn exchange(host: &str, method: &str, path: &str, body: Bytes) -> io::Result<Answer> {
    let stream = TcpStream::connect((host, super::host::HTTP_PORT)).await?;
    Ok(send(stream, request(host, method, path, TOKEN), body).await?.0)
}

pub(crate) fn request(host: &str, method: &str, path: &str, token: &str) -> Builder {
    let request = hyper::Request::builder().method(method).uri(path);
    request.header("host", host).header("x-consul-token", token)
}

/// Sends the only request of a connection. Returns the response with its headers.
pub(crate) async fn send(
    stream: impl Stream,
    request: Builder,
    body: Bytes,
) -> io::Result<(Answer, HeaderMap)> {
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    // The task ends when `sender` is dropped or the peer closes the connection.
    tokio::spawn(connection);
    let request = request.body(Full::new(body)).map_err(io::Error::other)?;
    let (head, body) = sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
    let index = head.headers.get("x-consul-index").and_then(|it| it.to_str().ok()?.parse().ok());
    let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
    Ok((Answer { status: head.status.as_u16(), index, body }, head.headers))
}

/// Returns the body that registers an instance of the service `web`, with a check.
pub(super) fn registration(id: &str, port: u16) -> String {
    format!(
        r#"{{"ID":"{id}","Name":"web","Port":{port},"Check":{{"CheckID":"up","Name":"up","TCP":"127.0.0.1:1","Interval":"1s","Timeout":"500ms"}}}}"#
    )
}

/// Returns the ports in a list of instances.
pub(super) fn ports(body: &str) -> Vec<u16> {
    let digits = |it: &str| it.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok();
    body.split("\"Port\":").skip(1).filter_map(digits).collect()
}
