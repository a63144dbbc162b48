//! Encodes DNS queries and decodes responses (RFC 1035) without the DNS library of the agent.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::thread;

/// The type of a record with an IPv4 address.
pub const A: u8 = 1;

/// The type of a record with a weight and a port.
pub const SRV: u8 = 33;

/// Encodes a query of type A for `name`, which must not end with a dot.
pub fn question(name: &str) -> Vec<u8> {
    question_of(name, A)
}

/// The same for any type of record.
pub fn question_of(name: &str, kind: u8) -> Vec<u8> {
    let mut packet = vec![0x12, 0x34, 0x01, 0x00, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        packet.push(u8::try_from(label.len()).expect("a label has at most 63 bytes"));
        packet.extend_from_slice(label.as_bytes());
    }
    packet.extend_from_slice(&[0, 0, kind, 0, 1]);
    packet
}

/// Lets a query offer room for a response of `len` bytes (RFC 6891).
pub fn with_edns(mut packet: Vec<u8>, len: u16) -> Vec<u8> {
    let [high, low] = len.to_be_bytes();
    packet[11] = 1;
    packet.extend_from_slice(&[0, 0, 41, high, low, 0, 0, 0, 0, 0, 0]);
    packet
}

/// Starts a DNS server that resolves all names to 192.0.2.1. It runs until the process ends.
pub fn recursor() -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("loopback has free ports");
    let addr = socket.local_addr().expect("the socket is bound");
    thread::spawn(move || {
        let mut packet = [0; 512];
        while let Ok((len, from)) = socket.recv_from(&mut packet) {
            let mut answer = packet[..len].to_vec();
            answer[2] |= 0x80;
            answer[7] = 1;
            answer.extend_from_slice(&[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 9, 0, 4, 192, 0, 2, 1]);
            socket.send_to(&answer, from).expect("loopback accepts packets");
        }
    });
    addr
}

/// Returns the response code: 0 for no error, 3 for a name that does not exist.
pub fn rcode(answer: &[u8]) -> u8 {
    answer[3] & 0x0f
}

/// Returns the number of records in the answer section.
pub fn answer_count(answer: &[u8]) -> u16 {
    u16::from_be_bytes([answer[6], answer[7]])
}

/// Returns the time to live of the first record in the answer section, in seconds. `None` if the section is
/// empty.
pub fn first_ttl(answer: &[u8]) -> Option<u32> {
    if answer_count(answer) == 0 {
        return None;
    }
    // The header is followed by the question, which consists of name, type and class. The name of the
    // record may be a pointer (two bytes), and its type and class take four more bytes.
    let ttl = name_end(answer, name_end(answer, 12) + 4) + 4;
    Some(u32::from_be_bytes(answer[ttl..ttl + 4].try_into().ok()?))
}

/// Returns the addresses in the answer section, which must have only records of type A with compressed names.
pub fn addresses(answer: &[u8]) -> Vec<Ipv4Addr> {
    const RECORD_LEN: usize = 16;
    let name_len = answer[12..].iter().position(|it| *it == 0).expect("a name ends with a zero");
    let records = answer[12 + name_len + 5..].chunks(RECORD_LEN).take(answer_count(answer).into());
    records.map(|it| Ipv4Addr::new(it[12], it[13], it[14], it[15])).collect()
}

/// Returns the data of each record in the answer section.
pub fn records(answer: &[u8]) -> Vec<&[u8]> {
    let (mut at, mut all) = (name_end(answer, 12) + 4, Vec::new());
    for _ in 0..answer_count(answer) {
        // Type, class, time to live and length take ten bytes.
        let start = name_end(answer, at) + 10;
        at = start + usize::from(u16::from_be_bytes([answer[start - 2], answer[start - 1]]));
        all.push(&answer[start..at]);
    }
    all
}

fn name_end(answer: &[u8], mut at: usize) -> usize {
    loop {
        match answer[at] {
            0 => return at + 1,
            it if 0xc0 <= it => return at + 2,
            it => at += 1 + usize::from(it),
        }
    }
}
