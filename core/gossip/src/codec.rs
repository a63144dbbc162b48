//! The format of packets, and the header that messages over streams share with them.
//!
//! ```text
//!   packet  := version pool cluster? message*    a sequence of CBOR values
//!   cluster := [14, id]                          earlier releases skip it as a message
//!   message := [kind, field*]                    as `Message` derives it
//!            | [kind, field*, id]                a leave with the id of its member, which earlier releases skip
//! ```
//!
//! A member skips messages of unknown kinds, and fields that it does not know. It passes a message on
//! as it received it, so these fields survive. `version` is the oldest version of this format whose
//! readers understand the packet: a release that only adds kinds or fields does not change it.

use std::net::SocketAddr;

use bytes::{Buf, Bytes};
use minicbor::decode::{Decoder, Error};
use tribune_base::cbor::{self, Malformed};
use tribune_base::id::{ClusterId, NodeId};

use crate::lamport::COUNTER_MAX;
use crate::message::{Message, Text};

/// The version that this release writes, and the newest that it reads.
pub const VERSION: u64 = 1;

/// Why a packet was discarded.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum PacketError {
    /// Only members of a later release can read it.
    #[error("version {0} is not supported")]
    Version(u64),
    /// It belongs to another pool.
    #[error("the packet belongs to another pool")]
    OtherPool,
    /// Its header is not valid.
    #[error(transparent)]
    Malformed(#[from] Malformed),
}

/// The messages of a packet.
#[derive(Debug)]
pub struct Messages(Bytes);

/// A message with its bytes in the packet, which are passed on with all fields of later releases.
#[derive(Debug)]
pub struct Received {
    /// The decoded message.
    pub message: Message,
    pub(crate) bytes: Bytes,
}

/// Writes the header of a packet or of a message over a stream.
pub(crate) fn begin(out: &mut Vec<u8>, pool: &str) {
    cbor::encode_to(out, &VERSION);
    cbor::encode_to(out, &pool);
}

/// Writes the cluster of the sender, after the header of a packet.
pub(crate) fn put_cluster(out: &mut Vec<u8>, cluster: ClusterId) {
    out.extend_from_slice(CLUSTER);
    cbor::encode_to(out, &cluster);
}

/// The start of an array of two values, and the first of them.
const CLUSTER: &[u8] = &[0x82, 14];

/// Writes a message, and for a leave the id of its member.
pub(crate) fn put_message(out: &mut Vec<u8>, message: &Message, leaver: Option<NodeId>) {
    let start = out.len();
    cbor::encode_to(out, message);
    if let Some(id) = leaver {
        // The first byte of a short array has its length.
        out[start] += 1;
        cbor::encode_to(out, &id);
    }
}

impl Received {
    /// The name and the id of the member that leaves. The leaves of earlier releases and of operators have no id.
    pub(crate) fn leaver(&self) -> Option<(&str, NodeId)> {
        let name = self.message.leaver()?;
        let before_id = if matches!(self.message, Message::Leave { .. }) { 4 } else { 2 };
        let mut decoder = Decoder::new(&self.bytes);
        decoder.array().ok()?;
        for _ in 0..before_id {
            decoder.skip().ok()?;
        }
        Some((name, decoder.decode().ok()?))
    }
}

/// Reads the header. Returns the version, the name of the pool and the rest.
pub(crate) fn header(bytes: &[u8]) -> Result<(u64, &str, &[u8]), Malformed> {
    let (version, rest) = cbor::decode_first(bytes)?;
    let (pool, rest) = cbor::decode_first(rest)?;
    Ok((version, pool, rest))
}

/// Opens a packet, which must belong to `pool` if that is given.
///
/// # Errors
///
/// The packet has to be discarded.
pub fn open(mut packet: Bytes, pool: Option<&str>) -> Result<Messages, PacketError> {
    let (version, name, rest) = header(&packet)?;
    if VERSION < version {
        return Err(PacketError::Version(version));
    }
    if pool.is_some_and(|it| it != name) {
        return Err(PacketError::OtherPool);
    }
    packet.advance(packet.len() - rest.len());
    Ok(Messages(packet))
}

impl Messages {
    /// Reads the cluster of the sender, if the packet names one.
    pub(crate) fn take_cluster(&mut self) -> Option<ClusterId> {
        let (cluster, rest) = cbor::decode_first(self.0.strip_prefix(CLUSTER)?).ok()?;
        let len = self.0.len() - rest.len();
        self.0.advance(len);
        Some(cluster)
    }
}

impl Iterator for Messages {
    type Item = Result<Received, Malformed>;

    /// The next message of a known kind. Messages after a malformed one are still valid if it is at
    /// least a CBOR value.
    fn next(&mut self) -> Option<Self::Item> {
        while !self.0.is_empty() {
            let mut decoder = Decoder::new(&self.0);
            let result = decoder.decode::<Message>();
            if result.is_err() {
                decoder.set_position(0);
                if decoder.skip().is_err() {
                    self.0.clear();
                    return Some(Err(Malformed { at: None }));
                }
            }
            let len = decoder.position();
            let bytes = self.0.split_to(len);
            match result {
                Ok(message) => return Some(Ok(Received { message, bytes })),
                Err(error) if error.is_unknown_variant() => {}
                Err(error) => return Some(Err(Malformed { at: error.position() })),
            }
        }
        None
    }
}

/// For counters, such as incarnations. Rejects values so large that increments could overflow.
pub(crate) fn counter<C>(decoder: &mut Decoder<'_>, _: &mut C) -> Result<u64, Error> {
    let at = decoder.position();
    let value = decoder.u64()?;
    if value < COUNTER_MAX {
        return Ok(value);
    }
    Err(Error::message("a counter is too large").at(at))
}

/// For names of members, which are neither empty nor too long.
pub(crate) fn name<C>(decoder: &mut Decoder<'_>, _: &mut C) -> Result<Text, Error> {
    let at = decoder.position();
    let name = decoder.str()?;
    if name.is_empty() || NAME_LEN_MAX < name.len() {
        return Err(Error::message("the length of a name is not valid").at(at));
    }
    Ok(Text::from(name))
}

/// For socket addresses: the bytes of the IP address and of the port.
pub(crate) mod addr {
    use std::net::IpAddr;

    use minicbor::encode::{self, Encoder, Write};

    use super::{Decoder, Error, SocketAddr};

    pub(crate) fn encode<C, W: Write>(
        addr: &SocketAddr,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        let port @ [high, low] = addr.port().to_be_bytes();
        match addr.ip() {
            IpAddr::V4(ip) => {
                let [a, b, c, d] = ip.octets();
                encoder.bytes(&[a, b, c, d, high, low])?.ok()
            }
            IpAddr::V6(ip) => encoder.bytes(&[&ip.octets()[..], &port].concat())?.ok(),
        }
    }

    pub(crate) fn decode<C>(decoder: &mut Decoder<'_>, _: &mut C) -> Result<SocketAddr, Error> {
        let at = decoder.position();
        let bytes = decoder.bytes()?;
        let parse = || {
            let (ip, port) = bytes.split_last_chunk::<2>()?;
            let ip = match ip.len() {
                4 => IpAddr::from(<[u8; 4]>::try_from(ip).ok()?),
                _ => IpAddr::from(<[u8; 16]>::try_from(ip).ok()?),
            };
            Some(SocketAddr::new(ip, u16::from_be_bytes(*port)))
        };
        parse().ok_or_else(|| Error::message("an address has 6 or 18 bytes").at(at))
    }
}

/// For optional coordinates: single-precision numbers in one byte string, which is a fifth shorter
/// than an array of them.
pub(crate) mod coordinate {
    use minicbor::encode::{self, Encoder, Write};
    use tribune_base::coordinate::{Coordinate, DIMENSIONS};

    use super::{Decoder, Error};

    pub(crate) fn encode<C, W: Write>(
        coordinate: &Option<Coordinate>,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        let Some(coordinate) = coordinate else { return encoder.null()?.ok() };
        let singles = coordinate.to_singles().map(f32::to_be_bytes);
        encoder.bytes(singles.as_flattened())?.ok()
    }

    pub(crate) fn decode<C>(
        decoder: &mut Decoder<'_>,
        _: &mut C,
    ) -> Result<Option<Coordinate>, Error> {
        if decoder.datatype()? == minicbor::data::Type::Null {
            return decoder.skip().map(|()| None);
        }
        let at = decoder.position();
        let (singles, rest) = decoder.bytes()?.as_chunks::<4>();
        let singles = <[_; DIMENSIONS + 3]>::try_from(singles).ok().filter(|_| rest.is_empty());
        let coordinate = singles.map(|it| Coordinate::from_singles(&it.map(f32::from_be_bytes)));
        let coordinate = coordinate.filter(Coordinate::is_valid);
        coordinate.map(Some).ok_or_else(|| Error::message("not a coordinate").at(at))
    }

    #[allow(clippy::unnecessary_wraps)] // `minicbor` asks for this type.
    pub(crate) const fn nil() -> Option<Option<Coordinate>> {
        Some(None)
    }

    pub(crate) const fn is_nil(coordinate: &Option<Coordinate>) -> bool {
        coordinate.is_none()
    }
}

/// The longest name of a member, in bytes.
pub const NAME_LEN_MAX: usize = 256;

#[cfg(test)]
mod tests;
