//! The keys of the source under one prefix, and which of them differ here.
//!
//! Only a new list of the source, or a gap in the change log here, makes it compare all keys. Otherwise it compares
//! the keys that have changed on either side.

use std::collections::BTreeSet;

use bytes::Bytes;
use tribune_acl::{Access, Permissions, Resource};
use tribune_api::replication::{Changes, Listing};
use tribune_base::bug;
use tribune_base::id::Index;
use tribune_state::federation::Federation;
use tribune_state::{Snapshot, kv};

#[derive(Debug)]
pub(super) struct Mirror {
    source: Listing,
    /// The index at the source after which its changes are unknown.
    cursor: Index,
    /// The index of the state here at the last comparison. `None`: all keys must be compared.
    compared: Option<Index>,
    /// The keys that the source has changed since then.
    changed: Vec<Bytes>,
    /// The keys here that the source does not have.
    surplus: BTreeSet<Bytes>,
    /// The keys here that the token may not read at the source, which may or may not have them.
    forbidden: BTreeSet<Bytes>,
    /// What the token may read, unless the list was complete.
    permissions: Option<Permissions>,
    /// The keys of the source that are missing or different here.
    outdated: BTreeSet<Bytes>,
    /// The shared folders at the last comparison. Their keys come from the primary datacenter instead.
    shared: Vec<String>,
}

impl Mirror {
    pub(super) fn new(source: Listing, permissions: Option<Permissions>) -> Self {
        let (cursor, surplus, outdated) = (source.index, BTreeSet::new(), BTreeSet::new());
        Self {
            source,
            cursor,
            compared: None,
            changed: Vec::new(),
            surplus,
            forbidden: BTreeSet::new(),
            permissions,
            outdated,
            shared: Vec::new(),
        }
    }

    pub(super) const fn permissions(&self) -> Option<&Permissions> {
        self.permissions.as_ref()
    }

    /// The number of keys here that stay as they are, because the token may not read them.
    pub(super) fn forbidden_count(&self) -> usize {
        self.forbidden.len()
    }

    /// The keys at the source.
    pub(super) const fn source(&self) -> &Listing {
        &self.source
    }

    pub(super) const fn cursor(&self) -> Index {
        self.cursor
    }

    /// Takes over the changes at the source after the [`cursor`](Self::cursor).
    pub(super) fn follow(&mut self, changes: Changes) {
        self.cursor = changes.index;
        for change in changes.rows {
            self.source.index = change.index;
            match change.content {
                Some(content) => self.source.entries.insert(change.key.clone(), content),
                None => self.source.entries.remove(&change.key),
            };
            self.changed.push(change.key);
        }
    }

    /// The first changes that make the keys below `prefix` here equal to those at the source.
    pub(super) fn differences(&mut self, prefix: &[u8], local: &Snapshot) -> Vec<kv::Command> {
        let (log, changed) = (local.kv_changes(), std::mem::take(&mut self.changed));
        let folders = local.federation().map_or(&[][..], Federation::folders);
        if self.shared != folders {
            (self.shared, self.compared) = (folders.to_vec(), None);
        }
        match self.compared.replace(local.index()) {
            Some(compared) if log.covers(compared) => {
                let here = log.back_to(compared).map(|it| it.key());
                let keys = here.filter(|it| it.starts_with(prefix));
                keys.chain(changed.iter().map(|it| &**it)).for_each(|it| self.compare(it, local));
            }
            // The log has lost only changes of other keys.
            Some(compared) if local.all().kv_list(prefix).0 <= compared => {
                changed.iter().for_each(|it| self.compare(it, local));
            }
            Some(_) | None => self.compare_all(prefix, local),
        }
        let mut len = 0;
        let writes = self.outdated.iter().map_while(|key| {
            let (value, flags) = self.source.entries[key].clone();
            let has_room = len < BATCH_LEN_MAX;
            len += key.len() + value.len();
            has_room.then(|| kv::Command::Set { key: key.clone(), value, flags })
        });
        let deletions = self.surplus.iter().map(|key| kv::Command::Delete { key: key.clone() });
        deletions.chain(writes).take(BATCH_MAX).collect()
    }

    fn compare(&mut self, key: &[u8], local: &Snapshot) {
        self.surplus.remove(key);
        self.forbidden.remove(key);
        self.outdated.remove(key);
        if local.is_shared(key) {
            return;
        }
        match (self.source.entries.get_key_value(key), local.all().kv_get(key).1) {
            (Some((key, content)), here) if differs(content, here) => {
                self.outdated.insert(key.clone());
            }
            (None, Some(_)) if !self.may_read(key) => {
                _ = self.forbidden.insert(Bytes::copy_from_slice(key));
            }
            (None, Some(_)) => _ = self.surplus.insert(Bytes::copy_from_slice(key)),
            (Some(_), _) | (None, None) => {}
        }
    }

    /// Both lists are in the order of their keys, so one pass compares them.
    fn compare_all(&mut self, prefix: &[u8], local: &Snapshot) {
        let (mut surplus, mut outdated) = (Vec::new(), Vec::new());
        let is_own = |key: &[u8]| !local.is_shared(key);
        let mut local = local.all().kv_from(prefix, prefix).filter(|it| is_own(it.0)).peekable();
        for (key, content) in self.source.entries.iter().filter(|it| is_own(it.0)) {
            surplus.extend(std::iter::from_fn(|| local.next_if(|it| it.0 < key)));
            if differs(content, local.next_if(|it| it.0 == key).map(|it| it.1)) {
                outdated.push(key.clone());
            }
        }
        let surplus = surplus.into_iter().chain(local).map(|it| Bytes::copy_from_slice(it.0));
        (self.surplus, self.forbidden) = surplus.partition(|it| self.may_read(it));
        self.outdated = outdated.into_iter().collect();
    }

    fn may_read(&self, key: &[u8]) -> bool {
        self.permissions().is_none_or(|it| Access::Read <= it.access(Resource::Key, key))
            || bug!(A20)
    }
}

fn differs((value, flags): &(Bytes, u64), here: Option<&kv::Entry>) -> bool {
    here.is_none_or(|it| it.value() != value || it.flags() != *flags)
}

/// The maximum number of keys that one entry changes.
pub(super) const BATCH_MAX: usize = 128;

/// An entry that has reached this length gets no further key.
const BATCH_LEN_MAX: usize = 256 << 10;
