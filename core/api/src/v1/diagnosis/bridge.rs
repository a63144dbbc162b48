//! The copies that `tribune import -services` and `tribune sync kubernetes` keep, and whether these still run.

use std::cell::LazyCell;

use tribune_state::{Node, Snapshot};

use super::Finding;
use super::Severity::Warning;

/// The key in the metadata of a copied node or service.
pub const COPY_MARK: &str = "tribune-copy";

/// The beginning of the notes of a check that a bridge may replace or remove.
pub const COPY_NOTE: &str = "[tribune-copy]";

/// The beginning of the name of the session that a running bridge renews.
pub const BRIDGE_SESSION: &str = "tribune import -services";

/// The key in the metadata of a node that has the Services of a Kubernetes cluster. A running sync has a session there.
pub const SYNC_MARK: &str = "tribune-sync";

/// The program that writes the instances of a node, and so their health.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Writer {
    /// `tribune import -services`.
    Bridge,
    /// `tribune sync kubernetes`.
    Sync,
}

/// The nodes that have a [`Writer`], each with whether that is gone.
pub fn written_nodes(state: &Snapshot) -> impl Iterator<Item = (&Node, Writer, bool)> {
    let rows = state.all();
    let has_bridge =
        LazyCell::new(move || rows.sessions().1.any(|it| it.name.starts_with(BRIDGE_SESSION)));
    rows.nodes_with_meta_keys(&[SYNC_MARK, COPY_MARK]).into_iter().filter_map(move |node| {
        let meta = node.meta.as_ref()?;
        if meta.contains_key(SYNC_MARK) {
            return Some((node, Writer::Sync, rows.node_sessions(&node.name).1.is_empty()));
        }
        // An agent that takes the name of a copy gives the node its id first, and removes the mark later.
        (node.id.is_none() && meta.contains_key(COPY_MARK))
            .then(|| (node, Writer::Bridge, !*has_bridge))
    })
}

/// The findings for the writers that are gone.
pub(super) fn gone_writers(state: &Snapshot) -> Vec<Finding> {
    let (mut findings, mut copies) = (Vec::new(), 0);
    for (node, writer, _) in written_nodes(state).filter(|it| it.2) {
        match writer {
            Writer::Sync => findings.push(sync_gone(&node.name)),
            Writer::Bridge => copies += 1,
        }
    }
    findings.extend((copies != 0).then(|| bridge_gone(copies)));
    findings
}

fn sync_gone(name: &str) -> Finding {
    let problem =
        format!("No sync writes the node {name}, so the health of its instances is unknown.");
    let advice = "Start `tribune sync kubernetes` again. If that Kubernetes cluster is gone, run \
                  `tribune sync remove`.";
    Warning.finding("sync_gone", name, problem, advice)
}

fn bridge_gone(count: usize) -> Finding {
    let problem = format!(
        "No bridge to Consul is running, so the health of the copies of its nodes ({count}) is unknown."
    );
    let advice = "Start `tribune import -follow -services` again. If the move is over, run \
                  `tribune import -remove-copies`.";
    Warning.finding("bridge_gone", "", problem, advice)
}
