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
        let blocks = old.snapshot.key_blocks();
        drop(old);
        for _block in blocks.into_iter().filter(|it| Arc::strong_count(it) == 1) {
            thread::sleep(STEP);
        }
    });
}

/// Freeing fewer keys takes less than a few milliseconds.
const KEYS_MIN: usize = 10_000;

const READERS_WAIT: Duration = Duration::from_millis(200);

/// The pause between two blocks of keys. The allocator returns freed memory to the system about once a second, on any
/// thread. For a million keys at once, that takes 60 ms.
const STEP: Duration = Duration::from_millis(40);
