//! Asks for the addresses of the run's service over UDP.

use std::fmt::Display;
use std::time::Duration;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use tokio::net::UdpSocket;
use tokio::time::timeout;
use tribune_io::resolver;

use super::run::{BenchError, Run};

/// A socket with one query at a time.
pub(super) struct Resolver {
    socket: UdpSocket,
    query: Vec<u8>,
    id: u16,
}

impl Resolver {
    pub(super) async fn connect(run: &Run, count: u16) -> Result<Vec<Self>, BenchError> {
        let (flags, http) = (&run.flags, run.api.endpoint.host());
        let datacenter =
            flags.target.datacenter.as_ref().map(|it| format!("{it}.")).unwrap_or_default();
        let name = Name::from_ascii(format!("{}.service.{datacenter}{}", run.name, flags.domain))
            .map_err(failed)?;
        let query = Message::query()
            .add_query(Query::query(name, RecordType::A))
            .to_vec()
            .map_err(failed)?;

        let default = format!("{}:8600", http.rsplit_once(':').map_or(http, |it| it.0));
        let found =
            resolver::resolve(flags.dns_addr.as_ref().unwrap_or(&default)).await.map_err(failed)?;
        // `localhost` has both families, and agents listen on IPv4 by default.
        let addr = found
            .into_iter()
            .min_by_key(|it| it.is_ipv6())
            .ok_or_else(|| failed("no such host"))?;
        let mut resolvers = Vec::new();
        for _ in 0..count {
            let socket = UdpSocket::bind(if addr.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })
                .await
                .map_err(failed)?;
            socket.connect(addr).await.map_err(failed)?;
            resolvers.push(Self { socket, query: query.clone(), id: 0 });
        }
        Ok(resolvers)
    }

    /// Succeeds if the answer has a record. Reads only its header (RFC 1035, section 4.1.1).
    pub(super) async fn resolve(&mut self, wait_max: Duration) -> Result<(), BenchError> {
        let header = timeout(wait_max, self.exchange()).await;
        let header = header.map_err(|_| failed(BenchError::Timeout))?.map_err(failed)?;
        match (header[3] & 0x0f, u16::from_be_bytes([header[6], header[7]])) {
            (0, 0) => Err(BenchError::Incomplete),
            (0, _) => Ok(()),
            (code, _) => Err(failed(ResponseCode::from_low(code))),
        }
    }

    async fn exchange(&mut self) -> std::io::Result<[u8; 12]> {
        self.id = self.id.wrapping_add(1);
        self.query[..2].copy_from_slice(&self.id.to_be_bytes());
        self.socket.send(&self.query).await?;
        let mut header = [0; 12];
        // Skip late answers to earlier queries.
        while self.socket.recv(&mut header).await? < header.len() || header[..2] != self.query[..2]
        {
        }
        Ok(header)
    }
}

fn failed(error: impl Display) -> BenchError {
    BenchError::Dns(error.to_string())
}
