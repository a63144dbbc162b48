//! The permissions for data that the `Reader` does not filter: data from gossip, and the names of keys with
//! `acl.enable_key_list_policy`.

use tribune_acl::{Access, Resource};
use tribune_base::id::SessionId;
use tribune_state::kv::Entry;

use crate::evaluate::QueryContext;
use crate::v1::kv::needs_list;

impl<'s> QueryContext<'s> {
    pub(super) fn may_read(&self, resource: Resource, name: &str) -> bool {
        Access::Read <= self.snapshot.permissions().access(resource, name.as_bytes())
    }

    /// The name of a server, if the caller may see it. Operators find all of them in the Raft configuration.
    pub(super) fn server_name<'a>(&self, name: &'a str) -> Option<&'a str> {
        (self.may_read(Resource::Node, name) || self.may_read(Resource::Operator, ""))
            .then_some(name)
    }

    /// The shortest of the folders around `key`, and of `key` itself, that the caller may list with all its
    /// content. `None`: the caller must not learn the name of the key from a page.
    pub(super) fn listable<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        let ends =
            (0..=key.len()).filter(|end| [0, key.len()].contains(end) || key[end - 1] == b'/');
        let permissions = self.snapshot.permissions();
        ends.map(|end| &key[..end])
            .find(|prefix| permissions.check(|it| needs_list(prefix, self.context, it)).is_ok())
    }

    /// The locked keys that the caller may list, each after its session.
    pub(super) fn locks(&self) -> impl Iterator<Item = (SessionId, &'s Entry)> {
        self.snapshot.locked_keys().filter(|it| self.listable(it.1.key()).is_some())
    }
}
