//! `/v1/coordinate/*` and `near=`: the network coordinates of nodes, which predict round-trip
//! times.
//!
//! The original's agents write their coordinates to its log again and again. Here, every server
//! receives them by gossip and answers with what it has received. So the answers of two servers may
//! differ slightly, and a server has no coordinates right after its start. A blocking query returns
//! when a node is registered or deregistered, but not when its coordinate changes.
//!
//! Only coordinates from `/v1/coordinate/update` are in the log. They are for nodes without an
//! agent: if gossip has a coordinate of the node, that one is used.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use tribune_base::coordinate::Coordinate;
use tribune_base::time::{Duration, WallTime};
use tribune_state::coordinate::Command;
use tribune_state::{Reader, Topic, catalog};

use crate::ask::Ask;
use crate::endpoint::Endpoint;
use crate::evaluate::{Answer, Evaluate, QueryContext};
use crate::plan::{Context, Plan, WriteAnswer};
use crate::wire::body::{self, Field};
use crate::wire::error::Error;
use crate::wire::http::Method::{Get, Put};
use crate::wire::json::{Json, object};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Get.at("/v1/coordinate/nodes", |ask| enabled(ask)?.read(Query::Nodes)),
    Get.at("/v1/coordinate/node/", |ask| {
        enabled(ask)?.read(Query::Node(ask.name("Missing node name")?))
    }),
    Get.at("/v1/coordinate/datacenters", |ask| enabled(ask)?.read(Query::Datacenters)),
    Put.at("/v1/coordinate/update", update),
];

/// A query to the coordinates.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Query {
    /// The coordinates of all nodes.
    Nodes,
    /// The coordinate of one node.
    Node(String),
    /// The coordinates of servers, by datacenter.
    Datacenters,
}

/// The coordinates that gossip has delivered.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Coordinates {
    /// The agents of this datacenter, by name.
    pub nodes: BTreeMap<Arc<str>, NodeCoordinate>,
    /// The servers of each datacenter: first this one, then the others by distance. Empty if this
    /// server is not in the WAN pool.
    pub datacenters: Vec<DatacenterCoordinates>,
    /// `None`: this datacenter has a leader, or may be electing one.
    pub quorum_loss: Option<QuorumLoss>,
}

/// What gossip knows while so many servers have failed that no leader can change the catalog.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct QuorumLoss {
    /// The agents that have failed or left.
    pub failed: BTreeSet<Arc<str>>,
}

/// The coordinates of a datacenter's servers in the WAN pool.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DatacenterCoordinates {
    /// The name of the datacenter.
    pub name: Arc<str>,
    /// Its servers, by name.
    pub servers: BTreeMap<Arc<str>, Coordinate>,
    /// Its servers with their liveness, also those without a coordinate.
    pub members: Vec<WanServer>,
    /// The present and former primaries that they announce. Without access control or a record, they announce none.
    pub primaries: BTreeSet<String>,
}

/// A server in the WAN pool.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct WanServer {
    /// The name of its node.
    pub name: Arc<str>,
    /// Its address for gossip.
    pub address: SocketAddr,
    /// When this server learned of its failure. `None`: it is alive.
    pub failed: Option<WallTime>,
}

/// The coordinate of an agent.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeCoordinate {
    /// The coordinate.
    pub coordinate: Coordinate,
    /// Whether the agent is a server.
    pub server: bool,
    /// Whether the agent has failed.
    pub failed: bool,
    /// The release of the agent, as `version:revision`.
    pub build: Option<Arc<str>>,
}

impl Coordinates {
    /// Sorts rows by their distance from the node `near`. Rows without a coordinate come last. If
    /// `near` has none, the order stays.
    pub(crate) fn sort<T>(
        &self,
        rows: &mut [T],
        near: &str,
        snapshot: Reader<'_>,
        node: impl Fn(&T) -> &str,
    ) {
        let Some(near) = self.find(near, snapshot) else { return };
        rows.sort_by_cached_key(|row| {
            let coordinate = self.find(node(row), snapshot);
            coordinate.map_or(Duration::MAX, |it| near.distance(&it))
        });
    }

    fn find(&self, node: &str, snapshot: Reader<'_>) -> Option<Coordinate> {
        let received = self.nodes.get(node).map(|it| it.coordinate);
        received.or_else(|| snapshot.coordinate(node))
    }

    /// The names of all datacenters: first that of `context`, then the others by distance.
    pub fn datacenter_names<'a>(&'a self, context: &'a Context) -> Vec<&'a str> {
        if self.datacenters.is_empty() {
            return vec![&context.datacenter];
        }
        self.datacenters.iter().map(|it| &*it.name).collect()
    }
}

impl Evaluate for Query {
    fn topic(&self) -> Topic {
        catalog::Topic::Nodes.into()
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let wanted = match self {
            Self::Datacenters => return Ok(datacenters(cx).into()),
            Self::Nodes => None,
            Self::Node(name) => Some(name),
        };
        // An agent that is not in the catalog is not shown.
        let nodes = cx.coordinates.nodes.iter();
        let nodes = nodes.filter(|(name, _)| cx.snapshot.node(name).1.is_some());
        let mut known: BTreeMap<&str, Coordinate> = cx.snapshot.coordinates().collect();
        known.extend(nodes.map(|(name, it)| (&**name, it.coordinate)));
        known.retain(|name, _| wanted.is_none_or(|it| it == name));
        if known.is_empty() && wanted.is_some() {
            return Ok(Answer::absent());
        }
        Ok(cx.json(&known.iter().map(|(node, it)| Row(node, it)).collect::<Vec<_>>()).into())
    }

    fn is_discovery(&self) -> bool {
        false
    }
}

fn datacenters(cx: &QueryContext<'_>) -> Json {
    if !cx.coordinates.datacenters.is_empty() {
        return Json::of(&cx.coordinates.datacenters);
    }
    let servers = cx.coordinates.nodes.iter().filter(|(_, it)| it.server);
    let servers = servers.map(|(name, it)| (Arc::clone(name), it.coordinate)).collect();
    let only = DatacenterCoordinates {
        name: cx.context.datacenter.as_str().into(),
        servers,
        ..DatacenterCoordinates::default()
    };
    Json::of(&[only][..])
}

object! { DatacenterCoordinates, it =>
    "Datacenter": *it.name,
    "AreaID": "wan",
    "Coordinates": it.servers.iter().map(|(node, it)| Row(node, it)).collect::<Vec<_>>(),
}

/// A node with its coordinate.
struct Row<'a>(&'a str, &'a Coordinate);

object! { Row<'_>, it => "Node": it.0, "Segment": "", "Coord": it.1 }

object! { Coordinate, it =>
    "Vec": it.vec[..],
    "Error": it.error,
    "Adjustment": it.adjustment,
    "Height": it.height,
}

/// The request, unless the agent's configuration disables coordinates.
fn enabled<'a, 'b>(ask: &'a Ask<'b>) -> Result<&'a Ask<'b>, Error> {
    if ask.context.coordinates { Ok(ask) } else { Err(Error::NoCoordinates) }
}

fn update(ask: &Ask<'_>) -> Result<Plan, Error> {
    let body = body::parse(&enabled(ask)?.request.body)?;
    let (mut node, mut datacenter, mut coordinate) = (String::new(), String::new(), None);
    Field::body(&body).each("structs.CoordinateUpdateRequest", |name, field| {
        match name {
            "datacenter" => datacenter = field.string()?,
            "node" => node = field.string()?,
            // This release has no network segments, and reads the token from the headers.
            "segment" | "token" => _ = field.string()?,
            "coord" => coordinate = parse_coordinate(field)?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    let coordinate = coordinate.filter(Coordinate::is_valid);
    let coordinate = coordinate.ok_or_else(|| Error::bad("incompatible coordinate"))?.into();
    let command = Command::Set { node, coordinate };
    Ok(ask.commit_in(&datacenter, command, WriteAnswer::Empty))
}

/// Parses a coordinate; `None` if it has another number of dimensions.
fn parse_coordinate(field: &Field<'_>) -> Result<Option<Coordinate>, Error> {
    let mut vec = Vec::new();
    let (mut error, mut adjustment, mut height) = (0.0, 0.0, 0.0);
    field.each("coordinate.Coordinate", |name, field| {
        match name {
            "vec" => {
                let numbers = field.list("[]float64")?;
                vec = numbers.iter().map(Field::float).collect::<Result<_, _>>()?;
            }
            "error" => error = field.float()?,
            "adjustment" => adjustment = field.float()?,
            "height" => height = field.float()?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok(vec.try_into().ok().map(|vec| Coordinate { vec, error, adjustment, height }))
}

#[test]
fn rows_are_sorted_by_distance_and_those_without_a_coordinate_come_last() {
    use crate::evaluate::Selection;

    let mut coordinates = Coordinates::default();
    for (name, x) in [("a", 0.0), ("b", 0.030), ("c", 0.010), ("far", 5.0)] {
        let mut node = NodeCoordinate::default();
        node.coordinate.vec[0] = x;
        coordinates.nodes.insert(name.into(), node);
    }
    let (snapshot, context) = (tribune_state::Snapshot::default(), Context::new("dc1", "b"));
    let steps = crate::limits::Steps::unlimited();
    let cx = QueryContext::new(snapshot.all(), &coordinates, &context, &steps);
    let sorted = |near: Option<&str>| {
        let mut rows = ["x", "far", "b", "y", "c", "a"];
        let near = near.map(str::to_owned);
        Selection { near, ..Selection::default() }.sort(&mut rows, &cx, |it| it);
        rows.concat()
    };
    assert_eq!(sorted(Some("a")), "acbfarxy");
    assert_eq!(sorted(Some("b")), "bcafarxy");
    assert_eq!(sorted(Some("unknown")), "xfarbyca");
    assert_eq!(sorted(None), "xfarbyca");
}
