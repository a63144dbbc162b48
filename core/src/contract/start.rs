//! The start of an agent. No setting has a default, so a new one stops each shell from compiling.

use tribune_base::id::{LogId, Uuid};
use tribune_base::time::{Duration, Instant};
use tribune_state::Format;

use crate::contract::saved_cache::{CacheFile, CacheScope, SavedAnswer};
use crate::contract::security::Security;

/// All that [`Agent::start`](crate::Agent::start) needs besides the configuration and the disk.
#[allow(missing_debug_implementations, reason = "it borrows a file")]
pub struct Start<'a> {
    /// Determines all random numbers of the agent.
    pub seed: u64,
    /// The time.
    pub now: Instant,
    /// A server announces and opens no later format, unless its data has one.
    pub max_format: Format,
    /// The secrets of receipts follow from this, so it must be unpredictable, and new at each start. `None`: the agent
    /// does not find out what became of a write that gets no response.
    pub entropy: Option<Uuid>,
    /// What the shell has found in the log of a server.
    pub log: LogState,
    /// Whether the configuration names addresses to join. Until the shell has looked them up, no other cluster can take
    /// the agent in, and a single server does not begin one.
    pub has_join_addresses: bool,
    /// Whether a server must not get a vote. One that has a vote keeps it.
    pub is_read_replica: bool,
    /// The first keys and certificates. `None`: the agent has none yet.
    pub security: Option<Security>,
    /// `None`: the agent saves no cache.
    pub cache: Option<CacheSource<'a>>,
}

/// Whether a log has all that its server has acknowledged.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum LogState {
    /// Nothing shows a loss.
    #[default]
    Complete,
    /// Its end was discarded or lost, at this start or at an earlier one without
    /// [`LogRepaired`](crate::Event::LogRepaired) since. It has had this entry, unless that is zero.
    Incomplete(LogId),
    /// It is useless, so the shell passes an empty one. The server waits until a leader admits it again, like one with a
    /// new disk, but never begins a cluster.
    Damaged,
}

/// What a client agent saves, and what it has saved before.
#[allow(missing_debug_implementations, reason = "it borrows a file")]
pub struct CacheSource<'a> {
    /// The lookups to save.
    pub scope: CacheScope,
    /// The restored views and answers end when they have this age.
    pub age_max: Duration,
    /// `None`: there is no file.
    pub file: Option<&'a mut dyn CacheFile>,
}

/// The last answers in the saved cache, for the [store](crate::fallback::Store) of the shell.
#[derive(Debug)]
pub struct RestoredAnswers {
    /// The answers.
    pub all: Vec<SavedAnswer>,
    /// As [`CacheSource::age_max`].
    pub age_max: Duration,
}
