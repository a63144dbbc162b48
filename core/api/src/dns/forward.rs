//! Questions that an agent forwards to a server.

use std::net::IpAddr;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_base::cbor;
use tribune_base::secret::Secret;

use super::Config;

/// A DNS request that an agent forwards to one that can answer it.
#[derive(Clone, Debug, Eq, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct ForwardedQuestion {
    /// The packet, as the client sent it.
    #[cbor(n(1), with = "cbor::bytes")]
    pub packet: Bytes,
    /// Whether the client uses TCP, and accepts long responses.
    #[n(2)]
    pub tcp: bool,
    /// The address of the client.
    #[n(3)]
    pub client: IpAddr,
    /// The node whose agent received the request first.
    #[n(6)]
    pub node: String,
    /// The settings of that agent.
    #[n(4)]
    pub zone: Config,
    /// Whether that agent requests the addresses tagged `wan` from other datacenters.
    #[n(5)]
    pub translate_wan_addrs: bool,
    /// The token for the DNS clients of that agent.
    #[n(7)]
    pub token: Option<Secret>,
}

impl ForwardedQuestion {
    /// The settings for the answer of an agent whose own settings are `own`. The catalog and its
    /// datacenter are those of the agent that answers. `is_remote`: the question comes from another
    /// datacenter.
    pub fn config(&self, own: &Config, is_remote: bool) -> Config {
        Config {
            datacenter: own.datacenter.clone(),
            node: self.node.clone(),
            translate_wan_addrs: self.translate_wan_addrs,
            wan_addresses: is_remote && self.translate_wan_addrs,
            ..self.zone.clone()
        }
    }
}
