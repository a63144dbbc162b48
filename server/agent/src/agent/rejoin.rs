//! Rejoins the gossip pools after a restart, at addresses that the data directory stores. This works even
//! if the configuration names no member, or none that is still alive.
//!
//! The list contains some of the members that were alive, servers first. An agent that leaves the cluster
//! deletes it and does not rejoin, unless `rejoin_after_leave` is set.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use tokio::time::sleep;
use tracing::warn;
use tribune_core::background::join::{STORE_INTERVAL, members_to_store};
use tribune_core::{Call, PoolKind, Reply};
use tribune_io::disk::storage;
use tribune_io::handle::AgentHandle;

use super::read_optional;
use crate::config::Config;

/// The stored members of a pool.
#[derive(Clone, Debug)]
pub(super) struct StoredMembers {
    pool: PoolKind,
    file: PathBuf,
    /// The name of this agent in the pool.
    own: String,
}

impl StoredMembers {
    /// Returns the stored members of a pool. `None` in development mode, which stores nothing.
    pub(super) fn new(config: &Config, pool: PoolKind) -> Option<Self> {
        let dir = config.data_dir.as_ref().filter(|_| !config.dev)?;
        let name = &config.node_name;
        let (file, own) = match pool {
            PoolKind::Lan => (LAN, name.clone()),
            PoolKind::Wan => (WAN, format!("{name}.{}", config.datacenter)),
        };
        Some(Self { pool, file: dir.join(file), own })
    }

    /// Returns the stored addresses. A file that cannot be read has none.
    pub(super) fn read(&self) -> Vec<SocketAddr> {
        let stored = read_optional(&self.file).ok().flatten().unwrap_or_default();
        stored.lines().filter_map(|it| it.parse().ok()).collect()
    }

    /// Stores the addresses of the members periodically, as long as the future is polled.
    pub(super) async fn keep_updated(self, agent: AgentHandle) {
        let Self { pool, file, own } = self;
        let mut written = String::new();
        loop {
            sleep(STORE_INTERVAL).await;
            let Ok(Reply::Members(members)) = agent.submit(Call::Members { pool }).await else {
                return;
            };
            let Some(known) = members_to_store(&members, &own) else { continue };
            let known = known.iter().map(|it| it.to_string() + "\n").collect::<String>();
            if known == written {
                continue;
            }
            let (path, text) = (file.clone(), known.clone());
            let saved = tokio::task::spawn_blocking(move || write(&path, &text)).await;
            match saved {
                Ok(Ok(())) => written = known,
                Ok(Err(error)) => {
                    warn!(%error, "cannot write the list of members to the data directory");
                }
                Err(_) => return,
            }
        }
    }

    /// Deletes the list, because this agent has left.
    pub(super) fn delete(&self) {
        if let Err(error) = storage::remove(&self.file) {
            warn!(%error, "cannot delete the list of members: this agent will join them again after its next start");
        }
    }
}

fn write(file: &Path, text: &str) -> std::io::Result<()> {
    storage::replace(file, text.as_bytes())
}

/// The files in the data directory.
const LAN: &str = "serf/local.snapshot";
const WAN: &str = "serf/remote.snapshot";
