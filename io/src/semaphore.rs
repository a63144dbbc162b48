//! Limits how much work runs at once for each key, so that work that hangs holds up only that with the same key.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The same number of permits for each key.
pub(crate) struct KeyedSemaphore {
    permits: usize,
    /// The keys whose permits are held or awaited.
    in_use: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

impl KeyedSemaphore {
    pub(crate) const fn new(permits: usize) -> Self {
        Self { permits, in_use: Mutex::new(BTreeMap::new()) }
    }

    pub(crate) async fn acquire(&self, key: &str) -> OwnedSemaphorePermit {
        acquire(&self.semaphore_of(key)).await
    }

    fn semaphore_of(&self, key: &str) -> Arc<Semaphore> {
        let mut in_use = self.in_use.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(semaphore) = in_use.get(key).and_then(Weak::upgrade) {
            return semaphore;
        }
        in_use.retain(|_, it| 0 < it.strong_count());
        let semaphore = Arc::new(Semaphore::new(self.permits));
        in_use.insert(key.to_owned(), Arc::downgrade(&semaphore));
        semaphore
    }
}

/// Waits for a permit of a semaphore that is never closed.
pub(crate) async fn acquire(semaphore: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    Arc::clone(semaphore).acquire_owned().await.expect("no code closes the semaphore")
}
