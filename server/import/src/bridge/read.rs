//! Reads the catalog of a side, and follows its changes.
//!
//! Each change in Consul makes the bridge read Consul's whole catalog.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hyper::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::time::{Instant, sleep_until};
use tribune_base::json::items;
use tribune_client::ApiClient;
use tribune_client::command::client::Reply;
use tribune_client::follow::BlockingQuery;
use tribune_state::catalog::SERVERS_SERVICE;

use super::catalog::{Catalog, Check, Head, Node, Servers, Service, Side, or_empty};
use super::machine::Observation;
use super::probe;
use crate::http;
use crate::object::text;

/// An observation, or the reason why the side cannot be read.
pub(super) type Seen = (Side, Result<Observation, String>);

/// The services and checks of a node at one moment. It lacks the index of the node.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Summary {
    node: String,
    #[serde(deserialize_with = "or_empty")]
    services: Vec<Service>,
    #[serde(deserialize_with = "or_empty")]
    checks: Vec<Check>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    node: Head,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Member {
    name: String,
}

impl Summary {
    fn with(mut self, head: Head) -> Node {
        let services: BTreeMap<_, _> =
            self.services.into_iter().map(|it| (it.id.clone(), it)).collect();
        // In Consul, a check may spell the id of its service in another case.
        for check in self.checks.iter_mut().filter(|it| !services.contains_key(&it.service)) {
            if let Some(id) = services.keys().find(|it| it.eq_ignore_ascii_case(&check.service)) {
                check.service.clone_from(id);
            }
        }
        let checks = self.checks.into_iter().map(|it| (it.id.clone(), it)).collect();
        Node { head, services, checks }
    }
}

/// Reads a whole catalog.
pub(super) async fn catalog(api: &ApiClient, side: Side) -> Result<Catalog, String> {
    complete(api, side, read(api, SUMMARIES).await?).await
}

/// Reads the rest of the catalog with these nodes.
async fn complete(api: &ApiClient, side: Side, summaries: Vec<Summary>) -> Result<Catalog, String> {
    let heads: Vec<Head> = read(api, "catalog/nodes").await?;
    // Each side has servers, so this is an answer for a token without any right.
    if heads.is_empty() {
        return Err("it shows no node. Check the token".to_owned());
    }
    let mut heads: BTreeMap<_, _> =
        heads.into_iter().map(|it| (it.name.to_lowercase(), it)).collect();
    let nodes = summaries.into_iter().filter_map(|it| {
        let (name, head) = heads.remove_entry(&it.node.to_lowercase())?;
        Some((name, it.with(head)))
    });
    let members: Vec<Member> =
        if side == Side::Consul { read(api, "agent/members").await? } else { Vec::new() };
    let pool = members.iter().map(|it| it.name.to_lowercase()).collect();
    let nodes = nodes.collect();
    Ok(Catalog { servers: servers(api, &nodes).await?, nodes, pool })
}

/// Reads the catalogs of both sides.
pub(super) async fn catalogs(apis: [&ApiClient; 2]) -> Result<[Catalog; 2], String> {
    let read = async |side: Side| {
        let catalog = catalog(apis[side as usize], side).await;
        catalog.map_err(|it| format!("Error reading {side}: {it}"))
    };
    tokio::try_join!(read(Side::Consul), read(Side::Tribune)).map(Into::into)
}

async fn servers(api: &ApiClient, nodes: &BTreeMap<String, Node>) -> Result<Servers, String> {
    let addresses: Servers = read(api, "status/peers").await?;
    if addresses.is_empty() {
        return Err("it shows no server".to_owned());
    }
    let servers = nodes.values().filter(|it| it.services.contains_key(SERVERS_SERVICE));
    let ids = servers.filter_map(|it| it.head.id.get(..8)).map(str::to_owned);
    Ok(addresses.into_iter().take(SERVERS_MAX).chain(ids.take(SERVERS_MAX)).collect())
}

/// Reports each change of a side. `written` has the names of nodes that the bridge has written there.
pub(super) async fn follow(
    api: ApiClient,
    side: Side,
    mut written: UnboundedReceiver<String>,
    out: UnboundedSender<Seen>,
) -> ! {
    let report = |it| _ = out.send((side, Ok(it)));
    let mut all = http::follow(&api, SUMMARIES, &[], 0);
    loop {
        let round = async {
            while written.try_recv().is_ok() {}
            let reply = all.next().await;
            if side == Side::Tribune && !probe::is_tribune(&api).await? {
                return Err(probe::NOT_TRIBUNE.to_owned());
            }
            let summaries = decode(reply.map_err(|it| it.to_string())?)?;
            report(Observation::All(complete(&api, side, summaries).await?));
            if side == Side::Tribune {
                changes(&api, std::mem::take(&mut all.index), &mut written, &report).await?;
            }
            Ok(())
        };
        if let Err(error) = round.await {
            _ = out.send((side, Err(error)));
            all.fail();
        }
    }
}

/// Reports the nodes of Tribune that change after `index`, until it is time to read the whole catalog. That also
/// shows what no stream has: new rights of the token, and the checks of nodes without services.
async fn changes(
    api: &ApiClient,
    index: u64,
    written: &mut UnboundedReceiver<String>,
    report: &impl Fn(Observation),
) -> Result<(), String> {
    let [mut of_nodes, mut of_health] =
        ["changes/nodes", "changes/health"].map(|it| http::follow(api, it, &[], index));
    let end = Instant::now() + http::WAIT;
    loop {
        let names = tokio::select! {
            it = changed(&mut of_nodes) => it?,
            it = changed(&mut of_health) => it?,
            Some(name) = written.recv() => Some(BTreeSet::from([name])),
            () = sleep_until(end) => None,
        };
        let Some(mut names) = names else { return Ok(()) };
        names.extend(std::iter::from_fn(|| written.try_recv().ok()));
        if NODES_MAX < names.len() {
            return Ok(());
        }
        for name in names {
            let node = node(api, &name).await?;
            // Tribune ignores only the case of ASCII letters, and Consul that of all.
            report(Observation::Node(name.to_lowercase(), node.map(Box::new)));
        }
    }
}

/// The names of the nodes with the next changes. `None`: Tribune has forgotten some.
async fn changed(query: &mut BlockingQuery) -> Result<Option<BTreeSet<String>>, String> {
    let reply = query.next().await.map_err(|it| it.to_string())?;
    if reply.status == 410 {
        return Ok(None);
    }
    let changes: Value = decode(reply)?;
    let name = |change: &Value| {
        let row = &change[if change["New"].is_null() { "Old" } else { "New" }];
        row["Node"].as_str().unwrap_or_else(|| text(&row["Node"], "Node")).to_ascii_lowercase()
    };
    Ok(Some(items(&changes).iter().map(name).collect()))
}

async fn node(api: &ApiClient, name: &str) -> Result<Option<Node>, String> {
    let reply = ask(api, &format!("internal/ui/node/{name}"), &[]).await?;
    let summary: Option<Summary> = if reply.status == 404 { None } else { decode(reply)? };
    let listed: Option<Listed> = read(api, &format!("catalog/node/{name}")).await?;
    // This endpoint also finds a node by the beginning of its id.
    let head = listed.map(|it| it.node).filter(|it| it.name.eq_ignore_ascii_case(name));
    Ok(summary.zip(head).map(|(summary, head)| summary.with(head)))
}

pub(super) async fn read<T: DeserializeOwned + Default>(
    api: &ApiClient,
    path: &str,
) -> Result<T, String> {
    decode(ask(api, path, &[]).await?)
}

/// Sends a GET request, and repeats it for some time while it exceeds a rate limit.
pub(super) async fn ask(
    api: &ApiClient,
    path: &str,
    query: &[(&str, &str)],
) -> Result<Reply, String> {
    let path = format!("/v1/{path}");
    http::within(
        http::WAIT * 3 / 2,
        &path,
        api.request_throttled(&Method::GET, &path, query, Bytes::new(), http::WAIT),
    )
    .await
}

fn decode<T: DeserializeOwned + Default>(reply: Reply) -> Result<T, String> {
    reply.json().map(Option::unwrap_or_default).map_err(|it| it.to_string())
}

const SUMMARIES: &str = "internal/ui/nodes";
/// If more nodes have changed, the whole catalog is read.
const NODES_MAX: usize = 32;
/// So many addresses and ids fit into a value of metadata.
const SERVERS_MAX: usize = 8;
