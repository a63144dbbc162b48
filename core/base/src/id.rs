//! Identifiers. Each kind has its own type, so that the compiler finds mix-ups.

use std::fmt;
use std::str::FromStr;

use minicbor::decode::Decoder;
use minicbor::encode::{Encoder, Write};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::hash::{fnv1a, fnv1a_from};

/// The number of a Raft term. Each term has at most one leader (paper, section 5.1).
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[cbor(transparent)]
pub struct Term(#[cbor(n(0), decode_with = "position")] pub u64);

/// Identifies a cluster: the servers whose logs have a common beginning. Servers of different clusters
/// must not exchange Raft messages.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[cbor(transparent)]
pub struct ClusterId(#[n(0)] pub u64);

/// A position in the replicated log. Rows use it as their version: it is the index of the entry that
/// changed them.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[cbor(transparent)]
pub struct Index(#[n(0)] pub u64);

/// Identifies a log entry. Two entries with the same index and term are equal (Log Matching).
///
/// The order is that of elections: first by term, then by index (paper, section 5.4.1).
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct LogId {
    /// The term in which the entry was created.
    #[n(0)]
    pub term: Term,
    /// The position in the log.
    #[cbor(n(1), decode_with = "log_index")]
    pub index: Index,
}

/// Identifies a server of a Raft group. It has the bits of the [`NodeId`], or is a small number in tests.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ServerId(pub u128);

/// A UUID (RFC 9562), written in the form `8-4-4-4-12`.
#[derive(Clone, Copy, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Uuid(pub u128);

/// Identifies an agent. The id stays the same if the agent gets another name.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[cbor(transparent)]
pub struct NodeId(#[n(0)] pub Uuid);

/// Identifies a session, which holds locks.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[cbor(transparent)]
pub struct SessionId(#[n(0)] pub Uuid);

impl Term {
    /// The term after this one.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl Index {
    /// The index after this one.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// The index before this one, or zero for zero.
    pub const fn prev(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl LogId {
    /// The entry of `term` at `index`.
    pub const fn new(term: Term, index: Index) -> Self {
        Self { term, index }
    }
}

impl ClusterId {
    /// The id of a cluster that `members` begin. After a recovery, `previous` is the former id, and the new
    /// one differs from it.
    pub fn of(previous: Option<Self>, members: impl Iterator<Item = ServerId>) -> Self {
        let start = fnv1a(&previous.unwrap_or_default().0.to_be_bytes());
        Self(members.fold(start, |hash, id| fnv1a_from(hash, &id.0.to_be_bytes())))
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for ClusterId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

impl From<NodeId> for ServerId {
    fn from(id: NodeId) -> Self {
        Self(id.0.0)
    }
}

impl From<ServerId> for NodeId {
    fn from(id: ServerId) -> Self {
        Self(Uuid(id.0))
    }
}

/// The reason why a text is not a [`Uuid`].
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum UuidError {
    /// The text does not have 36 characters.
    #[error("uuid string is wrong length")]
    Length,
    /// The text does not consist of hexadecimal digits in groups of 8-4-4-4-12.
    #[error("uuid is improperly formatted")]
    Format,
}

impl FromStr for Uuid {
    type Err = UuidError;

    fn from_str(text: &str) -> Result<Self, UuidError> {
        if text.len() != 36 {
            return Err(UuidError::Length);
        }
        uuid::Uuid::try_parse(text).map(|it| Self(it.as_u128())).map_err(|_| UuidError::Format)
    }
}

impl Uuid {
    /// Makes a random UUID (version 4) from 128 random bits.
    pub const fn from_entropy(bits: u128) -> Self {
        Self(uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid().as_u128())
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", uuid::Uuid::from_u128(self.0))
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Terms and positions in the log stay far below this value. Decoding refuses greater ones, so that
/// arithmetic cannot overflow.
const POSITION_MAX: u64 = 1 << 62;

fn position<C>(decoder: &mut Decoder<'_>, _: &mut C) -> Result<u64, minicbor::decode::Error> {
    let at = decoder.position();
    let value = decoder.u64()?;
    if value < POSITION_MAX {
        return Ok(value);
    }
    Err(minicbor::decode::Error::message("no log reaches this term or index").at(at))
}

fn log_index<C>(
    decoder: &mut Decoder<'_>,
    context: &mut C,
) -> Result<Index, minicbor::decode::Error> {
    position(decoder, context).map(Index)
}

/// Encoded as 16 bytes, the most significant first.
impl<C> Encode<C> for Uuid {
    fn encode<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        encoder.bytes(&self.0.to_be_bytes())?.ok()
    }
}

impl<C> Decode<'_, C> for Uuid {
    fn decode(decoder: &mut Decoder<'_>, _: &mut C) -> Result<Self, minicbor::decode::Error> {
        let at = decoder.position();
        let bytes = decoder
            .bytes()?
            .try_into()
            .map_err(|_| minicbor::decode::Error::message("an identifier has 16 bytes").at(at))?;
        Ok(Self(u128::from_be_bytes(bytes)))
    }
}

/// Encoded as a [`Uuid`].
impl<C> Encode<C> for ServerId {
    fn encode<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        Uuid(self.0).encode(encoder, context)
    }
}

impl<C> Decode<'_, C> for ServerId {
    fn decode(decoder: &mut Decoder<'_>, context: &mut C) -> Result<Self, minicbor::decode::Error> {
        Uuid::decode(decoder, context).map(|it| Self(it.0))
    }
}

impl Serialize for Uuid {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Uuid {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.term, self.index)
    }
}

/// Writes the id of the node, so that a search finds it. Writes the small numbers of tests in hexadecimal.
impl fmt::Display for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match u64::try_from(self.0) {
            Ok(small) => write!(f, "{small:x}"),
            Err(_) => Uuid(self.0).fmt(f),
        }
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[test]
fn a_server_id_is_written_as_the_id_of_its_node() {
    let text = "00be8dd1-ca00-161a-0510-9bf59fe950b5";
    let node = NodeId(text.parse().unwrap());
    assert_eq!(ServerId::from(node).to_string(), text);
    assert_eq!(ServerId(10).to_string(), "a");
}

#[test]
fn a_uuid_is_written_in_the_format_that_is_parsed() {
    let text = "40e4a748-2192-161a-0510-9bf59fe950b5";
    assert_eq!(text.parse::<Uuid>().unwrap().to_string(), text);
    assert_eq!(text.to_uppercase().parse::<Uuid>(), text.parse());
    for other in ["xyz".to_owned(), text.replace('-', ""), format!("{{{text}}}")] {
        assert_eq!(other.parse::<Uuid>(), Err(UuidError::Length));
    }
    assert_eq!("40e4a748x2192-161a-0510-9bf59fe950b5".parse::<Uuid>(), Err(UuidError::Format));
    assert_eq!("40e4a748-2192-161a-0510-9bf59fe950bx".parse::<Uuid>(), Err(UuidError::Format));
}

#[test]
fn a_random_uuid_has_the_bits_of_version_4() {
    let text = Uuid::from_entropy(u128::MAX).to_string();
    assert_eq!(text, "ffffffff-ffff-4fff-bfff-ffffffffffff");
    assert_eq!(Uuid::from_entropy(1).to_string(), "00000000-0000-4000-8000-000000000001");
}

#[test]
fn terms_and_log_positions_that_could_overflow_are_refused() {
    use crate::cbor::{decode, encode};
    assert!(decode::<Term>(&encode(&Term(POSITION_MAX - 1))).is_ok());
    assert!(decode::<Term>(&encode(&Term(POSITION_MAX))).is_err());
    let beyond = LogId::new(Term(1), Index(POSITION_MAX));
    assert!(decode::<LogId>(&encode(&beyond)).is_err());
}

#[test]
fn log_ids_are_ordered_by_term_before_index() {
    let long = LogId::new(Term(1), Index(9));
    let recent = LogId::new(Term(2), Index(3));
    assert!(long < recent);
}
