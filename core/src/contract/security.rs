//! The keys and certificates of an agent. The shell stores them, and reports each change.

use std::collections::BTreeMap;

use tribune_acl::ClusterKeys;
use tribune_api::keyring::KeyringOperation;
use tribune_base::bug;
use tribune_base::id::Uuid;
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::WallTime;
use tribune_state::Snapshot;
use tribune_state::acl::Kind;
use tribune_state::trust::KeyId;

use crate::view::TlsStatus;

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

/// The operations that replace the gossip keys of an agent by the granted ones. It always has a primary key.
pub fn gossip_changes(own: Vec<String>, granted: &[Secret]) -> Vec<KeyringOperation> {
    let keys: Vec<_> = granted.iter().map(|it| it.0.clone()).collect();
    let Some(primary) = keys.first().cloned() else { return Vec::new() };
    let used = (!bug!(S12)).then_some(KeyringOperation::Use(primary));
    let removed = own.into_iter().filter(|it| !keys.contains(it)).map(KeyringOperation::Remove);
    keys.iter().cloned().map(KeyringOperation::Install).chain(used).chain(removed).collect()
}

/// The management token that the last rotation has created, if it still exists.
pub(crate) fn rotated_token(state: &Snapshot) -> Option<Digest> {
    let id = *state.all().cluster_keys()?.ids.first()?;
    Some(state.all().acl_row((Kind::Token, accessor(id)))?.token()?.secret.digest)
}

/// The accessor of the token that a rotation to this key creates.
pub(crate) fn accessor(key: KeyId) -> Uuid {
    let bits = key.0.first_chunk().expect("a digest has 32 bytes");
    Uuid::from_entropy(u128::from_be_bytes(*bits))
}
