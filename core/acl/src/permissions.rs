//! Compiled rules, which decide about access.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::rules::{Access, Resource, Rules};
use crate::trie::Trie;

/// What a caller may do. A clone shares the compiled rules.
///
/// Equal permissions give equal decisions, so callers with equal permissions can share an answer.
#[derive(Clone, Debug)]
pub struct Permissions(Option<Arc<Compiled>>);

#[derive(Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Compiled {
    /// The rules for resources with names, in the order of [`Resource`].
    named: [Trie; Resource::NAMED],
    /// The access to the other resources.
    unnamed: [Access; Resource::ALL.len() - Resource::NAMED],
}

impl Permissions {
    /// Permits everything, because access control is off.
    pub const ALL: Self = Self(None);

    /// Compiles `rules`. `default` applies where there is no rule: `Deny` or `Write`.
    pub fn new(rules: &Rules, default: Access) -> Self {
        let named = |n: usize| {
            let resource = Resource::ALL[n].1;
            Trie::new(&rules.named(resource), default, resource.ignores_case())
        };
        let unnamed = |resource, default| rules.unnamed(resource).unwrap_or(default);
        let operator = unnamed(Resource::Operator, default);
        let unnamed = [
            unnamed(Resource::Acl, Access::Deny),
            unnamed(Resource::Keyring, default),
            unnamed(Resource::Mesh, operator),
            operator,
            unnamed(Resource::Peering, operator),
        ];
        let named = std::array::from_fn(named);
        Self(Some(Arc::new(Compiled { named, unnamed })))
    }

    /// Whether these are the permissions [`ALL`](Self::ALL).
    pub const fn is_unrestricted(&self) -> bool {
        self.0.is_none()
    }

    /// The access to the object `name`. Resources without names ignore it.
    pub fn access(&self, resource: Resource, name: &[u8]) -> Access {
        self.decide(resource, |it| it.access(name))
    }

    /// The least access to an object whose name starts with `prefix`, whether or not it exists. Deleting a
    /// tree of keys needs `Write`.
    pub fn least(&self, resource: Resource, prefix: &[u8]) -> Access {
        self.decide(resource, |it| it.extremes(prefix).0)
    }

    /// The greatest access to an object whose name starts with `prefix`, whether or not it exists. `Deny`:
    /// the caller sees none of them.
    pub fn most(&self, resource: Resource, prefix: &[u8]) -> Access {
        self.decide(resource, |it| it.extremes(prefix).1)
    }

    /// The access to a resource. `by_name` decides if it has names.
    fn decide(&self, resource: Resource, by_name: impl FnOnce(&Trie) -> Access) -> Access {
        let Some(rules) = &self.0 else { return Access::Write };
        let unnamed = || rules.unnamed[resource as usize - Resource::NAMED];
        rules.named.get(resource as usize).map_or_else(unnamed, by_name)
    }
}

#[cfg(test)]
impl Permissions {
    /// Whether both share the same compiled rules.
    pub(crate) fn is_clone_of(&self, other: &Self) -> bool {
        matches!((&self.0, &other.0), (Some(a), Some(b)) if Arc::ptr_eq(a, b))
    }
}

impl Ord for Permissions {
    fn cmp(&self, other: &Self) -> Ordering {
        match (&self.0, &other.0) {
            // Most equal permissions are clones.
            (Some(a), Some(b)) if Arc::ptr_eq(a, b) => Ordering::Equal,
            (a, b) => a.cmp(b),
        }
    }
}

impl PartialOrd for Permissions {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Permissions {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Permissions {}

/// Compiles each set of rules once, because thousands of tokens can have the same policies.
#[derive(Debug)]
pub struct Compiler {
    default: Access,
    /// The permissions by rules, each with the number of its last use.
    compiled: BTreeMap<Rules, (u64, Permissions)>,
    uses: u64,
}

impl Compiler {
    /// Creates a compiler. `default` applies where there is no rule: `Deny` or `Write`.
    pub const fn new(default: Access) -> Self {
        Self { default, compiled: BTreeMap::new(), uses: 0 }
    }

    /// The permissions that `rules` give. Equal rules give clones of one value.
    pub fn compile(&mut self, rules: Rules) -> Permissions {
        self.uses += 1;
        if let Some((last_use, found)) = self.compiled.get_mut(&rules) {
            *last_use = self.uses;
            return found.clone();
        }
        if SETS_MAX <= self.compiled.len() {
            let oldest = self.compiled.iter().min_by_key(|it| it.1.0).map(|it| it.0.clone());
            oldest.map(|it| self.compiled.remove(&it));
        }
        let permissions = Permissions::new(&rules, self.default);
        self.compiled.insert(rules, (self.uses, permissions.clone()));
        permissions
    }
}

/// The maximum number of compiled sets that are kept. The one that was not used for the longest time is
/// discarded.
pub(crate) const SETS_MAX: usize = 10_000;
