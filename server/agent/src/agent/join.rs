//! The addresses at which to join the gossip pools. [`tribune_core::join`] decides when.

use std::net::SocketAddr;
use std::process::Stdio;

use tokio::process::Command;
use tokio::time::timeout;
use tracing::{info, warn};
use tribune_base::time::Duration;
use tribune_core::PoolKind;
use tribune_core::join::{RetryPolicy, Settings, Source};
use tribune_io::handle::AgentHandle;
use tribune_io::join::{Target, resolve, stay_joined_with_providers};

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

    /// Returns the addresses that the configuration currently stands for.
    pub(super) async fn addresses(&self) -> Vec<SocketAddr> {
        let mut all = Vec::new();
        for source in &self.retry {
            match addresses(source, self.port).await {
                Ok(found) => all.extend(found),
                Err(error) => warn!("{error}"),
            }
        }
        all
    }

    /// The same without commands and providers, which may be expensive.
    pub(super) async fn named_addresses(&self) -> Vec<SocketAddr> {
        let names: Vec<_> =
            self.retry.iter().filter(|it| matches!(it, JoinSource::Address(_))).cloned().collect();
        all_addresses(&names, self.port).await.unwrap_or_default()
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
        let addresses = |target| {
            let sources = match target {
                Target::Source(Source::Stored) => None,
                Target::Source(Source::All) => Some(self.retry.clone()),
                Target::Source(Source::Names) => Some(names.clone()),
                Target::Provider(number) => Some(commands[number..=number].to_vec()),
            };
            let (stored, port) = (self.stored.clone(), self.port);
            async move {
                match sources {
                    Some(sources) => all_addresses(&sources, port).await,
                    None => Ok(stored.map(|it| it.read()).unwrap_or_default()),
                }
            }
        };
        let on_ready = || {
            if self.pool == PoolKind::Lan {
                tokio::spawn(systemd::ready(agent.clone()));
            }
        };
        let why = stay_joined_with_providers(
            agent,
            self.pool,
            settings,
            commands.len(),
            addresses,
            on_ready,
        )
        .await;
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

/// Returns the addresses that `sources` currently stand for, or their errors if there is none.
async fn all_addresses(sources: &[JoinSource], port: u16) -> Result<Vec<SocketAddr>, String> {
    let (mut addrs, mut errors) = (Vec::new(), Vec::new());
    for source in sources {
        match addresses(source, port).await {
            Ok(found) => addrs.extend(found),
            Err(error) => errors.push((source, error)),
        }
    }
    if addrs.is_empty() {
        return Err(errors.into_iter().map(|it| it.1).collect::<Vec<_>>().join("; "));
    }
    // The name of a stopped server may have no address, but a provider that fails needs attention.
    let of_providers = errors.iter().filter(|it| matches!(it.0, JoinSource::Provider(_)));
    of_providers.for_each(|it| warn!("{}", it.1));
    Ok(addrs)
}

/// Returns the addresses that `source` currently stands for.
async fn addresses(source: &JoinSource, port: u16) -> Result<Vec<SocketAddr>, String> {
    match source {
        JoinSource::Address(address) => resolve(address, port).await.map_err(|it| it.to_string()),
        JoinSource::Command(line) => of_command(line, port).await,
        JoinSource::Provider(provider) => {
            let found = Box::pin(provider.addresses()).await?;
            info!(count = found.len(), first = ?&found[..found.len().min(10)], "{provider} has found addresses");
            resolve_all(&found, port).await
        }
    }
}

async fn of_command(line: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
    // Arguments and variables may be credentials, which must not be in the log.
    let program = line.split_whitespace().find(|it| !it.contains('=')).unwrap_or_default();
    let failed = |why: &str| format!("exec={program}: {why}");
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(line).stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(COMMAND_MAX, command.output()).await;
    let output = output.map_err(|_| failed(&format!("still running after {COMMAND_MAX:?}")))?;
    let output = output.map_err(|error| failed(&error.to_string()))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        return Err(failed(&format!("{}: {}", output.status, stderr.trim())));
    }
    let printed = String::from_utf8_lossy(&output.stdout);
    match printed.split_whitespace().map(str::to_owned).collect::<Vec<_>>() {
        all if all.is_empty() => Err(failed("the command printed no address")),
        all => resolve_all(&all, port).await.map_err(|it| failed(&it)),
    }
}

/// Returns the addresses of all names that have one, or else their errors.
async fn resolve_all(names: &[String], port: u16) -> Result<Vec<SocketAddr>, String> {
    let (mut found, mut errors) = (Vec::new(), Vec::new());
    for name in names {
        match resolve(name, port).await {
            Ok(addrs) => found.extend(addrs),
            Err(error) => errors.push(error.to_string()),
        }
    }
    if found.is_empty() {
        return Err(errors.join("; "));
    }
    errors.first().inspect(|it| warn!("{it}"));
    Ok(found)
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

/// The time limit for a command that prints addresses.
const COMMAND_MAX: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_addresses_to_join_are_read_from_the_output_of_a_command() {
        let run = async |line: &str| addresses(&JoinSource::Command(line.to_owned()), 8_301).await;
        let found = run("printf '10.0.0.1\\n10.0.0.2:9 ::1'").await.unwrap();
        let want = ["10.0.0.1:8301", "10.0.0.2:9", "[::1]:8301"].map(|it| it.parse().unwrap());
        assert_eq!(found, want);
        let cases = [
            ("true", "exec=true: the command printed no address"),
            ("KEY=a echo no >&2; exit 3", "exec=echo: exit status: 3: no"),
        ];
        for (line, want) in cases {
            assert_eq!(run(line).await, Err(want.to_owned()));
        }
    }
}
