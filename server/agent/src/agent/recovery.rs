//! Reads `raft/peers.json` for a [recovery](tribune_core::background::recovery).

use std::path::Path;

use tracing::warn;
use tribune_base::id::NodeId;
use tribune_core::background::recovery;
use tribune_io::driver::PEERS;
use tribune_raft::Configuration;

use super::{Failed, read_optional};

/// Returns the configuration from `peers.json`, if the file exists.
pub(super) fn read(
    dir: &Path,
    raft: &tribune_raft::Restored,
    own: NodeId,
) -> Result<Option<Configuration>, Failed> {
    let path = dir.join(PEERS);
    let failed = |why: &dyn std::fmt::Display| Failed::new(path.display(), why);
    let Some(text) = read_optional(&path).map_err(|it| failed(&it))? else { return Ok(None) };
    let configuration = recovery::configuration(&text, raft, own).map_err(|it| failed(&it))?;
    warn!(
        servers = configuration.members().count(),
        "the servers in peers.json replace those of the cluster"
    );
    Ok(Some(configuration))
}
