//! What a deployment reads about an instance.

/// An instance at one moment.
#[derive(Clone, Debug, Default)]
pub struct InstanceStatus {
    /// Its name in messages.
    pub id: String,
    /// Tells this process from an earlier one with the same id. `None`: it has ended, or fails its health checks.
    pub session: Option<String>,
    /// How it fares with the current keys.
    pub condition: Condition,
    /// The index since which it has had that condition, at least.
    pub since: u64,
    /// The index at which it was registered, or has first reported.
    pub registered_at: u64,
    /// Whether it reads the changed keys, or in a run without changes any key of the directory.
    pub reads_keys: bool,
    /// Whether it has begun to use the current keys. `None`: it does not say, so it may have.
    pub has_started: Option<bool>,
    /// How many processes have crashed with the current keys, up to this one. Zero if it has crashed and has a successor.
    pub crashes: usize,
}

impl InstanceStatus {
    /// Whether it has become unhealthy after this index.
    pub(super) fn has_failed_since(&self, index: u64) -> bool {
        self.condition == Condition::Unhealthy && index < self.since
    }
}

/// How an instance fares with the current keys.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub enum Condition {
    /// It has passed its trial, or passes its health checks.
    Well,
    /// It has not seen the keys, or waits for its turn or for the end of its trial.
    #[default]
    Unfinished,
    /// It cannot use them, for this reason.
    Waiting(String),
    /// It has failed with them.
    Failed(String),
    /// It has ended with a failure that followed no change, and another instance runs on the same keys.
    Crashed(String),
    /// Its health checks do not pass.
    Unhealthy,
    /// It was told to stop, or is in maintenance.
    Stopped,
}
