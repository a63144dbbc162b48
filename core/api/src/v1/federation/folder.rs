//! Whether keys are shared, and how far their copy is. A deployment asks that with a token for its keys alone.

use serde::{Deserialize, Serialize};

use super::Status;

/// The answer of `/v1/federation/sharing`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct FolderStatus {
    /// The datacenter that has answered.
    pub datacenter: String,
    /// Whether any key with the prefix would be shared.
    pub is_shared: bool,
    /// As in [`Status`].
    pub epoch: u64,
    /// The same.
    pub copied: u64,
    /// The same.
    #[serde(default)]
    pub members: Vec<String>,
    /// The same.
    #[serde(default)]
    pub unrelated: Vec<String>,
}

impl FolderStatus {
    /// The part of a status that needs no permission.
    pub(super) fn of(prefix: &str, status: Status) -> Self {
        let Status { datacenter, epoch, copied, members, unrelated, folders, .. } = status;
        let is_shared = folders.iter().any(|it| it.starts_with(prefix) || prefix.starts_with(it));
        // Without a record, the status has an index in its place.
        let copied = if epoch == 0 { 0 } else { copied };
        Self { datacenter, is_shared, epoch, copied, members, unrelated }
    }
}
