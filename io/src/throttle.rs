//! Limits how often messages about the same peer are logged.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tokio::time::Instant;
use tribune_base::time::Duration;

/// The subjects that were logged recently. Without this limit, a peer that reconnects ten times a second
/// would fill the log.
#[derive(Debug, Default)]
pub(crate) struct LogThrottle(Mutex<BTreeMap<String, Instant>>);

impl LogThrottle {
    /// Returns whether a subject may be logged now. If so, it may not be logged again for [`INTERVAL`].
    pub(crate) fn is_due(&self, subject: &str) -> bool {
        let now = Instant::now();
        let mut logged = self.0.lock().expect("no code panics while it holds the lock");
        if logged.get(subject).is_some_and(|it| now.duration_since(*it) < INTERVAL) {
            return false;
        }
        // Subjects contain input from other hosts, which could send many different ones.
        if SUBJECTS_MAX <= logged.len() {
            logged.retain(|_, at| now.duration_since(*at) < INTERVAL);
        }
        if SUBJECTS_MAX <= logged.len() {
            return false;
        }
        logged.insert(subject.to_owned(), now);
        true
    }
}

/// The minimum time between two log messages about the same subject.
const INTERVAL: Duration = Duration::from_secs(30);

/// The maximum number of subjects in an interval. Further subjects are not logged.
const SUBJECTS_MAX: usize = 256;

#[test]
fn a_subject_is_logged_once_per_interval() {
    let throttle = LogThrottle::default();
    assert!(throttle.is_due("a"));
    assert!(!throttle.is_due("a"));
    assert!(throttle.is_due("b"));
    let many = (0..SUBJECTS_MAX * 2).filter(|it| throttle.is_due(&it.to_string()));
    assert_eq!(many.count(), SUBJECTS_MAX - 2);
}
