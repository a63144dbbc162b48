//! Look-ups for a caller.

use std::cell::Cell;

use tribune_acl::{Access, Permissions, Resource, Visibility};

use crate::catalog::Check;
use crate::table::Snapshot;

/// Looks up rows for a caller, and returns only those that the caller may see.
///
/// Each table adds its look-ups in its own module. A [`Snapshot`] has none, so no answer can contain a row
/// that was not checked. Indexes do not depend on the caller.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    pub(crate) state: &'a Snapshot,
    /// `None`: the caller may see all rows.
    permissions: Option<&'a Permissions>,
    hidden: Option<&'a Cell<Option<Resource>>>,
}

impl Snapshot {
    /// Look-ups for a caller who may see these rows.
    pub const fn reader<'a>(&'a self, visibility: &'a Visibility) -> Reader<'a> {
        let permissions = if let Visibility::Filtered(it) = visibility { Some(it) } else { None };
        Reader { state: self, permissions, hidden: None }
    }

    /// Look-ups that return all rows, for the servers' own work.
    pub const fn all(&self) -> Reader<'_> {
        self.reader(&Visibility::All)
    }
}

impl<'a> Reader<'a> {
    /// The state, for its indexes.
    pub const fn snapshot(self) -> &'a Snapshot {
        self.state
    }

    /// What the caller may do, if the query has not widened its visibility.
    pub fn permissions(self) -> &'a Permissions {
        self.permissions.unwrap_or(&Permissions::ALL)
    }

    /// Whether the caller may see all rows of all tables.
    pub(crate) const fn sees_all(self) -> bool {
        self.permissions.is_none()
    }

    /// Whether the caller may see the row `name` of a resource.
    #[inline]
    pub(crate) fn sees(self, resource: Resource, name: &str) -> bool {
        self.may_read(resource, name.as_bytes())
    }

    /// Whether the caller may see a key.
    #[inline]
    pub(crate) fn sees_key(self, key: &[u8]) -> bool {
        self.may_read(Resource::Key, key)
    }

    /// Whether the caller may see a check. A check of a service is as visible as the service.
    pub(crate) fn sees_check(self, check: &Check) -> bool {
        self.sees(Resource::Node, &check.node)
            && (check.is_of_node() || self.sees(Resource::Service, &check.service_name))
    }

    /// Whether the caller may see secrets: those of tokens, and the ids of rows without a name.
    pub fn sees_secrets(self) -> bool {
        self.permissions.is_none_or(|it| it.access(Resource::Acl, b"") == Access::Write)
    }

    /// The same look-ups, which store in `hidden` the resource of the last row that they have left out.
    #[must_use]
    pub const fn reporting(self, hidden: &'a Cell<Option<Resource>>) -> Self {
        Self { hidden: Some(hidden), ..self }
    }

    /// The same look-ups, which do not report the rows that they leave out.
    pub(crate) const fn without_report(self) -> Self {
        Self { hidden: None, ..self }
    }

    /// Look-ups for another caller.
    pub(crate) const fn with(self, permissions: &'a Permissions) -> Self {
        Self { permissions: Some(permissions), ..self }
    }

    #[inline]
    fn may_read(self, resource: Resource, name: &[u8]) -> bool {
        let is_visible =
            self.permissions.is_none_or(|it| Access::Read <= it.access(resource, name));
        if !is_visible && let Some(hidden) = self.hidden {
            hidden.set(Some(resource));
        }
        is_visible
    }
}

#[cfg(test)]
mod tests;
