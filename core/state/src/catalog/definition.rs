//! How to run a check, for monitors of nodes without an agent.
//!
//! Agents store the definitions of their checks locally. Those of external nodes are in the catalog, where
//! the leader or another monitor reads them.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use tribune_base::time::Duration;

/// The definition of a check, as it was registered. The catalog interprets only `session_name`.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
#[allow(missing_docs)] // The fields are those of the API, `/v1/catalog/register`.
pub struct Definition {
    #[n(0)]
    pub interval: Duration,
    #[n(1)]
    pub timeout: Duration,
    #[n(2)]
    pub deregister_critical_service_after: Duration,
    #[n(3)]
    pub http: String,
    #[n(4)]
    pub tls_skip_verify: bool,
    #[n(5)]
    pub header: BTreeMap<String, Vec<String>>,
    #[n(6)]
    pub method: String,
    #[n(7)]
    pub body: String,
    #[n(8)]
    pub tcp: String,
    #[n(9)]
    pub udp: String,
    #[n(10)]
    pub output_max_size: u64,
    #[n(11)]
    pub script_args: Vec<String>,
    #[n(12)]
    pub docker_container_id: String,
    #[n(13)]
    pub shell: String,
    #[n(14)]
    pub grpc: String,
    #[n(15)]
    pub grpc_use_tls: bool,
    #[n(16)]
    pub alias_node: String,
    #[n(17)]
    pub alias_service: String,
    #[n(18)]
    pub ttl: Duration,
    #[n(19)]
    pub tls_server_name: Option<String>,
    #[n(20)]
    pub tcp_use_tls: Option<bool>,
    #[n(21)]
    pub disable_redirects: Option<bool>,
    #[n(22)]
    pub h2ping: Option<String>,
    #[n(23)]
    pub h2ping_use_tls: Option<bool>,
    /// A check of the type `session` passes while its node has a session with this name. It needs format 4.
    #[n(24)]
    pub session_name: Option<String>,
}

impl Definition {
    /// The kind of the check. Empty if the definition describes none.
    pub const fn kind(&self) -> &'static str {
        if !self.interval.is_zero() {
            if !self.grpc.is_empty() {
                return "grpc";
            }
            if !self.http.is_empty() {
                return "http";
            }
            if !self.tcp.is_empty() {
                return "tcp";
            }
            if !self.udp.is_empty() {
                return "udp";
            }
            if self.h2ping.is_some() {
                return "h2ping";
            }
            if !self.docker_container_id.is_empty() && !self.script_args.is_empty() {
                return "docker";
            }
        }
        if !self.ttl.is_zero() {
            return "ttl";
        }
        if !self.alias_node.is_empty() || !self.alias_service.is_empty() {
            return "alias";
        }
        if self.script_args.is_empty() { "" } else { "script" }
    }
}

#[cfg(test)]
mod tests;
