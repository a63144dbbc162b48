//! The node id of this agent, which the data directory stores.

use std::path::Path;

use tribune_base::id::{NodeId, Uuid};
use tribune_base::secret::Digest;
use tribune_io::disk::storage;
use tribune_io::entropy;
use tribune_raft::Configuration;

use super::{Failed, read_optional};
use crate::config::Config;
use crate::platform::MACHINE_ID;

/// Returns the configured node id, the one stored at the first start, or a new one.
pub(super) fn node_id(dir: Option<&Path>, config: &Config) -> Result<NodeId, Failed> {
    let Some(path) = dir.map(|it| it.join(FILE)) else {
        return config.node_id.map_or_else(|| new_id(config), Ok);
    };
    let failed = |why: &dyn std::fmt::Display| Failed::new(path.display(), why);
    let stored = read_optional(&path).map_err(|it| failed(&it))?;
    let stored = match stored {
        Some(text) => {
            let id = text.trim().parse::<Uuid>();
            Some(NodeId(id.map_err(|it| {
                failed(&format!("{it}. Write this node's id there: `/v1/catalog/nodes` shows it"))
            })?))
        }
        None => None,
    };
    let id = match (config.node_id, stored) {
        // A server with another id would be a new server, which the cluster does not know.
        (Some(id), Some(stored)) if id != stored => {
            let advice = "remove node_id from the configuration, or use another data_dir";
            return Err(failed(&format!(
                "this directory belongs to node {stored}, not {id}: {advice}"
            )));
        }
        (_, Some(stored)) => return Ok(stored),
        (Some(id), None) => id,
        (None, None) => new_id(config)?,
    };
    write(&path, &id.to_string()).map_err(|it| failed(&it))?;
    Ok(id)
}

/// The id of the server with the data directory `dir`. A server has a second copy of it beside its log, which replaces a
/// lost or damaged file.
pub(super) struct ServerIdentity<'a> {
    dir: &'a Path,
    name: &'a str,
    pub(super) id: NodeId,
    /// The id in the copy. It does not count under another node name: that is a clone, which needs an id of its own.
    copy: Option<NodeId>,
    is_from_copy: bool,
}

impl<'a> ServerIdentity<'a> {
    pub(super) fn read(dir: &'a Path, config: &'a Config) -> Result<Self, Failed> {
        let text = |name| std::fs::read_to_string(dir.join(name)).unwrap_or_default();
        let name = &*config.node_name;
        let copy = text(COPY)
            .strip_suffix(name)
            .and_then(|it| it.strip_suffix(' ')?.parse().ok())
            .map(NodeId);
        let is_lost = text(FILE).trim().parse::<Uuid>().is_err();
        let substitute = copy.filter(|it| is_lost && config.node_id.is_none_or(|id| id == *it));
        let id = substitute.map_or_else(|| node_id(Some(dir), config), Ok)?;
        Ok(Self { dir, name, id, copy, is_from_copy: substitute.is_some() })
    }

    /// Takes the copy if only that is a member of the log's `configuration`, and writes both files. Returns the damage.
    pub(super) fn repair(&mut self, configuration: Option<&Configuration>) -> Option<String> {
        let is_member = |id: NodeId| configuration.is_some_and(|it| it.is_member(id.into()));
        if let Some(copy) = self.copy.filter(|it| is_member(*it) && !is_member(self.id)) {
            (self.id, self.is_from_copy) = (copy, true);
        }
        // A server must start on a full disk. The next start tries again.
        if self.copy != Some(self.id) {
            _ = write(&self.dir.join(COPY), &format!("{} {}", self.id, self.name));
        }
        let path = self.dir.join(FILE);
        self.is_from_copy.then(|| {
            _ = write(&path, &self.id.to_string());
            format!("{} did not have the id of this server", path.display())
        })
    }
}

fn write(path: &Path, text: &str) -> std::io::Result<()> {
    storage::replace(path, text.as_bytes())?;
    storage::sync_dir(path.parent().unwrap_or(path))
}

/// Returns a random id, or one that follows from the id of the machine if the configuration says so.
fn new_id(config: &Config) -> Result<NodeId, Failed> {
    if !config.disable_host_node_id {
        let machine = std::fs::read(MACHINE_ID).unwrap_or_default();
        if machine.trim_ascii().len() == 32 {
            let Digest(bytes) = Digest::of(&[b"tribune node id", machine.trim_ascii()]);
            return Ok(NodeId(Uuid::from_entropy(u128::from_be_bytes(std::array::from_fn(
                |it| bytes[it],
            )))));
        }
        tracing::warn!("the node id is random, because {MACHINE_ID} has no id");
    }
    let bits = entropy::draw().map_err(|it| Failed::new("no entropy for a node id", it))?;
    Ok(NodeId(Uuid::from_entropy(bits)))
}

const FILE: &str = "node-id";

/// Has the id of a server, and its name.
const COPY: &str = "raft/node-id";
