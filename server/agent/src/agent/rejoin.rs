//! Rejoins the gossip pools after a restart, at addresses that the data directory stores. This works even
//! if the configuration names no member, or none that is still alive.
//!
//! The list contains some of the members that were alive, servers first. An agent that leaves the cluster
//! deletes it and does not rejoin, unless `rejoin_after_leave` is set.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use tokio::time::sleep;
use tracing::{info, warn};
use tribune_api::agent::{Member, MemberStatus};
use tribune_base::time::Duration;
use tribune_core::{Call, PoolKind, Reply};
use tribune_io::handle::AgentHandle;
use tribune_io::storage;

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

    /// Joins the stored members. If none of them answers, this is logged and not an error.
    pub(super) async fn rejoin(&self, agent: &AgentHandle) {
        let stored = read_optional(&self.file).ok().flatten().unwrap_or_default();
        let addrs: Vec<SocketAddr> = stored.lines().filter_map(|it| it.parse().ok()).collect();
        if addrs.is_empty() {
            return;
        }
        let (pool, name, count) = (self.pool, self.pool.name(), addrs.len());
        match agent.submit(Call::Join { pool, addrs }).await {
            Ok(_) => {
                info!(pool = name, "joined the pool again at an address from before the restart");
            }
            Err(_) => {
                warn!(
                    pool = name,
                    members = count,
                    "none of the members from before the restart could be joined"
                );
            }
        }
    }

    /// Stores the addresses of the members periodically, as long as the future is polled.
    pub(super) async fn keep_updated(self, agent: AgentHandle) {
        let Self { pool, file, own } = self;
        let mut written = String::new();
        loop {
            sleep(INTERVAL).await;
            let Ok(Reply::Members(members)) = agent.submit(Call::Members { pool }).await else {
                return;
            };
            let known = addresses(&members, &own);
            // An agent that sees no other member may be partitioned. Keep the previous list.
            if known.is_empty() || known == written {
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

/// Returns the addresses of the members that are alive, one per line, servers first. Omits the member
/// `own`.
fn addresses(members: &[Member], own: &str) -> String {
    let is_alive = |it: &&Member| it.status == MemberStatus::Alive && it.name != own;
    let mut known: Vec<_> = members.iter().filter(is_alive).collect();
    known.sort_by_key(|it| it.tags.get("role").is_none_or(|role| role != "consul"));
    let line = |it: &&Member| format!("{}\n", SocketAddr::new(it.address, it.port));
    known.iter().map(line).take(KNOWN_MAX).collect()
}

/// The files in the data directory.
const LAN: &str = "serf/local.snapshot";
const WAN: &str = "serf/remote.snapshot";

/// The interval between updates of the list.
const INTERVAL: Duration = Duration::from_secs(5);

/// The maximum number of stored members. One that is alive is enough to rejoin.
const KNOWN_MAX: usize = 32;

#[test]
fn the_stored_list_has_live_members_only_with_servers_first() {
    let member = |name: &str, address: &str, role: &str, status| Member {
        name: name.to_owned(),
        address: address.parse().unwrap(),
        port: 8_301,
        tags: [("role".to_owned(), role.to_owned())].into(),
        status,
    };
    let members = [
        member("c1", "10.0.0.1", "node", MemberStatus::Alive),
        member("c2", "10.0.0.9", "node", MemberStatus::Alive),
        member("n1", "10.0.0.2", "consul", MemberStatus::Failed),
        member("n2", "fd00::3", "consul", MemberStatus::Alive),
    ];
    assert_eq!(addresses(&members, "c2"), "[fd00::3]:8301\n10.0.0.1:8301\n");
}
