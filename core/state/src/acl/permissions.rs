//! From a token to its permissions.

use std::collections::BTreeSet;

use tribune_acl::{Caller, Permissions, Rules, Template};
use tribune_base::hash::{FNV1A_START, fnv1a_from};
use tribune_base::id::{Index, Uuid};
use tribune_base::secret::Digest;

use super::compiled::Base;
use super::index::Rows;
use super::{Body, Grants, Kind, Row};
use crate::table::Snapshot;

impl Snapshot {
    /// The token with this secret, and what it permits.
    pub fn token(&self, digest: &Digest) -> Option<(&Row, &Permissions)> {
        let rows = &self.acl.0;
        let row = rows.by_digest.get(digest)?;
        let grants = row.grants()?;
        let compiled = rows.compiled.get(grants)?;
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
        let numbers = rows
            .sources_of(token)
            .flatten()
            .map(|it| it.modify.0)
            .chain([self.restored_at().0, rows.status.settings.default as u64]);
        numbers.fold(FNV1A_START, |hash, it| fnv1a_from(hash, &it.to_le_bytes()))
    }

    /// The index since which a token has had its permissions, at the latest.
    pub fn granted_at(&self, digest: &Digest) -> Index {
        let rows = &self.acl.0;
        let Some(token) = rows.by_digest.get(digest) else { return self.index() };
        // A deleted policy may have denied something.
        let changes =
            rows.sources_of(token).map(|it| it.map_or(rows.status.revised, |it| it.modify));
        changes.max().unwrap_or_default()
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
    /// The roles of a token, the token, and the policies of both. `None` stands for a deleted one.
    fn sources_of<'a>(&'a self, token: &'a Row) -> impl Iterator<Item = Option<&'a Row>> {
        let roles = token.grants().into_iter().flat_map(|it| &it.roles);
        let holders = roles.map(|it| self.get((Kind::Role, it.id))).chain([Some(token)]);
        let links = holders.clone().flatten().filter_map(Row::grants).flat_map(|it| &it.policies);
        holders.chain(links.map(|it| self.get((Kind::Policy, it.id))))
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
