//! Checks of the key/value store, based only on the responses that clients get.

use std::collections::BTreeMap;

/// The state of a few keys, as clients know it. Each key has one writer, whose values increase.
///
/// * **Acknowledged writes survive** (WA-1): a read never shows an older value than the last
///   acknowledged one.
/// * **No phantom** (KV-2): a read never shows a value that no client has tried to write.
/// * **Monotonic reads** (KV-1): the value of a key never goes back, even after crashes.
/// * **Monotonic indexes** (BQ-2): the index of a key never goes back.
#[derive(Debug, Default)]
pub struct Oracle {
    keys: BTreeMap<String, Known>,
}

/// The known state of a key at some time. Consistent reads that begin later must not show an older one.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Floor {
    value: u64,
    index: u64,
}

#[derive(Debug, Default)]
struct Known {
    attempted: u64,
    acknowledged: u64,
    seen: u64,
    index: u64,
}

impl Oracle {
    /// Records that a client will write `value`, which is greater than all before.
    pub fn attempt(&mut self, key: &str, value: u64) {
        let known = self.keys.entry(key.to_owned()).or_default();
        assert!(known.attempted < value, "the values of a client increase");
        known.attempted = value;
    }

    /// Records that the write of `value` was acknowledged.
    pub fn acknowledge(&mut self, key: &str, value: u64) {
        let known = self.keys.get_mut(key).expect("the write was recorded as attempted");
        known.acknowledged = known.acknowledged.max(value);
    }

    /// Checks a read that began after all events recorded so far. `value` is zero if the key does not
    /// exist.
    pub fn read(&mut self, key: &str, value: u64, index: u64) {
        self.read_since(key, self.floor(key), value, index);
    }

    /// Returns the oldest state that a read beginning now may show.
    pub fn floor(&self, key: &str) -> Floor {
        self.keys.get(key).map_or_else(Floor::default, |it| Floor {
            value: it.acknowledged.max(it.seen),
            index: it.index,
        })
    }

    /// Checks a read that began when `floor` was taken. `value` is zero if the key does not exist.
    pub fn read_since(&mut self, key: &str, floor: Floor, value: u64, index: u64) {
        let known = self.keys.entry(key.to_owned()).or_default();
        assert!(
            floor.value <= value,
            "{key} was {} before and is {value} now: an acknowledged write is lost, or the read \
             is stale",
            floor.value
        );
        assert!(value <= known.attempted, "{key}={value} was never written");
        assert!(index != 0, "an index is never zero");
        assert!(
            floor.index <= index,
            "the index of {key} went back from {} to {index}",
            floor.index
        );
        known.seen = known.seen.max(value);
        known.index = known.index.max(index);
    }

    /// Returns the sum of the last acknowledged values, which is about the number of acknowledged writes.
    pub fn acknowledged(&self) -> u64 {
        self.keys.values().map(|it| it.acknowledged).sum()
    }
}

#[test]
#[should_panic(expected = "k was 2 before and is 1 now")]
fn a_lost_write_is_detected() {
    let mut oracle = Oracle::default();
    oracle.attempt("k", 1);
    oracle.attempt("k", 2);
    oracle.acknowledge("k", 2);
    oracle.read("k", 1, 7);
}

#[test]
#[should_panic(expected = "k=3 was never written")]
fn a_value_that_was_never_written_is_detected() {
    let mut oracle = Oracle::default();
    oracle.attempt("k", 1);
    oracle.read("k", 3, 7);
}

#[test]
#[should_panic(expected = "k was 2 before and is 1 now")]
fn a_value_that_goes_back_is_detected() {
    let mut oracle = Oracle::default();
    oracle.attempt("k", 2);
    oracle.read("k", 2, 7);
    oracle.read("k", 1, 7);
}
