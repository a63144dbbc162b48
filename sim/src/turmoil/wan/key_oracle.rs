//! The state of the keys of all datacenters, as clients know it. Each key has one writer. Its values
//! contain the key and a number that increases.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::verdict::Verdicts;

/// The known state of all keys. Clones share it.
#[derive(Clone, Debug)]
pub struct KeyOracle {
    verdicts: Verdicts,
    keys: Rc<RefCell<BTreeMap<String, Known>>>,
}

/// The known state of a key at some time. Reads that begin later must not show an older one.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Floor {
    count: u64,
    index: u64,
}

#[derive(Debug, Default)]
struct Known {
    attempted: u64,
    acknowledged: u64,
    seen: u64,
    index: u64,
    /// The numbers of refused writes, which must never take effect.
    refused: BTreeSet<u64>,
    /// The index of each value, by its number.
    written: BTreeMap<u64, u64>,
}

impl KeyOracle {
    /// Creates an oracle that reports its checks to `verdicts`.
    pub fn new(verdicts: Verdicts) -> Self {
        Self { verdicts, keys: Rc::default() }
    }

    /// Returns the next value that the writer of `key` writes, and its number.
    pub fn attempt(&self, key: &str) -> (u64, String) {
        let mut keys = self.keys.borrow_mut();
        let known = keys.entry(key.to_owned()).or_default();
        known.attempted += 1;
        (known.attempted, value(key, known.attempted))
    }

    /// Records that a write was acknowledged.
    pub fn acknowledge(&self, key: &str, count: u64) {
        if let Some(known) = self.keys.borrow_mut().get_mut(key) {
            known.acknowledged = known.acknowledged.max(count);
        }
    }

    /// Records that a write was refused, and checks that it had no effect.
    pub fn refuse(&self, key: &str, count: u64) {
        let mut keys = self.keys.borrow_mut();
        let Some(known) = keys.get_mut(key) else { return };
        known.refused.insert(count);
        let (seen, index) = (known.seen, known.index);
        self.verdicts.check("MD-3", seen != count, || {
            format!("{key} = {count} was refused, but took effect at {index}")
        });
    }

    /// Returns the oldest state that a read of `key` beginning now may show.
    pub fn floor(&self, key: &str) -> Floor {
        self.keys.borrow().get(key).map_or_else(Floor::default, |it| Floor {
            count: it.acknowledged.max(it.seen),
            index: it.index,
        })
    }

    /// Checks a read of `key` that began when `floor` was taken. It returned `text` at `index`, or no
    /// text if the key does not exist. `request` describes the request in messages.
    pub fn read(&self, key: &str, floor: Floor, (text, index): (Option<&str>, u64), request: &str) {
        let check = |id, holds, text: &dyn Fn() -> String| self.verdicts.check(id, holds, text);
        let count = match text {
            None => 0,
            Some(text) => {
                let count = number(key, text);
                check("MD-1", count.is_some(), &|| format!("{request}: {key} = {text:?}"));
                let Some(count) = count else { return };
                count
            }
        };
        let mut keys = self.keys.borrow_mut();
        let known = keys.entry(key.to_owned()).or_default();
        check("KV-2", floor.count <= count, &|| {
            let known = floor.count;
            format!(
                "{request}: {key} was {known} before and is {count} now: lost write or stale read"
            )
        });
        check("MD-3", count <= known.attempted, &|| {
            format!("{request}: {key} = {count} was never written")
        });
        check("MD-3", !known.refused.contains(&count), &|| {
            format!("{request}: {key} = {count} was refused, but took effect at {index}")
        });
        check("BQ-2", index != 0 && floor.index <= index, &|| {
            format!("{request}: the index of {key} went back from {} to {index}", floor.index)
        });
        if count != 0 {
            let at = *known.written.entry(count).or_insert(index);
            check("MD-1", at == index, &|| {
                format!("{request}: {key} = {count} has index {index}, but had {at} before")
            });
        }
        known.seen = known.seen.max(count);
        known.index = known.index.max(index);
    }

    /// Returns the sum of the numbers of the last acknowledged writes, which is about how many there
    /// were.
    pub fn acknowledged(&self) -> u64 {
        self.keys.borrow().values().map(|it| it.acknowledged).sum()
    }
}

fn value(key: &str, count: u64) -> String {
    format!("{key} {count}")
}

fn number(key: &str, text: &str) -> Option<u64> {
    text.strip_prefix(key)?.trim_start().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broken(act: impl FnOnce(&KeyOracle)) -> Vec<&'static str> {
        let verdicts = Verdicts::default();
        let oracle = KeyOracle::new(verdicts.clone());
        for _ in 0..3 {
            oracle.attempt("dc2/dc1");
        }
        oracle.acknowledge("dc2/dc1", 2);
        act(&oracle);
        verdicts.violations().iter().map(|it| it.id).collect()
    }

    fn read(oracle: &KeyOracle, text: Option<&str>, index: u64) {
        oracle.read("dc2/dc1", oracle.floor("dc2/dc1"), (text, index), "a test");
    }

    #[test]
    fn correct_responses_violate_no_invariant() {
        let act = |oracle: &KeyOracle| {
            read(oracle, Some("dc2/dc1 2"), 7);
            oracle.refuse("dc2/dc1", 1);
            read(oracle, Some("dc2/dc1 3"), 9);
        };
        assert_eq!(broken(act), Vec::<&str>::new());
    }

    #[test]
    fn each_incorrect_response_violates_its_invariant() {
        assert_eq!(broken(|it| read(it, Some("dc1/dc1 2"), 7)), ["MD-1"]);
        assert_eq!(broken(|it| read(it, Some("dc2/dc1 1"), 7)), ["KV-2"]);
        assert_eq!(broken(|it| read(it, None, 7)), ["KV-2"]);
        assert_eq!(broken(|it| read(it, Some("dc2/dc1 4"), 7)), ["MD-3"]);
        assert_eq!(broken(|it| read(it, Some("dc2/dc1 2"), 0)), ["BQ-2"]);
        let other_index = |it: &KeyOracle| {
            read(it, Some("dc2/dc1 2"), 7);
            read(it, Some("dc2/dc1 2"), 8);
        };
        assert_eq!(broken(other_index), ["MD-1"]);
        let refused = |it: &KeyOracle| {
            it.refuse("dc2/dc1", 3);
            read(it, Some("dc2/dc1 3"), 7);
        };
        assert_eq!(broken(refused), ["MD-3"]);
    }
}
