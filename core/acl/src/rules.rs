//! Sets of rules.

use std::collections::BTreeMap;

/// What a caller may do. Each level includes those before it.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum Access {
    /// Nothing.
    #[default]
    Deny,
    /// Read single objects.
    Read,
    /// Also list keys.
    List,
    /// Everything.
    Write,
}

/// A kind of object that rules protect.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Resource {
    /// The agent of a node, by the name of the node.
    Agent,
    /// User events, by name.
    Event,
    /// Intentions, by the name of a service. The rules are part of those for services.
    Intention,
    /// Keys.
    Key,
    /// Nodes, by name.
    Node,
    /// Prepared queries, by name.
    Query,
    /// Services, by name.
    Service,
    /// Sessions, by the name of their node.
    Session,
    /// Tokens, policies and backups. This resource and the following ones have no names.
    Acl,
    /// The keys of the gossip pools.
    Keyring,
    /// The service mesh.
    Mesh,
    /// The servers of the cluster.
    Operator,
    /// Connections to other clusters.
    Peering,
}

/// The names that a rule applies to.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Scope {
    /// Only the name of the rule.
    Exact,
    /// All names that start with the name of the rule, also the name itself.
    Prefix,
}

/// A set of rules from any number of policies and identities.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Rules(BTreeMap<(Resource, Vec<u8>, Scope), Access>);

/// All rules for one name of a resource.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NameRules<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) exact: Option<Access>,
    pub(crate) prefix: Option<Access>,
}

impl Access {
    /// The name in policies.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Deny => "deny",
            Self::Read => "read",
            Self::List => "list",
            Self::Write => "write",
        }
    }

    /// The access that two rules for the same name give together.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        if self.min(other) == Self::Deny { Self::Deny } else { self.max(other) }
    }
}

impl Resource {
    /// All resources, with the names of their blocks in policies.
    pub const ALL: [(&str, Self); 13] = [
        ("agent", Self::Agent),
        ("event", Self::Event),
        ("intention", Self::Intention),
        ("key", Self::Key),
        ("node", Self::Node),
        ("query", Self::Query),
        ("service", Self::Service),
        ("session", Self::Session),
        ("acl", Self::Acl),
        ("keyring", Self::Keyring),
        ("mesh", Self::Mesh),
        ("operator", Self::Operator),
        ("peering", Self::Peering),
    ];

    /// How many resources have names. They come first in [`ALL`](Self::ALL).
    pub(crate) const NAMED: usize = 8;

    /// The name in policies.
    pub const fn name(self) -> &'static str {
        Self::ALL[self as usize].0
    }

    /// Whether the objects of this resource have names.
    pub const fn is_named(self) -> bool {
        (self as usize) < Self::NAMED
    }

    /// Whether names that differ in ASCII case only are equal, as they are in the catalog and in DNS.
    pub(crate) const fn ignores_case(self) -> bool {
        matches!(
            self,
            Self::Agent
                | Self::Intention
                | Self::Node
                | Self::Query
                | Self::Service
                | Self::Session
        )
    }
}

impl Rules {
    /// Adds a rule. The name is empty for resources without names.
    pub fn add(&mut self, resource: Resource, name: &[u8], scope: Scope, access: Access) {
        let name =
            if resource.ignores_case() { name.to_ascii_lowercase() } else { name.to_owned() };
        let rule = self.0.entry((resource, name, scope)).or_insert(access);
        *rule = rule.merge(access);
    }

    /// Adds a rule for services. Without `intentions`, access to a service includes reading its intentions.
    pub(crate) fn add_service(
        &mut self,
        name: &[u8],
        scope: Scope,
        access: Access,
        intentions: Option<Access>,
    ) {
        self.add(Resource::Service, name, scope, access);
        self.add(
            Resource::Intention,
            name,
            scope,
            intentions.unwrap_or_else(|| access.min(Access::Read)),
        );
    }

    /// Adds all rules of `other`.
    pub fn merge(&mut self, other: &Self) {
        for ((resource, name, scope), access) in &other.0 {
            self.add(*resource, name, *scope, *access);
        }
    }

    /// What a service may do: register itself and its sidecar proxy, and find other services.
    pub fn of_service(name: &str) -> Self {
        let mut rules = Self::default();
        let proxy = format!("{name}-sidecar-proxy");
        for name in [name, &proxy] {
            rules.add_service(name.as_bytes(), Scope::Exact, Access::Write, None);
        }
        rules.add(Resource::Node, b"", Scope::Prefix, Access::Read);
        rules.add_service(b"", Scope::Prefix, Access::Read, None);
        rules
    }

    /// What the agent of a node may do: register the node, and find services.
    pub fn of_node(name: &str) -> Self {
        let mut rules = Self::default();
        rules.add(Resource::Node, name.as_bytes(), Scope::Exact, Access::Write);
        rules.add_service(b"", Scope::Prefix, Access::Read, None);
        rules
    }

    /// The rule for a resource without names.
    pub(crate) fn unnamed(&self, resource: Resource) -> Option<Access> {
        self.0.get(&(resource, Vec::new(), Scope::Exact)).copied()
    }

    /// The rules for a resource, by name.
    pub(crate) fn named(&self, resource: Resource) -> Vec<NameRules<'_>> {
        let mut found: Vec<NameRules<'_>> = Vec::new();
        let rules = self.0.range((resource, Vec::new(), Scope::Exact)..);
        for ((_, name, scope), access) in rules.take_while(|(key, _)| key.0 == resource) {
            if found.last().is_none_or(|it| it.name != name) {
                found.push(NameRules { name, exact: None, prefix: None });
            }
            if let Some(last) = found.last_mut() {
                match scope {
                    Scope::Exact => last.exact = Some(*access),
                    Scope::Prefix => last.prefix = Some(*access),
                }
            }
        }
        found
    }
}
