//! Imports between the model clusters, with the plan and the record of a real one.

use serde_json::json;

use super::super::catalog::Node;
use super::super::shared::Shared;
use super::World;
use crate::journal::Journal;
use crate::object::{Kind, Objects, from_rows};
use crate::plan::{Permissions, Plan};

impl World {
    /// Registers a node in Consul, and imports it.
    pub(super) fn import(&mut self, name: &str) {
        if self.imported.insert(name.to_owned()) {
            let services = [("db".to_owned(), true)].into();
            self.clusters[0].register(name, &services, true);
            assert_eq!(self.pass(name).len(), 3);
            self.clusters[1].register(name, &services, true);
        }
    }

    /// Imports a node that both sides register, each with its own address and service.
    pub(super) fn import_namesake(&mut self) {
        for (cluster, id) in self.clusters.iter_mut().zip(["db", "web"]) {
            cluster.register("namesake", &[(id.to_owned(), true)].into(), false);
        }
        assert_eq!(self.pass("namesake"), [""; 0], "the real rows of Tribune's node change");
    }

    /// Records the first import of a node, and returns its changes.
    fn pass(&mut self, name: &str) -> Vec<String> {
        let [source, target] = self
            .clusters
            .each_ref()
            .map(|it| it.catalog.nodes.get(name).map(objects).unwrap_or_default());
        let may = Permissions { overwrite: false, prune: true, follow: false, has_others: true };
        let mut journal = Journal::default();
        let changes = Plan::new(&source, &target, &journal, may).changes;
        journal
            .record(changes.iter().map(|it| (it.id, vec![it.object().fingerprint])).collect())
            .unwrap();
        self.record.on_import(&Shared::default(), &journal, &source, &target);
        changes.iter().map(ToString::to_string).collect()
    }
}

fn objects(node: &Node) -> Objects {
    let mut rows = vec![(Kind::Node, json!(node.head))];
    rows.extend(node.services.values().map(|it| (Kind::Service, json!(it))));
    rows.extend(node.checks.values().map(|it| (Kind::Check, json!(it))));
    rows.iter_mut().for_each(|it| it.1["Node"] = json!(node.head.name));
    from_rows(rows)
}
