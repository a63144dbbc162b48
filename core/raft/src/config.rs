//! Times and limits.

use tribune_base::time::Duration;

/// The configuration of a node. [`Node::new`](crate::Node::new) accepts it only if it passes
/// [`Config::check`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Config {
    /// The time between two heartbeats of a leader.
    pub heartbeat_interval: Duration,
    /// How long a follower waits for its leader before it starts an election: at least this long,
    /// and at most half as long again. A leader steps down after this time without a quorum, and
    /// abandons a transfer of leadership.
    pub election_timeout: Duration,
    /// How long a leader may answer reads on its own, from the start of a round of heartbeats that
    /// a quorum has answered. Less than `election_timeout`.
    pub lease: Duration,
    /// How long a leader may be silent before a follower probes its host. If that is unreachable, an
    /// election starts before the election timeout. `None`: followers do not probe.
    pub probe_delay: Option<Duration>,
    /// How long a probe waits for an answer.
    pub probe_timeout: Duration,
    /// How long a write to the leader's disk may take before the leader transfers its leadership.
    pub disk_stall_timeout: Duration,
    /// How long a new commit index may wait for the next append before a heartbeat sends it.
    pub commit_broadcast_delay: Duration,

    /// Bytes of entries in one append. A single entry may be larger.
    pub append_bytes_max: usize,
    /// Entries in one append.
    pub append_entries_max: usize,
    /// Appends to one peer without a response. Further appends wait.
    pub window_messages_max: usize,
    /// Bytes of entries to one peer without a response. Further appends wait.
    pub window_bytes_max: usize,

    /// Uncommitted entries. The leader refuses further proposals.
    pub uncommitted_entries_max: u64,
    /// Bytes of uncommitted entries. The leader refuses further proposals. It keeps the last eighth for those of up to 8 KiB.
    pub uncommitted_bytes_max: u64,
    /// Reads without a result. Further reads fail.
    pub reads_max: usize,

    /// The fewest entries between two snapshots, unless they have `snapshot_bytes_max`. The module
    /// `compaction` explains when a snapshot is due.
    pub snapshot_entries_min: u64,
    /// The shortest time between two snapshots, unless the log since the last one has
    /// `snapshot_bytes_max`.
    pub snapshot_interval: Duration,
    /// Bytes of the log after which a snapshot is due, unless the last snapshot was larger.
    pub snapshot_bytes_max: u64,
    /// Bytes of the log after which a snapshot is due also while the state grows quickly. A restart holds the log
    /// since the last snapshot in memory.
    pub growing_log_max: u64,
    /// A snapshot of at most this size may be larger than the log since the last one.
    pub small_snapshot_len_max: u64,
    /// Bytes of committed entries in memory. With more, the log keeps only those that followers are
    /// likely to need.
    pub log_memory_max: u64,
    /// Entries that the log keeps before the last snapshot, for followers that lag. A leader keeps
    /// up to four times as many for a follower that has responded recently.
    pub trailing_entries_max: u64,
    /// Bytes of entries that the log keeps before the last snapshot.
    pub trailing_bytes_max: u64,
    /// Bytes of a snapshot in one message.
    pub chunk_len_max: u64,
    /// Bytes of a snapshot to one peer without a response.
    pub chunk_window_max: u64,
}

/// Why a [`Config`] is invalid. The operator corrects it.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ConfigError {
    /// Two leaders could answer reads on their own at the same time.
    #[error("the lease must be shorter than the election timeout")]
    Lease,
    /// Followers would start elections against a healthy leader.
    #[error("the heartbeat interval must be at most half the lease")]
    Heartbeat,
    /// A limit or a timeout that must be positive is zero.
    #[error("a limit is zero")]
    Limit,
}

impl Config {
    /// For servers in one datacenter, with an election timeout of one second times `multiplier`.
    /// The lease does not grow with it, because other servers may have a lower one.
    pub fn lan(multiplier: u32) -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_millis(1_000) * multiplier,
            lease: Duration::from_millis(500),
            probe_delay: None,
            probe_timeout: Duration::from_millis(200),
            disk_stall_timeout: Duration::from_millis(1_000) * multiplier,
            commit_broadcast_delay: Duration::from_millis(50),
            append_bytes_max: 1 << 20,
            append_entries_max: 4_096,
            window_messages_max: 64,
            window_bytes_max: 8 << 20,
            uncommitted_entries_max: 65_536,
            uncommitted_bytes_max: 64 << 20,
            reads_max: 65_536,
            snapshot_entries_min: 16_384,
            snapshot_interval: Duration::ZERO,
            snapshot_bytes_max: 64 << 20,
            growing_log_max: u64::MAX,
            small_snapshot_len_max: 1 << 20,
            log_memory_max: 8 << 20,
            trailing_entries_max: 10_240,
            trailing_bytes_max: 32 << 20,
            chunk_len_max: 256 << 10,
            chunk_window_max: 1 << 20,
        }
    }

    /// For servers on one machine, with short timeouts.
    pub fn dev() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(20),
            election_timeout: Duration::from_millis(200),
            lease: Duration::from_millis(100),
            disk_stall_timeout: Duration::from_millis(200),
            commit_broadcast_delay: Duration::from_millis(10),
            ..Self::lan(1)
        }
    }

    /// Adds probes, and a lease so short that an election can start 200 milliseconds after a crash.
    #[must_use]
    pub const fn with_fast_failover(self) -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(50),
            lease: Duration::from_millis(100),
            probe_delay: Some(Duration::from_millis(100)),
            ..self
        }
    }

    /// The lease as heartbeats announce it, rounded up.
    pub(crate) fn lease_ms(&self) -> u32 {
        self.lease.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u32::MAX)
    }

    /// Checks the values.
    ///
    /// # Errors
    ///
    /// The first invalid value.
    pub fn check(&self) -> Result<(), ConfigError> {
        if self.election_timeout <= self.lease {
            return Err(ConfigError::Lease);
        }
        if self.heartbeat_interval.is_zero() || self.lease < self.heartbeat_interval * 2 {
            return Err(ConfigError::Heartbeat);
        }
        let limits = [
            self.append_bytes_max as u64,
            self.append_entries_max as u64,
            self.window_messages_max as u64,
            self.window_bytes_max as u64,
            self.uncommitted_entries_max,
            self.uncommitted_bytes_max,
            self.reads_max as u64,
            self.snapshot_entries_min,
            self.snapshot_bytes_max,
            self.chunk_len_max,
            self.chunk_window_max,
            u64::try_from(self.disk_stall_timeout.as_nanos()).unwrap_or(u64::MAX),
        ];
        let has_zero_time =
            self.probe_timeout.is_zero() || self.probe_delay == Some(Duration::ZERO);
        if limits.contains(&0) || has_zero_time { Err(ConfigError::Limit) } else { Ok(()) }
    }
}

/// See [`Config::uncommitted_bytes_max`].
pub(crate) const SHORT_ENTRY_LEN: usize = 8 << 10;

#[test]
fn the_check_accepts_the_presets_and_rejects_invalid_values() {
    let lan = Config::lan(1);
    let cases = [
        ("the preset for a datacenter", lan.clone(), Ok(())),
        ("the same with a multiplier", Config::lan(5), Ok(())),
        ("the same with fast failover", Config::lan(5).with_fast_failover(), Ok(())),
        ("the preset for one machine", Config::dev(), Ok(())),
        ("a multiplier of zero", Config::lan(0), Err(ConfigError::Lease)),
        (
            "a lease as long as the election timeout",
            Config { lease: lan.election_timeout, ..lan.clone() },
            Err(ConfigError::Lease),
        ),
        (
            "a heartbeat interval as long as the lease",
            Config { heartbeat_interval: lan.lease, ..lan.clone() },
            Err(ConfigError::Heartbeat),
        ),
        ("a limit of zero", Config { append_entries_max: 0, ..lan }, Err(ConfigError::Limit)),
    ];
    for (name, config, want) in cases {
        assert_eq!(config.check(), want, "{name}");
    }
}

#[test]
fn the_shortest_election_timeout_is_at_least_twice_the_longest_lease() {
    assert!(Config::lan(10).lease * 2 <= Config::lan(1).election_timeout);
}
