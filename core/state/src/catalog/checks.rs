//! The checks of one node. Most nodes have a few, but one that stands for a container cluster has thousands.

use std::ops::Deref;
use std::sync::Arc;

use tribune_base::tree::Tree;

use super::row::{Check, Name};

/// A map from ids to checks, which also finds the checks of one service.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Checks {
    by_id: Tree<Name, Arc<Check>>,
    /// Pairs of a service id and a check id. To save memory, it is empty for at most [`SCANNED_MAX`] checks.
    by_service: Tree<(Name, Name), ()>,
}

impl Checks {
    /// Adds or replaces a check. Returns the old one.
    pub(super) fn insert(&mut self, id: Name, check: Arc<Check>) -> Option<Arc<Check>> {
        let old = self.by_id.insert(id, Arc::clone(&check));
        self.reindex(old.as_deref(), Some(&check));
        old
    }

    pub(super) fn remove(&mut self, id: &Name) {
        let old = self.by_id.remove(id);
        self.reindex(old.as_deref(), None);
    }

    /// The checks of a service, by id. With an empty `service_id`, those of the node itself.
    pub(super) fn of_service(&self, service_id: &str) -> impl Iterator<Item = &Check> {
        let scanned = self
            .by_service
            .is_empty()
            .then(|| self.by_id.values().filter(move |it| it.service_id == service_id));
        let indexed = scanned.is_none().then(|| {
            let keys =
                self.by_service.iter_from(&(service_id.into(), Name::default())).map(|it| it.0);
            keys.take_while(move |it| *it.0 == *service_id).filter_map(|it| self.by_id.get(&it.1))
        });
        scanned.into_iter().flatten().chain(indexed.into_iter().flatten()).map(|it| &**it)
    }

    fn reindex(&mut self, old: Option<&Check>, new: Option<&Check>) {
        let key = |it: &Check| (Name::from(&*it.service_id), Name::from(&*it.id));
        if self.by_id.len() <= SCANNED_MAX {
            self.by_service = Tree::default();
        } else if self.by_service.is_empty() {
            self.by_service = self.by_id.values().map(|it| (key(it), ())).collect();
        } else if old.map(|it| &it.service_id) != new.map(|it| &it.service_id) {
            if let Some(old) = old {
                self.by_service.remove(&key(old));
            }
            if let Some(new) = new {
                self.by_service.insert(key(new), ());
            }
        }
    }
}

impl Deref for Checks {
    type Target = Tree<Name, Arc<Check>>;

    fn deref(&self) -> &Self::Target {
        &self.by_id
    }
}

/// The maximum number of checks without an index. It is lower in tests, so that they use the index.
const SCANNED_MAX: usize = if cfg!(test) { 2 } else { 32 };

#[cfg(test)]
proptest::proptest! {
    #[test]
    fn the_index_finds_the_same_checks_as_a_scan(
        steps in proptest::collection::vec(("[a-e]", proptest::option::weighted(0.7, "x{0,2}")), 0..30),
    ) {
        let mut checks = Checks::default();
        for (id, service_id) in steps {
            let name = Name::from(&*id);
            match service_id {
                Some(service_id) => _ = checks.insert(name, Check { id, service_id, ..Check::default() }.into()),
                None => checks.remove(&name),
            }
            for service_id in ["", "x", "xx"] {
                let scanned = checks.values().map(|it| &**it).filter(|it| it.service_id == service_id);
                assert!(checks.of_service(service_id).eq(scanned), "{service_id:?}");
            }
        }
    }
}
