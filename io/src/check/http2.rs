//! Checks over HTTP/2: pings, and the health service of gRPC (`grpc.health.v1`).

use std::fmt::Display;

use bytes::{BufMut as _, Bytes};
use h2::client::{self, SendRequest};
use h2::{Ping, PingPong};
use http::Request;
use tokio::task::JoinSet;
use tokio::time;
use tribune_base::time::Duration;
use tribune_local::CheckOutcome;
use tribune_local::definition::Tls;

use super::{critical, passing};
use crate::tls::Connector;

/// Sends a ping, and waits for its acknowledgement.
pub(super) async fn ping(
    connector: &Connector,
    address: &str,
    tls: Option<&Tls>,
    timeout: Duration,
) -> CheckOutcome {
    let exchange = async {
        let mut connection = Connection::open(connector, address, tls).await?;
        connection.pings.ping(Ping::opaque()).await.map(drop).map_err(text)
    };
    judge(format!("HTTP2 ping {address}"), timeout, exchange).await
}

/// Asks for the health of `host:port`, or of `host:port/service`.
pub(super) async fn grpc(
    connector: &Connector,
    target: &str,
    tls: Option<&Tls>,
    timeout: Duration,
) -> CheckOutcome {
    let (address, service) = target.split_once('/').unwrap_or((target, ""));
    let scheme = if tls.is_some() { "https" } else { "http" };
    let host = tls.map(|it| it.server_name.as_str()).filter(|it| !it.is_empty()).unwrap_or(address);
    let exchange = async {
        let mut connection = Connection::open(connector, address, tls).await?;
        let url = format!("{scheme}://{host}/grpc.health.v1.Health/Check");
        serving(&connection.call(&url, health_request(service)).await?)
    };
    judge(format!("gRPC check {target}"), timeout, exchange).await
}

async fn judge(
    name: String,
    timeout: Duration,
    exchange: impl Future<Output = Result<(), String>>,
) -> CheckOutcome {
    match time::timeout(timeout, exchange).await {
        Ok(Ok(())) => passing(format!("{name}: success")),
        Ok(Err(error)) => critical(format!("{name}: {error}")),
        Err(_) => critical(format!("{name}: context deadline exceeded")),
    }
}

struct Connection {
    requests: SendRequest<Bytes>,
    pings: PingPong,
    /// Transfers the data until the connection is dropped.
    _task: JoinSet<Result<(), h2::Error>>,
}

impl Connection {
    async fn open(connector: &Connector, address: &str, tls: Option<&Tls>) -> Result<Self, String> {
        let (stream, _) =
            connector.connect_for(address, tls, vec![b"h2".into()]).await.map_err(text)?;
        let (requests, mut connection) = client::handshake(stream).await.map_err(text)?;
        let pings = connection.ping_pong().expect("the connection is new");
        Ok(Self { requests, pings, _task: [connection].into_iter().collect() })
    }

    /// Makes a unary gRPC call, and returns the body of the response.
    async fn call(&mut self, url: &str, body: Bytes) -> Result<Vec<u8>, String> {
        let request = Request::post(url)
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())
            .map_err(text)?;
        let (response, mut stream) = self.requests.send_request(request, false).map_err(text)?;
        // If the server has already ended the call, the response has the reason.
        _ = stream.send_data(body, true);
        let (head, mut stream) = response.await.map_err(text)?.into_parts();
        let (mut body, mut fields) = (Vec::new(), head.headers);
        // An immediate error has its status in the head, and no trailers.
        if !fields.contains_key(STATUS) {
            // The stream never gets more capacity, so flow control limits the body to 64 KiB.
            while let Some(data) = stream.data().await {
                body.put(data.map_err(text)?);
            }
            fields = stream.trailers().await.map_err(text)?.unwrap_or_default();
        }
        let field = |name| fields.get(name).and_then(|it| it.to_str().ok()).unwrap_or_default();
        match field(STATUS) {
            "0" => Ok(body),
            "" => Err(format!("the response is not gRPC: {}", head.status)),
            "5" => Err("the server does not know this service".to_owned()),
            "12" => Err("the server does not implement grpc.health.v1.Health".to_owned()),
            code => Err(format!("rpc error: code = {code} desc = {}", field("grpc-message"))),
        }
    }
}

/// The body with a `HealthCheckRequest`: no compression, the length, and field 1 with the name.
fn health_request(service: &str) -> Bytes {
    let (mut message, mut len) = (vec![0x0a], service.len());
    while 0x80 <= len {
        message.push(len as u8 | 0x80);
        len >>= 7;
    }
    message.push(len as u8);
    message.put(service.as_bytes());
    [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat().into()
}

/// Judges the body with a `HealthCheckResponse`, whose field 1 is the status.
fn serving(body: &[u8]) -> Result<(), String> {
    let status = match body {
        [0, _, _, _, _, 0x08, 1, ..] => return Ok(()),
        [0, _, _, _, _, 0x08, 2, ..] => "NOT_SERVING",
        _ => "UNKNOWN",
    };
    Err(format!("serving status: {status}"))
}

fn text(error: impl Display) -> String {
    error.to_string()
}

const STATUS: &str = "grpc-status";
