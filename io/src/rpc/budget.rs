//! Limits the memory for long frames that are still arriving.
//!
//! A peer announces the length of a frame before it sends the frame, and any host can claim to be a
//! peer. So the long frames of all connections share a budget, and one address gets at most half of it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

/// Counts the bytes of all long frames that are arriving. Clones share their count.
#[derive(Clone, Debug)]
pub(super) struct Budget {
    max: usize,
    /// The number of bytes for each address. Invariant: none is zero.
    reserved: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
}

/// The reservation for one frame. Dropping it returns the bytes to the budget.
#[derive(Debug)]
pub(super) struct Reserved {
    budget: Budget,
    from: IpAddr,
    len: usize,
}

impl Budget {
    /// Allows `max` bytes in total.
    pub(super) fn new(max: usize) -> Self {
        Self { max, reserved: Arc::default() }
    }

    /// Reserves `len` bytes for a frame from an address. Returns `None` if that would exceed a limit.
    pub(super) fn reserve(&self, from: IpAddr, len: usize) -> Option<Reserved> {
        let mut reserved = self.reserved.lock().expect("no code panics while it holds the lock");
        let of_address = reserved.get(&from).copied().unwrap_or(0) + len;
        if self.max / 2 < of_address || self.max < reserved.values().sum::<usize>() + len {
            return None;
        }
        reserved.insert(from, of_address);
        Some(Reserved { budget: self.clone(), from, len })
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        let mut reserved =
            self.budget.reserved.lock().expect("no code panics while it holds the lock");
        let of_address = reserved.get_mut(&self.from).expect("a reserved frame is counted");
        *of_address -= self.len;
        if *of_address == 0 {
            reserved.remove(&self.from);
        }
    }
}

#[test]
fn one_address_gets_half_of_the_budget_and_all_addresses_share_the_whole() {
    let address = |last| IpAddr::from([127, 0, 0, last]);
    let budget = Budget::new(100);
    let first = budget.reserve(address(1), 50);
    assert!(first.is_some());
    assert!(budget.reserve(address(1), 1).is_none());
    let _second = budget.reserve(address(2), 40).expect("there is room");
    assert!(budget.reserve(address(3), 11).is_none());
    drop(first);
    assert!(budget.reserve(address(1), 50).is_some());
}
