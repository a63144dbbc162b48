//! Compiled rules, which decide about access.

use tribune_base::bug;

use std::array::from_fn;
use std::sync::LazyLock;

use crate::rules::{Access, Resource, Rules, Scope};
use crate::shared::Shared;
use crate::trie::Trie;

/// What a caller may do. A clone shares the compiled rules.
///
/// Equal permissions give equal decisions, so callers with equal permissions can share an answer.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Permissions(Option<Shared<Compiled>>);

#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Compiled {
    /// The rules for resources with names, in the order of [`Resource`].
    named: [Shared<Trie>; Resource::NAMED],
    /// The rules for the other resources.
    unnamed: [Option<Access>; Resource::ALL.len() - Resource::NAMED],
    default: Access,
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
            let ignores_case = resource.ignores_case() && !bug!(A14);
            Trie::new(&rules.named(resource), default, ignores_case).into()
        };
        let unnamed = |n: usize| rules.unnamed(Resource::ALL[Resource::NAMED + n].1);
        Compiled { named: from_fn(named), unnamed: from_fn(unnamed), default, is_total: false }
            .finish()
    }

    /// The permissions with `rules` merged into their own. The result shares the memory of these.
    #[must_use]
    pub fn extended(&self, rules: &Rules) -> Self {
        let Some(base) = &self.0 else { return Self::ALL };
        let named = |n: usize| match &rules.named(Resource::ALL[n].1)[..] {
            [] => base.named[n].clone(),
            own => Trie::extending(&base.named[n], own).into(),
        };
        let unnamed = |n: usize| {
            let own = rules.unnamed(Resource::ALL[Resource::NAMED + n].1);
            base.unnamed[n].into_iter().chain(own).reduce(Access::merge)
        };
        Compiled { named: from_fn(named), unnamed: from_fn(unnamed), ..**base }.finish()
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

    /// Whether no object of this resource may be read.
    pub fn reads_no(&self, resource: Resource) -> bool {
        self.most(resource, b"") == Access::Deny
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
        rules.named.get(resource as usize).map_or_else(|| rules.unnamed(resource), |it| by_name(it))
    }
}

impl Compiled {
    fn finish(mut self) -> Permissions {
        let unnamed = Resource::ALL[Resource::NAMED..].iter().map(|it| self.unnamed(it.1));
        let mut least = self.named.iter().map(|it| it.extremes(b"").0).chain(unnamed);
        self.is_total = least.all(|it| it == Access::Write);
        Permissions(Some(self.into()))
    }

    /// The access to a resource without names.
    fn unnamed(&self, resource: Resource) -> Access {
        match self.unnamed[resource as usize - Resource::NAMED] {
            Some(access) => access,
            None if resource == Resource::Acl => Access::Deny,
            None if matches!(resource, Resource::Mesh | Resource::Peering) => {
                self.unnamed(Resource::Operator)
            }
            None => self.default,
        }
    }
}
