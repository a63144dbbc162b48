//! A map for the requests in progress, each of which passes several such maps.

#![allow(clippy::disallowed_types, reason = "the hash is fixed, and no method shows its order")]

use std::collections::HashMap;
use std::fmt;
use std::hash::{BuildHasherDefault, Hash, Hasher};

use crate::visits::counted;

/// A map whose keys come from a counter of this process. A change costs a quarter of that of an ordered map.
///
/// Keys that another party chooses could collide, and need an ordered map.
pub struct IdMap<K, V>(HashMap<K, V, BuildHasherDefault<Spread>>);

impl<K: Copy + Hash + Ord, V> IdMap<K, V> {
    /// Sets `key` to `value`. Returns the old value.
    #[inline]
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.0.insert(key, value)
    }

    /// Removes `key`. Returns its value.
    #[inline]
    pub fn remove(&mut self, key: K) -> Option<V> {
        // A search of all values takes time for the capacity.
        if self.0.len().max(CAPACITY_KEPT) < self.0.capacity() / 8 {
            self.0.shrink_to(2 * self.0.len());
        }
        self.0.remove(&key)
    }

    /// The value of `key`.
    #[inline]
    pub fn get(&self, key: K) -> Option<&V> {
        self.0.get(&key)
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the map is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The keys whose value is `wanted`, in order.
    pub fn keys_where(&self, wanted: impl Fn(&V) -> bool) -> Vec<K> {
        let mut keys: Vec<_> =
            self.0.iter().map(counted).filter(|it| wanted(it.1)).map(|it| *it.0).collect();
        keys.sort_unstable();
        keys
    }

    /// Whether any value is `wanted`.
    pub fn any(&self, wanted: impl Fn(&V) -> bool) -> bool {
        self.0.values().any(wanted)
    }

    /// Changes each value.
    pub fn update_all(&mut self, update: impl Fn(&mut V)) {
        self.0.values_mut().for_each(update);
    }
}

impl<K, V> Default for IdMap<K, V> {
    fn default() -> Self {
        Self(HashMap::default())
    }
}

impl<K: Copy + fmt::Debug + Hash + Ord, V: fmt::Debug> fmt::Debug for IdMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = self.keys_where(|_| true);
        f.debug_map().entries(keys.iter().map(|it| (it, &self.0[it]))).finish()
    }
}

/// Spreads numbers over the table, also those at regular distances.
#[derive(Default)]
struct Spread(u64);

impl Hasher for Spread {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|it| self.write_u64((*it).into()));
    }

    #[inline]
    fn write_u64(&mut self, number: u64) {
        let product = u128::from(self.0 ^ number) * 0x9e37_79b9_7f4a_7c15;
        self.0 = product as u64 ^ (product >> 64) as u64;
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
}

/// A map never shrinks below eight times this capacity.
const CAPACITY_KEPT: usize = 64;

#[test]
fn keys_come_in_order_and_a_burst_leaves_no_memory() {
    let mut map = IdMap::default();
    (0..100_000_u64).rev().for_each(|it| assert_eq!(map.insert(it << 8, it % 2), None));
    (5..100_000).for_each(|it| assert_eq!(map.remove(it << 8), Some(it % 2)));
    assert_eq!(map.keys_where(|it| *it == 0), [0, 2 << 8, 4 << 8]);
    assert_eq!(format!("{map:?}"), "{0: 0, 256: 1, 512: 0, 768: 1, 1024: 0}");
    assert!(map.0.capacity() < 16 * CAPACITY_KEPT, "{}", map.0.capacity());
}
