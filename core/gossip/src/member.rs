//! Members, and what this member knows about them.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;

use minicbor::decode::Decoder;
use minicbor::encode::{Encoder, Write};
use minicbor::{Decode, Encode};
use tribune_base::id::NodeId;
use tribune_base::time::Instant;

use crate::lamport::LTime;

/// What identifies a member.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Identity {
    /// The name, which is unique in the pool.
    pub name: Arc<str>,
    /// The id. It stays the same when name or address change.
    pub id: NodeId,
    /// The address for packets and streams.
    pub addr: SocketAddr,
    /// Further properties.
    pub tags: Tags,
}

/// Properties of a member, such as its role. Members with equal tags share them in memory.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Tags(Arc<BTreeMap<Arc<str>, Arc<str>>>);

/// A member, as this one knows it.
#[derive(Clone, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // `Identity` explains the other fields.
pub struct Member {
    pub name: Arc<str>,
    pub id: NodeId,
    pub addr: SocketAddr,
    pub tags: Tags,
    /// The status that users see.
    pub status: Status,
    /// Greater each time the member refutes a suspicion or changes its properties.
    pub incarnation: u64,
    /// The Lamport time of the newest intent to stay or to leave.
    pub status_ltime: LTime,
}

/// The status of a member. Clients of the HTTP API know these numbers.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
#[repr(u8)]
pub enum Status {
    /// Unknown.
    #[default]
    None = 0,
    /// It responds to probes.
    Alive = 1,
    /// It is alive and intends to leave, or an operator has removed it.
    Leaving = 2,
    /// It has left.
    Left = 3,
    /// It does not respond, and has not announced that it would leave.
    Failed = 4,
}

/// The state of a member in the failure detector. Of two states of one incarnation, the greater one
/// holds (SWIM, section 4.2).
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[cbor(index_only)]
pub(crate) enum State {
    #[n(0)]
    Alive,
    #[n(1)]
    Suspect,
    #[n(2)]
    Dead,
    /// Declared dead by the member itself.
    #[n(3)]
    Left,
}

/// Orders the messages about one member: the greatest version holds, in any order of arrival.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct StateVersion {
    pub(crate) incarnation: u64,
    pub(crate) state: State,
}

/// A member with the data that only this crate needs.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub(crate) member: Member,
    pub(crate) state: State,
    /// When it last changed between live and dead.
    pub(crate) since: Instant,
    /// Whether its newest intent is to leave.
    pub(crate) leaving: bool,
    /// Whether it is forgotten as soon as it has left.
    pub(crate) pruned: bool,
    /// See [`Pool::is_silent`](crate::Pool::is_silent).
    pub(crate) silent: bool,
}

impl Identity {
    /// Creates an identity.
    pub fn new(
        name: impl Into<Arc<str>>,
        id: NodeId,
        addr: SocketAddr,
        tags: impl Into<Tags>,
    ) -> Self {
        Self { name: name.into(), id, addr, tags: tags.into() }
    }
}

impl Member {
    /// A member that is alive.
    pub(crate) fn new(identity: Identity, incarnation: u64) -> Self {
        let Identity { name, id, addr, tags } = identity;
        let (status, status_ltime) = (Status::Alive, LTime(0));
        Self { name, id, addr, tags, status, incarnation, status_ltime }
    }

    /// What identifies the member.
    pub fn identity(&self) -> Identity {
        let Self { name, id, addr, tags, .. } = self;
        Identity { name: name.clone(), id: *id, addr: *addr, tags: tags.clone() }
    }
}

impl State {
    /// Whether the member may be alive.
    pub(crate) const fn is_live(self) -> bool {
        match self {
            Self::Alive | Self::Suspect => true,
            Self::Dead | Self::Left => false,
        }
    }
}

impl StateVersion {
    pub(crate) const fn new(incarnation: u64, state: State) -> Self {
        Self { incarnation, state }
    }
}

impl Record {
    /// The record of a member that is alive, and has not announced that it leaves.
    pub(crate) const fn alive(member: Member, since: Instant) -> Self {
        Self { member, state: State::Alive, since, leaving: false, pruned: false, silent: false }
    }

    pub(crate) const fn version(&self) -> StateVersion {
        StateVersion { incarnation: self.member.incarnation, state: self.state }
    }

    /// Sets the status, which follows from the state and the intent.
    pub(crate) const fn update_status(&mut self) {
        self.member.status = match (self.state, self.leaving) {
            (State::Alive | State::Suspect, false) => Status::Alive,
            (State::Alive | State::Suspect, true) => Status::Leaving,
            (State::Dead, false) => Status::Failed,
            (State::Dead, true) | (State::Left, _) => Status::Left,
        };
    }
}

impl Status {
    /// The name of the status in the HTTP API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Alive => "alive",
            Self::Leaving => "leaving",
            Self::Left => "left",
            Self::Failed => "failed",
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl Tags {
    /// Whether the member says that it is a server.
    pub fn has_server_role(&self) -> bool {
        self.get("role").is_some_and(|it| &**it == "consul")
    }
}

impl Deref for Tags {
    type Target = BTreeMap<Arc<str>, Arc<str>>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<C> Encode<C> for Tags {
    fn encode<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        encoder.map(self.len() as u64)?;
        for (key, value) in self.iter() {
            encoder.str(key)?.str(value)?;
        }
        Ok(())
    }
}

impl<'b, C> Decode<'b, C> for Tags {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Result<Self, minicbor::decode::Error> {
        let tags = BTreeMap::<&str, &str>::decode(decoder, context)?;
        Ok(tags.into_iter().map(|(key, value)| (key.into(), value.into())).collect())
    }
}

impl From<BTreeMap<Arc<str>, Arc<str>>> for Tags {
    fn from(tags: BTreeMap<Arc<str>, Arc<str>>) -> Self {
        Self(Arc::new(tags))
    }
}

impl FromIterator<(Arc<str>, Arc<str>)> for Tags {
    fn from_iter<T: IntoIterator<Item = (Arc<str>, Arc<str>)>>(tags: T) -> Self {
        Self(Arc::new(tags.into_iter().collect()))
    }
}

#[test]
fn versions_order_by_incarnation_and_then_by_state() {
    let version = StateVersion::new;
    let ascending = [
        version(1, State::Alive),
        version(1, State::Suspect),
        version(1, State::Dead),
        version(1, State::Left),
        version(2, State::Alive),
        version(2, State::Suspect),
    ];
    assert!(ascending.is_sorted());
}
