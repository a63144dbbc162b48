//! Where secrets enter and leave the API.
//!
//! A secret reads as `<hidden>` if this server lacks the cluster key under which it was stored. That can also happen to a
//! token that is created as a rotation ends, if all servers restart within a minute.

use std::borrow::Cow;

use tribune_acl::Sealed;
use tribune_base::id::Uuid;
use tribune_base::secret::Secret;
use tribune_state::acl::{ANONYMOUS_SECRET, AuthMethod, StoredSecret};

use crate::plan::Context;
use crate::wire::error::Error;
use crate::wire::parameter::decode;

/// What clients see instead of a secret.
pub const HIDDEN: &str = "<hidden>";

/// Splits the parameter `token` off the parameters of a request, so that no other code sees it.
#[inline]
pub fn split_token(query: &str) -> (Cow<'_, str>, Option<Secret>) {
    if query.is_empty() || !query.contains("token") {
        return (query.into(), None);
    }
    let (tokens, others): (Vec<_>, Vec<_>) =
        query.split(['&', ';']).partition(|it| it.starts_with("token="));
    let token = tokens.first().and_then(|it| it.strip_prefix("token=")).filter(|it| !it.is_empty());
    (others.join("&").into(), token.map(|it| Secret(decode(it).into_owned())))
}

impl Context {
    /// A secret in the form for the state.
    pub fn store_secret(&self, secret: Secret<&str>) -> StoredSecret {
        let digest = secret.digest();
        StoredSecret {
            digest,
            sealed: self.cluster_keys.seal(&digest.0, secret).filter(|_| self.acl.readable_secrets),
        }
    }

    /// The secret itself, if this server has its key or knows it from its configuration.
    pub fn reveal_secret(&self, stored: &StoredSecret) -> Option<Secret> {
        let initial = self.acl.initial_management.as_ref().filter(|_| self.acl.readable_secrets);
        let mut known =
            initial.map(|it| it.secret.borrowed()).into_iter().chain([ANONYMOUS_SECRET]);
        let opened =
            stored.sealed.as_ref().and_then(|it| self.cluster_keys.open(&stored.digest.0, it));
        opened.or_else(|| known.find(|it| it.digest() == stored.digest).map(|it| it.owned()))
    }

    /// The secret of the auth method with this `id` in the form for the state.
    pub(crate) fn seal_credential(&self, id: Uuid, secret: &Secret) -> Result<Sealed, Error> {
        self.cluster_keys.seal(&id.0.to_be_bytes(), secret.borrowed()).ok_or_else(no_cluster_key)
    }

    /// The secret of the auth method with this `id`, if it has one and this server has its key.
    pub(crate) fn reveal_credential(&self, id: Uuid, method: &AuthMethod) -> Option<Secret> {
        self.cluster_keys.open(&id.0.to_be_bytes(), method.credential.as_ref()?)
    }
}

pub(crate) fn no_cluster_key() -> Error {
    Error::Refused("This server does not have the cluster key yet; try again".to_owned())
}

#[test]
fn no_token_stays_among_the_parameters() {
    assert_eq!(
        split_token("a=1&token=s%201;token=2&xtoken=3"),
        ("a=1&xtoken=3".into(), Some(Secret("s 1").owned()))
    );
    assert_eq!(split_token("token="), ("".into(), None));
}
