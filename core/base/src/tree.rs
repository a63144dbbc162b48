//! A persistent ordered map, from which the replicated state and its snapshots are built.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use equivalent::{Comparable, Equivalent};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use crate::visits::counted;

/// An ordered map with copy-on-write: a clone takes constant time and shares all nodes that do not change
/// later.
///
/// Readers and the task that writes a snapshot keep a clone while the writer changes the map. The type
/// hides the library behind it, so that the library can be replaced.
#[derive(Clone)]
pub struct Tree<K, V>(OrdMap<K, V>);

/// A key of bytes. It is cheap to clone, because a [`Tree`] clones keys for its inner nodes.
pub type Key = Arc<[u8]>;

impl<K, V> Default for Tree<K, V> {
    fn default() -> Self {
        Self(OrdMap::default())
    }
}

impl<K: Ord + Clone, V: Clone> Tree<K, V> {
    /// Sets `key` to `value`. Returns the old value.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.0.insert(key, value)
    }

    /// Removes `key`. Returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.0.remove(key)
    }

    /// The value of `key`, for a change in place.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        counted(self.0.get_mut(key))
    }

    /// The value of `key`.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        counted(self.0.get(key))
    }

    /// The key in the map that is equal to `key`, and its value.
    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        self.0.get_key_value(key)
    }

    /// Finds a key without a value of its type. `order` compares the wanted key with one of the map.
    pub fn find(&self, order: impl Fn(&K) -> Ordering) -> Option<(&K, &V)> {
        self.0.get_key_value(&Wanted(order))
    }

    /// Whether the map contains `key`.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.0.contains_key(key)
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the map is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All keys and values, in order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.0.iter().map(counted)
    }

    /// All values, in the order of their keys.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// The keys in `range`, and their values, in order.
    pub fn range<R, Q>(&self, range: R) -> impl DoubleEndedIterator<Item = (&K, &V)>
    where
        R: RangeBounds<Q>,
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        self.0.range(range).map(counted)
    }

    /// The keys from `first` on, and their values, in order.
    pub fn iter_from<'a, Q: Ord + ?Sized>(
        &'a self,
        first: &Q,
    ) -> impl Iterator<Item = (&'a K, &'a V)> + use<'a, K, V, Q>
    where
        K: Borrow<Q>,
    {
        self.0.range::<_, Q>((Bound::Included(first), Bound::Unbounded)).map(counted)
    }

    /// The smallest key, and its value.
    pub fn first(&self) -> Option<(&K, &V)> {
        self.0.get_min().map(|(key, value)| (key, value))
    }

    /// The greatest key, and its value.
    pub fn last(&self) -> Option<(&K, &V)> {
        self.0.get_max().map(|(key, value)| (key, value))
    }

    /// The values in which two maps differ, in the order of their keys: of each key the old and the new
    /// one, if they exist. Skips the nodes that both maps share.
    pub fn differences<'a>(&'a self, new: &'a Self) -> impl Iterator<Item = &'a V>
    where
        V: PartialEq,
    {
        let values = self.0.diff(&new.0).flat_map(|it| match it {
            DiffItem::Add(_, value) | DiffItem::Remove(_, value) => [Some(value), None],
            DiffItem::Update { old, new } => [Some(old.1), Some(new.1)],
        });
        values.flatten()
    }
}

impl<V: Clone> Tree<Key, V> {
    /// The keys that start with `prefix`, and their values, in order.
    pub fn prefix<'a>(
        &'a self,
        prefix: &[u8],
    ) -> impl DoubleEndedIterator<Item = (&'a Key, &'a V)> {
        let end = prefix_end(prefix);
        let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        self.0.range::<_, [u8]>((Bound::Included(prefix), end)).map(counted)
    }
}

/// The key of [`Tree::find`].
struct Wanted<F>(F);

impl<K, F: Fn(&K) -> Ordering> Equivalent<K> for Wanted<F> {
    fn equivalent(&self, key: &K) -> bool {
        self.0(key).is_eq()
    }
}

impl<K, F: Fn(&K) -> Ordering> Comparable<K> for Wanted<F> {
    #[inline(always)]
    fn compare(&self, key: &K) -> Ordering {
        self.0(key)
    }
}

/// The smallest key greater than all that start with `prefix`. `None` if there is no such key.
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let kept = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut end = prefix[..=kept].to_vec();
    end[kept] += 1;
    Some(end)
}

impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for Tree<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<K: Ord, V: PartialEq> PartialEq for Tree<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<K: Ord, V: Eq> Eq for Tree<K, V> {}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for Tree<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(items: I) -> Self {
        Self(items.into_iter().collect())
    }
}

#[test]
fn later_changes_do_not_affect_a_clone() {
    let mut tree = Tree::default();
    tree.insert(1, "one");
    let before = tree.clone();
    tree.insert(2, "two");
    tree.remove(&1);
    assert_eq!(before.get(&1), Some(&"one"));
    assert_eq!(before.len(), 1);
    assert_eq!(tree.iter().collect::<Vec<_>>(), [(&2, &"two")]);
}

#[test]
fn the_differences_are_the_values_that_only_one_map_has() {
    let old: Tree<_, _> = [(1, "a"), (2, "b"), (3, "c")].into_iter().collect();
    let mut new = old.clone();
    assert_eq!(old.differences(&new).count(), 0);
    new.insert(2, "B");
    new.remove(&3);
    new.insert(4, "d");
    assert_eq!(old.differences(&new).collect::<Vec<_>>(), [&"b", &"B", &"c", &"d"]);
}

#[test]
fn a_prefix_selects_only_the_keys_that_start_with_it() {
    let key = |bytes: &[u8]| Key::from(bytes);
    let keys: [&[u8]; 6] = [b"a", b"a/", b"a/1", b"a\xff", b"a\xff\xff", b"b"];
    let tree: Tree<Key, ()> = keys.iter().map(|it| (key(it), ())).collect();
    let under = |prefix: &[u8]| tree.prefix(prefix).map(|(it, ())| it.to_vec()).collect::<Vec<_>>();
    assert_eq!(under(b"a/"), [b"a/".to_vec(), b"a/1".to_vec()]);
    assert_eq!(under(b"a\xff"), [b"a\xff".to_vec(), b"a\xff\xff".to_vec()]);
    assert_eq!(under(b"\xff"), Vec::<Vec<u8>>::new());
    assert_eq!(under(b"").len(), keys.len());
}
