//! A stream of xDS that asks only for endpoints, as Envoy does.

use std::net::SocketAddr;

use bytes::{Buf as _, Bytes, BytesMut};
use h2::client::Builder;
use h2::{RecvStream, SendStream};
use memchr::memmem;
use tokio::net::TcpStream;

use crate::Result;

const PATH: &str =
    "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
const ENDPOINTS: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";
const WINDOW: u32 = 1 << 24;

pub struct Xds {
    input: RecvStream,
    output: SendStream<Bytes>,
    request: Vec<u8>,
    received: BytesMut,
}

impl Xds {
    pub async fn subscribe(address: SocketAddr, token: &str, services: &[String]) -> Result<Self> {
        let tcp = TcpStream::connect(address).await?;
        tcp.set_nodelay(true)?;
        let mut builder = Builder::new();
        builder.initial_window_size(WINDOW).initial_connection_window_size(WINDOW);
        let (mut sender, connection) = builder.handshake(tcp).await?;
        tokio::spawn(connection);
        let head = http::Request::post(format!("http://{address}{PATH}"))
            .header("content-type", "application/grpc")
            .header("x-consul-token", token);
        let (response, mut output) = sender.send_request(head.body(())?, false)?;
        let mut request = Vec::new();
        for (field, text) in services.iter().map(|it| (3, it.as_str())).chain([(4, ENDPOINTS)]) {
            // A longer text would need a second byte for its length.
            request.extend([field << 3 | 2, i8::try_from(text.len())?.cast_unsigned()]);
            request.extend(text.bytes());
        }
        output.send_data(framed(&request)?, false)?;
        let input = response.await?.into_body();
        Ok(Self { input, output, request, received: BytesMut::new() })
    }

    /// Appends the next update, and acknowledges it.
    pub async fn read_update(&mut self, updates: &mut Vec<u8>) -> Result<()> {
        let len = loop {
            let len = self.received.get(1..5).map(|mut it| 5 + it.get_u32() as usize);
            if let Some(len) = len.filter(|it| *it <= self.received.len()) {
                break len;
            }
            let Some(data) = self.input.data().await.transpose()? else {
                return Err(format!("xDS ended with {:?}", self.input.trailers().await?).into());
            };
            self.input.flow_control().release_capacity(data.len())?;
            self.received.extend_from_slice(&data);
        };
        let update = self.received.split_to(len);
        // The nonce follows the type as the last field, and has the same number in a request.
        let nonce =
            memmem::rfind(&update, ENDPOINTS.as_bytes()).ok_or("an update has another type")?;
        let acknowledgement = [&self.request, &update[nonce + ENDPOINTS.len()..]].concat();
        updates.extend_from_slice(&update);
        Ok(self.output.send_data(framed(&acknowledgement)?, false)?)
    }
}

/// A message of gRPC without compression.
fn framed(message: &[u8]) -> Result<Bytes> {
    Ok([&[0][..], &u32::try_from(message.len())?.to_be_bytes(), message].concat().into())
}
