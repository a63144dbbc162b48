//! From a token to its permissions.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};

use tribune_acl::{Caller, Permissions, Rules, Template};
use tribune_base::id::Uuid;
use tribune_base::secret::Digest;

use super::index::Rows;
use super::{Body, Grants, Kind, Row, RowKey};
use crate::table::Snapshot;

/// Permissions that the first request compiles, so that a change of a policy does not hold up the log. They
/// follow from the rows, so comparisons ignore them.
#[derive(Clone, Default, Eq)]
pub(super) struct Compiled(Arc<OnceLock<Permissions>>);

impl Snapshot {
    /// The token with this secret, and what it permits.
    pub fn token(&self, digest: &Digest) -> Option<(&Row, &Permissions)> {
        let rows = &self.acl.0;
        let row = rows.by_digest.get(digest)?;
        let grants = row.grants()?;
        let compile = || match self.rules_of(grants) {
            Some(rules) => Permissions::new(&rules, rows.status.settings.default),
            None => Permissions::none().clone(),
        };
        Some((row, rows.by_grants.get(grants)?.0.0.get_or_init(compile)))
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
        let links = |grants: &Grants| {
            let policies = grants.policies.iter().map(|it| (Kind::Policy, it.id));
            let mut keys = policies.chain(grants.roles.iter().map(|it| (Kind::Role, it.id)));
            changed.is_none_or(|changed| keys.any(|it| changed.contains(&it)))
        };
        let depends =
            |it: &Grants| links(it) || self.roles_of(it).filter_map(Row::grants).any(links);
        let outdated = self.by_grants.iter().filter(|it| depends(it.0));
        for (grants, count) in
            outdated.map(|(it, (_, count))| (Arc::clone(it), *count)).collect::<Vec<_>>()
        {
            self.by_grants.insert(grants, (Compiled::default(), count));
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

impl PartialEq for Compiled {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl fmt::Debug for Compiled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Compiled")
    }
}
