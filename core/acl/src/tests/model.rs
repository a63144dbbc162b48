//! A naive model of the decisions, which looks at every rule each time.

use super::{Access, Resource, Scope};

/// A rule without the name of a policy.
pub(super) type Rule = (Resource, Vec<u8>, Scope, Access);

/// Rules in any order, and the access to names without a rule.
#[derive(Clone, Debug)]
pub(super) struct Model {
    pub(super) rules: Vec<Rule>,
    pub(super) default: Access,
}

impl Model {
    pub(super) fn access(&self, resource: Resource, name: &[u8]) -> Access {
        if !resource.is_named() {
            return self.unnamed(resource);
        }
        let exact = self.strongest(resource, name, Scope::Exact);
        exact.unwrap_or_else(|| self.longest_prefix(resource, name))
    }

    /// The access that applies to new names with this prefix, and that of each rule below it.
    pub(super) fn below(&self, resource: Resource, prefix: &[u8]) -> Vec<Access> {
        if !resource.is_named() {
            return vec![self.unnamed(resource)];
        }
        let rules = self.rules.iter().filter(|it| it.0 == resource && prefix.len() <= it.1.len());
        let rules = rules.filter(|it| equal(resource, &it.1[..prefix.len()], prefix));
        let rules = rules.filter_map(|it| self.strongest(resource, &it.1, it.2));
        rules.chain([self.longest_prefix(resource, prefix)]).collect()
    }

    fn unnamed(&self, resource: Resource) -> Access {
        let own = self.strongest(resource, b"", Scope::Exact);
        own.unwrap_or_else(|| match resource {
            Resource::Acl => Access::Deny,
            Resource::Mesh | Resource::Peering => self.unnamed(Resource::Operator),
            Resource::Agent
            | Resource::Event
            | Resource::Intention
            | Resource::Key
            | Resource::Keyring
            | Resource::Node
            | Resource::Operator
            | Resource::Query
            | Resource::Service
            | Resource::Session => self.default,
        })
    }

    fn longest_prefix(&self, resource: Resource, name: &[u8]) -> Access {
        let prefixes = (0..=name.len()).rev().map(|len| &name[..len]);
        let mut found = prefixes.filter_map(|it| self.strongest(resource, it, Scope::Prefix));
        found.next().unwrap_or(self.default)
    }

    /// The strongest rule for exactly this name and scope: `deny`, then `write`, `list`, `read`.
    fn strongest(&self, resource: Resource, name: &[u8], scope: Scope) -> Option<Access> {
        let rules = self.rules.iter().filter(|it| it.0 == resource && it.2 == scope);
        let found: Vec<_> =
            rules.filter(|it| equal(resource, &it.1, name)).map(|it| it.3).collect();
        let order = [Access::Deny, Access::Write, Access::List, Access::Read];
        order.into_iter().find(|it| found.contains(it))
    }
}

/// Keys and events are the only names whose case matters.
fn equal(resource: Resource, a: &[u8], b: &[u8]) -> bool {
    let exact = matches!(resource, Resource::Key | Resource::Event);
    if exact { a == b } else { a.eq_ignore_ascii_case(b) }
}
