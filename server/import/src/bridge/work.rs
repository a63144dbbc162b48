//! The operations that bring one node of a side up to date. They change only rows with a mark.

use std::collections::{BTreeMap, BTreeSet};

use super::catalog::{Check, Head, Node, Service};

/// An operation of a transaction. It fails unless the stored row has the index of this one, or that index is zero
/// and there is no stored row.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Operation {
    PutNode(Head),
    PutService(Service),
    PutCheck(Check),
    DeleteNode(Head),
    DeleteService(Service),
    DeleteCheck(Check),
}

/// A row of a node, by its id.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Row {
    Node,
    Service(String),
    Check(String),
}

/// Operations that must take effect together, such as a service and its checks.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Step {
    pub(super) operations: Vec<Operation>,
    /// The original of a deleted row, if its side does not show it. It may only be hidden.
    pub(super) missing: Option<Row>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Work {
    pub(super) node: String,
    /// The name of the original.
    pub(super) origin: String,
    /// Begins each transaction. It has the row of the node, so that nothing happens after an agent has taken the
    /// name, and the checks of the node, so that no service appears without them.
    pub(super) base: Vec<Operation>,
    pub(super) steps: Vec<Step>,
}

impl Work {
    /// Creates the copy of `original` with this name, or updates the `old` one.
    pub(super) fn update(name: &str, original: &Node, old: Option<&Node>) -> Option<Self> {
        let blank = Node::default();
        let old = old.unwrap_or(&blank);
        let mut checks = BTreeMap::<&str, Vec<_>>::new();
        for check in original.checks.values().filter(|it| !it.is_copy()) {
            checks.entry(&check.service).or_default().push(check);
        }
        let mut kept = BTreeSet::new();
        let mut put_checks = |service: &str| {
            let all = checks.remove(service).unwrap_or_default();
            kept.extend(all.iter().map(|it| it.copy_id()));
            let mut new: Vec<_> =
                all.iter().filter_map(|it| it.copy(old.checks.get(it.copy_id()))).collect();
            // The others follow in a later transaction.
            new.sort_by_key(|it| it.status == "passing");
            new.into_iter().take(CHECKS_MAX).map(Operation::PutCheck)
        };
        let head = original.head.copy(name, old.head.modify_index);
        let is_same_head = head == old.head;
        let base: Vec<_> = [Operation::PutNode(head)].into_iter().chain(put_checks("")).collect();
        let (mut steps, mut services) = (Vec::new(), BTreeSet::from([""]));
        for service in original.mirrored() {
            let present = old.services.get(&service.id);
            if present.is_none_or(Service::is_copy) {
                services.insert(&service.id);
                let put = service.copy(present).map(Operation::PutService);
                let operations: Vec<_> = put.into_iter().chain(put_checks(&service.id)).collect();
                steps
                    .extend((!operations.is_empty()).then_some(Step { operations, missing: None }));
            }
        }
        steps.extend(delete_services(old, Some(original), |it| !services.contains(it)));
        let is_stale = |it: &Check| services.contains(&*it.service) && !kept.contains(&*it.id);
        steps.extend(delete_checks(old, Some(original), is_stale));
        let (node, origin) = (name.to_owned(), original.head.name.clone());
        (!is_same_head || 1 < base.len() || !steps.is_empty()).then_some(Self {
            node,
            origin,
            base,
            steps,
        })
    }

    /// Removes a copy: first its services, then the node. `original` is the node with the name of its origin.
    /// If the copy only changes its name, `successor` has the new one as far as it exists, and no service has a gap.
    pub(super) fn remove(
        copy: &Node,
        original: Option<&Node>,
        successor: Option<Option<&Node>>,
    ) -> Option<Self> {
        let mut base = vec![Operation::PutNode(copy.head.clone())];
        let is_awaited = |id: &str| {
            successor.is_some_and(|it| it.is_none_or(|it| !it.services.contains_key(id)))
                && original.is_some_and(|it| it.mirrored().any(|it| it.id == id))
        };
        let steps = if successor == Some(None) {
            Vec::new()
        } else if copy.services.values().any(Service::is_copy) {
            delete_services(copy, original, |it| !is_awaited(it))
        } else if copy.services.is_empty() && copy.checks.values().all(Check::is_copy) {
            base.clear();
            let operations = vec![Operation::DeleteNode(copy.head.clone())];
            vec![Step { operations, missing: original.is_none().then_some(Row::Node) }]
        } else {
            delete_checks(copy, original, |_| true)
        };
        let (node, origin) = (copy.head.name.clone(), copy.origin()?.to_owned());
        (!steps.is_empty()).then_some(Self { node, origin, base, steps })
    }

    /// Removes the marked rows of a node that is no longer a copy.
    pub(super) fn remove_leftovers(node: &Node) -> Option<Self> {
        // Without its checks, a service would look healthy.
        let mut steps = delete_services(node, None, |_| true);
        if steps.is_empty() {
            steps = delete_checks(node, None, |_| true);
        }
        let node = node.head.name.clone();
        (!steps.is_empty()).then(|| Self { node, steps, ..Self::default() }.unconfirmed())
    }

    /// Removes all marked rows of a node, even if their originals exist.
    pub(super) fn clear(node: &Node) -> Option<Self> {
        if node.is_copy() {
            Self::remove(node, None, None).map(Self::unconfirmed)
        } else {
            Self::remove_leftovers(node)
        }
    }

    fn unconfirmed(mut self) -> Self {
        self.steps.iter_mut().for_each(|it| it.missing = None);
        self
    }

    /// As much of it as fits into one transaction.
    pub(super) fn beginning(&self) -> Self {
        let mut count = self.base.len();
        let fitting = self.steps.iter().take_while(|it| {
            count += it.operations.len();
            count <= OPERATIONS_MAX
        });
        self.with(fitting.cloned().collect())
    }

    /// One transaction for each step, so that a step that is refused does not hold up the others.
    pub(super) fn split(&self) -> Vec<Self> {
        let steps = self.steps.iter().map(|it| self.with(vec![it.clone()]));
        let is_base_enough = self.steps.is_empty() || 1 < self.base.len();
        is_base_enough.then(|| self.with(Vec::new())).into_iter().chain(steps).collect()
    }

    fn with(&self, steps: Vec<Step>) -> Self {
        Self {
            node: self.node.clone(),
            origin: self.origin.clone(),
            base: self.base.clone(),
            steps,
        }
    }

    pub(super) fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.base.iter().chain(self.steps.iter().flat_map(|it| &it.operations))
    }

    /// The rows of the original whose absence its side has to confirm before the transaction is sent.
    pub(super) fn missing(&self) -> impl Iterator<Item = &Row> {
        self.steps.iter().flat_map(|it| &it.missing)
    }
}

/// A service takes its checks with it, so it stays if one of them is no copy.
fn delete_services(
    node: &Node,
    original: Option<&Node>,
    which: impl Fn(&str) -> bool,
) -> Vec<Step> {
    let is_free = |id: &str| node.checks.values().all(|it| it.service != id || it.is_copy());
    let step = |it: &Service| Step {
        operations: vec![Operation::DeleteService(it.clone())],
        missing: original
            .is_none_or(|node| !node.services.contains_key(&it.id))
            .then(|| Row::Service(it.id.clone())),
    };
    let all = node.services.values();
    all.filter(|it| it.is_copy() && which(&it.id) && is_free(&it.id)).map(step).collect()
}

fn delete_checks(
    node: &Node,
    original: Option<&Node>,
    which: impl Fn(&Check) -> bool,
) -> Vec<Step> {
    let step = |it: &Check| Step {
        operations: vec![Operation::DeleteCheck(it.clone())],
        missing: original
            .is_none_or(|node| !node.checks.contains_key(it.original_id()))
            .then(|| Row::Check(it.original_id().to_owned())),
    };
    node.checks.values().filter(|it| it.is_copy() && which(it)).map(step).collect()
}

/// The limit of Consul 1.8.
const OPERATIONS_MAX: usize = 64;
/// A node, a service and this many checks of each fit into a transaction.
const CHECKS_MAX: usize = OPERATIONS_MAX / 2 - 1;
