//! Sets of rules.

use std::collections::BTreeMap;
use std::fmt;

use minicbor::{Decode, Encode};

/// What a caller may do. Each level includes those before it.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd, Decode, Encode)]
#[cbor(index_only)]
pub enum Access {
    /// Nothing.
    #[default]
    #[n(1)]
    Deny,
    /// Read single objects.
    #[n(2)]
    Read,
    /// Also list keys.
    #[n(3)]
    List,
    /// Everything.
    #[n(4)]
    Write,
}

/// A kind of object that rules protect.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Decode, Encode)]
#[cbor(index_only)]
pub enum Resource {
    /// The agent of a node, by the name of the node.
    #[n(1)]
    Agent,
    /// User events, by name.
    #[n(2)]
    Event,
    /// Intentions, by the name of a service. The rules are part of those for services.
    #[n(13)]
    Intention,
    /// Keys.
    #[n(3)]
    Key,
    /// Nodes, by name.
    #[n(4)]
    Node,
    /// Prepared queries, by name.
    #[n(5)]
    Query,
    /// Services, by name.
    #[n(6)]
    Service,
    /// Sessions, by the name of their node.
    #[n(7)]
    Session,
    /// Tokens, policies and backups. This resource and the following ones have no names.
    #[n(8)]
    Acl,
    /// The keys of the gossip pools.
    #[n(9)]
    Keyring,
    /// The service mesh.
    #[n(10)]
    Mesh,
    /// The servers of the cluster.
    #[n(11)]
    Operator,
    /// Connections to other clusters.
    #[n(12)]
    Peering,
}

/// The names that a rule applies to.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Decode, Encode)]
#[cbor(index_only)]
pub enum Scope {
    /// Only the name of the rule.
    #[n(1)]
    Exact,
    /// All names that start with the name of the rule, also the name itself.
    #[n(2)]
    Prefix,
}

/// A set of rules from any number of policies and identities.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd, Decode, Encode)]
#[cbor(transparent)]
pub struct Rules(#[n(0)] BTreeMap<(Resource, Vec<u8>, Scope), Access>);

/// One rule of a set. It is displayed as in a policy.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Rule((Resource, Vec<u8>, Scope), Access);

/// All rules for one name of a resource.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NameRules<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) exact: Option<Access>,
    pub(crate) prefix: Option<Access>,
}

impl Access {
    /// All levels, in their order.
    pub const ALL: [Self; 4] = [Self::Deny, Self::Read, Self::List, Self::Write];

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

    /// The rule that decides about the object `name`. `None`: the default policy decides.
    pub fn deciding(&self, resource: Resource, name: &[u8]) -> Option<Rule> {
        let name =
            if resource.ignores_case() { name.to_ascii_lowercase() } else { name.to_owned() };
        let applying = self.0.iter().filter(|((of, label, scope), _)| {
            let fits =
                if *scope == Scope::Exact { name == *label } else { name.starts_with(label) };
            *of == resource && (fits || !resource.is_named())
        });
        match applying.max_by_key(|((_, label, scope), _)| (*scope == Scope::Exact, label.len())) {
            None if matches!(resource, Resource::Mesh | Resource::Peering) => {
                self.deciding(Resource::Operator, b"")
            }
            found => found.map(|(key, access)| Rule(key.clone(), *access)),
        }
    }

    /// The rules for a resource, by name.
    pub fn of(&self, resource: Resource) -> impl Iterator<Item = (&[u8], Scope, Access)> {
        let rules = self.0.range((resource, Vec::new(), Scope::Exact)..);
        let rules = rules.take_while(move |(key, _)| key.0 == resource);
        rules.map(|((_, name, scope), access)| (&name[..], *scope, *access))
    }

    /// Whether the set has this rule.
    pub fn contains(&self, Rule(key, access): &Rule) -> bool {
        self.0.get(key) == Some(access)
    }

    /// The rule for a resource without names.
    pub(crate) fn unnamed(&self, resource: Resource) -> Option<Access> {
        self.0.get(&(resource, Vec::new(), Scope::Exact)).copied()
    }

    /// The rules for a resource, joined by name.
    pub(crate) fn named(&self, resource: Resource) -> Vec<NameRules<'_>> {
        let mut found: Vec<NameRules<'_>> = Vec::new();
        for (name, scope, access) in self.of(resource) {
            if found.last().is_none_or(|it| it.name != name) {
                found.push(NameRules { name, exact: None, prefix: None });
            }
            if let Some(last) = found.last_mut() {
                match scope {
                    Scope::Exact => last.exact = Some(access),
                    Scope::Prefix => last.prefix = Some(access),
                }
            }
        }
        found
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self((resource, name, scope), access) = self;
        let (block, access) = (resource.name(), access.name());
        if !resource.is_named() {
            return write!(f, "{block} = {access:?}");
        }
        let suffix = if *scope == Scope::Prefix { "_prefix" } else { "" };
        write!(f, "{block}{suffix} {:?} {{ policy = {access:?} }}", String::from_utf8_lossy(name))
    }
}
