//! Instances that a lookup cannot tell apart. A lookup that follows weights or zones examines each class once, so its
//! work does not grow with the number of instances.

use std::collections::BTreeMap;

use super::{Group, Instance, Locality, Status, named};
use crate::reader::Reader;

/// What a [`Group`] keeps of a class.
pub(super) struct Members {
    locality: Locality,
    /// Their numbers in the group. Invariant: there is at least one.
    numbers: Vec<usize>,
}

/// The instances of a service that have the same tags, named ports, weights, locality and health.
#[derive(Clone, Copy)]
#[allow(missing_debug_implementations, reason = "it only borrows")]
pub struct InstanceClass<'a> {
    rows: Reader<'a>,
    group: &'a Group,
    members: &'a Members,
}

impl<'a> InstanceClass<'a> {
    /// The number of instances, including those that the caller may not see.
    pub const fn size(self) -> usize {
        self.members.numbers.len()
    }

    /// Where the instances are.
    pub const fn locality(self) -> &'a Locality {
        &self.members.locality
    }

    /// An instance that stands for all. The caller may not see it, so it belongs into no answer.
    pub fn sample(self) -> (Instance<'a>, Status) {
        self.rows.state.catalog.status(self.group, self.members.numbers[0])
    }

    /// The instance with a number below [`size`](Self::size). `None`: the caller may not see it.
    pub fn get(self, number: usize) -> Option<(Instance<'a>, Status)> {
        self.rows.status(self.group, self.members.numbers[number])
    }
}

impl<'a> Reader<'a> {
    /// The instances of a service, in classes. The first call after a change of the service reads all instances.
    pub fn classes(self, service: &str) -> Vec<InstanceClass<'a>> {
        let Some(group) = named(&self.state.catalog.groups, service) else { return Vec::new() };
        let all = group.statuses.classes.get_or_init(|| self.classify(group).into());
        all.iter().map(|members| InstanceClass { rows: self, group, members }).collect()
    }

    /// Whether all instances of a service have one weight, both when they pass and when they warn.
    pub fn has_equal_weights(self, service: &str) -> bool {
        let Some(group) = named(&self.state.catalog.groups, service) else { return true };
        *group.has_equal_weights.get_or_init(|| {
            let first = group.instances.first().map(|it| it.1.passing);
            group.instances.values().all(|it| Some(it.passing) == first && it.warning == it.passing)
        })
    }

    fn classify(self, group: &Group) -> Vec<Members> {
        let mut classes = BTreeMap::new();
        for number in 0..group.instances.len() {
            let (instance, status) = self.state.catalog.status(group, number);
            let service = instance.service;
            // This text also has the named ports.
            let place = service.mesh.as_ref().and_then(|it| it.locality.as_deref());
            let weights = [service.weights.passing, service.weights.warning];
            let is_kept = self.state.all().mass_failure_keeps(instance, status);
            let condition = self.condition(instance, status);
            let members = classes
                .entry((&service.tags, place, weights, condition, is_kept))
                .or_insert_with(|| Members { locality: service.locality(), numbers: Vec::new() });
            members.numbers.push(number);
        }
        classes.into_values().collect()
    }
}
