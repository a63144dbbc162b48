//! Reads the [saved cache](saved_cache) of a client agent.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use tracing::warn;
use tribune_core::saved_cache::{self, CacheScope};
use tribune_core::shell::CacheSource;
use tribune_io::storage;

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
        let scope = config.catalog.saved_cache;
        if config.server || scope == CacheScope::Off || config.limits.views_max_size == Some(0) {
            if let Err(error) = storage::remove(&path) {
                warn!(%error, "cannot delete {}", path.display());
                storage::truncate(&path);
            }
            return None;
        }
        let file = match open_replaceable(&path) {
            Ok(file) => Some(file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                warn!(%error, "cannot read and replace {}, so the cache begins empty", path.display());
                storage::truncate(&path);
                None
            }
        };
        Some(Self { scope, age_max: config.catalog.saved_cache_age_max, file })
    }

    pub(super) fn source(&mut self) -> CacheSource<'_> {
        let file = self.file.as_mut().map(|it| it as _);
        CacheSource { scope: self.scope, age_max: self.age_max, file }
    }
}

/// A file that cannot be replaced may have missed a revocation. Only a rename shows whether it can.
fn open_replaceable(path: &Path) -> io::Result<fs::File> {
    let other = path.with_extension("tmp");
    fs::rename(path, &other)?;
    fs::rename(&other, path)?;
    fs::File::open(path)
}
