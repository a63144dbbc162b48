//! Single DNS questions, without EDNS.

use std::net::{Ipv4Addr, SocketAddr};

use serde::Deserialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

use crate::Result;

const NO_ERROR: u8 = 0;
const NO_SUCH_NAME: u8 = 3;

#[derive(Deserialize)]
pub struct Question {
    pub name: String,
    kind: u16,
    /// Whether to ask over a new TCP connection.
    tcp: bool,
    /// The least number of records in the answer. With 0, the name must not exist.
    records: u16,
}

pub struct Resolver {
    address: SocketAddr,
    udp: UdpSocket,
    id: u16,
    buffer: Vec<u8>,
}

impl Resolver {
    pub async fn new(address: SocketAddr) -> Result<Self> {
        let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        udp.connect(address).await?;
        Ok(Self { address, udp, id: 0, buffer: vec![0; 1 << 16] })
    }

    /// Asks the question for this name, and checks the head of the answer.
    pub async fn ask(&mut self, name: &str, question: &Question) -> Result<()> {
        self.id = self.id.wrapping_add(1);
        let mut message = [self.id, 0x100, 1, 0, 0, 0].map(u16::to_be_bytes).concat();
        for label in name.split('.').chain([""]) {
            message.push(label.len().try_into()?);
            message.extend(label.bytes());
        }
        message.extend([question.kind, 1].map(u16::to_be_bytes).as_flattened());
        let len = if question.tcp {
            let mut tcp = TcpStream::connect(self.address).await?;
            tcp.write_all(&[&u16::try_from(message.len())?.to_be_bytes(), &*message].concat())
                .await?;
            let len = tcp.read_u16().await?.into();
            tcp.read_exact(&mut self.buffer[..len]).await?
        } else {
            self.udp.send(&message).await?;
            self.udp.recv(&mut self.buffer).await?
        };
        let head: &[u8; 12] = self.buffer[..len].first_chunk().ok_or("an answer is too short")?;
        let (code, records) = (head[3] & 15, u16::from_be_bytes([head[6], head[7]]));
        let wanted = if question.records == 0 { NO_SUCH_NAME } else { NO_ERROR };
        if head[..2] != message[..2] || code != wanted || records < question.records {
            return Err(format!("{name} has the code {code} and {records} records").into());
        }
        Ok(())
    }
}
