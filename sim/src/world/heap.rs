//! The queue of future events.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::time::SimTime;

/// A priority queue of events, ordered by time. Events at the same time keep their order of
/// insertion. Sorting moves only the small keys, and the events stay in their slots.
///
/// The keys are in a calendar queue (Brown, 1988). It has a page for each span of time, and only
/// the first page is sorted. Most keys are appended to a later page and stay there untouched, where
/// a binary heap would move them several times. The pages are in a tree, so empty ones cost
/// nothing.
#[derive(Debug)]
pub(crate) struct Heap<E> {
    /// The keys of the first page, the next event last. Invariant: empty only if all pages are
    /// empty.
    first: Vec<Key>,
    /// The number of the first page. Events for earlier pages go to this page, too.
    page: u64,
    later: BTreeMap<u64, Vec<Key>>,
    /// Empty pages for reuse.
    spare: Vec<Vec<Key>>,
    slots: Vec<Option<E>>,
    free: Vec<u32>,
    serial: u64,
}

type Key = (SimTime, u64, u32);

impl<E> Heap<E> {
    pub(crate) const fn new() -> Self {
        Self {
            first: Vec::new(),
            page: 0,
            later: BTreeMap::new(),
            spare: Vec::new(),
            slots: Vec::new(),
            free: Vec::new(),
            serial: 0,
        }
    }

    pub(crate) fn push(&mut self, at: SimTime, event: E) {
        let slot = match self.free.pop() {
            Some(slot) => {
                self.slots[slot as usize] = Some(event);
                slot
            }
            None => {
                self.slots.push(Some(event));
                u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 events wait")
            }
        };
        self.serial += 1;
        let (key, page) = ((at, self.serial, slot), at.0 >> PAGE_BITS);
        if self.first.is_empty() {
            self.page = page;
            self.first.push(key);
        } else if page <= self.page {
            let place = self.first.partition_point(|it| key < *it);
            self.first.insert(place, key);
        } else {
            let Self { later, spare, .. } = self;
            later.entry(page).or_insert_with(|| spare.pop().unwrap_or_default()).push(key);
        }
    }

    pub(crate) fn pop(&mut self) -> Option<(SimTime, E)> {
        let (at, _, slot) = self.first.pop()?;
        if self.first.is_empty()
            && let Some((page, mut keys)) = self.later.pop_first()
        {
            keys.sort_unstable_by_key(|it| Reverse(*it));
            self.page = page;
            self.spare.push(std::mem::replace(&mut self.first, keys));
        }
        let event = self.slots[slot as usize].take().expect("each key has an event");
        self.free.push(slot);
        Some((at, event))
    }

    /// Removes and returns the next event, if it is due at `end` or before.
    pub(crate) fn pop_until(&mut self, end: SimTime) -> Option<(SimTime, E)> {
        let (at, ..) = self.first.last()?;
        if *at <= end { self.pop() } else { None }
    }

    /// Returns the next event, if it is due at `at`.
    pub(crate) fn peek_at(&self, at: SimTime) -> Option<&E> {
        let (next, _, slot) = self.first.last()?;
        if *next == at { self.slots[*slot as usize].as_ref() } else { None }
    }

    /// Returns the number of events that wait.
    pub(crate) const fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Returns the number of events ever inserted.
    pub(crate) const fn count(&self) -> u64 {
        self.serial
    }
}

/// The length of a page: 2^24 ns are 17 ms. That is a few events of a cluster, or some hundreds of
/// a large pool.
const PAGE_BITS: u32 = 24;

#[test]
fn events_at_the_same_time_keep_their_order() {
    let mut heap = Heap::new();
    for (at, name) in [(2, "c"), (1, "a"), (2, "d"), (1, "b")] {
        heap.push(SimTime(at), name);
    }
    assert_eq!(heap.pop(), Some((SimTime(1), "a")));
    assert_eq!(heap.peek_at(SimTime(1)), Some(&"b"));
    assert_eq!(heap.peek_at(SimTime(2)), None);
    heap.push(SimTime(2), "e");
    let rest: Vec<_> = std::iter::from_fn(|| heap.pop()).map(|(_, it)| it).collect();
    assert_eq!(rest, ["b", "c", "d", "e"]);
}

#[test]
fn events_come_out_in_the_same_order_as_from_a_sorted_list() {
    let (mut heap, mut list) = (Heap::new(), Vec::new());
    let mut rng = tribune_base::rng::Rng::stream(7, "heap");
    let (mut now, mut count) = (0, 0);
    for _ in 0..20_000 {
        if rng.chance(1, 2) {
            // At the same time, soon after it on the same page, or many pages later.
            let reach = [1, 1 << 10, 1 << PAGE_BITS, 1 << (PAGE_BITS + 6)];
            let reach = reach[rng.below(4) as usize];
            let at = now + rng.below(reach);
            heap.push(SimTime(at), count);
            list.push((at, count));
            count += 1;
        } else {
            list.sort_unstable();
            let next = (!list.is_empty()).then(|| list.remove(0));
            assert_eq!(heap.pop(), next.map(|(at, it)| (SimTime(at), it)));
            now = next.map_or(now, |(at, _)| at);
        }
    }
}
