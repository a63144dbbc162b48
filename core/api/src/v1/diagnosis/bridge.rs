//! The copies that `tribune import -services` and `tribune sync kubernetes` keep, and whether these still run.

use tribune_state::{Node, Snapshot};

use super::Finding;
use super::Severity::Warning;

/// The key in the metadata of a copied node or service.
pub const COPY_MARK: &str = "tribune-copy";

/// The beginning of the name of the session that a running bridge renews.
pub const BRIDGE_SESSION: &str = "tribune import -services";

/// The key in the metadata of a node that has the Services of a Kubernetes cluster. A running sync has a session there.
pub const SYNC_MARK: &str = "tribune-sync";

pub(super) fn abandoned_clusters(state: &Snapshot) -> Vec<Finding> {
    let is_abandoned = |node: &&Node| {
        node.meta.as_ref().is_some_and(|it| it.contains_key(SYNC_MARK))
            && !state.all().sessions().1.any(|it| it.node == node.name)
    };
    let finding = |Node { name, .. }: &Node| {
        let problem =
            format!("No sync writes the node {name}, so its instances keep their last health.");
        let advice = "Start `tribune sync kubernetes` again. If that Kubernetes cluster is gone, run \
                      `tribune sync remove`.";
        Warning.finding("sync_gone", name, problem, advice)
    };
    state.all().nodes().1.filter(is_abandoned).map(finding).collect()
}

pub(super) fn abandoned_copies(state: &Snapshot) -> Option<Finding> {
    // An agent that takes the name of a copy gives the node its id first, and removes the mark later.
    let is_copy = |it: &&Node| {
        it.id.is_none() && it.meta.as_ref().is_some_and(|it| it.contains_key(COPY_MARK))
    };
    let count = state.all().nodes().1.filter(is_copy).count();
    if count == 0 || state.all().sessions().1.any(|it| it.name.starts_with(BRIDGE_SESSION)) {
        return None;
    }
    let problem = format!(
        "No bridge to Consul is running, so the copies of its nodes ({count}) keep their last health."
    );
    let advice = "Start `tribune import -follow -services` again. If the move is over, run \
                  `tribune import -remove-copies`.";
    Some(Warning.finding("bridge_gone", "", problem, advice))
}
