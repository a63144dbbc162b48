//! Compiled rules, which decide about access.

use tribune_base::bug;

use std::cmp::Ordering;
use std::sync::{Arc, LazyLock};

use crate::rules::{Access, Resource, Rules, Scope};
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
    /// Whether the rules permit everything.
    is_total: bool,
}

impl Permissions {
    /// Permits everything, because access control is off.
    pub const ALL: Self = Self(None);

    /// Compiles `rules`. `default` applies where there is no rule: `Deny` or `Write`.
    pub fn new(rules: &Rules, default: Access) -> Self {
        let named = |n: usize| {
            let resource = Resource::ALL[n].1;
            Trie::new(&rules.named(resource), default, resource.ignores_case() && !bug!(A14))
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
        let named: [Trie; Resource::NAMED] = std::array::from_fn(named);
        let is_total =
            named.iter().map(|it| it.extremes(b"").0).chain(unnamed).all(|it| it == Access::Write);
        Self(Some(Arc::new(Compiled { named, unnamed, is_total })))
    }

    /// Permits nothing.
    pub fn none() -> &'static Self {
        static NONE: LazyLock<Permissions> =
            LazyLock::new(|| Permissions::new(&Rules::default(), Access::Deny));
        &NONE
    }

    /// The permissions for the permissive mode: everything, but no more access to tokens and policies than
    /// before. Otherwise any client could create a token that stays valid when the rules are enforced.
    pub(crate) fn lenient(&self) -> Self {
        static BY_ACCESS: LazyLock<[Permissions; 4]> = LazyLock::new(|| {
            Access::ALL.map(|access| {
                let mut rules = Rules::default();
                rules.add(Resource::Acl, b"", Scope::Exact, access);
                Permissions::new(&rules, Access::Write)
            })
        });
        BY_ACCESS[self.access(Resource::Acl, b"") as usize].clone()
    }

    /// Whether everything is permitted, by rules or because access control is off.
    pub fn is_total(&self) -> bool {
        self.0.as_ref().is_none_or(|it| it.is_total)
    }

    /// Whether all objects of these resources may be read.
    pub fn reads_all(&self, resources: &[Resource]) -> bool {
        resources.iter().all(|it| Access::Read <= self.least(*it, b""))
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
