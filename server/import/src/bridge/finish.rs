//! `tribune import -remove-copies`.

use tribune_client::ApiClient;
use tribune_client::command::terminal::{Failure, Terminal};

use super::catalog::Side;
use super::work::Work;
use super::{read, running, write};

/// Removes the bridge's rows from Tribune, and from Consul if it is given.
pub(crate) async fn remove_copies(
    consul: Option<&ApiClient>,
    tribune: &ApiClient,
    terminal: &mut Terminal<'_>,
) -> Result<(), Failure> {
    if running(tribune).await.map_err(|it| format!("Error reading Tribune: {it}"))?.is_some() {
        return Err(Failure::new(
            "A bridge is running, and would make new copies. Stop it first. One that was killed counts for 15 s",
        ));
    }
    for (side, api) in [(Side::Tribune, Some(tribune)), (Side::Consul, consul)] {
        let Some(api) = api else { continue };
        let count = clear(api, side).await;
        let count = count.map_err(|it| format!("Error removing copies from {side}: {it}"))?;
        terminal.line(format!("Nodes whose copies were removed from {side}: {count}"));
    }
    Ok(())
}

async fn clear(api: &ApiClient, side: Side) -> Result<usize, String> {
    let (mut count, mut before) = (0, Vec::new());
    loop {
        let catalog = read::catalog(api, side, &mut 0).await?;
        let left: Vec<_> = catalog.nodes.values().filter_map(Work::clear).collect();
        if left.is_empty() {
            return Ok(count);
        } else if left == before {
            return Err("its catalog does not change".to_owned());
        }
        for work in &left {
            write::apply(api, &work.beginning()).await?;
        }
        count = count.max(left.len());
        before = left;
    }
}
