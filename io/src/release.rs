//! Frees the rows of a large deletion on a thread of its own. A million keys would take the agent's thread, or that of
//! a reader, hundreds of milliseconds.

use std::sync::Arc;
use std::thread;

use tribune_base::time::Duration;
use tribune_core::View;

/// Drops a view after one with `key_count` keys has replaced it.
pub(crate) fn release(old: Arc<View>, key_count: usize) {
    if old.snapshot.key_count() < key_count + KEYS_MIN {
        return;
    }
    // If no thread can start, this one frees the rows.
    _ = thread::Builder::new().name("release".into()).spawn(move || {
        // The last owner frees the rows, so let the requests that use the view end first.
        thread::sleep(READERS_WAIT);
        drop(old);
    });
}

/// Freeing fewer keys takes less than a few milliseconds.
const KEYS_MIN: usize = 10_000;

const READERS_WAIT: Duration = Duration::from_millis(200);
