//! `tribune import -status`: how far a move has come.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use tokio::time::sleep;
use tribune_base::time::Instant;
use tribune_client::ApiClient;
use tribune_client::command::table;
use tribune_client::command::terminal::{Failure, Terminal};

use super::catalog::{Catalog, Side};
use super::machine::{Bridge, Observation};
use super::read::{self, catalogs};
use super::{probe, record, running};
use crate::object::text;

/// Prints the status. The exit code is 2 unless a bridge runs and keeps up.
pub(crate) async fn print(
    consul: &ApiClient,
    tribune: &ApiClient,
    is_verbose: bool,
    terminal: &mut Terminal<'_>,
) -> Result<(), Failure> {
    let apis = [consul, tribune];
    let catalogs = catalogs(apis).await?;
    if probe::is_tribune(tribune).await == Ok(false) {
        return Err(Failure::new(probe::NOT_TRIBUNE));
    }
    let mode = running(tribune).await.map_err(|it| format!("Error reading Tribune: {it}"))?;
    terminal.line(nodes(&catalogs));
    let (lag, keeps_up) =
        lag(apis, catalogs, mode, if is_verbose { usize::MAX } else { EXAMPLES_MAX }).await?;
    let bridge = match mode {
        Some(true) => "running, both ways",
        Some(false) => "running, from Consul to Tribune",
        None => "not running",
    };
    terminal
        .line(format!("\n{}\n", table::pairs(&[("Bridge", bridge.to_owned()), ("Lag", lag)], 2)));
    terminal.line(locks(consul).await.map_err(|it| format!("Error reading Consul: {it}"))?);
    if keeps_up && mode.is_some() { Ok(()) } else { Err(Failure::silent(2)) }
}

fn nodes(catalogs: &[Catalog; 2]) -> String {
    let mut rows = Vec::new();
    for side in Side::BOTH {
        let others = catalogs[side.other() as usize].nodes.values();
        let copies: BTreeMap<_, _> =
            others.filter_map(|it| Some((it.origin()?, it.head.name.as_str()))).collect();
        for node in catalogs[side as usize].nodes.values().filter(|it| !it.is_copy()) {
            let agent = match (node.has_agent(), node.has_failed()) {
                (false, _) => "none",
                (true, false) => "alive",
                (true, true) => "failed",
            };
            let (name, services) = (node.head.name.as_str(), node.mirrored().count().to_string());
            let copy = copies.get(name).unwrap_or(&"");
            rows.push(
                [name, &side.to_string(), agent, &services, copy].map(str::to_owned).to_vec(),
            );
        }
    }
    rows.sort();
    table::titled(&["Node", "Side", "Agent", "Services", "Copy"], rows.into_iter())
}

/// Measures how long the copies that are outdated now stay so. Also returns whether they have caught up.
async fn lag(
    apis: [&ApiClient; 2],
    first: [Catalog; 2],
    mode: Option<bool>,
    names_max: usize,
) -> Result<(String, bool), String> {
    let mut bridge =
        Bridge::new(mode == Some(true), record::load(apis[Side::Tribune as usize]).await?.0);
    let mut outdated = |catalogs: [Catalog; 2]| -> BTreeSet<_> {
        for (side, catalog) in Side::BOTH.into_iter().zip(catalogs) {
            bridge.observe(side, Observation::All(catalog));
        }
        // An empty node may have to stay, and misleads no client.
        let all = bridge.differences(Instant::START).into_iter().filter(|it| !it.1.deletes_node());
        all.map(|(side, work)| format!("{} in {side}", work.node))
            .chain(bridge.conflicts())
            .collect()
    };
    let (mut left, start) = (outdated(first), tokio::time::Instant::now());
    if left.is_empty() {
        return Ok(("none".to_owned(), true));
    }
    while mode.is_some() && start.elapsed() < LAG_MAX {
        sleep(Duration::from_millis(100)).await;
        left = &left & &outdated(catalogs(apis).await?);
        if left.is_empty() {
            return Ok((format!("{} ms", start.elapsed().as_millis()), true));
        }
    }
    let names: Vec<_> = left.iter().take(names_max).map(String::as_str).collect();
    let more = if names.len() < left.len() { ", ..." } else { "" };
    Ok((format!("these copies stay outdated ({}): {}{more}", left.len(), names.join(", ")), false))
}

/// The keys that sessions have locked. Only a list of all keys shows them.
async fn locks(consul: &ApiClient) -> Result<String, String> {
    let sessions: Vec<Value> = read::read(consul, "session/list").await?;
    let mut rows = Vec::new();
    if !sessions.is_empty() {
        let keys = consul.read_keys("", &[("recurse", "")]).await.map_err(|it| it.to_string())?;
        let sessions: BTreeMap<_, _> = sessions.iter().map(|it| (text(it, "ID"), it)).collect();
        for pair in keys.1 {
            let Some(id) = pair.session.filter(|it| !it.is_empty()) else { continue };
            let field = |name| sessions.get(&*id).map_or("", |it| text(it, name)).to_owned();
            rows.push(vec![pair.key, field("Node"), field("Name"), id.clone()]);
        }
    }
    if rows.is_empty() {
        return Ok("No session that the token can see holds a lock on Consul.".to_owned());
    }
    Ok(table::titled(&["Lock on Consul", "Node", "Name", "Session"], rows.into_iter()))
}

const LAG_MAX: Duration = Duration::from_secs(5);
const EXAMPLES_MAX: usize = 5;
