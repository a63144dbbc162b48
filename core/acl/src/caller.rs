//! The caller of a request, and the permissions that the request needs.

use std::fmt;
use std::net::IpAddr;

use tribune_base::id::Uuid;
use tribune_base::secret::{Digest, Secret};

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
    /// In the permissive mode: what the client could do if the rules were enforced.
    pub enforced: Option<Permissions>,
    /// The token from which the permissions come. The leader looks it up again before it proposes a write.
    pub token: Option<Digest>,
    /// Its secret, only for changes that the agent then writes to the catalog.
    pub secret: Option<Box<Secret>>,
    /// The address of the client, if it is known.
    pub address: Option<IpAddr>,
}

impl Caller {
    /// A caller without an address, while access control is off.
    pub const UNRESTRICTED: Self = Self {
        accessor: None,
        permissions: Permissions::ALL,
        enforced: None,
        token: None,
        secret: None,
        address: None,
    };

    /// A caller that may do nothing.
    pub fn powerless() -> Self {
        Permissions::none().clone().into()
    }

    /// Says that this caller may not see rows of the answer to `question`.
    pub fn misses_rows(&self, resource: Resource, question: &str) -> String {
        self.lacks(format_args!("'{}:read' on some rows of {question:?}", resource.name()))
    }

    /// The same caller in the permissive mode.
    #[must_use]
    pub fn lenient(self) -> Self {
        Self { permissions: self.permissions.lenient(), enforced: Some(self.permissions), ..self }
    }

    /// In the permissive mode: the same caller if the rules were enforced.
    pub fn strict(&self) -> Option<Self> {
        Some(Self { permissions: self.enforced.clone()?, enforced: None, ..self.clone() })
    }

    /// The rows that an answer may contain which has only rows of these resources. All callers that may see all
    /// of them share one answer.
    pub fn visibility_of(&self, resources: &[Resource]) -> Visibility {
        if self.permissions.reads_all(resources) { Visibility::All } else { self.visibility() }
    }

    /// Says that this caller lacks a permission.
    pub fn lacks(&self, denied: impl fmt::Display) -> String {
        match self.accessor {
            Some(id) => format!("token with AccessorID '{id}' lacks permission {denied}"),
            None => format!("token lacks permission {denied}"),
        }
    }

    /// The rows that answers for this caller may contain.
    pub fn visibility(&self) -> Visibility {
        if self.permissions.is_total() {
            return Visibility::All;
        }
        Visibility::Filtered(self.permissions.clone())
    }
}

/// A caller without a token.
impl From<Permissions> for Caller {
    fn from(permissions: Permissions) -> Self {
        Self { permissions, ..Self::UNRESTRICTED }
    }
}

/// Collects the permissions that a request needs, and compares them with those of its caller.
#[derive(Debug)]
pub struct Needs<'a> {
    permissions: &'a Permissions,
    /// The node whose agent makes the request.
    own_node: Option<String>,
    first_missing: Option<Denied>,
}

impl Permissions {
    /// Checks the permissions that `list` names. If everything is permitted, `list` is not called.
    ///
    /// # Errors
    ///
    /// The first permission that is missing.
    pub fn check(&self, list: impl FnOnce(&mut Needs<'_>)) -> Result<(), Denied> {
        if self.is_total() {
            return Ok(());
        }
        let mut needs = Needs { permissions: self, own_node: None, first_missing: None };
        list(&mut needs);
        needs.first_missing.map_or(Ok(()), Err)
    }
}

impl Needs<'_> {
    /// The caller has proven that it is the agent of this node, so it may change the node without a rule.
    pub fn grant_node(&mut self, name: &str) {
        self.own_node = Some(name.to_owned());
    }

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
        self.compare(self.granted(resource, name), resource, name, access);
    }

    /// As [`one`](Self::one), for a name that is in a row and not in the request. A refusal shows it only to a
    /// caller that may read it.
    pub fn stored(&mut self, resource: Resource, name: &str, access: Access) {
        let granted = self.granted(resource, name.as_bytes());
        self.compare(
            granted,
            resource,
            if granted == Access::Deny { b"<hidden>" } else { name.as_bytes() },
            access,
        );
    }

    /// The request changes a row that does not exist. It needs the permission for at least one name, because
    /// otherwise any client could fill the log.
    pub fn write_any(&mut self, resource: Resource) {
        self.compare(self.permissions.most(resource, b""), resource, b"<hidden>", Access::Write);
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
        self.granted(resource, name.as_bytes()) == Access::Write
    }

    fn granted(&self, resource: Resource, name: &[u8]) -> Access {
        let is_own =
            self.own_node.as_ref().is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(name));
        if is_own && resource == Resource::Node {
            Access::Write
        } else {
            self.permissions.access(resource, name)
        }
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
