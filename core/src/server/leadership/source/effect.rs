//! What following a source would do to the rows here.

use tribune_api::delivery::neighbour;
use tribune_api::replication::Listing;
use tribune_state::Snapshot;

/// The rows are given by their names.
#[derive(Debug, Default)]
pub(in crate::server::leadership) struct Effect {
    /// The number of rows here.
    pub(super) total: usize,
    /// Those that the source lacks.
    pub(super) lost: Vec<String>,
    /// The rows of access control that were deleted here, or that permit something else at the source.
    pub(super) reverted: Vec<String>,
    /// The lost keys that only begin like the name of the copied folder.
    pub(super) neighbours: Vec<String>,
}

impl Effect {
    /// For a list of the keys with a prefix.
    pub(in crate::server::leadership) fn of_keys(
        prefix: &[u8],
        local: &Snapshot,
        source: &Listing,
    ) -> Self {
        let name = String::from_utf8_lossy(prefix);
        let folder = format!("{name}/");
        let is_folder = !name.is_empty()
            && !name.ends_with('/')
            && source.entries.keys().any(|it| it.starts_with(folder.as_bytes()));
        let mut this = Self::default();
        for (key, _) in local.all().kv_from(prefix, prefix) {
            this.total += 1;
            if source.entries.contains_key(key) {
                continue;
            }
            let key = String::from_utf8_lossy(key);
            let is_beside = is_folder && key != name && !key.starts_with(&folder);
            if is_beside || neighbour(&name, &key).is_some() {
                this.neighbours.push(format!("{key:?}"));
            }
            this.lost.push(format!("{key:?}"));
        }
        this
    }
}
