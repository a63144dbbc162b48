//! Network coordinates of nodes without an agent. An external monitor measures and stores them. Agents
//! exchange their coordinates in the gossip pool instead.
//!
//! No blocking query waits for coordinates.

use minicbor::{Decode, Encode};
use tribune_acl::{Needs, Resource};
use tribune_base::coordinate::{Coordinate, DIMENSIONS};
use tribune_base::tree::Tree;

use crate::catalog::{self, Name, fold};
use crate::outcome::{Outcome, Reply};
use crate::reader::Reader;
use crate::table::{self, Snapshot, Tx};

/// A change of the coordinates.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Command {
    /// Stores the coordinate of a node, if the catalog contains the node.
    #[n(1)]
    Set {
        /// The name of the node.
        #[n(0)]
        node: String,
        #[allow(missing_docs)]
        #[n(1)]
        coordinate: StoredCoordinate,
    },
}

/// The bits of a [`Coordinate`], so that equal states have equal bytes.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(transparent)]
pub struct StoredCoordinate(#[n(0)] [u64; NUMBERS]);

/// The vector, the error, the adjustment and the height.
const NUMBERS: usize = DIMENSIONS + 3;

/// No table reacts to coordinates.
#[derive(Clone, Debug)]
pub enum Change {}

/// No query waits for coordinates.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Topic {}

/// A row.
#[derive(Clone, Decode, Encode)]
pub(crate) struct Record {
    #[cbor(n(0), with = "tribune_base::cbor::shared")]
    node: Name,
    #[n(1)]
    coordinate: StoredCoordinate,
}

/// Coordinates by node. Invariant: the catalog contains each of these nodes.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Table(Tree<Name, StoredCoordinate>);

impl table::Table for Table {
    type Command = Command;
    type Record = Record;
    type Change = Change;
    type Topic = Topic;

    fn needs(_: &Snapshot, Command::Set { node, .. }: &Command, needs: &mut Needs<'_>) {
        needs.write(Resource::Node, node);
    }

    fn apply(tx: &mut Tx<'_>, Command::Set { node, coordinate }: &Command) -> Outcome {
        let node = fold(node);
        if tx.state.all().node(&node).1.is_some() {
            tx.state.coordinate.0.insert(node, *coordinate);
        }
        Ok(Reply::Done)
    }

    fn follow(tx: &mut Tx<'_>, change: &table::Change) {
        if let table::Change::Catalog(catalog::Change::NodeRemoved(node)) = change {
            tx.state.coordinate.0.remove(node);
        }
    }

    fn save(&self, out: &mut dyn FnMut(Record)) {
        for (node, coordinate) in self.0.iter() {
            out(Record { node: Name::clone(node), coordinate: *coordinate });
        }
    }

    fn restore(&mut self, Record { node, coordinate }: Record) -> Result<(), &'static str> {
        let before = self.0.insert(node, coordinate);
        before.map_or(Ok(()), |_| Err("a node has two coordinates"))
    }

    fn check(state: &Snapshot) -> Result<(), &'static str> {
        let has_node = |it: &Name| state.all().node(it).1.is_some();
        let all_exist = state.coordinate.0.iter().all(|(node, _)| has_node(node));
        if all_exist { Ok(()) } else { Err("a coordinate has no node") }
    }
}

/// Coordinates. They are as visible as their nodes, whose names may be in any case.
impl<'a> Reader<'a> {
    /// The stored coordinates, by the names of their nodes.
    pub fn coordinates(self) -> impl Iterator<Item = (&'a str, Coordinate)> {
        self.state.coordinate.0.iter().filter_map(move |(node, coordinate)| {
            Some((self.node(node).1?.name.as_str(), (*coordinate).into()))
        })
    }

    /// The stored coordinate of a node.
    pub fn coordinate(self, node: &str) -> Option<Coordinate> {
        let Table(rows) = &self.state.coordinate;
        // Most clusters store none. Return early, because an answer calls this for each of its rows.
        if rows.is_empty() || !self.sees(Resource::Node, node) {
            return None;
        }
        rows.get(&fold(node)).map(|it| (*it).into())
    }
}

impl From<Coordinate> for StoredCoordinate {
    fn from(it: Coordinate) -> Self {
        let mut bits = [0; NUMBERS];
        let numbers = it.vec.into_iter().chain([it.error, it.adjustment, it.height]);
        bits.iter_mut().zip(numbers).for_each(|(bits, it)| *bits = it.to_bits());
        Self(bits)
    }
}

impl From<StoredCoordinate> for Coordinate {
    fn from(StoredCoordinate(bits): StoredCoordinate) -> Self {
        let [vec @ .., error, adjustment, height] = bits.map(f64::from_bits);
        Self { vec, error, adjustment, height }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Deregistration, Registration, Store};

    fn coordinate(x: f64) -> Coordinate {
        let mut it = Coordinate { adjustment: -0.5, ..Coordinate::default() };
        it.vec[7] = x;
        it
    }

    fn set(node: &str, x: f64) -> Command {
        Command::Set { node: node.into(), coordinate: coordinate(x).into() }
    }

    #[test]
    fn a_coordinate_exists_as_long_as_its_node() {
        let mut store = Store::default();
        store.next(set("n1", 1.0));
        assert_eq!(store.view().all().coordinates().count(), 0, "the node does not exist yet");
        let node =
            Registration { node: "n1".into(), address: "a".into(), ..Registration::default() };
        store.next(catalog::Command::Register(node.clone()));
        let index = store.view().all().node("n1").0;
        let moved = store.next(set("N1", 2.0));
        assert!(moved.touched.is_empty(), "{moved:?}");
        assert_eq!(store.view().all().node("n1").0, index);
        let all: Vec<_> = store.view().all().coordinates().collect();
        assert_eq!(all, [("n1", coordinate(2.0))]);

        let deregistration = Deregistration { node: "n1".into(), ..Deregistration::default() };
        store.next(catalog::Command::Deregister(deregistration));
        store.next(catalog::Command::Register(node));
        assert_eq!(store.view().all().coordinates().count(), 0);
    }
}
