//! The secrets that follow from a cluster key: the first management token, and the gossip keys. A rotation replaces
//! those that are in use, and leaves alone what an operator has chosen.
//!
//! The new token exists before the stage `Switching`, so each server saves it before it confirms that stage. The
//! last step of the rotation deletes the old one.

use tribune_api::keyring::{KeyringCall, KeyringOperation, Pools};
use tribune_base::secret::Secret;
use tribune_state::Snapshot;
use tribune_state::acl::{Body, Command, Row, Token};
use tribune_state::trust::KeyId;

use crate::contract::security::accessor;
use crate::view::View;

/// What follows from one cluster key.
#[derive(Clone, Debug)]
pub struct Derived {
    /// The id of that key.
    pub id: KeyId,
    /// The first management token.
    pub token: Secret,
    /// The gossip keys of the LAN pool and of the WAN pool, in base64.
    pub gossip: [Secret; 2],
}

/// A rotation from one key to another.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rotation<'a> {
    pub(crate) old: &'a Derived,
    pub(crate) new: &'a Derived,
}

impl Rotation<'_> {
    /// Gives the new token the permissions of the old one. `None`: that is done, or the old one was deleted.
    pub(crate) fn create_token(self, view: &View) -> Option<Command> {
        let (old, _) = view.snapshot.token(&self.old.token.digest())?;
        if view.snapshot.token(&self.new.token.digest()).is_some() {
            return None;
        }
        let secret = view.context.store_secret(self.new.token.borrowed());
        let token = Token { secret, grants: old.token()?.grants.clone(), ..Token::default() };
        let row = Row::new(accessor(self.new.id), &old.description, Body::Token(token));
        Some(Command::Create(row.into()))
    }

    /// Deletes the old token, if [`create_token`](Self::create_token) has made its successor. The Helm chart makes
    /// that itself, and deletes the old one in a later step.
    pub(crate) fn delete_token(self, state: &Snapshot) -> Option<Command> {
        let (old, _) = state.token(&self.old.token.digest())?;
        let (new, _) = state.token(&self.new.token.digest())?;
        (new.id == accessor(self.new.id)).then(|| Command::Delete(old.key()))
    }

    /// The calls that replace the derived gossip keys. `keyrings` are those of the leader in the order of
    /// [`Derived::gossip`], each with its primary key first. The calls may be repeated after a failure.
    pub(crate) fn gossip_calls(self, keyrings: &[Vec<Secret>; 2]) -> Vec<KeyringCall> {
        let mut calls = Vec::new();
        for (n, pools) in [Pools::Lan, Pools::Wan].into_iter().enumerate() {
            let (old, new) = (&self.old.gossip[n], &self.new.gossip[n]);
            let Some(primary) = keyrings[n].first() else { continue };
            let mut operations = Vec::new();
            if primary == old || primary == new {
                operations.push(KeyringOperation::Install(new.0.clone()));
                operations.push(KeyringOperation::Use(new.0.clone()));
            }
            // Other members may have the old key although the leader has removed it.
            operations.push(KeyringOperation::Remove(old.0.clone()));
            let call = |operation| KeyringCall { operation, relays: 0, pools, pretty: false };
            calls.extend(operations.into_iter().map(call));
        }
        calls
    }
}

#[test]
fn only_derived_gossip_keys_are_replaced() {
    use KeyringOperation::{Install, Remove, Use};
    let derived = |name: &str| Derived {
        id: KeyId::default(),
        token: Secret(String::new()),
        gossip: ["lan", "wan"].map(|it| Secret(format!("{name} {it}"))),
    };
    let (old, new) = (&derived("old"), &derived("new"));
    let calls = |lan: &[&str], wan: &[&str]| -> Vec<_> {
        let keyrings = [lan, wan].map(|it| it.iter().map(|it| Secret(*it).owned()).collect());
        let calls = Rotation { old, new }.gossip_calls(&keyrings);
        calls.into_iter().map(|it| (it.pools, it.operation)).collect()
    };
    let replaced = [Install("new lan".into()), Use("new lan".into()), Remove("old lan".into())];
    let replaced = replaced.map(|it| (Pools::Lan, it));
    assert_eq!(calls(&["old lan"], &[]), replaced);
    // An earlier attempt may have reached only the leader.
    assert_eq!(calls(&["new lan"], &[]), replaced);
    assert_eq!(calls(&[], &["chosen", "old wan"]), [(Pools::Wan, Remove("old wan".into()))]);
}
