//! `tribune rtt`: the round-trip time between two nodes, estimated from their network coordinates.

use std::collections::BTreeMap;

use clap::Args;
use serde::Deserialize;
use serde_json::json;
use tribune_base::coordinate::Coordinate;

use super::client::Client;
use super::config::open;
use super::format::{Format, print_json};
use super::target::Target;
use super::terminal::{Failure, Terminal, Usage};

/// Estimate the round-trip time between two nodes
#[derive(Args, Debug)]
pub(crate) struct Rtt {
    /// Use the WAN coordinates of servers. Both arguments have the form <name>.<datacenter>.
    #[arg(long)]
    wan: bool,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
    /// The names of two nodes. The second defaults to the agent's own node.
    #[arg(value_name = "node")]
    args: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DatacenterCoordinates {
    datacenter: String,
    #[serde(rename = "AreaID")]
    pool: String,
    coordinates: Vec<NodeCoordinate>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NodeCoordinate {
    node: String,
    #[serde(default)]
    segment: String,
    coord: Coordinate,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentInfo {
    config: AgentConfig,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentConfig {
    node_name: String,
    datacenter: String,
}

impl Rtt {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let [first, more @ ..] = self.args.as_slice() else { return Err(wrong_count()) };
        if 1 < more.len() {
            return Err(wrong_count());
        }
        // The agent's own node and the WAN pool are not in another datacenter.
        let client = if self.wan || more.is_empty() {
            Client::local(&self.target, terminal)?
        } else {
            open(&self.target, terminal)?
        };
        let second = match more {
            [second, ..] => second.clone(),
            [] => self.own_name(&client)?,
        };
        let found = if self.wan {
            self.between_servers(&client, first, &second)?
        } else {
            self.between_nodes(&client, first, &second)?
        };
        let (one, other) =
            found.map_err(|name| format!("Could not find a coordinate for node {name:?}"))?;
        let ms = one.distance(&other).as_secs_f64() * 1_000.0;
        let which = if self.wan { "WAN" } else { "LAN" };
        if self.format.is_json() {
            print_json(
                &json!({ "From": first, "To": second, "Milliseconds": ms, "Pool": which }),
                terminal,
            );
            return Ok(());
        }
        let line = format!("Estimated {first} <-> {second} rtt: {ms:.3} ms");
        terminal.line(format!("{line} (using {which} coordinates)"));
        Ok(())
    }

    fn own_name(&self, client: &Client) -> Result<String, Failure> {
        let info = client.get("/v1/agent/self", &[]).and_then(|it| it.json());
        let AgentInfo { config } =
            info.map_err(|error| format!("Unable to look up agent info: {error}"))?;
        let AgentConfig { node_name, datacenter } = config;
        Ok(if self.wan { format!("{node_name}.{datacenter}") } else { node_name })
    }

    /// Returns the coordinates of two servers in the same pool, or the first name if there are none.
    fn between_servers(
        &self,
        client: &Client,
        first: &str,
        second: &str,
    ) -> Result<Result<(Coordinate, Coordinate), String>, Failure> {
        let split = |name: &str| {
            let (node, datacenter) = name.split_once('.')?;
            let whole = !node.is_empty() && !datacenter.is_empty() && !datacenter.contains('.');
            whole.then(|| (node.to_owned(), datacenter.to_owned()))
        };
        let (Some(one), Some(other)) = (split(first), split(second)) else {
            let message = "Node names must be specified as <node name>.<datacenter> with -wan";
            return Err(Failure::new(message));
        };
        let all = client.get("/v1/coordinate/datacenters", &[]).and_then(|it| it.json());
        let all: Vec<DatacenterCoordinates> =
            all.map_err(|error| format!("Error getting coordinates: {error}"))?;
        let mut found: BTreeMap<&str, [Option<&Coordinate>; 2]> = BTreeMap::new();
        for DatacenterCoordinates { datacenter, pool, coordinates } in &all {
            for NodeCoordinate { node, coord, .. } in coordinates {
                let both = found.entry(pool).or_default();
                for (name, coordinate) in [&one, &other].into_iter().zip(both) {
                    if name.0 == *node && name.1 == *datacenter {
                        *coordinate = Some(coord);
                    }
                }
            }
        }
        let both = found.values().find_map(|it| Some((*it[0]?, *it[1]?)));
        Ok(both.ok_or_else(|| first.to_owned()))
    }

    /// Returns the coordinates of two nodes in the same segment, or the name of a node without one there.
    fn between_nodes(
        &self,
        client: &Client,
        first: &str,
        second: &str,
    ) -> Result<Result<(Coordinate, Coordinate), String>, Failure> {
        let coordinates = client.get("/v1/coordinate/nodes", &[]).and_then(|it| it.json());
        let coordinates: Vec<NodeCoordinate> =
            coordinates.map_err(|error| format!("Error getting coordinates: {error}"))?;
        let of = |name: &str| -> BTreeMap<&str, &Coordinate> {
            let of = coordinates.iter().filter(|it| it.node == name);
            of.map(|it| (it.segment.as_str(), &it.coord)).collect()
        };
        let (one, other) = (of(first), of(second));
        // A client agent is in one segment and a server in all, so the client's segment decides.
        let narrow = [&other, &one].into_iter().find(|it| it.len() == 1);
        let segment = narrow.and_then(|it| it.keys().next().copied()).unwrap_or_default();
        let at = |it: &BTreeMap<&str, &Coordinate>| it.get(segment).map(|it| **it);
        Ok(match (at(&one), at(&other)) {
            (Some(one), Some(other)) => Ok((one, other)),
            (None, _) => Err(first.to_owned()),
            (Some(_), None) => Err(second.to_owned()),
        })
    }
}

fn wrong_count() -> Failure {
    Failure::new("One or two node names must be specified").with_usage(Usage::Err)
}
