//! The configuration of agents in tests.

use std::sync::Arc;

use tribune_api::plan::Context;
use tribune_base::id::NodeId;
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_core::Config;
use tribune_core::config::{SEGMENT_META, Wan};
use tribune_core::start::{LogState, Start};
use tribune_raft as raft;
use tribune_state::Format;

use super::World;

impl World {
    pub(super) fn config(&self, name: &str) -> Config {
        let host = &self.hosts[name];
        let name = host.alias.as_deref().unwrap_or(name);
        let (id, address) = (host.node_id(), host.ip());
        let datacenter = format!("dc{}", host.datacenter);
        let has_wan = self.hosts.values().any(|it| it.datacenter != 1);
        let wan = Wan {
            address: address.parse().unwrap(),
            port: 8_302,
            gossip: tribune_gossip::Config::wan(),
            encryption: tribune_core::Encryption::Off,
        };
        let peers = self.hosts.values().filter(|it| it.datacenter == host.datacenter);
        let expect =
            if has_wan { peers.filter(|it| !it.is_client).count() as u64 } else { self.expect };
        let mut config = server_config(name, id, &address, &datacenter);
        config.agent.meta.insert(SEGMENT_META.to_owned(), String::new());
        Config {
            server: !host.is_client,
            wan: (has_wan && !host.is_client).then_some(wan),
            bootstrap_expect: expect,
            raft: raft::Config {
                snapshot_entries_min: self.snapshot_entries_min,
                trailing_entries_max: self.snapshot_entries_min.min(10),
                ..raft::Config::lan(1)
            },
            kv_replication: self.replication.get(&host.datacenter).cloned(),
            ..config
        }
    }
}

/// The configuration of a server that bootstraps a cluster alone.
pub fn server_config(name: &str, id: NodeId, address: &str, datacenter: &str) -> Config {
    Config {
        id,
        server: true,
        encryption: tribune_core::Encryption::Off,
        name: name.into(),
        address: address.into(),
        server_port: 8_300,
        serf_lan_port: 8_301,
        wan: None,
        datacenter: datacenter.into(),
        version: "0.0.0".into(),
        revision: String::new(),
        build_date: String::new(),
        context: Arc::new(Context::new(datacenter, name)),
        bootstrap_expect: 1,
        autopilot: tribune_state::Autopilot::default(),
        gossip: tribune_gossip::Config::lan(datacenter),
        raft: raft::Config::lan(1),
        agent: tribune_local::Config::new(name, id, address),
        hold_max: Duration::from_secs(7),
        write_max: Duration::from_secs(30),
        requests_max: 65_536,
        settle_max: Duration::from_millis(500),
        tombstone_ttl: Duration::from_secs(900),
        kv_replication: None,
        started: WallTime(0),
    }
}

/// The start of an agent without receipts, keys or a saved cache.
pub const fn plain_start(seed: u64, now: Instant) -> Start<'static> {
    Start {
        seed,
        now,
        max_format: Format::NEWEST,
        entropy: None,
        log: LogState::Complete,
        has_join_addresses: false,
        is_read_replica: false,
        security: None,
        cache: None,
    }
}
