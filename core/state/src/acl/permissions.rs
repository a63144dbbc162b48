//! From a token to its permissions.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};

use tribune_acl::{Caller, Permissions, Rules, Template};
use tribune_base::hash::{FNV1A_START, fnv1a_from};
use tribune_base::id::Uuid;
use tribune_base::secret::Digest;
use tribune_base::tree::Tree;

use super::index::Rows;
use super::{Body, Grants, Kind, Link, Row, RowKey};
use crate::table::Snapshot;

/// Permissions that the first request compiles, so that a change of a policy does not hold up the log. They
/// follow from the rows, so comparisons ignore them.
#[derive(Clone, Default)]
pub(super) struct Compiled {
    permissions: Arc<OnceLock<Permissions>>,
    base: Option<Arc<Base>>,
}

/// The largest policies and roles of a token. Other tokens that have the same ones share their compiled rules.
struct Base {
    grants: Grants,
    permissions: OnceLock<Option<Permissions>>,
}

/// The bases that tokens have, by their policies and roles, each with the number of its users. Comparisons ignore them.
#[derive(Clone, Default)]
pub(super) struct Bases(Tree<Arc<Grants>, (Arc<Base>, usize)>);

impl Snapshot {
    /// The token with this secret, and what it permits.
    pub fn token(&self, digest: &Digest) -> Option<(&Row, &Permissions)> {
        let rows = &self.acl.0;
        let row = rows.by_digest.get(digest)?;
        let grants = row.grants()?;
        let compiled = &rows.by_grants.get(grants)?.0;
        let compile = || {
            self.compile(grants, compiled.base.as_deref())
                .unwrap_or_else(|| Permissions::none().clone())
        };
        Some((row, compiled.permissions.get_or_init(compile)))
    }

    fn compile(&self, grants: &Grants, base: Option<&Base>) -> Option<Permissions> {
        let Some(base) = base else {
            return Some(Permissions::new(
                &self.rules_of(grants)?,
                self.acl.0.status.settings.default,
            ));
        };
        let shared = base.permissions.get_or_init(|| self.compile(&base.grants, None)).as_ref()?;
        let mut own = grants.clone();
        own.policies.retain(|it| base.grants.policies.iter().all(|other| other.id != it.id));
        own.roles.retain(|it| base.grants.roles.iter().all(|other| other.id != it.id));
        Some(shared.extended(&self.rules_of(&own)?))
    }

    /// A number that changes when the permissions of a token may have, also when it ends. It compiles no rules.
    pub fn token_version(&self, digest: &Digest) -> u64 {
        let rows = &self.acl.0;
        let Some(token) = rows.by_digest.get(digest) else { return 0 };
        let holders =
            || token.grants().into_iter().flat_map(|it| rows.roles_of(it)).chain([&**token]);
        let links = holders().filter_map(Row::grants).flat_map(|it| &it.policies);
        let sources = holders().chain(links.filter_map(|it| rows.get((Kind::Policy, it.id))));
        let numbers = sources
            .map(|it| it.modify.0)
            .chain([self.restored_at().0, rows.status.settings.default as u64]);
        numbers.fold(FNV1A_START, |hash, it| fnv1a_from(hash, &it.to_le_bytes()))
    }

    /// Whether this is known to be a token for all datacenters.
    pub fn has_global_token(&self, digest: &Digest) -> bool {
        self.acl.0.by_digest.get(digest).is_some_and(|it| it.is_global())
    }

    /// Whether the token of a caller still has the permissions with which its request began.
    pub fn confirms(&self, caller: &Caller) -> bool {
        let known = caller.enforced.as_ref().unwrap_or(&caller.permissions);
        caller.token.is_none_or(|it| self.token(&it).is_some_and(|(_, current)| current == known))
    }

    /// All rules that apply in this datacenter. `None`: some are of a later release. They may deny access, so the
    /// token must not permit anything.
    pub fn rules_of(&self, grants: &Grants) -> Option<Rules> {
        let mut merged = Rules::default();
        self.rule_sources(grants)?.iter().for_each(|(_, rules)| merged.merge(rules));
        Some(merged)
    }

    /// The same rules for each policy and identity, with a description of it. A policy that several roles have
    /// occurs once.
    pub fn rule_sources(&self, grants: &Grants) -> Option<Vec<(String, Rules)>> {
        let rows = &self.acl.0;
        let mut seen = BTreeSet::new();
        let mut sources = rows.direct_sources(grants, &mut seen)?;
        for role in rows.roles_of(grants) {
            let of_role = rows.direct_sources(role.grants()?, &mut seen)?.into_iter();
            sources.extend(
                of_role.map(|(source, rules)| (format!("{source} of role {:?}", role.name), rules)),
            );
        }
        Some(sources)
    }
}

impl Rows {
    /// Discards the compiled permissions that depend on one of these policies and roles. `None`: all.
    pub(super) fn recompile(&mut self, changed: Option<&BTreeSet<RowKey>>) {
        let outdated = changed.map_or_else(
            || self.by_grants.iter().map(|it| Arc::clone(it.0)).collect(),
            |changed| self.dependents(changed),
        );
        // An outdated base must lose all its users before it is looked up again.
        if !self.bases.0.is_empty() {
            let users = outdated.iter().filter_map(|it| self.by_grants.get(it));
            users.for_each(|it| self.bases.release(&it.0));
        }
        for grants in outdated {
            let compiled = self.uncompiled(&grants);
            self.by_grants.get_mut(&grants).expect("the index has only known grants").0 = compiled;
        }
    }

    /// The grants of the tokens that have one of these policies and roles, also through a role.
    fn dependents(&self, changed: &BTreeSet<RowKey>) -> BTreeSet<Arc<Grants>> {
        let roles_with = |&key| self.roles_by_link.range((key, Uuid(0))..=(key, Uuid(u128::MAX)));
        let roles = changed.iter().flat_map(roles_with).map(|it| (Kind::Role, it.0.1));
        let grants_with = |key| {
            let links = self.grants_by_link.iter_from(&(key, Arc::default())).map(|it| it.0);
            links.take_while(move |it| it.0 == key).map(|it| Arc::clone(&it.1))
        };
        changed.iter().copied().chain(roles).flat_map(grants_with).collect()
    }

    /// The place for the permissions of tokens with these grants.
    pub(super) fn uncompiled(&mut self, grants: &Grants) -> Compiled {
        Compiled {
            base: self.base_of(grants).map(|it| self.bases.acquire(it)),
            ..Compiled::default()
        }
    }

    /// The largest policies and roles, which have all but an eighth of the rules. `None`: there are few rules.
    fn base_of(&self, grants: &Grants) -> Option<Grants> {
        let mut parts: Vec<_> = grants.links().map(|it| (self.rules_len(it), it)).collect();
        let total: usize = parts.iter().map(|it| it.0).sum();
        if total < SHARED_LEN_MIN {
            return None;
        }
        let (mut base, mut own_len) = (Grants::default(), 0);
        parts.sort_unstable();
        for (len, (kind, id)) in parts {
            own_len += len;
            if total / 8 < own_len {
                let links = if kind == Kind::Role { &mut base.roles } else { &mut base.policies };
                links.push(Link { id, name: String::new() });
            }
        }
        Some(base)
    }

    /// About how long the rules of a policy or a role are, in bytes.
    fn rules_len(&self, key: RowKey) -> usize {
        match self.get(key).map(|it| (&it.body, it.grants())) {
            Some((Body::Policy(policy), _)) => policy.rules.len(),
            Some((_, Some(role))) => {
                let identities = role.services.len() + role.nodes.len() + role.templates.len();
                let policies = role.policies.iter().map(|it| self.rules_len((Kind::Policy, it.id)));
                identities * IDENTITY_LEN + policies.sum::<usize>()
            }
            _ => 0,
        }
    }

    fn roles_of(&self, grants: &Grants) -> impl Iterator<Item = &Row> {
        grants.roles.iter().filter_map(|it| self.get((Kind::Role, it.id)))
    }

    /// The rules of `grants` without those of its roles, and of the policies that were `seen`.
    fn direct_sources(
        &self,
        grants: &Grants,
        seen: &mut BTreeSet<Uuid>,
    ) -> Option<Vec<(String, Rules)>> {
        let applies = |datacenters: &[String]| {
            datacenters.is_empty()
                || datacenters
                    .iter()
                    .any(|it| it.eq_ignore_ascii_case(&self.status.settings.datacenter))
        };
        let mut sources = Vec::new();
        for row in grants.policies.iter().filter_map(|it| self.get((Kind::Policy, it.id))) {
            if let Body::Policy(policy) = &row.body
                && seen.insert(row.id)
                && applies(&policy.datacenters)
            {
                sources.push((format!("policy {:?}", row.name), Rules::parse(&policy.rules).ok()?));
            }
        }
        for it in grants.services.iter().filter(|it| applies(&it.datacenters)) {
            sources.push((format!("service identity {:?}", it.name), Rules::of_service(&it.name)));
        }
        for it in grants.nodes.iter().filter(|it| applies(&it.datacenters)) {
            sources.push((format!("node identity {:?}", it.name), Rules::of_node(&it.name)));
        }
        for (template, it) in grants.templates.iter().filter(|it| applies(&it.1.datacenters)) {
            sources.push((
                format!("templated policy {template:?}"),
                Template::find(template)?.rules_for(&it.name)?,
            ));
        }
        Some(sources)
    }
}

impl Bases {
    fn acquire(&mut self, grants: Grants) -> Arc<Base> {
        if let Some((base, users)) = self.0.get_mut(&grants) {
            *users += 1;
            return Arc::clone(base);
        }
        let base = Arc::new(Base { grants: grants.clone(), permissions: OnceLock::new() });
        self.0.insert(grants.into(), (Arc::clone(&base), 1));
        base
    }

    pub(super) fn release(&mut self, user: &Compiled) {
        let Some(base) = &user.base else { return };
        match self.0.get_mut(&base.grants) {
            Some((_, users @ 2..)) => *users -= 1,
            _ => _ = self.0.remove(&base.grants),
        }
    }
}

/// These types follow from the rows.
macro_rules! ignored_in_comparisons {
    ($($name:ident),*) => {$(
        impl PartialEq for $name {
            fn eq(&self, _: &Self) -> bool {
                true
            }
        }

        impl Eq for $name {}

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(stringify!($name))
            }
        }
    )*};
}
ignored_in_comparisons!(Compiled, Bases);

/// Tokens with fewer bytes of rules have no base.
const SHARED_LEN_MIN: usize = 1 << 10;

/// An identity stands for about this many bytes of rules.
const IDENTITY_LEN: usize = 128;
