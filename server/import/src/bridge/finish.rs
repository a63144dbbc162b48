//! `tribune import -remove-copies`.

use std::collections::BTreeSet;

use tokio::time::{sleep, timeout};
use tribune_client::ApiClient;
use tribune_client::command::terminal::{Failure, Terminal};

use super::catalog::Side;
use super::machine::{LIMIT_PAUSE, Outcome};
use super::work::Work;
use super::{Shared, kept_note, read, record, running, write};
use crate::http;

/// Removes the bridge's rows from Tribune, and from Consul if it is given.
pub(crate) async fn remove_copies(
    consul: Option<&ApiClient>,
    tribune: &ApiClient,
    removes_foreign: bool,
    terminal: &mut Terminal<'_>,
) -> Result<(), Failure> {
    if running(tribune).await.map_err(|it| format!("Error reading Tribune: {it}"))?.is_some() {
        return Err(Failure::new(
            "A bridge is running, and would make new copies. Stop it first. One that was killed counts for 15 s",
        ));
    }
    if let Some(consul) = consul.filter(|_| !removes_foreign) {
        let [consul, tribune] = &read::catalogs([consul, tribune]).await?;
        if let Some(node) = consul.foreign(tribune).next() {
            return Err(Failure::new(format!(
                "Consul has copies from another cluster than -http-addr, such as the node {:?}. -overwrite removes them too",
                node.head.name
            )));
        }
    }
    for (side, api) in [(Side::Tribune, Some(tribune)), (Side::Consul, consul)] {
        let Some(api) = api else { continue };
        let count = clear(api, side, terminal).await;
        let count = count.map_err(|it| format!("Error removing copies from {side}: {it}"))?;
        terminal.line(format!("Nodes whose copies were removed from {side}: {count}"));
    }
    if record::load(tribune).await != Ok((Shared::default(), 0))
        && let Err(error) = record::delete(tribune).await
    {
        terminal.note(format!("The list of shared nodes stays: {error}"));
    }
    Ok(())
}

async fn clear(api: &ApiClient, side: Side, terminal: &mut Terminal<'_>) -> Result<usize, String> {
    let (mut count, mut before, mut kept) = (0, Vec::new(), BTreeSet::new());
    loop {
        let catalog = read::catalog(api, side).await?;
        let nodes = catalog.nodes.values().filter(|it| !kept.contains(&it.head.name));
        let left: Vec<_> = nodes.filter_map(Work::clear).collect();
        if left.is_empty() {
            let marked = catalog.nodes.values().filter(|it| it.is_copy()).map(|it| &it.head.name);
            for node in marked.filter(|it| !kept.contains(*it)) {
                terminal.note(format!("The node {node:?} keeps its mark in {side}, because it has a service or a check that is no copy."));
            }
            return Ok(count);
        } else if left == before {
            return Err("its catalog does not change".to_owned());
        }
        for work in &left {
            match timeout(http::WAIT * 2, apply(api, work)).await.unwrap_or(Outcome::Limited) {
                Outcome::Sent => {}
                Outcome::Kept => {
                    terminal.note(kept_note(side, &work.node));
                    kept.insert(work.node.clone());
                }
                Outcome::Limited => return Err("it has accepted no write for a minute".to_owned()),
                Outcome::Failed(error) => return Err(error),
            }
        }
        count = count.max(left.len());
        before = left;
    }
}

/// Sends the beginning of `work`, as soon as the rate limit permits.
async fn apply(api: &ApiClient, work: &Work) -> Outcome {
    loop {
        match write::apply(api, &work.beginning()).await {
            Err(Outcome::Limited) => sleep(LIMIT_PAUSE).await,
            result => return result.err().unwrap_or(Outcome::Sent),
        }
    }
}
