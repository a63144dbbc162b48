//! Estimates of the memory for this node's services and checks, in bytes.

use std::collections::BTreeMap;

use tribune_state::catalog::copied_len;

use crate::check::LocalCheck;
use crate::definition::{CheckDefinition, ServiceDefinition};
use crate::persist;
use crate::sync::Key;

/// The memory of each service and check.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    by_key: BTreeMap<Key, usize>,
    total: usize,
}

impl Memory {
    /// Records the memory of a row. Zero: it is removed.
    pub(crate) fn set(&mut self, key: Key, len: usize) {
        let old = if len == 0 { self.by_key.remove(&key) } else { self.by_key.insert(key, len) };
        self.total = self.total + len - old.unwrap_or(0);
    }

    /// The total after these rows are added or replaced. `None`: it does not grow.
    pub(crate) fn grown_by(&self, rows: impl IntoIterator<Item = (Key, usize)>) -> Option<usize> {
        let rows: BTreeMap<_, _> = rows.into_iter().collect();
        let old: usize = rows.keys().filter_map(|it| self.by_key.get(it)).sum();
        let new: usize = rows.values().sum();
        (old < new).then(|| self.total + new - old)
    }
}

/// A service without its checks.
pub(crate) fn of_service(definition: &ServiceDefinition) -> usize {
    of_file(&persist::service(definition))
}

/// A check with the name and the tags of its service. Its row and the catalog's copy each have the longest output.
pub(crate) fn of_check(
    definition: &CheckDefinition,
    output_max: usize,
    (service, tags): (&str, &[String]),
) -> usize {
    of_file(&persist::check(definition)) + 2 * output_max + copied_len(&[service], tags)
}

pub(crate) fn of_local_check(LocalCheck { definition, output_max, row, .. }: &LocalCheck) -> usize {
    // Only the row has the reason for maintenance.
    let reason = row.notes.len().saturating_sub(definition.notes.len());
    of_check(definition, *output_max, (&row.service_name, &row.service_tags)) + reason
}

/// The agent has a definition, a row and the catalog's copy of it, and each of their texts is an allocation.
fn of_file(json: &[u8]) -> usize {
    3 * (json.len() + 16 * json.split(|it| *it == b',').count())
}
