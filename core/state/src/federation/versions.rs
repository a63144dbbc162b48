//! The last change of each global row, by its name and by its number.

use std::ops::Bound::{Excluded, Unbounded};

use minicbor::{Decode, Encode};
use tribune_base::time::WallTime;
use tribune_base::tree::Tree;
use tribune_base::{cbor, hash};

use super::Name;
use crate::size;

/// The last change of a global row. It is the same in all datacenters.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Version {
    /// The number of the change.
    #[n(0)]
    pub number: u64,
    /// The number of the change that has created the row.
    #[n(1)]
    pub created: u64,
    /// When the primary made it.
    #[n(2)]
    pub at: WallTime,
    /// Whether it has deleted the row.
    #[n(3)]
    pub is_deletion: bool,
}

/// Invariant: the other fields follow from `by_name`.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Versions {
    by_name: Tree<Name, Version>,
    by_number: Tree<u64, Name>,
    deletions: Tree<u64, ()>,
    /// Of the rows that exist. Two datacenters at the same number have the same one, unless one has missed a deletion, or
    /// the primary has lost committed entries.
    checksum: u64,
}

impl Versions {
    pub(super) fn get(&self, name: &Name) -> Option<Version> {
        self.by_name.get(name).copied()
    }

    /// The changes after a number, in their order.
    pub(super) fn after(&self, number: u64) -> impl Iterator<Item = (&Name, Version)> {
        let names = self.by_number.range((Excluded(number), Unbounded)).map(|it| it.1);
        names.map(|name| (name, self.get(name).expect("each number has a version")))
    }

    /// The names from this one on.
    pub(super) fn names_from<'a>(&'a self, first: &'a Name) -> impl Iterator<Item = &'a Name> {
        self.by_name.range(first..).map(|it| it.0)
    }

    /// The highest number. Zero: there is none.
    pub(super) fn newest(&self) -> u64 {
        self.by_number.last().map_or(0, |it| *it.0)
    }

    pub(super) const fn checksum(&self) -> u64 {
        self.checksum
    }

    pub(super) fn size(&self) -> usize {
        (self.by_name.len() - self.deletions.len()) * size::ROW / 2
    }

    /// Returns the previous version of the row. No other row may have the number.
    pub(super) fn insert(&mut self, name: Name, version: Version) -> Option<Version> {
        let previous = self.remove(&name);
        debug_assert!(!self.by_number.contains_key(&version.number), "two rows have one number");
        self.checksum ^= checksum(&name, version);
        if version.is_deletion {
            self.deletions.insert(version.number, ());
        }
        self.by_number.insert(version.number, name.clone());
        self.by_name.insert(name, version);
        previous
    }

    pub(super) fn remove(&mut self, name: &Name) -> Option<Version> {
        let version = self.by_name.remove(name)?;
        self.checksum ^= checksum(name, version);
        self.deletions.remove(&version.number);
        self.by_number.remove(&version.number);
        Some(version)
    }

    pub(super) fn remove_number(&mut self, number: u64) -> Option<(Name, Version)> {
        let name = self.by_number.get(&number)?.clone();
        self.remove(&name).map(|version| (name, version))
    }

    /// Forgets the oldest deletions beyond the limit. Returns the number of the last one, or zero.
    pub(super) fn prune(&mut self) -> u64 {
        let mut last = 0;
        while DELETIONS_MAX < self.deletions.len()
            && let Some((&number, ())) = self.deletions.first()
        {
            self.remove_number(number);
            last = number;
        }
        last
    }
}

fn checksum(name: &Name, version: Version) -> u64 {
    if version.is_deletion { 0 } else { hash::fnv1a(&cbor::encode(&(name, version))) }
}

/// A datacenter that misses more deletions than this compares all rows.
pub(super) const DELETIONS_MAX: usize = 10_000;
