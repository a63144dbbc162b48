//! A real HTTP client on a simulated network.

use std::io;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tribune_base::time::Duration;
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
pub(super) const TOKEN: &str = "root";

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
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    // The task ends when `sender` is dropped or the peer closes the connection.
    tokio::spawn(connection);
    let request = hyper::Request::builder().method(method).uri(path).header("host", host);
    let request =
        request.header("x-consul-token", TOKEN).body(Full::new(body)).map_err(io::Error::other)?;
    let response = sender.send_request(request).await.map_err(io::Error::other)?;
    let status = response.status().as_u16();
    let index = response.headers().get("x-consul-index");
    let index = index.and_then(|it| it.to_str().ok()?.parse().ok());
    let body = response.into_body().collect().await.map_err(io::Error::other)?.to_bytes();
    Ok(Answer { status, index, body })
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
