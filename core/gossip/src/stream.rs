//! Messages over streams: one request and one response, which need not fit into a packet.
//!
//! They have the header of a packet, followed by one message. The caller limits their length.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_base::cbor;
use tribune_base::id::ClusterId;

use crate::codec;
use crate::lamport::LTime;
use crate::member::State;
use crate::message::{Alive, Event, Text};
use crate::output::Refusal;

/// A request or a response.
#[derive(Clone, Debug, Decode, Encode, PartialEq)]
#[cbor(flat)]
pub(crate) enum StreamMessage {
    /// Probes a member that does not answer packets.
    #[n(1)]
    Ping {
        #[n(0)]
        seq: u64,
        #[n(1)]
        target: Text,
        /// The cluster of the sender.
        #[n(2)]
        cluster: Option<ClusterId>,
        /// Whether the recipient describes itself, also if it has another name.
        #[n(3)]
        asks_identity: Option<bool>,
    },
    #[n(2)]
    Ack {
        #[n(0)]
        seq: u64,
        #[n(1)]
        me: Option<Alive>,
    },
    /// Starts a push/pull: see `push_pull`.
    #[n(3)]
    Sync(#[n(0)] Box<Sync>),
    #[n(4)]
    SyncResponse(#[n(0)] Box<SyncResponse>),
    /// Ends a push/pull with what the other member lacks.
    #[n(5)]
    Push {
        #[n(0)]
        entries: Vec<Entry>,
        #[n(1)]
        events: Vec<Event>,
    },
    #[n(6)]
    PushResponse,
    /// The request was not executed.
    #[n(7)]
    Refused(#[n(0)] Refusal),
    /// The same, because the sender of this response belongs to another cluster.
    #[n(8)]
    Foreign(#[n(0)] Alive),
    /// Asks whether the recipient's cluster has servers at these addresses, or this member: see `newcomer`.
    #[n(9)]
    Expects {
        #[n(0)]
        addrs: BTreeSet<SocketAddr>,
        #[n(1)]
        me: Option<Alive>,
    },
    #[n(10)]
    ExpectsResponse(#[n(0)] bool),
}

/// Digests of the members that the sender of a push/pull knows.
#[derive(Clone, Debug, Decode, Encode, PartialEq)]
pub(crate) struct Sync {
    /// Whether the sender wants to join.
    #[n(0)]
    pub(crate) join: bool,
    /// The sender.
    #[n(1)]
    pub(crate) me: Entry,
    /// The Lamport times of the sender for intents, events and queries.
    #[n(2)]
    pub(crate) ltimes: [LTime; 3],
    /// One digest for each bucket of names.
    #[cbor(n(3), with = "digests")]
    pub(crate) digests: Vec<u64>,
    /// Times and hashes of the events that the sender has.
    #[n(4)]
    pub(crate) events_known: Vec<(LTime, u64)>,
    /// Whether the sender is a client that cannot reach other ones: see `blocked`.
    #[n(5)]
    pub(crate) is_blocked: Option<bool>,
}

/// The members that the receiver of a [`Sync`] knows, in the buckets whose digests differ.
#[derive(Clone, Debug, Decode, Encode, PartialEq)]
pub(crate) struct SyncResponse {
    /// The sender of this response.
    #[n(0)]
    pub(crate) me: Entry,
    #[n(1)]
    pub(crate) ltimes: [LTime; 3],
    /// One bit for each bucket: set if its digests differ. Empty if none differ.
    #[cbor(n(2), with = "cbor::bytes")]
    pub(crate) differing: Bytes,
    /// The members in these buckets.
    #[n(3)]
    pub(crate) entries: Vec<Entry>,
    #[n(4)]
    pub(crate) events_known: Vec<(LTime, u64)>,
    /// The events that the other member lacks.
    #[n(5)]
    pub(crate) events: Vec<Event>,
}

/// A member, as the sender sees it.
#[derive(Clone, Debug, Decode, Encode, PartialEq)]
pub(crate) struct Entry {
    #[n(0)]
    pub(crate) alive: Alive,
    #[n(1)]
    pub(crate) state: State,
    /// Whether the member's newest intent is to leave.
    #[n(2)]
    pub(crate) leaving: bool,
    #[n(3)]
    pub(crate) status_ltime: LTime,
    /// For how many seconds a member has been dead. Zero for live members.
    #[n(4)]
    pub(crate) age: u64,
}

impl StreamMessage {
    /// Removes the incarnations and Lamport times that are greater than `limit`.
    pub(crate) fn limited(mut self, limit: u64) -> Self {
        let limit_sender = |me: &mut Entry, ltimes: &mut [LTime; 3]| {
            let times = ltimes.iter_mut().chain([&mut me.status_ltime]).map(|it| &mut it.0);
            times
                .chain([&mut me.alive.incarnation])
                .filter(|it| limit < **it)
                .for_each(|it| *it = 0);
        };
        let limit_lists = |entries: &mut Vec<Entry>, events: &mut Vec<Event>| {
            entries.retain(|it| it.alive.incarnation.max(it.status_ltime.0) <= limit);
            events.retain(|it| it.ltime.0 <= limit);
        };
        match &mut self {
            Self::Sync(it) => limit_sender(&mut it.me, &mut it.ltimes),
            Self::SyncResponse(it) => {
                limit_sender(&mut it.me, &mut it.ltimes);
                limit_lists(&mut it.entries, &mut it.events);
            }
            Self::Push { entries, events } => limit_lists(entries, events),
            Self::Ping { .. }
            | Self::Ack { .. }
            | Self::PushResponse
            | Self::Refused(_)
            | Self::Foreign(_)
            | Self::Expects { .. }
            | Self::ExpectsResponse(_) => {}
        }
        self
    }

    /// The message with its header.
    pub(crate) fn to_bytes(&self, pool: &str) -> Bytes {
        let mut out = Vec::with_capacity(256);
        codec::begin(&mut out, pool);
        cbor::encode_to(&mut out, self);
        out.into()
    }

    /// The properties of the sender, in messages that contain them.
    pub(crate) fn sender(&self) -> Option<&Alive> {
        match self {
            Self::Sync(it) => Some(&it.me.alive),
            Self::SyncResponse(it) => Some(&it.me.alive),
            Self::Ping { .. }
            | Self::Ack { .. }
            | Self::Push { .. }
            | Self::PushResponse
            | Self::Refused(_)
            | Self::Foreign(_)
            | Self::Expects { .. }
            | Self::ExpectsResponse(_) => None,
        }
    }
}

/// One byte string of digests, each after the number of its bucket. Digests of empty buckets are zero
/// and left out: in small pools, most are.
mod digests {
    use minicbor::decode::{self, Decoder};
    use minicbor::encode::{self, Encoder, Write};

    use crate::member_table::BUCKETS;

    pub(super) fn encode<C, W: Write>(
        digests: &[u64],
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        let mut bytes = Vec::with_capacity(digests.len() * 9);
        for (bucket, digest) in (0_u8..=u8::MAX).zip(digests).filter(|(_, it)| **it != 0) {
            bytes.push(bucket);
            bytes.extend_from_slice(&digest.to_be_bytes());
        }
        encoder.bytes(&bytes)?.ok()
    }

    pub(super) fn decode<C>(
        decoder: &mut Decoder<'_>,
        _: &mut C,
    ) -> Result<Vec<u64>, decode::Error> {
        let at = decoder.position();
        let (entries, []) = decoder.bytes()?.as_chunks::<9>() else {
            return Err(decode::Error::message("a digest has nine bytes").at(at));
        };
        let mut digests = vec![0; BUCKETS];
        for [bucket, digest @ ..] in entries {
            digests[usize::from(*bucket)] = u64::from_be_bytes(*digest);
        }
        Ok(digests)
    }
}
