//! Reads the [saved cache](saved_cache) of a client agent.

use std::time::Duration;
use std::{fs, io};

use tracing::warn;
use tribune_core::saved_cache::{self, CacheScope};
use tribune_core::start::CacheSource;
use tribune_io::disk::storage;

use super::settings;
use crate::config::Config;

/// What the agent saves, and what it has saved before.
pub(super) struct SavedCache {
    scope: CacheScope,
    age_max: Duration,
    file: Option<fs::File>,
}

impl SavedCache {
    /// Opens the file. `None`: the agent saves no cache. It then removes the file, which would miss all later revocations.
    pub(super) fn open(config: &Config) -> Option<Self> {
        let path = config.data_dir.as_ref().filter(|_| !config.dev)?.join(saved_cache::PATH);
        let Some(CacheSource { scope, age_max, .. }) = settings::cache_source(config) else {
            storage::discard(&path);
            return None;
        };
        // A file that cannot be emptied may have missed a revocation.
        let file = match fs::File::options().read(true).write(true).open(&path) {
            Ok(file) => Some(file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                warn!(%error, "cannot read and write {}, so the cache begins empty", path.display());
                storage::discard(&path);
                None
            }
        };
        Some(Self { scope, age_max, file })
    }

    pub(super) fn source(&mut self) -> CacheSource<'_> {
        let file = self.file.as_mut().map(|it| it as _);
        CacheSource { scope: self.scope, age_max: self.age_max, file }
    }
}
