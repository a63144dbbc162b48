//! Reads the [saved cache](saved_cache) of a client agent.

use std::{fs, io};

use tracing::warn;
use tribune_core::saved_cache::{self, CacheScope};
use tribune_io::storage;

use crate::config::Config;

/// What the agent saves, and what it has saved before.
pub(super) struct SavedCache {
    pub(super) scope: CacheScope,
    pub(super) file: Option<Vec<u8>>,
}

impl SavedCache {
    /// Reads the file. `None`: the agent saves no cache. It then removes the file, which would miss all later revocations.
    pub(super) fn open(config: &Config) -> Option<Self> {
        let path = config.data_dir.as_ref().filter(|_| !config.dev)?.join(saved_cache::PATH);
        let scope = config.catalog.saved_cache;
        if config.server || scope == CacheScope::Off || config.limits.views_max_size == Some(0) {
            if let Err(error) = storage::remove(&path) {
                warn!(%error, "cannot delete {}", path.display());
            }
            return None;
        }
        let file = match fs::read(&path) {
            Ok(file) => Some(file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                warn!(%error, "cannot read {}, so the cache begins empty", path.display());
                None
            }
        };
        Some(Self { scope, file })
    }
}
