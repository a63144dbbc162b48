//! Joins the gossip pools at the configured addresses, until a member answers.

use std::net::SocketAddr;
use std::process::Stdio;

use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};
use tribune_base::time::Duration;
use tribune_core::{Call, PoolKind, Reply};
use tribune_io::handle::AgentHandle;
use tribune_io::join::resolve;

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
    /// `start_join`: one of these members has to answer, or the agent does not start.
    start: Vec<JoinSource>,
    /// `retry_join`: the agent tries these again until one answers.
    retry: Vec<JoinSource>,
    retry_policy: RetryPolicy,
}

/// How long to pause between attempts to join, and when to give up.
#[derive(Clone, Copy, Debug)]
struct RetryPolicy {
    interval: Duration,
    /// The agent gives up after this many intervals. Zero means never.
    intervals_max: u32,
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
            start: join.start_join.clone(),
            retry: join.retry_join.clone(),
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
            start: join.start_join_wan.clone(),
            retry: join.retry_join_wan.clone(),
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
        for source in self.start.iter().chain(&self.retry) {
            match addresses(source, self.port).await {
                Ok(found) => all.extend(found),
                Err(error) => warn!("{error}"),
            }
        }
        all
    }

    /// Returns the pause after failure number `tries` of `retry_join`. `None` means to give up.
    pub(super) fn pause(&self, tries: u32, elapsed: Duration) -> Option<Duration> {
        self.retry_policy.pause(tries, elapsed).filter(|_| !self.retry.is_empty())
    }

    /// Joins a member that `start_join` names. An error means that the agent must not start.
    pub(super) async fn at_start(&self, agent: &AgentHandle) -> Result<(), Failed> {
        if self.start.is_empty() {
            return Ok(());
        }
        let joined = self.join(&self.start, agent).await;
        joined.map_err(|why| Failed::new(self.key("start_join"), why))
    }

    /// Joins a member that `retry_join` names, and tries again after failures. Returns the last error when
    /// `retry_max` is exceeded.
    async fn until_joined(&self, agent: &AgentHandle) -> Result<(), Failed> {
        let (pool, started) = (self.pool.name(), Instant::now());
        let mut tries = 0;
        loop {
            let Err(why) = self.join(&self.retry, agent).await else {
                info!(pool, "joined the pool");
                return Ok(());
            };
            tries += 1;
            let Some(pause) = self.retry_policy.pause(tries, started.elapsed()) else {
                let what = format!("{}: max join retry exhausted", self.key("retry_join"));
                return Err(Failed::new(what, why));
            };
            warn!(pool, retry_in = ?pause, "no member could be joined: {why}");
            sleep(pause).await;
        }
    }

    /// Joins again while members are missing: the known ones may have failed or moved, or the servers of a
    /// new cluster may have formed two pools that do not know each other.
    async fn stay_joined(&self, agent: &AgentHandle) -> Result<(), Failed> {
        let (pool, mut pause) = (self.pool.name(), Duration::from_secs(1));
        loop {
            sleep(pause.min(self.retry_policy.interval)).await;
            if !self.misses_members(agent).await {
                pause = self.retry_policy.interval;
                continue;
            }
            pause = pause.saturating_mul(2).min(self.retry_policy.interval);
            let Err(why) = self.join(&self.retry, agent).await else {
                debug!(pool, "joined again, because members are missing");
                continue;
            };
            if let Some(stored) = &self.stored {
                stored.rejoin(agent).await;
            }
            if self.misses_members(agent).await {
                warn!(pool, retry_in = ?pause, "servers are missing in the gossip pool, and no address could be joined: {why}");
            }
        }
    }

    /// Looks up the names in `retry_join` again as soon as most servers do not answer this client agent: they may have
    /// moved. Commands may be expensive, so they run only at the pace of [`Self::stay_joined`].
    async fn follow_servers(&self, agent: &AgentHandle) -> Result<(), Failed> {
        let names = self.retry.iter().filter(|it| matches!(it, JoinSource::Address(_)));
        let names: Vec<_> = names.cloned().collect();
        while self.is_client && !names.is_empty() {
            sleep(QUICK_PAUSE).await;
            if self.misses_members(agent).await {
                // The other task reports failures.
                _ = timeout(QUICK_PAUSE * 2, self.join(&names, agent)).await;
            }
        }
        Ok(())
    }

    /// Returns whether this agent should join the pool again, because members are missing.
    async fn misses_members(&self, agent: &AgentHandle) -> bool {
        let needs_rejoin = agent.submit(Call::NeedsRejoin { pool: self.pool }).await;
        matches!(needs_rejoin, Ok(Reply::NeedsRejoin(true)))
    }

    async fn join(&self, sources: &[JoinSource], agent: &AgentHandle) -> Result<(), String> {
        let (mut addrs, mut errors) = (Vec::new(), Vec::new());
        for source in sources {
            match addresses(source, self.port).await {
                Ok(found) => addrs.extend(found),
                Err(error) => errors.push(error),
            }
        }
        if addrs.is_empty() {
            return Err(errors.join("; "));
        }
        let joined = agent.submit(Call::Join { pool: self.pool, addrs }).await;
        joined.map(drop).map_err(|error| error.to_string())
    }

    /// Returns the name of a configuration key for this pool.
    fn key(&self, key: &str) -> String {
        match self.pool {
            PoolKind::Lan => key.to_owned(),
            PoolKind::Wan => format!("{key}_wan"),
        }
    }
}

impl RetryPolicy {
    /// Returns the pause after failure number `tries`, at `elapsed` since the first attempt. `None` means
    /// to give up.
    ///
    /// The first attempts follow each other quickly, because the first servers of a cluster find no member
    /// yet. They do not count towards `retry_max`, which limits the time: that many intervals.
    fn pause(self, tries: u32, elapsed: Duration) -> Option<Duration> {
        let pause = if tries < QUICK_TRIES { QUICK_PAUSE } else { self.interval };
        let pause = pause.min(self.interval);
        if self.intervals_max == 0 {
            return Some(pause);
        }
        let left = (self.interval * self.intervals_max).saturating_sub(elapsed);
        (!left.is_zero()).then(|| pause.min(left))
    }
}

/// Returns the addresses that `source` currently stands for.
async fn addresses(source: &JoinSource, port: u16) -> Result<Vec<SocketAddr>, String> {
    let line = match source {
        JoinSource::Address(address) => {
            return resolve(address, port).await.map_err(|error| error.to_string());
        }
        JoinSource::Command(line) => line,
    };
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
    let (mut found, mut errors) = (Vec::new(), Vec::new());
    for address in String::from_utf8_lossy(&output.stdout).split_whitespace() {
        match resolve(address, port).await {
            Ok(addrs) => found.extend(addrs),
            Err(error) => errors.push(error.to_string()),
        }
    }
    match (found.is_empty(), errors.is_empty()) {
        (false, _) => Ok(found),
        (true, true) => Err(failed("the command printed no address")),
        (true, false) => Err(failed(&errors.join("; "))),
    }
}

/// Joins the pools concurrently, and joins a pool again when its members are missing. Returns an error if
/// no member of a pool could be joined at first.
pub(super) async fn all_joined(pools: &[Pool], agent: &AgentHandle) -> Result<(), Failed> {
    let one = |pool: Option<&Pool>| {
        let pool = pool.cloned();
        async move {
            let Some(pool) = pool else { return Ok(()) };
            if let Some(stored) = &pool.stored {
                stored.rejoin(agent).await;
            }
            let joins = !pool.retry.is_empty();
            if joins {
                pool.until_joined(agent).await?;
            }
            if pool.pool == PoolKind::Lan {
                tokio::spawn(systemd::ready(agent.clone()));
            }
            if joins {
                tokio::try_join!(pool.stay_joined(agent), pool.follow_servers(agent))?;
            }
            Ok(())
        }
    };
    let (lan, wan) = (pools.first(), pools.get(1));
    tokio::try_join!(one(lan), one(wan)).map(|_| ())
}

/// The number of attempts that follow each other quickly.
const QUICK_TRIES: u32 = 5;
const QUICK_PAUSE: Duration = Duration::from_secs(1);

/// The time limit for a command that prints addresses.
const COMMAND_MAX: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_max_counts_intervals_and_not_quick_tries() {
        let gives_up_after = |interval, intervals_max| {
            let policy = RetryPolicy { interval: Duration::from_secs(interval), intervals_max };
            let (mut elapsed, mut tries) = (Duration::ZERO, 1);
            while let Some(pause) = policy.pause(tries, elapsed) {
                (elapsed, tries) = (elapsed + pause, tries + 1);
                assert!(tries < 1_000, "the attempts do not end");
            }
            elapsed.as_secs()
        };
        assert_eq!(gives_up_after(30, 3), 90);
        assert_eq!(gives_up_after(30, 1), 30);
        assert_eq!(gives_up_after(1, 2), 2);
        let policy = RetryPolicy { interval: Duration::from_secs(30), intervals_max: 0 };
        assert_eq!(policy.pause(1_000, Duration::from_secs(1 << 20)), Some(policy.interval));
    }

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
