//! The caller of a request, and the permissions that the request needs.

use std::fmt;
use std::net::IpAddr;

use tribune_base::id::Uuid;

use crate::permissions::Permissions;
use crate::rules::{Access, Resource};
use crate::visibility::Visibility;

/// The client that has made a request, and what it may do.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Caller {
    /// The public id of the client's token. `None`: access control is off.
    pub accessor: Option<Uuid>,
    /// What the client may do.
    pub permissions: Permissions,
    /// The address of the client, if it is known.
    pub address: Option<IpAddr>,
}

impl Caller {
    /// A caller without an address, while access control is off.
    pub const UNRESTRICTED: Self =
        Self { accessor: None, permissions: Permissions::ALL, address: None };

    /// The rows that answers for this caller may contain.
    pub fn visibility(&self) -> Visibility {
        if self.permissions.is_unrestricted() {
            return Visibility::All;
        }
        Visibility::Filtered(self.permissions.clone())
    }
}

/// Collects the permissions that a request needs, and compares them with those of its caller.
#[derive(Debug)]
pub struct Needs<'a> {
    permissions: &'a Permissions,
    first_missing: Option<Denied>,
}

impl Permissions {
    /// Checks the permissions that `list` names. While access control is off, `list` is not called.
    ///
    /// # Errors
    ///
    /// The first permission that is missing.
    pub fn check(&self, list: impl FnOnce(&mut Needs<'_>)) -> Result<(), Denied> {
        if self.is_unrestricted() {
            return Ok(());
        }
        let mut needs = Needs { permissions: self, first_missing: None };
        list(&mut needs);
        needs.first_missing.map_or(Ok(()), Err)
    }
}

impl Needs<'_> {
    /// The request reads the object `name`. The name is empty for resources without names.
    pub fn read(&mut self, resource: Resource, name: impl AsRef<[u8]>) {
        self.one(resource, name.as_ref(), Access::Read);
    }

    /// The request changes the object `name`. The name is empty for resources without names.
    pub fn write(&mut self, resource: Resource, name: impl AsRef<[u8]>) {
        self.one(resource, name.as_ref(), Access::Write);
    }

    /// The request needs `access` to the object `name`.
    pub fn one(&mut self, resource: Resource, name: &[u8], access: Access) {
        self.compare(self.permissions.access(resource, name), resource, name, access);
    }

    /// The request needs `access` to all objects whose names start with `prefix`, whether or not they exist.
    pub fn all_below(&mut self, resource: Resource, prefix: &[u8], access: Access) {
        self.compare(self.permissions.least(resource, prefix), resource, prefix, access);
    }

    /// The request needs full control. This is for commands that only the servers themselves propose.
    pub fn management(&mut self) {
        self.write(Resource::Acl, "");
    }

    /// Whether the caller may change the object `name`. This is for requests that need one of two permissions.
    pub fn may_write(&self, resource: Resource, name: &str) -> bool {
        self.permissions.access(resource, name.as_bytes()) == Access::Write
    }

    fn compare(&mut self, granted: Access, resource: Resource, name: &[u8], access: Access) {
        if granted < access && self.first_missing.is_none() {
            let name = String::from_utf8_lossy(name).into_owned();
            self.first_missing = Some(Denied { resource, name, access });
        }
    }
}

/// A permission that a caller lacks.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub struct Denied {
    /// The kind of object.
    pub resource: Resource,
    /// The name of the object. Empty for resources without names.
    pub name: String,
    /// The access that is needed.
    pub access: Access,
}

/// `'key:write' on "a"`, as in the error messages of the original.
impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "'{}:{}'", self.resource.name(), self.access.name())?;
        if self.resource.is_named() { write!(f, " on {:?}", self.name) } else { Ok(()) }
    }
}
