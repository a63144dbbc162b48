//! A sort for lists that are shown to people.
//!
//! The standard library compiles its whole algorithm again for each closure. This one is compiled once, and pays with
//! an indirect call for each comparison.

use std::cmp::Ordering;

/// Sorts stably, and computes each key once.
pub(crate) fn by_key<T, K: Ord>(items: &mut [T], key: impl FnMut(&T) -> K) {
    let keys: Vec<K> = items.iter().map(key).collect();
    sort(keys.len(), &|a, b| keys[a].cmp(&keys[b]), &mut |a, b| items.swap(a, b));
}

#[inline(never)]
fn sort(
    len: usize,
    compare: &dyn Fn(usize, usize) -> Ordering,
    swap: &mut dyn FnMut(usize, usize),
) {
    let mut sources: Vec<usize> = (0..len).collect();
    sources.sort_by(|a, b| compare(*a, *b));
    // Follow each cycle of the permutation. A finished position is its own source.
    for start in 0..len {
        let mut position = start;
        loop {
            let source = std::mem::replace(&mut sources[position], position);
            if source == start {
                break;
            }
            swap(position, source);
            position = source;
        }
    }
}

#[cfg(test)]
proptest::proptest! {
    #[test]
    fn the_order_is_that_of_the_standard_library(mut items: Vec<u8>) {
        let mut wanted = items.clone();
        wanted.sort_by_key(|it| it % 16);
        by_key(&mut items, |it| it % 16);
        assert_eq!(items, wanted);
    }
}
