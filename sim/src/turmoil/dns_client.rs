//! A DNS client for the simulation.

use std::io;

use tribune_base::time::Duration;
use turmoil::net::UdpSocket;

/// The DNS port of simulated agents.
pub const DNS_PORT: u16 = 8_600;

/// Queries the DNS service of `host` for a service name such as `web.service.consul`, and returns the
/// ports of its instances.
///
/// # Errors
///
/// There was no response, or it was an error or invalid.
pub async fn ports(host: &str, name: &str, wait_max: Duration) -> io::Result<Vec<u16>> {
    let socket = UdpSocket::bind(("0.0.0.0", 0)).await?;
    socket.send_to(&question(name), (host, DNS_PORT)).await?;
    let mut answer = [0; 4_096];
    let (len, _) = tokio::time::timeout(wait_max, socket.recv_from(&mut answer)).await??;
    read(&answer[..len]).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Encodes a query for the SRV records of a name, with room for a long response (RFC 6891).
pub(crate) fn question(name: &str) -> Vec<u8> {
    let mut packet = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 1];
    for label in name.split('.') {
        packet.push(label.len() as u8);
        packet.extend_from_slice(label.as_bytes());
    }
    packet.extend_from_slice(&[0, 0, SRV, 0, 1]);
    packet.extend_from_slice(&[0, 0, 41, 16, 0, 0, 0, 0, 0, 0, 0]);
    packet
}

/// Returns the ports in a response, or `None` if it is invalid or reports an error. A response that the
/// name does not exist has no ports.
pub(crate) fn read(packet: &[u8]) -> Option<Vec<u16>> {
    let number = |at: usize| Some(u16::from_be_bytes([*packet.get(at)?, *packet.get(at + 1)?]));
    if !matches!(packet.get(3)? & 15, 0 | 3) {
        return None;
    }
    let mut at = name_end(packet, 12)? + 4;
    let mut ports = Vec::new();
    for _ in 0..number(6)? {
        at = name_end(packet, at)?;
        let (kind, len) = (number(at)?, number(at + 8)?);
        if kind == u16::from(SRV) {
            ports.push(number(at + 14)?);
        }
        at += 10 + usize::from(len);
    }
    Some(ports)
}

/// Returns the position after a name (RFC 1035, section 4.1.4).
fn name_end(packet: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *packet.get(at)? {
            0 => return Some(at + 1),
            len if 0xc0 <= len => return Some(at + 2),
            len => at += 1 + usize::from(len),
        }
    }
}

/// The type of SRV records (RFC 2782).
const SRV: u8 = 33;

#[test]
fn the_ports_in_a_response_are_decoded() {
    let mut packet = question("web.service.consul");
    assert_eq!(read(&packet), Some(Vec::new()));
    packet.truncate(packet.len() - 11);
    packet[7] = 1;
    packet.extend_from_slice(&[0xc0, 12, 0, SRV, 0, 1, 0, 0, 0, 0, 0, 8, 0, 1, 0, 1, 3, 233, 0, 0]);
    assert_eq!(read(&packet), Some(vec![1_001]));
    packet[3] = 2;
    assert_eq!(read(&packet), None, "the server failed");
}
