//! The trace of a run, with a line for each event and a hash of all lines. Two runs with the same seed
//! must have the same hash, even in different processes.

use std::fmt;
use std::sync::{Arc, Mutex};

use tribune_base::hash::{FNV1A_START, fnv1a_from};
use tribune_base::time::Duration;

/// The trace of a run. Clones write to the same one.
#[derive(Clone, Debug, Default)]
pub struct Trace(Arc<Mutex<Vec<String>>>);

impl Trace {
    /// Adds an event at the simulated time `at`. The line has the time, the actor and the text in fixed
    /// columns.
    pub fn note(&self, at: Duration, actor: &str, what: fmt::Arguments<'_>) {
        let line = format!("{:>12.6} {actor:<10} {what}", at.as_secs_f64());
        self.0.lock().expect("a simulation has one thread").push(line);
    }

    /// Returns the hash of all events so far.
    pub fn hash(&self) -> u64 {
        self.lines().iter().fold(0, |hash, line| fnv1a_from(hash ^ FNV1A_START, line.as_bytes()))
    }

    /// Returns the lines of all events so far.
    pub fn lines(&self) -> Vec<String> {
        self.0.lock().expect("a simulation has one thread").clone()
    }
}

#[test]
fn the_hash_depends_on_the_order_of_events() {
    let hash = |events: [&str; 2]| {
        let trace = Trace::default();
        events.iter().for_each(|it| trace.note(Duration::ZERO, "n1", format_args!("{it}")));
        trace.hash()
    };
    assert_eq!(hash(["a", "b"]), hash(["a", "b"]));
    assert_ne!(hash(["a", "b"]), hash(["b", "a"]));
}
