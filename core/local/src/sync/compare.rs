//! The comparison of the agent's rows with those in the catalog.

use std::collections::BTreeMap;

use tribune_base::bug;
use tribune_state::catalog::{SERF_HEALTH, SERVERS_SERVICE};
use tribune_state::{Check, Node, Service};

use super::Key;
use crate::output::CatalogRows;

/// The rows of the agent.
pub(crate) struct LocalRows<'a> {
    pub(crate) node: &'a Node,
    pub(crate) services: BTreeMap<&'a str, &'a Service>,
    /// By id. `true`: the output may differ, because the catalog gets it later.
    pub(crate) checks: BTreeMap<&'a str, (&'a Check, bool)>,
}

/// The changes that make both sides equal.
#[derive(Debug, Default, Eq, PartialEq)]
pub(crate) struct Differences {
    /// Whether the node with this name in the catalog is another one. If so, `keys` has only the node, and
    /// `tags` is empty.
    pub(crate) name_taken: bool,
    /// The rows to send to the catalog or to remove there.
    pub(crate) keys: Vec<Key>,
    /// The tags to take over from the catalog, by service.
    pub(crate) tags: Vec<(String, Vec<String>)>,
}

/// Compares the rows of the agent with those in the catalog.
pub(crate) fn compare(local: &LocalRows<'_>, catalog: &CatalogRows) -> Differences {
    let mut differences = Differences::default();
    match &catalog.node {
        Some(node) if node.id.is_some() && node.id != local.node.id && !bug!(C03) => {
            return Differences { name_taken: true, keys: vec![Key::Node], tags: Vec::new() };
        }
        Some(node) if same_node(local.node, node) => {}
        Some(_) | None => differences.keys.push(Key::Node),
    }
    compare_services(local, catalog, &mut differences);
    compare_checks(local, catalog, &mut differences);
    differences
}

fn compare_services(local: &LocalRows<'_>, catalog: &CatalogRows, differences: &mut Differences) {
    let registered: BTreeMap<_, _> =
        catalog.services.iter().map(|it| (it.id.as_str(), it)).collect();
    for (id, ours) in &local.services {
        let Some(theirs) = registered.get(id) else {
            differences.keys.push(Key::Service((*id).to_owned()));
            continue;
        };
        // The service allows API clients to change its tags in the catalog.
        let adopts = ours.enable_tag_override && theirs.tags != ours.tags;
        if adopts {
            differences.tags.push(((*id).to_owned(), theirs.tags.clone()));
        }
        if !same_service(ours, theirs, adopts) {
            differences.keys.push(Key::Service((*id).to_owned()));
        }
    }
    let foreign = registered.keys().filter(|id| !local.services.contains_key(**id));
    let foreign = foreign.filter(|id| **id != SERVERS_SERVICE);
    differences.keys.extend(foreign.map(|id| Key::Service((*id).to_owned())));
}

fn compare_checks(local: &LocalRows<'_>, catalog: &CatalogRows, differences: &mut Differences) {
    let registered: BTreeMap<_, _> = catalog.checks.iter().map(|it| (it.id.as_str(), it)).collect();
    for (id, (ours, output_may_differ)) in &local.checks {
        let same = registered.get(id).is_some_and(|it| same_check(ours, it, *output_may_differ));
        if !same {
            differences.keys.push(Key::Check((*id).to_owned()));
        }
    }
    for (id, check) in registered {
        let servers = id == SERVERS_CHECK
            || check.service_id == SERVERS_SERVICE && !local.services.contains_key(SERVERS_SERVICE);
        if !servers && !local.checks.contains_key(id) {
            differences.keys.push(Key::Check(id.to_owned()));
        }
    }
}

fn same_node(ours: &Node, theirs: &Node) -> bool {
    ours.id == theirs.id
        && ours.address == theirs.address
        && same_map(ours.tagged_addresses.as_ref(), theirs.tagged_addresses.as_ref())
        && same_map(ours.meta.as_ref(), theirs.meta.as_ref())
}

fn same_service(ours: &Service, theirs: &Service, tags_may_differ: bool) -> bool {
    ours.name == theirs.name
        && (tags_may_differ || ours.tags == theirs.tags)
        && ours.address == theirs.address
        && same_map(ours.tagged_addresses.as_ref(), theirs.tagged_addresses.as_ref())
        && same_map(ours.meta.as_ref(), theirs.meta.as_ref())
        && ours.port == theirs.port
        && ours.weights == theirs.weights
        && ours.enable_tag_override == theirs.enable_tag_override
        && ours.kind == theirs.kind
        && ours.mesh == theirs.mesh
}

/// Compares two checks, except for the name and the tags of the service, which follow from the service.
fn same_check(ours: &Check, theirs: &Check, output_may_differ: bool) -> bool {
    ours.name == theirs.name
        && ours.status == theirs.status
        && ours.notes == theirs.notes
        && (output_may_differ || ours.output == theirs.output)
        && ours.service_id == theirs.service_id
        && ours.kind == theirs.kind
}

/// Compares two maps. `None` equals an empty map.
fn same_map<V: PartialEq>(
    ours: Option<&BTreeMap<String, V>>,
    theirs: Option<&BTreeMap<String, V>>,
) -> bool {
    let filled = |it: &&BTreeMap<String, V>| !it.is_empty();
    ours.filter(filled) == theirs.filter(filled)
}
/// The check that the leader registers for each node. The agent does not remove it.
pub(crate) const SERVERS_CHECK: &str = SERF_HEALTH;
