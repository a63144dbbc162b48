//! The rows of access control with their indexes.

use std::sync::Arc;

use tribune_base::id::Uuid;
use tribune_base::secret::Digest;
use tribune_base::time::WallTime;
use tribune_base::tree::Tree;

use super::compiled::Cache;
use super::{Grants, Kind, Row, RowKey, Status};
use crate::catalog::{Name, fold};

/// Invariant: the fields after `by_key` follow from it.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Rows {
    pub(super) status: Status,
    pub(super) by_key: crate::size::Rows<RowKey, Row>,
    /// While a copy from the primary datacenter is incomplete, two rows may have the same name. A global auth method
    /// may have that of a local one, which then hides it.
    by_name: Tree<(Kind, Name, Uuid), ()>,
    pub(super) by_digest: Tree<Digest, Arc<Row>>,
    pub(super) by_expiry: Tree<(WallTime, Uuid), ()>,
    /// The roles, by the policies that they link to.
    pub(super) roles_by_link: Tree<(RowKey, Uuid), ()>,
    pub(super) compiled: Cache,
    /// The number of rows of each kind.
    pub(super) counts: [usize; 5],
}

impl Rows {
    pub(super) fn get(&self, key: RowKey) -> Option<&Row> {
        self.by_key.get(&key).map(|it| &**it)
    }

    pub(super) fn named(&self, kind: Kind, name: &str) -> Option<&Row> {
        let name = fold(name);
        let found =
            self.by_name.range((kind, name.clone(), Uuid(0))..=(kind, name, Uuid(u128::MAX)));
        found.filter_map(|it| self.get((kind, it.0.2))).min_by_key(|it| it.is_global())
    }

    /// The token with the same secret as `row`.
    pub(super) fn with_secret_of(&self, row: &Row) -> Option<&Row> {
        self.by_digest.get(&row.token()?.secret.digest).map(|it| &**it)
    }

    pub(super) fn with_names(&self, row: &Row) -> Row {
        let mut row = row.clone();
        for (kind, links) in row.links_mut() {
            links.retain_mut(|link| {
                self.get((kind, link.id)).map(|it| link.name.clone_from(&it.name)).is_some()
            });
        }
        row
    }

    /// Adds a row whose id and secret are new.
    pub(super) fn insert(&mut self, row: Arc<Row>) {
        if !row.name.is_empty() {
            self.by_name.insert((row.kind(), fold(&row.name), row.id), ());
        }
        if let Some(token) = row.token() {
            self.by_digest.insert(token.secret.digest, Arc::clone(&row));
            if let Some(at) = token.expires {
                self.by_expiry.insert((at, row.id), ());
            }
            self.add_grants(&token.grants);
        } else if let Some(grants) = row.grants() {
            grants.links().for_each(|it| _ = self.roles_by_link.insert((it, row.id), ()));
        }
        self.counts[row.kind() as usize] += 1;
        self.by_key.insert(row.key(), row);
    }

    pub(super) fn remove(&mut self, key: RowKey) -> Option<Arc<Row>> {
        let row = self.by_key.remove(&key)?;
        self.counts[row.kind() as usize] -= 1;
        self.by_name.remove(&(row.kind(), fold(&row.name), row.id));
        if let Some(token) = row.token() {
            self.by_digest.remove(&token.secret.digest);
            if let Some(at) = token.expires {
                self.by_expiry.remove(&(at, row.id));
            }
            self.compiled.remove(&token.grants);
        } else if let Some(grants) = row.grants() {
            grants.links().for_each(|it| _ = self.roles_by_link.remove(&(it, row.id)));
        }
        Some(row)
    }
}

impl Grants {
    /// The policies and the roles.
    pub(super) fn links(&self) -> impl Iterator<Item = RowKey> {
        let policies = self.policies.iter().map(|it| (Kind::Policy, it.id));
        policies.chain(self.roles.iter().map(|it| (Kind::Role, it.id)))
    }
}
