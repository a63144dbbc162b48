//! The size of the state: an estimate of the memory that its rows take.
//!
//! The size follows from the rows, so it is equal on all servers. It leaves out the tables whose size is small or has
//! a limit of its own.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::ops::Deref;
use std::sync::Arc;

use minicbor::Encode;
use tribune_base::tree::Tree;

use crate::catalog::{Check, Node, Service};
use crate::limits::measure;
use crate::table::Snapshot;

impl Snapshot {
    /// The size of the state in bytes. Takes constant time.
    pub fn size(&self) -> usize {
        let Self { kv, catalog, session, prepared_query, acl, kv_history, mesh, .. } = self;
        [
            kv.size(),
            catalog.size(),
            session.size(),
            prepared_query.size(),
            acl.size(),
            kv_history.size(),
            mesh.size(),
            self.federation.size(),
        ]
        .iter()
        .sum()
    }
}

/// A tree that knows the size of its rows.
#[derive(Clone)]
pub(crate) struct Rows<K, T> {
    tree: Tree<K, Arc<T>>,
    size: usize,
}

impl<K: Ord + Clone, T: Encode<()>> Rows<K, T> {
    pub(crate) fn insert(&mut self, key: K, row: Arc<T>) -> Option<Arc<T>> {
        self.size += of_row(&*row);
        self.tree.insert(key, row).inspect(|it| self.size -= of_row(&**it))
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<Arc<T>>
    where
        K: Borrow<Q>,
    {
        self.tree.remove(key).inspect(|it| self.size -= of_row(&**it))
    }

    pub(crate) const fn size(&self) -> usize {
        self.size
    }
}

impl<K, T> Default for Rows<K, T> {
    fn default() -> Self {
        Self { tree: Tree::default(), size: 0 }
    }
}

impl<K: Debug + Ord, T: Debug> Debug for Rows<K, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.tree.fmt(f)
    }
}

impl<K, T> Deref for Rows<K, T> {
    type Target = Tree<K, Arc<T>>;

    fn deref(&self) -> &Self::Target {
        &self.tree
    }
}

impl<K: Ord + Clone, T: Eq> PartialEq for Rows<K, T> {
    fn eq(&self, other: &Self) -> bool {
        self.size == other.size && self.tree == other.tree
    }
}

impl<K: Ord + Clone, T: Eq> Eq for Rows<K, T> {}

/// Updates `size` for a row whose size changes from `old` to `new`. `None`: the row does not exist.
pub(crate) fn replace(size: &mut usize, old: Option<usize>, new: Option<usize>) {
    *size = *size + new.unwrap_or(0) - old.unwrap_or(0);
}

/// The size of any row, from its encoding.
pub(crate) fn of_row(row: &impl Encode<()>) -> usize {
    ROW + measure(row, |part| part.len() + TEXT / 2)
}

// The sizes of the following rows do not depend on indexes, locks or the status of checks. So these can change in a
// state that is full.

pub(crate) const fn of_key(key: &[u8], value: &[u8]) -> usize {
    KEY + key.len() + value.len()
}

pub(crate) fn of_node(it: &Node) -> usize {
    let maps = [&it.meta, &it.tagged_addresses].into_iter().flatten().map(of_map);
    2 * ROW + of_texts([&it.name, &it.name, &it.address]) + maps.sum::<usize>()
}

pub(crate) fn of_service(it: &Service) -> usize {
    let addresses =
        it.tagged_addresses.iter().flatten().map(|(name, it)| MAP + of_texts([name, &it.address]));
    ROW + of_texts([&it.id, &it.id, &it.name, &it.name, &it.address].into_iter().chain(&it.tags))
        + it.kind.len()
        + it.meta.as_ref().map_or(0, of_map)
        + addresses.sum::<usize>()
        + it.mesh.as_ref().map_or(0, of_row)
}

pub(crate) fn of_check(it: &Check) -> usize {
    let texts =
        [&it.node, &it.id, &it.id, &it.name, &it.notes, &it.service_id, &it.service_name, &it.kind];
    ROW / 2
        + of_texts(texts.into_iter().chain(&it.service_tags))
        + it.output.len().max(OUTPUT_MIN)
        + it.definition.as_ref().map_or(0, of_row)
}

fn of_map(map: &BTreeMap<String, String>) -> usize {
    if map.is_empty() {
        0
    } else {
        MAP + of_texts(map.iter().flat_map(|(name, value)| [name, value]))
    }
}

fn of_texts(texts: impl IntoIterator<Item: AsRef<str>>) -> usize {
    texts.into_iter().map(|it| TEXT + it.as_ref().len()).sum()
}

/// The output of each check counts as at least this long.
pub(crate) const OUTPUT_MIN: usize = 256;

// The memory besides the data: of a row with its indexes, a key or a tombstone, a text, and a map that is not empty.
pub(crate) const ROW: usize = 600;
const KEY: usize = 160;
const TEXT: usize = 32;
const MAP: usize = 500;
