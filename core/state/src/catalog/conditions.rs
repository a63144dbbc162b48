//! The index that a transaction's condition on a row compares.
//!
//! A check has copies of the names of its node and service, and of the service's tags, so a write of these gives it a new
//! index. A client cannot know that index when it writes the service and then the check in one transaction. So from format
//! 4 on, a condition ignores the copies that its own entry has updated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tribune_base::id::Index;

use super::{Check, Name, Row, RowName, Table, fold};
use crate::entry::Entry;
use crate::format::Format;
use crate::table::{Command, Effects, Snapshot, Tx};
use crate::txn::Command as Txn;

/// The index that a check had before the current entry updated its copies, by its node and its id.
#[derive(Debug, Default)]
pub(crate) struct FormerIndexes(BTreeMap<(Name, String), Index>);

impl FormerIndexes {
    /// Call this for each write of a check.
    pub(super) fn remove(&mut self, node: &Name, id: &str) {
        if !self.0.is_empty() {
            self.0.remove(&(Name::clone(node), id.to_owned()));
        }
    }
}

impl Table {
    /// Replaces a check with a clone of it that has newer copies.
    pub(super) fn update_copies(&mut self, key: &Name, check: Check, effects: &mut Effects) {
        let name = (Name::clone(key), check.id.clone());
        let former = effects.former_indexes.0.get(&name).copied().unwrap_or(check.modify);
        self.put_check(key, check, effects);
        effects.former_indexes.0.insert(name, former);
    }
}

/// The index that a condition on a row compares, if the row exists.
pub(crate) fn compared_index(tx: &Tx<'_>, name: &RowName) -> Option<Index> {
    let current = tx.state.modify_index(name)?;
    if let RowName::Check { node, id } = name
        && Format::FOURTH <= tx.state.format
        && let Some(former) = tx.effects.former_indexes.0.get(&(fold(node), id.clone()))
    {
        return Some(*former);
    }
    Some(current)
}

impl Snapshot {
    /// The oldest format in which an entry does not fail its own conditions by updating the copies in a check.
    pub fn format_for_conditions(&self, entry: &Entry) -> Format {
        // The changed services by their node and id. An empty id stands for the node.
        let mut changed = BTreeSet::new();
        for command in &entry.commands {
            let Command::Txn(command) = command else { continue };
            if let Txn::Put { row, .. } = command {
                changed.extend(self.changed_original(row));
            }
            if !changed.is_empty()
                && let Some(check) = self.unchanged_check(command)
                && ["", &check.service_id]
                    .iter()
                    .any(|id| changed.contains(&(fold(&check.node), (*id).to_owned())))
            {
                return Format::FOURTH;
            }
        }
        Format::FIRST
    }

    /// The node and the service id of a row, if writing it changes what checks copy.
    fn changed_original(&self, row: &Row) -> Option<(Name, String)> {
        match (row, self.all().catalog_row(&row.name())?) {
            (Row::Node(new), Row::Node(old)) if new.name != old.name => {
                Some((fold(&new.name), String::new()))
            }
            (Row::Service { node, service: new }, Row::Service { service: old, .. })
                if new.name != old.name || new.tags != old.tags =>
            {
                Some((fold(node), new.id.clone()))
            }
            _ => None,
        }
    }

    /// The stored check, if an operation has a condition on one and the condition holds in this state.
    fn unchanged_check(&self, command: &Txn) -> Option<Arc<Check>> {
        let (name, cas) = match command {
            Txn::Put { row, cas } => (row.name(), *cas),
            Txn::Remove { row, cas } => (row.clone(), *cas),
            Txn::Read(_) | Txn::Kv(_) | Txn::EndSession(_) => return None,
        };
        let Row::Check(check) = self.all().catalog_row(&name)? else { return None };
        (cas == Some(check.modify)).then_some(check)
    }
}
