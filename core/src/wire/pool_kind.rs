//! The gossip pools.

use minicbor::{Decode, Encode};

/// A gossip pool.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd, Encode, Decode)]
#[cbor(index_only)]
pub enum PoolKind {
    /// The pool of all agents of one datacenter.
    #[default]
    #[n(1)]
    Lan,
    /// The pool of the servers of all datacenters.
    #[n(2)]
    Wan,
}

impl PoolKind {
    /// The name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Lan => "lan",
            Self::Wan => "wan",
        }
    }
}
