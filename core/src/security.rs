//! The keys and certificates of an agent. The shell stores them, and reports each change.
//!
//! | module | decides |
//! | --- | --- |
//! | [`admission`] | which agent gets a certificate, and with which names |
//! | [`renewal`] | when and where an agent asks for one |
//! | [`duty`], [`keys`] | when a server changes its cluster keys, and in which steps |
//! | [`derived`] | which tokens and gossip keys a rotation replaces |

pub mod admission;
pub mod derived;
pub mod duty;
pub mod enroll;
pub mod keys;
pub mod renewal;

use std::collections::BTreeMap;

use tribune_acl::ClusterKeys;
use tribune_api::diagnosis::{Finding, Severity};
use tribune_base::time::WallTime;
use tribune_state::Snapshot;
use tribune_state::trust::KeyId;

/// What the agent knows about its keys and certificates.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Security {
    /// The cluster keys that this server has stored. The first one is in use.
    pub cluster_keys: ClusterKeys,
    /// The [version](tribune_state::trust::Keys::version) of these keys. Zero: it is not known yet.
    pub key_version: u64,
    /// The id of the key with which a server of a secure cluster signs its own certificate.
    pub signing_key: Option<KeyId>,
    /// TLS between agents.
    pub tls: TlsStatus,
}

/// How far an agent uses TLS with other agents.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct TlsStatus {
    /// When the certificate of the agent expires. `None`: it has none.
    pub expires: Option<WallTime>,
    /// When the last of the trusted authorities expires. `None`: there is none.
    pub authority_expires: Option<WallTime>,
    /// Whether the agent renews its certificate itself.
    pub is_renewed: bool,
    /// Whether outgoing connections require TLS.
    pub verify_outgoing: bool,
    /// Whether incoming connections require TLS and a certificate.
    pub verify_incoming: bool,
    /// Whether servers need the certificate of a server.
    pub verify_server_hostname: bool,
}

impl TlsStatus {
    /// That TLS is configured, but does not yet keep others out.
    pub(crate) fn finding(self, node: &str, is_server: bool) -> Option<Finding> {
        let (problem, key) = if is_server && self.verify_outgoing && !self.verify_incoming {
            (
                format!("{node} uses TLS, but still admits agents without a certificate."),
                "verify_incoming",
            )
        } else if (self.verify_incoming || self.verify_outgoing) && !self.verify_server_hostname {
            (
                format!("{node} accepts an agent with any certificate as a server."),
                "verify_server_hostname",
            )
        } else {
            return None;
        };
        let advice =
            format!("Set {key} = true. `tribune operator tls` shows how far each agent is.");
        Some(Severity::Warning.finding("tls_incomplete", node, problem, &advice))
    }
}

impl Security {
    /// Whether only servers can receive the calls for servers. If so, gossip is only a hint.
    pub(crate) const fn proves_roles(&self) -> bool {
        self.tls.verify_server_hostname
    }

    /// Whether this server signs with a key that its own state does not name, so that no other agent accepts it.
    pub(crate) fn has_foreign_key(&self, state: &Snapshot) -> bool {
        let named = state.all().cluster_keys().map_or(&[][..], |it| &it.ids);
        self.signing_key.is_some_and(|it| !named.is_empty() && !named.contains(&it))
    }

    /// The member tags, which show operators how far each agent is.
    pub(crate) fn tags(&self) -> BTreeMap<String, String> {
        let tls = &self.tls;
        let flag = |it: bool| it.then_some(1);
        let seconds = |it: Option<WallTime>| it.map(|it| it.0 / 1_000);
        let tags = [
            ("use_tls", flag(tls.expires.is_some())),
            ("tls_expires", seconds(tls.expires)),
            ("tls_ca_expires", seconds(tls.authority_expires)),
            ("tls_renewed", flag(tls.is_renewed)),
            ("tls_out", flag(tls.verify_outgoing)),
            ("tls_in", flag(tls.verify_incoming)),
            ("tls_roles", flag(tls.verify_server_hostname)),
            (KEY_VERSION_TAG, Some(self.key_version).filter(|it| *it != 0)),
        ];
        let tag = |(name, value): (&str, Option<u64>)| Some((name.to_owned(), value?.to_string()));
        tags.into_iter().filter_map(tag).collect()
    }
}

/// The member tag with [`Security::key_version`]. It tells client agents to renew their certificates early.
pub(crate) const KEY_VERSION_TAG: &str = "key_vsn";
