//! The compiled permissions of tokens. The first request compiles them, so that a change of a policy does not hold up the log.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, OnceLock};

use tribune_acl::Permissions;
use tribune_base::id::Uuid;
use tribune_base::tree::Tree;

use super::index::Rows;
use super::{Body, Grants, Kind, Link, RowKey};

/// Tokens with equal grants share a slot. All this follows from the rows, so comparisons ignore it.
#[derive(Clone, Default)]
pub(super) struct Cache {
    /// Each with the number of its tokens.
    by_grants: Tree<Arc<Grants>, (Slot, usize)>,
    slots: Tree<Slot, Arc<Compiled>>,
    /// The slots by the policies and roles that their grants link to.
    by_link: Tree<(RowKey, Slot), ()>,
    /// Each with the number of its slots.
    bases: Tree<Arc<Grants>, (Arc<Base>, usize)>,
}

type Slot = u64;

pub(super) struct Compiled {
    grants: Arc<Grants>,
    pub(super) base: Option<Arc<Base>>,
    pub(super) permissions: OnceLock<Permissions>,
}

/// The largest policies and roles of a token. Other tokens that have the same ones share their compiled rules.
pub(super) struct Base {
    pub(super) grants: Grants,
    pub(super) permissions: OnceLock<Option<Permissions>>,
}

impl Cache {
    pub(super) fn get(&self, grants: &Grants) -> Option<&Compiled> {
        self.slots.get(&self.by_grants.get(grants)?.0).map(|it| &**it)
    }

    /// A token with these grants is gone.
    pub(super) fn remove(&mut self, grants: &Grants) {
        if let Some((_, tokens @ 2..)) = self.by_grants.get_mut(grants) {
            *tokens -= 1;
        } else if let Some((slot, _)) = self.by_grants.remove(grants)
            && let Some(compiled) = self.slots.remove(&slot)
        {
            self.release_base(&compiled);
            grants.links().for_each(|it| _ = self.by_link.remove(&(it, slot)));
        }
    }

    /// Fills a slot with permissions that are not compiled yet.
    fn fill(&mut self, slot: Slot, grants: Arc<Grants>, base: Option<&Grants>) {
        let base = base.map(|it| self.acquire_base(it));
        self.slots.insert(slot, Arc::new(Compiled { grants, base, permissions: OnceLock::new() }));
    }

    fn acquire_base(&mut self, grants: &Grants) -> Arc<Base> {
        if let Some((base, users)) = self.bases.get_mut(grants) {
            *users += 1;
            return Arc::clone(base);
        }
        let base = Arc::new(Base { grants: grants.clone(), permissions: OnceLock::new() });
        self.bases.insert(grants.clone().into(), (Arc::clone(&base), 1));
        base
    }

    fn release_base(&mut self, user: &Compiled) {
        let Some(base) = &user.base else { return };
        match self.bases.get_mut(&base.grants) {
            Some((_, users @ 2..)) => *users -= 1,
            _ => _ = self.bases.remove(&base.grants),
        }
    }
}

impl Rows {
    /// There is a new token with these grants.
    pub(super) fn add_grants(&mut self, grants: &Grants) {
        if let Some((_, tokens)) = self.compiled.by_grants.get_mut(grants) {
            *tokens += 1;
            return;
        }
        let (base, cache) = (self.base_of(grants), &mut self.compiled);
        let (slot, grants) =
            (cache.slots.last().map_or(0, |it| it.0 + 1), Arc::new(grants.clone()));
        grants.links().for_each(|it| _ = cache.by_link.insert((it, slot), ()));
        cache.by_grants.insert(Arc::clone(&grants), (slot, 1));
        cache.fill(slot, grants, base.as_ref());
    }

    /// Discards the compiled permissions that depend on these policies and roles. Each comes with the former length of its
    /// rules.
    pub(super) fn recompile(&mut self, changed: &BTreeMap<RowKey, usize>) {
        // Choosing a base takes most of the time, and the old choice stays good while the lengths are similar.
        let is_resized = changed
            .iter()
            .any(|(key, len)| len.checked_ilog2() != self.rules_len(*key).checked_ilog2());
        self.discard(changed.keys().flat_map(|it| self.dependents(*it)).collect(), is_resized);
    }

    pub(super) fn recompile_all(&mut self) {
        self.discard(self.compiled.slots.iter().map(|it| *it.0).collect(), false);
    }

    fn discard(&mut self, slots: BTreeSet<Slot>, chooses_bases: bool) {
        let before = self.compiled.slots.clone();
        let outdated = Vec::from_iter(slots.into_iter().filter_map(|it| before.get_key_value(&it)));
        // An outdated base must lose all its users before it is looked up again.
        outdated.iter().for_each(|it| self.compiled.release_base(it.1));
        for (slot, old) in outdated {
            let chosen = chooses_bases.then(|| self.base_of(&old.grants));
            let base = chosen
                .as_ref()
                .map_or_else(|| old.base.as_ref().map(|it| &it.grants), Option::as_ref);
            self.compiled.fill(*slot, Arc::clone(&old.grants), base);
        }
    }

    /// The slots of the tokens that have a role or a policy, also through a role.
    pub(super) fn dependents(&self, key: RowKey) -> impl Iterator<Item = Slot> {
        let roles = self.roles_by_link.range((key, Uuid(0))..=(key, Uuid(u128::MAX)));
        let keys = [key].into_iter().chain(roles.map(|it| (Kind::Role, it.0.1)));
        keys.flat_map(|it| self.compiled.by_link.range((it, 0)..=(it, Slot::MAX))).map(|it| it.0.1)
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
    pub(super) fn rules_len(&self, key: RowKey) -> usize {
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
}

impl PartialEq for Cache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Cache {}

impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cache")
    }
}

/// Tokens with fewer bytes of rules have no base.
const SHARED_LEN_MIN: usize = 1 << 10;

/// An identity stands for about this many bytes of rules.
const IDENTITY_LEN: usize = 128;

#[cfg(test)]
mod tests;
