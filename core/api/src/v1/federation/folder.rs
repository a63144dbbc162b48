//! Whether keys are shared, and how far their copy is. A deployment asks that with a token for its keys alone.

use serde::{Deserialize, Serialize};
use tribune_state::Snapshot;

use crate::plan::Context;

/// The answer of `/v1/federation/sharing`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct FolderStatus {
    /// The datacenter that has answered.
    pub datacenter: String,
    /// Whether any key with the prefix would be shared.
    pub is_shared: bool,
    /// As in [`Status`](super::Status).
    pub epoch: u64,
    /// The same.
    pub copied: u64,
}

impl FolderStatus {
    pub(super) fn of(prefix: &str, state: &Snapshot, context: &Context) -> Self {
        let mut status = Self { datacenter: context.datacenter.clone(), ..Self::default() };
        if let Some(federation) = state.federation() {
            let overlaps = |it: &String| it.starts_with(prefix) || prefix.starts_with(it);
            status.is_shared = federation.folders().iter().any(overlaps);
            (status.epoch, status.copied) =
                (federation.epoch().number, federation.position().complete);
        }
        status
    }
}
