//! The operations that bring one node of a side up to date. They change only rows with a mark.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use tribune_api::v1::diagnosis::COPY_NOTE;

use super::catalog::{Check, FAILURE_SUFFIX, Head, Node, Row, Servers, Service};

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
    /// Begins each transaction. It has the row of a copied node, so that nothing happens after an agent has taken
    /// the name, and the checks of the node, so that no service appears without them.
    pub(super) base: Vec<Operation>,
    pub(super) steps: Vec<Step>,
    /// Replaces `base` in the transactions that must succeed even if `base` is refused: the node as it is.
    guard: Option<Head>,
    /// The checks that get another status, without their texts.
    statuses: Vec<Check>,
}

impl Work {
    /// Creates the copy of the `wanted` rows of `original` with this name, or updates the `old` one.
    pub(super) fn update(
        name: &str,
        source: &Servers,
        mut wanted: Cow<'_, Node>,
        original: &Node,
        old: Option<&Node>,
    ) -> Option<Self> {
        let (guard, blank) = (old.map(|it| it.head.clone()), Node::default());
        let old = old.unwrap_or(&blank);
        let head = original.head.copy(name, source, &old.head);
        for check in original.checks.values().filter(|it| it.status != "passing") {
            if old.checks.get(check.copy_id()).is_some_and(|it| !it.is_copy()) {
                wanted.to_mut().add_failure(check);
            }
        }
        let mut work = Self { node: name.to_owned(), guard, ..Self::rows(&wanted, original, old) };
        let is_needed = head != old.head || work.operations().next().is_some();
        work.base.insert(0, Operation::PutNode(head));
        is_needed.then_some(work)
    }

    /// Keeps copies of the `wanted` rows of `original` on a real node.
    pub(super) fn supplement(wanted: &Node, original: &Node, node: &Node) -> Option<Self> {
        Some(Self::rows(wanted, original, node)).filter(|it| it.operations().next().is_some())
    }

    fn rows(wanted: &Node, original: &Node, old: &Node) -> Self {
        let mut checks = BTreeMap::<&str, Vec<_>>::new();
        for check in wanted.checks.values().filter(|it| !it.is_copy()) {
            checks.entry(&check.service).or_default().push(check);
        }
        let (mut kept, mut statuses) = (BTreeSet::new(), Vec::new());
        let mut put_checks = |service: &str| {
            let all = checks.remove(service).unwrap_or_default();
            kept.extend(all.iter().map(|it| it.copy_id().to_owned()));
            // A real check that the token cannot see may have the id of a missing copy.
            let missing = all.iter().filter(|it| !old.checks.contains_key(it.copy_id()));
            for failure in missing.filter(|it| it.status != "passing").map(|it| it.failure()) {
                let copy = failure.copy(old.checks.get(&failure.id));
                statuses.extend(copy.and_then(|it| new_status(&it, old)));
                kept.insert(failure.id);
            }
            let mut new: Vec<_> =
                all.iter().filter_map(|it| it.copy(old.checks.get(it.copy_id()))).collect();
            let is_renamed = |it: &Check| {
                old.services.get(service).is_some_and(|own| own.name != it.service_name)
            };
            new.retain(|it| is_renamed(it) || old.checks.get(&it.id) != Some(it));
            statuses.extend(new.iter().filter_map(|it| new_status(it, old)));
            // The others follow in a later transaction.
            new.sort_by_key(|it| it.status == "passing");
            new.into_iter().take(CHECKS_MAX).map(Operation::PutCheck)
        };
        let base = put_checks("").collect();
        let (mut steps, mut services) = (Vec::new(), BTreeSet::new());
        for service in wanted.mirrored() {
            let present = old.services.get(&service.id);
            if present.is_none_or(Service::is_copy) || !old.is_copy() {
                services.insert(&*service.id);
                let put = service.copy(present).map(Operation::PutService);
                let mut operations: Vec<_> = put_checks(&service.id).collect();
                // In Tribune, a new name or tag of a service changes the indexes of its checks.
                let place = if present.is_some() { operations.len() } else { 0 };
                operations.splice(place..place, put);
                steps
                    .extend((!operations.is_empty()).then_some(Step { operations, missing: None }));
            }
        }
        steps.extend(delete_services(old, Some(original), |it| !services.contains(it)));
        let stays =
            |id: &str| services.contains(id) || !old.services.get(id).is_some_and(Service::is_copy);
        let is_stale = |it: &Check| stays(&it.service) && !kept.contains(&*it.id);
        steps.extend(delete_checks(old, Some(original), is_stale));
        let (node, origin) = (old.head.name.clone(), original.head.name.clone());
        Self { node, origin, base, steps, guard: None, statuses }
    }

    /// Removes a copy: its services, its checks, and then the node. `original` has the name of its origin.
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
        } else if copy.services.is_empty() && copy.checks.is_empty() {
            base.clear();
            let operations = vec![Operation::DeleteNode(copy.head.clone())];
            vec![Step { operations, missing: original.is_none().then_some(Row::Node) }]
        } else {
            delete_checks(copy, original, |_| true)
        };
        let (node, origin) = (copy.head.name.clone(), copy.origin()?.to_owned());
        let guard = (!base.is_empty()).then(|| copy.head.clone());
        (!steps.is_empty()).then(|| Self { node, origin, base, steps, guard, ..Self::default() })
    }

    /// Removes the marked rows of a node that is no longer a copy.
    pub(super) fn remove_leftovers(node: &Node) -> Option<Self> {
        let of =
            |steps| Self { node: node.head.name.clone(), steps, ..Self::default() }.unconfirmed();
        of(delete_services(node, None, |_| true))
            .or_else(|| of(delete_checks(node, None, |_| true)))
    }

    /// Removes the marked rows of a real node that the other side does not show.
    pub(super) fn remove_supplements(node: &Node) -> Option<Self> {
        // Without its checks, a service would look healthy.
        let mut steps = delete_services(node, None, |_| true);
        if steps.is_empty() {
            steps = delete_checks(node, None, |it| {
                !node.services.get(&it.service).is_some_and(Service::is_copy)
            });
        }
        let node = node.head.name.clone();
        (!steps.is_empty()).then(|| Self { origin: node.clone(), node, steps, ..Self::default() })
    }

    /// Removes all marked rows of a node, even if their originals exist.
    pub(super) fn clear(node: &Node) -> Option<Self> {
        if node.is_copy() {
            Self::remove(node, None, None).and_then(Self::unconfirmed)
        } else {
            Self::remove_leftovers(node)
        }
    }

    /// Only its deletions, whether or not their originals exist.
    fn unconfirmed(mut self) -> Option<Self> {
        self.steps.retain(|it| !matches!(it.operations[..], [Operation::PutCheck(_)]));
        self.steps.iter_mut().for_each(|it| it.missing = None);
        (!self.steps.is_empty()).then_some(self)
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

    /// One transaction for each status and each step, so that a row that is refused does not hold up the others.
    pub(super) fn split(&self) -> Vec<Self> {
        let alone = |step| Self {
            base: self.guard.iter().cloned().map(Operation::PutNode).collect(),
            ..self.with(vec![step])
        };
        let statuses = self.statuses.iter().cloned().map(Operation::PutCheck);
        let statuses = statuses.map(|it| alone(Step { operations: vec![it], missing: None }));
        let steps = self.steps.iter().cloned().map(|it| match it.operations[..] {
            [Operation::DeleteService(_) | Operation::DeleteCheck(_)] => alone(it),
            _ => self.with(vec![it]),
        });
        let is_new = |it: &Operation| !matches!(it, Operation::PutNode(it) if self.guard.as_ref() == Some(it));
        let base = self.base.iter().any(is_new).then(|| self.with(Vec::new()));
        statuses.chain(base).chain(steps).collect()
    }

    fn with(&self, steps: Vec<Step>) -> Self {
        let (node, origin, base) = (self.node.clone(), self.origin.clone(), self.base.clone());
        Self { node, origin, base, steps, ..Self::default() }
    }

    /// Whether it deletes a node that looks empty. That would also delete the rows that the token cannot see.
    pub(super) fn deletes_node(&self) -> bool {
        self.operations().any(|it| matches!(it, Operation::DeleteNode(_)))
    }

    /// Whether a check is still missing that `earlier` work should have added to an existing row.
    pub(super) fn repeats(&self, earlier: &Self) -> bool {
        self.statuses.iter().any(|it| it.modify_index == 0 && earlier.statuses.contains(it))
    }

    pub(super) fn creates_node(&self) -> bool {
        matches!(self.base.first(), Some(Operation::PutNode(it)) if it.modify_index == 0)
    }

    pub(super) fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.base.iter().chain(self.steps.iter().flat_map(|it| &it.operations))
    }

    /// The rows of the original whose absence its side has to confirm before the transaction is sent.
    pub(super) fn missing(&self) -> impl Iterator<Item = &Row> {
        self.steps.iter().flat_map(|it| &it.missing)
    }
}

/// The smallest row that gives `node` the status of the copied `check`, if it lacks that status.
fn new_status(check: &Check, node: &Node) -> Option<Check> {
    let has_place = node.head.modify_index != 0
        && (check.service.is_empty() || node.services.contains_key(&check.service));
    let is_new = node.checks.get(&check.id).is_none_or(|it| it.status != check.status);
    (has_place && is_new).then(|| Check {
        notes: COPY_NOTE.to_owned(),
        output: String::new(),
        ..check.clone()
    })
}

/// Consul ignores the case of ids, so it never confirms the absence of a row whose id has changed its case.
fn lacks<T>(rows: &BTreeMap<String, T>, id: &str) -> bool {
    let id = id.to_lowercase();
    rows.keys().all(|it| it.to_lowercase() != id)
}

/// A service takes its checks with it, so it fails instead if one of them is no copy.
fn delete_services(
    node: &Node,
    original: Option<&Node>,
    which: impl Fn(&str) -> bool,
) -> Vec<Step> {
    let is_free = |id: &str| node.checks.values().all(|it| it.service != id || it.is_copy());
    let step = |it: &Service| {
        Some(Step {
            operations: vec![if is_free(&it.id) {
                Operation::DeleteService(it.clone())
            } else {
                Operation::PutCheck(absence(node, it)?)
            }],
            missing: original
                .is_none_or(|node| lacks(&node.services, &it.id))
                .then(|| Row::Service(it.id.clone())),
        })
    };
    let all = node.services.values();
    all.filter(|it| it.is_copy() && which(&it.id)).filter_map(step).collect()
}

/// The check that fails a copied service without an original, unless `node` has it.
fn absence(node: &Node, service: &Service) -> Option<Check> {
    let id = format!("{}:gone{FAILURE_SUFFIX}", service.id);
    (!node.checks.contains_key(&id)).then(|| Check {
        id,
        name: "The original is gone".to_owned(),
        status: "critical".to_owned(),
        notes: COPY_NOTE.to_owned(),
        service: service.id.clone(),
        ..Check::default()
    })
}

fn delete_checks(
    node: &Node,
    original: Option<&Node>,
    which: impl Fn(&Check) -> bool,
) -> Vec<Step> {
    let step = |it: &Check| Step {
        operations: vec![Operation::DeleteCheck(it.clone())],
        missing: original
            .is_none_or(|node| lacks(&node.checks, it.original_id()))
            .then(|| Row::Check(it.original_id().to_owned())),
    };
    node.checks.values().filter(|it| it.is_copy() && which(it)).map(step).collect()
}

/// The limit of Consul 1.8.
const OPERATIONS_MAX: usize = 64;
/// A node, a service and this many checks of each fit into a transaction.
const CHECKS_MAX: usize = OPERATIONS_MAX / 2 - 1;
