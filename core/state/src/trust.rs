//! The records of the cluster's own certificate authority: its keys, join tokens, and the nodes that hold keys
//! or certificates. The table has only hashes. The keys themselves are in a file of each server.
//!
//! A key is replaced in three versions. Each one follows when all holders have confirmed the previous one, so
//! any two agents accept each other at all times.
//!
//! ```text
//!   Stable [old] ─> Requested ─> Distributing [old, new] ─> Switching [new, old] ─> Stable [new]
//! ```
//!
//! Certificates have wall-clock times, so this table compares the leader's time stamps.

mod apply;
mod logged;
mod members;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use minicbor::{Decode, Encode};
use tribune_acl::{Needs, Resource};
use tribune_base::id::NodeId;
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, WallTime};
use tribune_base::tree::Tree;

pub use self::members::{Admission, InvitedDatacenter, MemberAuthorities, Signer};
use crate::outcome::{Outcome, Reply};
use crate::reader::Reader;
use crate::shared::Shared;
use crate::table::{self, Snapshot, Tx};

/// Identifies a cluster key: the hash of the public key of the authority that is derived from it.
pub type KeyId = Digest;

/// The keys that all servers should have.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct Keys {
    /// Grows with each change of the keys. Zero: there are none yet.
    #[n(0)]
    pub version: u64,
    /// The trusted keys. The first one signs and encrypts.
    #[n(1)]
    pub ids: Vec<KeyId>,
    /// How far a rotation is.
    #[n(2)]
    pub stage: Stage,
    /// Whether all certificates come from the cluster's own authority, so that agents join with tokens.
    #[n(3)]
    pub is_secure: bool,
}

/// A stage of the replacement of a key.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, PartialEq)]
#[cbor(index_only)]
pub enum Stage {
    /// There is one key.
    #[default]
    #[n(0)]
    Stable,
    /// The leader has to draw a key.
    #[n(1)]
    Requested,
    /// The holders begin to trust the new key.
    #[n(2)]
    Distributing,
    /// The holders get certificates of the new key.
    #[n(3)]
    Switching,
}

/// What a join token permits.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Invitation {
    /// The digest of the token's secret.
    #[n(0)]
    pub digest: Digest,
    /// Whether it is for servers. Otherwise it is for client agents.
    #[n(1)]
    pub is_server: bool,
    /// The name of the node, or a prefix and `*`.
    #[n(2)]
    pub node: String,
    /// How many more nodes may join. `None`: any number.
    #[n(3)]
    pub uses: Option<u64>,
    /// The datacenter that it admits instead of nodes. That needs format 5.
    #[n(4)]
    pub datacenter: Option<InvitedDatacenter>,
}

impl Invitation {
    /// The token for a new datacenter. Its other fields admit no node, also for a release that reads only those.
    pub const fn of_datacenter(digest: Digest, name: String) -> Self {
        let datacenter = Some(InvitedDatacenter { name, attempt: None });
        Self { digest, is_server: false, node: String::new(), uses: Some(0), datacenter }
    }
}

/// A server, or a client agent with a certificate of the cluster's authority.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Holder {
    /// The id of the node.
    #[n(0)]
    pub id: NodeId,
    /// The name of the node.
    #[n(1)]
    pub name: String,
    /// Whether the node is a server.
    #[n(2)]
    pub is_server: bool,
    /// The version of the keys that the node has stored.
    #[n(3)]
    pub version: u64,
}

/// A holder with the state of its certificate.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Row {
    /// The node.
    #[n(0)]
    pub holder: Holder,
    /// When its newest certificate expires.
    #[n(1)]
    pub expires: WallTime,
    /// Whether the servers refuse the node.
    #[n(2)]
    pub is_evicted: bool,
    /// Identifies the request with which the node has joined, until its first renewal.
    #[n(3)]
    attempt: Option<Digest>,
}

/// A change of the table.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Command {
    /// Adds a join token that is valid for some time.
    #[n(1)]
    Invite(#[n(0)] Box<Invitation>, #[n(1)] Duration),
    /// Deletes a join token.
    #[n(2)]
    Revoke(#[n(0)] Digest),
    /// Admits a node, which then gets its first certificate.
    #[n(3)]
    Join(#[n(0)] Box<Join>),
    /// Records that a node has a version of the keys, and gets another certificate.
    #[n(4)]
    Confirm(#[n(0)] Holder),
    /// Refuses the node with this name from now on, and removes it from the catalog.
    #[n(5)]
    Evict(#[n(0)] String),
    /// Begins to replace the key.
    #[n(6)]
    Rotate,
    /// Sets the next version of the keys, unless a stage of a rotation still waits for a holder.
    #[n(7)]
    SetKeys(#[n(0)] Keys),
    /// Like [`Join`](Self::Join), for a node that has shown its expired certificate. Its own rows are not in its way.
    #[n(8)]
    Rejoin(#[n(0)] Box<Join>),
    /// Makes another datacenter a member of the federation, also if it was retired.
    #[n(9)]
    Admit(#[n(0)] Box<Admission>),
}

/// The request of a node for its first certificate.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Join {
    /// The node.
    #[n(0)]
    pub holder: Holder,
    /// The digest of its join token. `None`: the caller's permission to write the node admits it.
    #[n(1)]
    pub invitation: Option<Digest>,
    /// A hash of a secret that the node repeats if a response is lost. The repetition needs no further use of
    /// the token.
    #[n(2)]
    pub attempt: Digest,
}

/// No table reacts to this one.
#[derive(Clone, Debug)]
pub enum Change {}

/// The whole table.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Topic;

#[derive(Clone, Decode, Encode)]
#[cbor(flat)]
pub(crate) enum Record {
    #[n(1)]
    Keys(#[n(0)] Keys),
    #[n(2)]
    Invitation(#[n(0)] Invitation, #[n(1)] WallTime),
    #[n(3)]
    Holder(#[n(0)] Row),
}

pub(crate) type Table = Shared<Contents>;

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Contents {
    keys: Arc<Keys>,
    /// The join tokens, and when they expire.
    invitations: Tree<Digest, (Invitation, WallTime)>,
    holders: Tree<NodeId, Row>,
}

impl table::Table for Table {
    type Command = Command;
    type Record = Record;
    type Change = Change;
    type Topic = Topic;

    fn needs(_: &Snapshot, command: &Command, needs: &mut Needs<'_>) {
        match command {
            // A member reads all global rows, and can become the primary.
            Command::Invite(it, _) if it.datacenter.is_some() => {
                needs.write(Resource::Acl, "");
                needs.write(Resource::Operator, "");
            }
            Command::Admit(_) => needs.management(),
            Command::Invite(it, _) if !it.is_server => needs.write(Resource::Operator, ""),
            Command::Revoke(_) | Command::Evict(_) => needs.write(Resource::Operator, ""),
            Command::Join(it) if !it.holder.is_server => {
                needs.write(Resource::Node, &it.holder.name);
            }
            // A server has full control of the cluster.
            Command::Invite(..)
            | Command::Join(_)
            | Command::Rejoin(_)
            | Command::Confirm(_)
            | Command::Rotate
            | Command::SetKeys(_) => needs.write(Resource::Acl, ""),
        }
    }

    fn format(command: &Command) -> crate::Format {
        match command {
            Command::Admit(_) => crate::Format::FIFTH,
            Command::Invite(it, _) if it.datacenter.is_some() => crate::Format::FIFTH,
            Command::Rejoin(_) => crate::Format::THIRD,
            Command::Invite(..)
            | Command::Revoke(_)
            | Command::Join(_)
            | Command::Confirm(_)
            | Command::Evict(_)
            | Command::Rotate
            | Command::SetKeys(_) => crate::Format::FIRST,
        }
    }

    fn apply(tx: &mut Tx<'_>, command: &Command) -> Outcome {
        let now = tx.stamp;
        match command {
            Command::Invite(invitation, ttl) => {
                if let Some(invited) = &invitation.datacenter {
                    members::check_may_admit(tx.state, &invited.name)?;
                }
                tx.state.trust.invite(invitation, *ttl, now)
            }
            Command::Admit(admission) => members::admit(tx, admission),
            Command::Revoke(digest) => tx.state.trust.revoke(digest),
            Command::Join(join) => apply::join(tx.state, join, false, now),
            Command::Rejoin(join) => apply::join(tx.state, join, true, now),
            Command::Confirm(holder) => apply::confirm(tx.state, holder, now),
            Command::Evict(name) => apply::evict(tx, name),
            Command::Rotate => tx.state.trust.rotate(),
            Command::SetKeys(keys) => tx.state.trust.set_keys(keys, now),
        }?;
        tx.effects.touch(Topic);
        Ok(Reply::Done)
    }

    fn save(&self, out: &mut dyn FnMut(Record)) {
        if self.keys.version != 0 {
            out(Record::Keys(Keys::clone(&self.keys)));
        }
        self.invitations.values().for_each(|it| out(Record::Invitation(it.0.clone(), it.1)));
        self.holders.values().cloned().map(Record::Holder).for_each(out);
    }

    fn restore(&mut self, record: Record) -> Result<(), &'static str> {
        let is_new = match record {
            Record::Keys(keys) => {
                keys.version != 0 && std::mem::replace(&mut self.keys, keys.into()).version == 0
            }
            Record::Invitation(it, expires) => {
                self.invitations.insert(it.digest, (it, expires)).is_none()
            }
            Record::Holder(row) => self.holders.insert(row.holder.id, row).is_none(),
        };
        if is_new { Ok(()) } else { Err("a duplicate record of the certificate authority") }
    }
}

impl<'a> Reader<'a> {
    fn trust(self) -> Option<&'a Table> {
        self.sees(Resource::Operator, "").then_some(&self.state.trust)
    }

    /// The cluster's keys.
    pub fn cluster_keys(self) -> Option<&'a Keys> {
        self.trust().map(|it| &*it.keys)
    }

    /// The join tokens with their expiry, which may have passed.
    pub fn invitations(self) -> impl Iterator<Item = &'a (Invitation, WallTime)> {
        self.trust().into_iter().flat_map(|it| it.invitations.values())
    }

    /// The holder with this id.
    pub fn holder(self, id: NodeId) -> Option<&'a Row> {
        self.trust()?.holders.get(&id)
    }

    /// All holders.
    pub fn holders(self) -> impl Iterator<Item = &'a Row> {
        self.trust().into_iter().flat_map(|it| it.holders.values())
    }

    /// The holders that the next stage of a rotation waits for.
    pub fn lagging_holders(self, now: WallTime) -> impl Iterator<Item = &'a Row> {
        self.trust().into_iter().flat_map(move |it| it.lagging(now))
    }
}

/// How long a certificate of the cluster's authority is valid.
pub const LIFETIME: Duration = Duration::from_hours(72);

/// How long after its expiry a certificate can still be renewed, so that a machine that was off can return.
pub const GRACE: Duration = Duration::from_hours(30 * 24);

/// An eviction outlives the certificate by this time, for agents whose clocks differ from the leader's.
pub const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_hours(24);

/// The refusal of a join token that does not exist or no longer admits a node.
pub const INVALID_TOKEN: &str = "The join token is unknown, expired or used up";

/// The end of the refusal of a name whose node is alive. After a restart, gossip needs some seconds to notice that
/// the previous agent has ended.
pub const NAME_TAKEN: &str = "is alive, so its name is taken";
