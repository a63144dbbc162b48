//! The networks from which gossip is accepted, and the recent refusals of peers.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, OnceLock, PoisonError};

use tribune_api::admission::Network;
use tribune_core::PoolKind;
use tribune_core::rpc::{Call, Frame};

use super::Rpc;
use super::preamble::HandshakeError;

/// The networks from which each pool accepts gossip. An empty list allows all.
#[derive(Clone, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // The names are those of the pools.
pub struct GossipNetworks {
    pub lan: Vec<Network>,
    pub wan: Vec<Network>,
}

#[derive(Debug, Default)]
pub(super) struct Refusals {
    networks: OnceLock<GossipNetworks>,
    /// By the peer's address, until a diagnosis takes them.
    recent: Mutex<BTreeMap<String, Refusal>>,
}

/// Why a connection was refused.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) reason: String,
    /// Whether the peer has shown a certificate that no trusted authority has signed.
    pub(crate) has_foreign_authority: bool,
}

impl Rpc {
    /// Restricts gossip to some networks. Only the first call has an effect.
    #[must_use]
    pub fn with_gossip_from(self, networks: &GossipNetworks) -> Self {
        self.0.refusals.networks.get_or_init(|| networks.clone());
        self
    }

    /// Whether `pool` accepts packets and exchanges from `ip`.
    pub(crate) fn accepts_gossip(&self, pool: PoolKind, ip: IpAddr) -> bool {
        let networks = self.0.refusals.networks.get().map(|it| match pool {
            PoolKind::Lan => &it.lan,
            PoolKind::Wan => &it.wan,
        });
        networks.is_none_or(|all| all.is_empty() || all.iter().any(|it| it.contains(ip)))
    }

    /// Whether the frame is gossip from an address outside of the networks of its pool.
    pub(super) fn is_outside(&self, frame: &Frame, ip: IpAddr) -> bool {
        let Frame::Request { call: Call::Exchange { pool, from, .. }, .. } = frame else {
            return false;
        };
        // A machine with several addresses may connect from one and announce another.
        !self.accepts_gossip(*pool, ip) || !self.accepts_gossip(*pool, from.ip())
    }

    pub(super) fn record_refusal(&self, address: String, refusal: Refusal) {
        let mut recent = self.0.refusals.recent.lock().unwrap_or_else(PoisonError::into_inner);
        if recent.len() < RECENT_MAX
            || refusal.has_foreign_authority && recent.len() < 4 * RECENT_MAX
        {
            recent.insert(address, refusal);
        }
    }

    /// Returns the refusals since the last call: the addresses of the peers, and the reasons.
    pub(crate) fn take_refusals(&self) -> BTreeMap<String, Refusal> {
        std::mem::take(&mut self.0.refusals.recent.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl HandshakeError {
    /// Whether the configurations of two agents do not fit each other.
    pub(super) const fn is_mismatch(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::Tls(_))
    }

    pub(super) fn refusal(&self) -> Refusal {
        let has_foreign_authority =
            matches!(self, Self::Tls(it) if crate::tls::is_foreign_authority(it));
        Refusal { reason: self.to_string(), has_foreign_authority }
    }
}

/// Further refusals are only logged. Those of foreign authorities get more room, because the diagnosis counts them.
const RECENT_MAX: usize = 8;
