//! External nodes that are real on both sides, as after an import. The bridge changes none of their real rows.
//!
//! If one side gets a new service, the bridge copies it to the other side. If a check fails in Consul, it adds the
//! failing check `ID:tribune-copy` in Tribune, until both sides agree. If one side deletes the node, or a service that
//! both sides have, the bridge neither brings it back nor deletes it on the other side.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::catalog::{Catalog, Node, Row, Side};
use crate::journal::Journal;
use crate::object::{Id, Kind, Objects};

/// The rows that both sides have had, by node and in lower case. A side that lacks such a row has deleted it, and
/// gets no copy.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(crate) struct Shared(BTreeMap<String, BTreeSet<Row>>);

impl Shared {
    /// The rows among these objects.
    pub(crate) fn of<'a, I: Iterator<Item = &'a Id>>(ids: I) -> Self {
        let mut shared = Self::default();
        for Id { kind, name } in ids {
            match (kind, name.split_once('/')) {
                (Kind::Node, _) => shared.add(name, [Row::Node]),
                (Kind::Service, Some((node, id))) => shared.add(node, [Row::Service(id.into())]),
                (Kind::Check, Some((node, id))) => shared.add(node, [Row::Check(id.into())]),
                _ => {}
            }
        }
        shared
    }

    /// Takes note of a pass that has read `source` and `target`. `before` has the copies in the journal before it.
    pub(crate) fn on_import(
        &mut self,
        before: &Self,
        journal: &Journal,
        source: &Objects,
        target: &Objects,
    ) {
        self.forget_removed(before, &Self::of(journal.copies()));
        // The journal alone may be outdated: after a deletion on both sides, Tribune can use a name again.
        let is_in_source = |id: &Id| source.get(id).is_some_and(|it| it.omission.is_none());
        let found = target.iter().filter(|(id, it)| {
            it.omission.is_none()
                && (is_in_source(id) || journal.expected(id).contains(&it.fingerprint))
        });
        let written = journal.copies().filter(|it| is_in_source(it));
        self.merge(Self::of(found.map(|it| it.0).chain(written)));
    }

    fn add(&mut self, node: &str, rows: impl IntoIterator<Item = Row>) {
        self.0.entry(node.to_owned()).or_default().extend(rows);
    }

    pub(super) fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|(node, rows)| self.add(&node, rows));
    }

    pub(super) fn has(&self, node: &str, row: &Row) -> bool {
        self.0.get(node).is_some_and(|it| it.contains(row))
    }

    pub(super) fn learn(&mut self, [consul, tribune]: [&Catalog; 2]) {
        for (key, node) in consul.nodes.iter().filter(|it| it.1.is_external()) {
            if let Some(other) = tribune.nodes.get(key).filter(|it| it.is_external()) {
                self.add(key, &node.real_rows() & &other.real_rows());
            }
        }
    }

    /// The rows that neither side shows.
    pub(super) fn unseen(&self, catalogs: [&Catalog; 2]) -> Vec<(String, Row)> {
        let mut all = Vec::new();
        for (key, rows) in &self.0 {
            let nodes = catalogs.iter().filter_map(|it| it.nodes.get(key));
            let seen = nodes.flat_map(Node::real_rows).collect();
            all.extend(rows.difference(&seen).map(|it| (key.clone(), it.clone())));
        }
        all
    }

    pub(super) fn forget(&mut self, node: &str, row: &Row) {
        self.0.entry(node.to_owned()).or_default().remove(row);
        self.0.retain(|_, it| !it.is_empty());
    }

    /// Forgets the rows that `before` has and `after` lacks.
    pub(super) fn forget_removed(&mut self, before: &Self, after: &Self) {
        for (node, rows) in &before.0 {
            rows.iter().filter(|it| !after.has(node, it)).for_each(|it| self.forget(node, it));
        }
    }

    /// The rest of a shared node that the other side has deleted: the services that only this side has had.
    pub(super) fn rest(&self, original: &Node) -> Node {
        let (key, mut rest) = (original.head.name.to_lowercase(), original.clone());
        rest.services.retain(|_, it| !self.has(&key, &it.row()));
        rest
    }

    /// The rows of `original` that the real `node` on `side` should show: the services that it has not deleted, and
    /// the checks of those that are copies. Other checks appear only while they fail, under ids of their own.
    pub(super) fn wanted(&self, original: &Node, node: &Node, side: Side) -> Node {
        let (key, real) = (node.head.name.to_lowercase(), node.real_rows());
        let mut wanted = Node::default();
        for mut service in original.mirrored().cloned() {
            if service.address.is_empty() && original.head.address != node.head.address {
                service.address.clone_from(&original.head.address);
            }
            if node.services.contains_key(&service.id) || !self.has(&key, &service.row()) {
                wanted.services.insert(service.id.clone(), service);
            }
        }
        let copied = wanted.services.values().filter(|it| !real.contains(&it.row()));
        let copied: BTreeSet<_> = copied.map(|it| it.id.clone()).collect();
        for check in original.checks.values().filter(|it| !it.is_copy()) {
            let own = node.checks.get(&check.id).filter(|it| !it.is_copy());
            let is_of_copy = copied.contains(&check.service);
            // The import leads from Consul to Tribune, so an old failure must not return to Consul.
            let is_shared = self.has(&key, &check.row());
            let crosses = match side {
                Side::Tribune => own.map_or(!is_shared, |it| it.status != check.status),
                Side::Consul => check.service.is_empty() && !copied.is_empty() && !is_shared,
            };
            // An import replaces the rows of a node in several transactions.
            let awaits_import = side == Side::Tribune && node.checks.contains_key(&check.id);
            if (is_of_copy || awaits_import) && own.is_none() {
                wanted.checks.insert(check.id.clone(), check.clone());
            } else if (is_of_copy || crosses) && check.status != "passing" {
                wanted.add_failure(check);
            }
        }
        wanted
    }

    /// Whether `node` has a real row that differs from the `other` node of its name, and that no copy will repair.
    pub(super) fn differs(&self, node: &Node, other: Option<&Node>) -> bool {
        let key = node.head.name.to_lowercase();
        let Some(other) = other else { return self.has(&key, &Row::Node) };
        let mut checks = node.checks.values().filter(|it| !it.is_copy());
        other.is_external()
            && (!node.head.is_like(&other.head)
                || node.mirrored().any(|own| match other.services.get(&own.id) {
                    Some(it) => !it.is_copy() && !it.is_like(own),
                    None => self.has(&key, &own.row()),
                })
                || checks.any(|own| match other.checks.get(&own.id) {
                    Some(it) => !it.is_copy() && it.status != own.status,
                    None => self.has(&key, &own.row()),
                }))
    }
}
