//! The keys of an [excerpt](crate::excerpt). It has no tombstones, because each update brings the index.

use tribune_base::id::Index;

use super::{Entry, Table};
use crate::table::Effects;

impl Table {
    /// Sets the row of a key as it is at the servers. `None` removes it.
    pub(crate) fn copy(&mut self, key: &[u8], entry: Option<&Entry>) {
        if let Some(old) = self.get(key).cloned() {
            self.remove_row(&old, &mut Effects::new(Index(0)));
        }
        if let Some(entry) = entry {
            self.reindex(None, Some(entry.parts()));
            self.rows.insert(entry.clone());
        }
    }

    /// Sets the index of the queries for a prefix, and for a key that does not exist.
    pub(crate) const fn copy_index(&mut self, index: Index) {
        (self.newest, self.reaped) = (index, index);
    }
}
