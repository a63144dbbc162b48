//! The methods of [`Agent`] that [`shell`](crate::shell) has replaced.

use std::collections::BTreeSet;
use std::io::Cursor;

use tribune_base::id::{ClusterId, Uuid};
use tribune_base::time::{Instant, WallTime};
use tribune_state::Format;
use tribune_state::catalog::Name;

use crate::comparison::{HashJob, StateHash};
use crate::saved_cache::{AGE_MAX, CacheChange, CacheJob, CacheScope, SavedAnswer};
use crate::shell::{CacheSource, Job, ShellInput};
use crate::{Agent, Config, Restored};

#[doc(hidden)]
impl Agent {
    #[deprecated(since = "0.4.0", note = "use `Agent::start`")]
    pub fn new(config: Config, restored: Restored, seed: u64, now: Instant) -> Self {
        Self::assemble(config, restored, seed, now, Format::NEWEST, false)
    }

    #[deprecated(since = "0.4.0", note = "use `Agent::start`")]
    pub fn with_max_format(
        config: Config,
        restored: Restored,
        seed: u64,
        now: Instant,
        cap: Format,
    ) -> Self {
        Self::assemble(config, restored, seed, now, cap, false)
    }

    #[deprecated(since = "0.4.0", note = "use `Start::entropy`")]
    pub fn track_writes(&mut self, entropy: Uuid) {
        self.enable_receipts(entropy);
    }

    #[deprecated(since = "0.4.0", note = "use `Start::has_join_addresses`")]
    pub fn await_join_addresses(&mut self) {
        self.expect_join_addresses();
    }

    #[deprecated(since = "0.4.0", note = "use `Start::cache`")]
    pub fn restore_cache(&mut self, scope: CacheScope, file: Option<&[u8]>) -> Vec<SavedAnswer> {
        let mut file = file.map(Cursor::new);
        let file = file.as_mut().map(|it| it as _);
        self.enable_cache(CacheSource { scope, age_max: AGE_MAX, file }).all
    }

    #[deprecated(since = "0.4.0", note = "use `ShellInput::ListLimit`")]
    pub const fn limit_lists(&mut self, len_max: usize) {
        self.set_list_limit(len_max);
    }

    #[deprecated(since = "0.4.0", note = "use `ShellInput::WallClock`")]
    pub fn follow_clock(&mut self, now: Instant, wall: WallTime) {
        self.handle_shell(now, ShellInput::WallClock(wall));
    }

    #[deprecated(since = "0.4.0", note = "use `ShellInput::Handshake`")]
    pub fn on_handshake(&mut self, address: &str, clusters: &[ClusterId]) {
        let (address, clusters) = (address.into(), clusters.to_vec());
        self.handle_shell(self.now(), ShellInput::Handshake { address, clusters });
    }

    #[deprecated(since = "0.4.0", note = "use `ShellInput::Missed`")]
    pub fn on_missed(&mut self, services: BTreeSet<Name>) {
        self.handle_shell(self.now(), ShellInput::Missed(services));
    }

    #[deprecated(since = "0.4.0", note = "use `ShellInput::AnswersChanged`")]
    pub fn on_answers_changed(&mut self, change: CacheChange) {
        self.handle_shell(self.now(), ShellInput::AnswersChanged(change));
    }

    #[deprecated(since = "0.4.0", note = "use `ShellInput::Hashed`")]
    pub fn on_hashed(&mut self, now: Instant, hash: StateHash) {
        self.handle_shell(now, ShellInput::Hashed(hash));
    }

    #[deprecated(since = "0.4.0", note = "use `ShellInput::CacheSaved`")]
    pub fn on_cache_saved(&mut self, now: Instant, result: Result<usize, String>) {
        self.handle_shell(now, ShellInput::CacheSaved(result));
    }

    #[deprecated(since = "0.4.0", note = "use `Agent::poll_job`")]
    pub fn poll_hash_job(&mut self) -> Option<HashJob> {
        match self.is_server().then(|| self.poll_job())?? {
            Job::Hash(job) => Some(job),
            Job::SaveCache(_) => unreachable!("a server has no cache"),
        }
    }

    #[deprecated(since = "0.4.0", note = "use `Agent::poll_job`")]
    pub fn poll_cache_job(&mut self) -> Option<CacheJob> {
        match (!self.is_server()).then(|| self.poll_job())?? {
            Job::SaveCache(job) => Some(job),
            Job::Hash(_) => unreachable!("a client agent has no state"),
        }
    }
}
