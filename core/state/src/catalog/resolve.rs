//! Adapts a client's commands to the rows that the catalog has, before the leader proposes them.
//!
//! The state compares the ids of services and checks exactly, as agents do, and old logs must give the same state as
//! before. But clients of the catalog may write an id in any case. It then stands for the row that is spelt so, or else
//! for the first one that differs only in case.

use std::collections::BTreeMap;
use std::sync::Arc;

use tribune_base::tree::Tree;

use super::{Check, Command as Catalog, Name, Row, RowName, Table, fold};
use crate::entry::Entry;
use crate::session::Command::Create;
use crate::table::{Command, Snapshot};
use crate::txn::{Command as Txn, Read};

impl Snapshot {
    /// Gives each id of a service or check the spelling of its row. Removes the id of a node that exists from a
    /// registration that skips the node.
    #[allow(clippy::wildcard_enum_match_arm)] // No other command names a service or a check by its id.
    pub fn resolve_ids(&self, entry: &mut Entry) {
        let mut ids = Ids::new(&self.catalog);
        for command in &mut entry.commands {
            match command {
                Command::Catalog(Catalog::Register(it)) => {
                    if it.skip_node_update && self.catalog.nodes.contains_key(&fold(&it.node)) {
                        it.id = None;
                    }
                    for service in &mut it.services {
                        ids.resolve(Kind::Service, &it.node, &mut service.id);
                    }
                    it.checks.iter_mut().for_each(|check| ids.resolve_check(&it.node, check));
                }
                Command::Catalog(Catalog::Deregister(it)) => {
                    ids.resolve(Kind::Service, &it.node, &mut it.service_id);
                    ids.resolve(Kind::Check, &it.node, &mut it.check_id);
                }
                Command::Session(Create(it)) => {
                    for id in it.node_checks.iter_mut().chain(&mut it.service_checks) {
                        ids.resolve(Kind::Check, &it.node, id);
                    }
                }
                Command::Txn(Txn::Put { row: Row::Service { node, service }, .. }) => {
                    ids.resolve(Kind::Service, node, &mut Arc::make_mut(service).id);
                }
                Command::Txn(Txn::Put { row: Row::Check(check), .. }) => {
                    ids.resolve_check(&check.node.clone(), Arc::make_mut(check));
                }
                Command::Txn(Txn::Remove { row, .. } | Txn::Read(Read::Catalog(row))) => {
                    ids.resolve_name(row);
                }
                _ => {}
            }
        }
    }

    /// The same for the key of one row.
    pub(crate) fn resolve_id(&self, row: &mut RowName) {
        Ids::new(&self.catalog).resolve_name(row);
    }
}

#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Kind {
    Service,
    Check,
}

/// The ids that the commands of one entry can mean.
struct Ids<'a> {
    catalog: &'a Table,
    /// The spelling of each id that the entry has named and no row has exactly, by its node and its lower case.
    named: BTreeMap<(Kind, Name, Name), String>,
}

impl<'a> Ids<'a> {
    const fn new(catalog: &'a Table) -> Self {
        Self { catalog, named: BTreeMap::new() }
    }

    fn resolve_name(&mut self, row: &mut RowName) {
        match row {
            RowName::Node { .. } => {}
            RowName::Service { node, id } => self.resolve(Kind::Service, node, id),
            RowName::Check { node, id } => self.resolve(Kind::Check, node, id),
        }
    }

    fn resolve_check(&mut self, node: &str, check: &mut Check) {
        self.resolve(Kind::Check, node, &mut check.id);
        self.resolve(Kind::Service, node, &mut check.service_id);
    }

    fn resolve(&mut self, kind: Kind, node: &str, id: &mut String) {
        let node = fold(node);
        let entry = self.catalog.nodes.get(&node);
        let is_exact = entry.is_some_and(|it| match kind {
            Kind::Service => it.services.contains_key(id.as_str()),
            Kind::Check => it.checks.contains_key(id.as_str()),
        });
        if is_exact || id.is_empty() {
            return;
        }
        let spelling = self.named.entry((kind, node, fold(id))).or_insert_with(|| {
            let stored = entry.and_then(|it| match kind {
                Kind::Service => find_in_any_case(&it.services, id),
                Kind::Check => find_in_any_case(&it.checks, id),
            });
            stored.map_or_else(|| id.clone(), |it| it.to_string())
        });
        id.clone_from(spelling);
    }
}

/// The first key that equals `id` apart from its case. It follows only prefixes that some key has, because a node may
/// have very many rows.
fn find_in_any_case<'a, V: Clone>(rows: &'a Tree<Name, V>, id: &str) -> Option<&'a Name> {
    let mut prefixes = vec![String::new()];
    while let Some(prefix) = prefixes.pop() {
        let first = rows.iter_from(prefix.as_str()).next().map(|it| it.0);
        let Some(first) = first.filter(|it| it.starts_with(&prefix)) else { continue };
        if first.eq_ignore_ascii_case(id) {
            return Some(first);
        }
        if let Some(next) = id[prefix.len()..].chars().next() {
            prefixes.push(format!("{prefix}{}", next.to_ascii_lowercase()));
            if next.is_ascii_alphabetic() {
                prefixes.push(format!("{prefix}{}", next.to_ascii_uppercase()));
            }
        }
    }
    None
}

#[test]
fn the_search_finds_the_first_key_that_differs_only_in_case() {
    let mut rows = Tree::default();
    for id in ["WEB", "WEB-10", "Web-1", "wEB-1", "web-2", "Ünit"] {
        rows.insert(Name::from(id), ());
    }
    let find = |id| find_in_any_case(&rows, id).map(|it| &**it);
    let found = ["web-1", "WEB-2", "web", "ÜNIT", "ünit", "we", "web-3"].map(find);
    assert_eq!(found, [Some("Web-1"), Some("web-2"), Some("WEB"), Some("Ünit"), None, None, None]);
}
