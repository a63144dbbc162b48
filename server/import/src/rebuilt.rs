//! Notices that the source has lost its data, so that the import does not delete what may be the last copies.
//!
//! All copies then become *stranded* in the journal. Each stays so until the source shows its original again, so
//! neither new data nor a restart of the import lets the deletions through.
//!
//! The source looks rebuilt if all servers of Consul have new node ids, or etcd's revision has gone back. It also does
//! if everything that was imported earlier, at least two objects, is gone, unless Consul still has one of its old
//! servers and the index of its keys has not gone back.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::object::{Id, Objects, shows};
use super::{Importer, source_error};

/// Tells a source from its successor at the same address. What is unknown is empty.
#[derive(Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct Lineage {
    /// The node ids of Consul's servers.
    pub(super) servers: BTreeSet<String>,
    /// The index of Consul's keys at the last pass that was not idle. It can also go back in a living source.
    pub(super) index: Option<u64>,
    /// The revision of etcd.
    pub(super) revision: Option<u64>,
}

impl Lineage {
    /// Whether this is the Consul that had the lineage `old`. Ids alone can outlast the data.
    fn continues(&self, old: &Self) -> bool {
        !self.servers.is_disjoint(&old.servers) && old.index.is_some() && old.index <= self.index
    }

    /// Why this cannot be the source that had the lineage `old`.
    fn break_with(&self, old: &Self) -> Option<&'static str> {
        if self.revision.zip(old.revision).is_some_and(|(new, old)| new < old) {
            return Some("its revision has gone back");
        }
        let is_known = !self.servers.is_empty() && !old.servers.is_empty();
        (is_known && self.servers.is_disjoint(&old.servers)).then_some("all its servers are new")
    }
}

impl Importer<'_> {
    /// Updates which copies are stranded, after a pass has read `source`. Returns a warning if all have become so.
    /// A pass that `is_idle` has nothing to decide, and does not search the other parts.
    pub(super) fn notice_rebuild(
        &mut self,
        source: &Objects,
        is_idle: bool,
    ) -> Result<Option<String>, String> {
        let mut lineage = self.source.lineage(!is_idle).map_err(source_error)?;
        if is_idle && !lineage.servers.is_empty() {
            lineage.index = self.journal.lineage().index;
        }
        let is_in_doubt = !is_idle && !lineage.continues(self.journal.lineage());
        let mut reason = lineage.break_with(self.journal.lineage());
        if reason.is_none() && is_in_doubt && self.lacks_all_originals(source)? {
            reason = Some("it has none of the objects that were copied");
        }
        let is_news = reason.is_some() && self.journal.followed().next().is_some();
        if is_news {
            self.journal.strand_all()?;
            // Only a whole pass finds all originals that are still there.
            self.versions.clear();
        }
        // The revision also rises with keys that are not copied, which must not fill the journal.
        let is_due = reason.is_some() || !is_idle || lineage.revision.is_none();
        if is_due && lineage != Lineage::default() && lineage != *self.journal.lineage() {
            self.journal.set_lineage(lineage)?;
        }
        self.journal.follow_again(|id| shows(source, id))?;
        Ok(reason.filter(|_| is_news).map(|it| {
            format!(
                "Warning: the source looks rebuilt, because {it}. If it has lost data, restore it. The copies of \
                 what it lacks are deleted only by a run with -prune -overwrite and without -follow."
            )
        }))
    }

    /// Looks at all parts, because a living source can lose the last objects of one.
    fn lacks_all_originals(&mut self, source: &Objects) -> Result<bool, String> {
        let copies = || self.journal.followed().filter(|it| self.parts.contains(&it.kind.part()));
        let is_followed = |id: &Id| self.journal.is_followed(id);
        if copies().nth(1).is_none() || source.keys().any(|it| is_followed(it) && shows(source, it))
        {
            return Ok(false);
        }
        let parts: BTreeSet<_> = copies().map(|it| it.kind.part()).collect();
        for part in parts {
            if self.source.shows_any(part, is_followed).map_err(source_error)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

#[test]
fn servers_can_be_replaced_one_by_one_or_be_unknown() {
    let of = |it: &str| Lineage {
        servers: it.chars().map(String::from).collect(),
        ..Lineage::default()
    };
    let cases = [("ab", "bc"), ("", "a"), ("a", ""), ("ab", "cd")];
    let breaks = cases.map(|(old, new)| of(new).break_with(&of(old)).is_some());
    assert_eq!(breaks, [false, false, false, true]);
}
