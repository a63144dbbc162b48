//! Lets runs begin only while the machine has time for them. Starved servers lose their leader, and that adds more load.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

#[derive(Default)]
pub(super) struct Pace {
    /// The next run holds it, so that runs begin one after the other.
    turn: Mutex<()>,
    running: AtomicUsize,
}

impl Pace {
    /// Does the work when the machine has time, or when no other work runs.
    pub(super) fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        let turn = self.turn.lock().unwrap();
        while 0 < self.running.load(Ordering::Relaxed) {
            if wake_up_delay() <= DELAY_MAX {
                break;
            }
        }
        self.running.fetch_add(1, Ordering::Relaxed);
        drop(turn);
        let result = work();
        self.running.fetch_sub(1, Ordering::Relaxed);
        result
    }
}

/// How long a thread that wakes up waits for a processor, as a mean over two seconds.
fn wake_up_delay() -> Duration {
    let (began, count, pause) = (Instant::now(), 40, Duration::from_millis(50));
    (0..count).for_each(|_| thread::sleep(pause));
    began.elapsed() / count - pause
}

const DELAY_MAX: Duration = Duration::from_millis(8);
