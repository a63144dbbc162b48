//! The addresses at which to join the gossip pools. [`tribune_core::background::join`] decides when.

mod search;

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::Notify;
use tribune_base::time::Duration;
use tribune_core::PoolKind;
use tribune_core::background::join::{RetryPolicy, Settings};
use tribune_core::call::Source;
use tribune_io::handle::AgentHandle;
use tribune_io::join::{Early, Target, stay_joined};

use self::search::Search;
use super::rejoin::StoredMembers;
use super::{Failed, settings, systemd};
use crate::config::{Config, JoinSource};

/// A gossip pool, and the addresses at which to join it.
#[derive(Clone, Debug)]
pub(super) struct Pool {
    pool: PoolKind,
    is_client: bool,
    /// The members from before this agent was restarted, if the data directory stores them.
    pub(super) stored: Option<StoredMembers>,
    /// The default port for addresses without one.
    port: u16,
    /// `start_join` and `retry_join`: the agent tries these again until one answers.
    retry: Vec<JoinSource>,
    retry_policy: RetryPolicy,
}

impl Pool {
    /// Returns the pools that an agent with this configuration is in, the LAN pool first.
    pub(super) fn all(config: &Config) -> Vec<Self> {
        let join = &config.join;
        let lan = Self {
            pool: PoolKind::Lan,
            is_client: !config.server,
            stored: StoredMembers::new(config, PoolKind::Lan),
            port: config.ports.serf_lan,
            retry: [&join.start_join[..], &join.retry_join].concat(),
            retry_policy: RetryPolicy {
                interval: join.retry_interval,
                intervals_max: join.retry_max,
            },
        };
        let wan = settings::gossip_listen_wan(config).map(|listen| Self {
            pool: PoolKind::Wan,
            is_client: false,
            stored: StoredMembers::new(config, PoolKind::Wan),
            port: listen.port(),
            retry: [&join.start_join_wan[..], &join.retry_join_wan].concat(),
            retry_policy: RetryPolicy {
                interval: join.retry_interval_wan,
                intervals_max: join.retry_max_wan,
            },
        });
        std::iter::once(lan).chain(wan).collect()
    }

    /// Begins to find the addresses that the configuration currently stands for.
    pub(super) fn search(&self) -> Search {
        Search::begin(self.retry.clone(), self.port)
    }

    /// Returns the first of them, without commands and providers, which may be expensive.
    pub(super) async fn named_addresses(&self) -> Vec<SocketAddr> {
        let names = self.retry.iter().filter(|it| matches!(it, JoinSource::Address(_)));
        Search::begin(names.cloned().collect(), self.port).next().await
    }

    /// Returns the pause after failure number `tries` of `retry_join`. `None` means to give up.
    pub(super) fn pause(&self, tries: u32, elapsed: Duration) -> Option<Duration> {
        self.retry_policy.pause(tries, elapsed).filter(|_| !self.retry.is_empty())
    }

    /// Joins the pool, and joins it again while members are missing. Returns when `retry_max` is exceeded.
    async fn stay_joined(&self, agent: &AgentHandle) -> Failed {
        let (names, commands): (Vec<_>, Vec<_>) =
            self.retry.iter().cloned().partition(|it| matches!(it, JoinSource::Address(_)));
        let settings = Settings {
            is_client: self.is_client,
            has_names: !names.is_empty(),
            has_commands: !commands.is_empty(),
            retry: self.retry_policy,
        };
        let addresses = |target, early: Early| {
            let sources = match target {
                Target::Source(Source::Stored) => None,
                Target::Source(Source::All) => Some(self.retry.clone()),
                Target::Source(Source::Names) => Some(names.clone()),
                Target::Provider(number) => Some(commands[number..=number].to_vec()),
            };
            let (stored, port) = (self.stored.clone(), self.port);
            async move {
                match sources {
                    Some(sources) => {
                        Search::begin(sources, port).complete(|it| _ = early.send(it)).await
                    }
                    None => Ok(stored.map(|it| it.read()).unwrap_or_default()),
                }
            }
        };
        let joined = Arc::new(Notify::new());
        if self.pool == PoolKind::Lan {
            tokio::spawn(systemd::ready(agent.clone(), Arc::clone(&joined)));
        }
        let on_ready = || joined.notify_one();
        let why =
            stay_joined(agent, self.pool, settings, commands.len(), addresses, on_ready).await;
        Failed::new(format!("{}: max join retry exhausted", self.key("retry_join")), why)
    }

    /// Returns the name of a configuration key for this pool.
    fn key(&self, key: &str) -> String {
        match self.pool {
            PoolKind::Lan => key.to_owned(),
            PoolKind::Wan => format!("{key}_wan"),
        }
    }
}

/// Joins the pools concurrently, and joins a pool again when its members are missing. Returns an error if
/// no member of a pool could be joined at first.
pub(super) async fn all_joined(pools: &[Pool], agent: &AgentHandle) -> Result<(), Failed> {
    let one = async |pool: Option<&Pool>| match pool {
        Some(pool) => Err(pool.stay_joined(agent).await),
        None => Ok(()),
    };
    tokio::try_join!(one(pools.first()), one(pools.get(1))).map(drop)
}
