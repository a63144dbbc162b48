//! The messages in packets, with their format.

use std::fmt;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use minicbor::decode::Decoder;
use minicbor::encode::{Encoder, Write};
use minicbor::{Decode, Encode};
use tribune_base::cbor;
use tribune_base::coordinate::Coordinate;
use tribune_base::id::NodeId;

use crate::codec;
use crate::lamport::LTime;

/// A string, usually the name of a member.
#[derive(Clone, Eq, PartialEq)]
pub struct Text(Storage);

/// Names are short and frequent. Storing them in place saves an allocation and a reference count.
#[derive(Clone, Eq, PartialEq)]
enum Storage {
    /// Invariant: all bytes after `len` are zero.
    Inline {
        len: u8,
        bytes: [u8; INLINE_MAX],
    },
    Shared(Arc<str>),
}

/// A message. A packet contains any number of them.
#[derive(Clone, Debug, Decode, Encode, PartialEq)]
#[cbor(flat)]
#[allow(missing_docs)] // Fields without a comment are explained by their names.
pub enum Message {
    /// Checks that `target` is alive (SWIM, section 3.1).
    #[n(1)]
    Ping {
        /// The response repeats it.
        #[n(0)]
        seq: u64,
        /// The name of the member. Another member that has taken over its address must not respond.
        #[n(1)]
        target: Text,
    },
    /// Asks the recipient to ping `target`, which did not respond to the sender.
    #[n(2)]
    PingReq {
        /// The response repeats it.
        #[n(0)]
        seq: u64,
        #[cbor(n(1), decode_with = "codec::name")]
        target: Text,
        /// The address of `target`.
        #[cbor(n(2), with = "codec::addr")]
        addr: SocketAddr,
        /// Whether to send a [`Message::Nack`] if `target` does not respond in time.
        #[n(3)]
        nack: bool,
    },
    /// Confirms that the target of a ping is alive.
    #[n(3)]
    Ack {
        /// The number of the ping.
        #[n(0)]
        seq: u64,
        /// The network coordinate of the sender. `None` if the sender responds for another member.
        #[cbor(n(1), with = "codec::coordinate", has_nil)]
        coordinate: Option<Coordinate>,
    },
    /// The target of a [`Message::PingReq`] has not responded yet. Proves that the sender is alive and
    /// reachable (Lifeguard).
    #[n(4)]
    Nack {
        /// The number of the request.
        #[n(0)]
        seq: u64,
    },
    /// A member is alive and has these properties.
    #[n(5)]
    Alive(#[n(0)] Alive),
    /// A member does not respond.
    #[n(6)]
    Suspect(#[n(0)] SuspectMessage),
    /// A member has failed. If the member itself is the sender, it has left, and [its id](codec) may follow.
    #[n(7)]
    Dead(#[n(0)] SuspectMessage),
    /// A member intends to stay in the pool.
    #[n(8)]
    Join {
        #[n(0)]
        ltime: LTime,
        #[cbor(n(1), decode_with = "codec::name")]
        name: Text,
    },
    /// A member intends to leave, or an operator has removed it. [Its id](codec) may follow the fields.
    #[n(9)]
    Leave {
        #[n(0)]
        ltime: LTime,
        #[cbor(n(1), decode_with = "codec::name")]
        name: Text,
        /// Whether all members forget it as soon as it has left.
        #[n(2)]
        prune: bool,
    },
    /// A user event.
    #[n(10)]
    Event(#[n(0)] Event),
    /// A query. Boxed, because it is by far the largest message, and rare.
    #[n(11)]
    Query(#[n(0)] Box<QueryMessage>),
    /// A response to a query.
    #[n(12)]
    Answer {
        /// The Lamport time of the query.
        #[n(0)]
        ltime: LTime,
        /// The id of the query.
        #[n(1)]
        id: u64,
        /// The name of the sender.
        #[n(2)]
        from: Text,
        #[cbor(n(3), with = "cbor::bytes")]
        payload: Bytes,
    },
    /// Asks the recipient to forward a packet, in case the direct path loses it.
    #[n(13)]
    Relay {
        /// The address of the receiver.
        #[cbor(n(0), with = "codec::addr")]
        to: SocketAddr,
        #[cbor(n(1), with = "cbor::bytes")]
        packet: Bytes,
    },
}

impl Message {
    /// The incarnation or the Lamport time in the message, or else zero.
    pub(crate) fn counter(&self) -> u64 {
        match self {
            Self::Alive(it) => it.incarnation,
            Self::Suspect(it) | Self::Dead(it) => it.incarnation,
            Self::Join { ltime, .. } | Self::Leave { ltime, .. } | Self::Answer { ltime, .. } => {
                ltime.0
            }
            Self::Event(it) => it.ltime.0,
            Self::Query(it) => it.ltime.0,
            Self::Ping { .. }
            | Self::PingReq { .. }
            | Self::Ack { .. }
            | Self::Nack { .. }
            | Self::Relay { .. } => 0,
        }
    }

    /// The name of the member that intends to leave, or has left.
    pub(crate) fn leaver(&self) -> Option<&str> {
        if let Self::Leave { name, .. } = self {
            return Some(name);
        }
        let Self::Dead(it) = self else { return None };
        (it.name == it.from).then_some(&it.name)
    }

    /// The order in which the messages of one packet are processed. A member that has announced its
    /// departure has left, and has not failed, so `Leave` precedes `Dead`. `Join` follows `Alive`.
    pub(crate) const fn order(&self) -> u8 {
        match self {
            Self::Leave { .. } => 0,
            Self::Ping { .. }
            | Self::PingReq { .. }
            | Self::Ack { .. }
            | Self::Nack { .. }
            | Self::Alive(_)
            | Self::Suspect(_)
            | Self::Dead(_)
            | Self::Event(_)
            | Self::Query(_)
            | Self::Answer { .. }
            | Self::Relay { .. } => 1,
            Self::Join { .. } => 2,
        }
    }
}

/// The properties of a member.
#[derive(Clone, Debug, Decode, Encode, PartialEq)]
pub struct Alive {
    /// Greater each time the member refutes a suspicion or changes its properties.
    #[cbor(n(0), decode_with = "codec::counter")]
    pub incarnation: u64,
    /// The name of the member.
    #[cbor(n(1), decode_with = "codec::name")]
    pub name: Text,
    /// The id of the member.
    #[n(2)]
    pub id: NodeId,
    /// The address of the member.
    #[cbor(n(3), with = "codec::addr")]
    pub addr: SocketAddr,
    /// The encoded [`Tags`](crate::Tags). Most messages repeat what is known, so their tags are never
    /// decoded.
    #[cbor(n(4), with = "cbor::bytes")]
    pub tags: Bytes,
}

/// The content of a [`Message::Suspect`] or a [`Message::Dead`].
#[derive(Clone, Debug, Decode, Encode, PartialEq)]
pub struct SuspectMessage {
    /// The newest incarnation of the member that the sender knows.
    #[cbor(n(0), decode_with = "codec::counter")]
    pub incarnation: u64,
    /// The name of the suspected or dead member.
    #[cbor(n(1), decode_with = "codec::name")]
    pub name: Text,
    /// The name of the sender. If it equals `name`, a suspicion is hearsay, and a dead member has left.
    #[n(2)]
    pub from: Text,
}

/// A user event.
#[derive(Clone, Debug, Decode, Encode, PartialEq)]
pub struct Event {
    /// The Lamport time at which it was fired.
    #[n(0)]
    pub ltime: LTime,
    /// The name of the event.
    #[n(1)]
    pub name: Text,
    /// Data for the receivers.
    #[cbor(n(2), with = "cbor::bytes")]
    pub payload: Bytes,
    /// Whether a receiver may ignore all events of this name except the last.
    #[n(3)]
    pub coalesce: bool,
}

/// A query to all members, or to some.
#[derive(Clone, Debug, Decode, Encode, PartialEq)]
pub struct QueryMessage {
    /// The Lamport time at which it was sent.
    #[n(0)]
    pub ltime: LTime,
    /// Distinguishes queries of the same Lamport time.
    #[n(1)]
    pub id: u64,
    /// The address for responses.
    #[cbor(n(2), with = "codec::addr")]
    pub addr: SocketAddr,
    /// The name of the sender.
    #[cbor(n(3), decode_with = "codec::name")]
    pub from: Text,
    /// The name of the query.
    #[n(4)]
    pub name: Text,
    /// Data for the receivers.
    #[cbor(n(5), with = "cbor::bytes")]
    pub payload: Bytes,
    /// How long the sender accepts responses, in milliseconds.
    #[n(6)]
    pub timeout_ms: u64,
    /// Through how many other members each response is also sent.
    #[n(7)]
    pub relays: u64,
    /// The names of the members that should respond. Empty: all members.
    #[n(8)]
    pub to: Vec<Text>,
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        match &self.0 {
            Storage::Inline { len, bytes } => {
                let text = str::from_utf8(&bytes[..usize::from(*len)]);
                text.expect("the bytes were copied from a string")
            }
            Storage::Shared(text) => text,
        }
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        if INLINE_MAX < text.len() {
            return Self(Storage::Shared(text.into()));
        }
        let mut bytes = [0; INLINE_MAX];
        bytes[..text.len()].copy_from_slice(text.as_bytes());
        Self(Storage::Inline { len: text.len() as u8, bytes })
    }
}

impl<C> Encode<C> for Text {
    fn encode<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        encoder.str(self)?.ok()
    }
}

impl<C> Decode<'_, C> for Text {
    fn decode(decoder: &mut Decoder<'_>, _: &mut C) -> Result<Self, minicbor::decode::Error> {
        decoder.str().map(Self::from)
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

impl Default for Text {
    fn default() -> Self {
        Self::from("")
    }
}

/// The longest string that is stored in place, in bytes.
const INLINE_MAX: usize = 22;
