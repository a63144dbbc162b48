//! Sends and receives the packets of a gossip pool over one socket.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc::{self, error::TrySendError};
use tracing::debug;
use tribune_base::time::Duration;
use tribune_core::PoolKind;

use super::guard::{Guard, Kind};
use crate::net::Udp;

/// The socket of a pool. Clones share it.
#[derive(Debug)]
pub struct Packets<U> {
    pool: PoolKind,
    socket: Arc<U>,
    guard: Guard,
}

/// A received packet.
#[derive(Clone, Debug)]
pub struct Packet {
    /// The pool that it belongs to.
    pub pool: PoolKind,
    /// The address of the sender.
    pub from: SocketAddr,
    /// The decrypted content.
    pub bytes: Bytes,
}

impl<U> Clone for Packets<U> {
    fn clone(&self) -> Self {
        let (socket, guard) = (Arc::clone(&self.socket), self.guard.clone());
        Self { pool: self.pool, socket, guard }
    }
}

impl<U: Udp> Packets<U> {
    /// Returns the packets of `socket`. `guard` encrypts and decrypts them.
    pub fn new(pool: PoolKind, socket: U, guard: Guard) -> Self {
        Self { pool, socket: Arc::new(socket), guard }
    }

    /// Sends a packet without waiting. If that is not possible, the packet is lost, which gossip
    /// tolerates.
    pub fn send(&self, to: SocketAddr, bytes: Bytes) {
        let sealed = self.guard.seal(Kind::Packet, bytes);
        if let Err(error) = self.socket.try_send(&sealed, to) {
            debug!(target: "gossip", %to, %error, "a packet was not sent");
        }
    }

    /// Passes received packets to `packets` until its receiver is closed. Packets that arrive while
    /// the channel is full are lost.
    pub async fn receive(self, packets: mpsc::Sender<Packet>) {
        let mut buf = vec![0; PACKET_LEN_MAX];
        loop {
            match self.socket.recv(&mut buf).await {
                Ok((len, from)) => {
                    let bytes = Bytes::copy_from_slice(&buf[..len]);
                    let Some(bytes) = self.guard.open(Kind::Packet, bytes) else { continue };
                    match packets.try_send(Packet { pool: self.pool, from, bytes }) {
                        Ok(()) | Err(TrySendError::Full(_)) => {}
                        Err(TrySendError::Closed(_)) => return,
                    }
                }
                Err(error) => {
                    // This is probably the error of an earlier packet: no process listens at its
                    // destination.
                    debug!(target: "gossip", %error, "a packet was not received");
                    tokio::time::sleep(ERROR_PAUSE).await;
                }
            }
        }
    }
}

/// The size of the receive buffer. No UDP packet is longer.
const PACKET_LEN_MAX: usize = 65_536;

/// How long to wait after an error, because another attempt could fail at once too.
const ERROR_PAUSE: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use super::super::guard::Strictness;
    use super::super::{Key, Keyring};
    use super::*;
    use crate::net::{Net as _, TokioNet};

    const WAIT_MAX: Duration = Duration::from_secs(5);

    fn guard(key: u8) -> Guard {
        let keyring = Keyring::new(Key::new(&[key; 16]).unwrap());
        let strictness = Strictness { incoming: true, outgoing: true };
        Guard::new(keyring, None, "dc1", strictness, u128::from(key) << 80)
    }

    async fn socket(guard: Guard) -> (Packets<tokio::net::UdpSocket>, SocketAddr) {
        let socket = TokioNet.bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let addr = socket.local_addr().unwrap();
        // `try_send` fails until the runtime has found that the socket is writable.
        socket.writable().await.unwrap();
        (Packets::new(PoolKind::Lan, socket, guard), addr)
    }

    #[tokio::test]
    async fn a_socket_drops_packets_that_are_not_encrypted_with_its_key() {
        let (ours, to) = socket(guard(1)).await;
        let (packets, mut received) = mpsc::channel(8);
        let receiving = tokio::spawn(ours.receive(packets));
        // The member sends last, so the packets of the others have been received before.
        for (sender, text) in [(Guard::default(), "in the clear"), (guard(2), "another key")] {
            socket(sender).await.0.send(to, text.into());
        }
        let (member, from) = socket(guard(1)).await;
        member.send(to, "hello".into());
        let packet = tokio::time::timeout(WAIT_MAX, received.recv()).await.unwrap().unwrap();
        assert_eq!((packet.from, &packet.bytes[..]), (from, &b"hello"[..]));
        receiving.abort();
    }
}
