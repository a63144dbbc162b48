//! The events of a run, with a hash of all of them. Two runs with the same seed must have the same
//! hash, even in different processes.
//!
//! ```text
//!    31.250000 dc2-n3     leads      cluster leadership acquired term=2
//!    31.271000 dc1-c      put        dc2/dc1 = 17 at dc1-a1: 200 true, 21 ms
//!    |         |          |          `- what exactly
//!    |         |          `- what kind of event
//!    |         `- where: an agent, the clients of a datacenter, or the world
//!    `- when, in seconds since the run began
//! ```

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

use tribune_base::hash::{FNV1A_START, fnv1a_from};
use tribune_base::time::Duration;

/// The journal of a run. Clones write to the same one.
#[derive(Clone, Debug, Default)]
pub struct Journal(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    events: Vec<Event>,
    hash: u64,
}

/// An event.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Event {
    /// The simulated time.
    pub at: Duration,
    /// When it began, if it took time.
    pub since: Option<Duration>,
    /// The name of the agent, of the clients of a datacenter, or `world`.
    pub place: Arc<str>,
    /// The kind of event.
    pub kind: &'static str,
    /// The details.
    pub text: String,
}

impl Journal {
    /// Adds an event, and includes it in the hash.
    pub fn note(
        &self,
        at: Duration,
        since: Option<Duration>,
        place: &str,
        kind: &'static str,
        text: String,
    ) {
        let mut state = self.lock();
        let mut hash = fnv1a_from(state.hash ^ FNV1A_START, &at.as_nanos().to_le_bytes());
        for part in [place, kind, &text] {
            hash = fnv1a_from(hash, part.as_bytes());
        }
        state.hash = hash;
        state.events.push(Event { at, since, place: place.into(), kind, text });
    }

    /// Includes data in the hash that is not in any event.
    pub fn mix(&self, bytes: &[u8]) {
        let mut state = self.lock();
        state.hash = fnv1a_from(state.hash ^ FNV1A_START, bytes);
    }

    /// Returns the hash of everything so far.
    pub fn hash(&self) -> u64 {
        self.lock().hash
    }

    /// Returns the events from number `from` on.
    pub fn events(&self, from: usize) -> Vec<Event> {
        self.lock().events.get(from..).unwrap_or_default().to_vec()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("a simulation has one thread")
    }
}

impl Event {
    /// Whether the event is about a cluster or a fault, and not a request of a client.
    pub fn is_notable(&self) -> bool {
        !REQUESTS.contains(&self.kind)
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at, place, kind, text, .. } = self;
        write!(f, "{:>12.6} {place:<8} {kind:<9} {text}", at.as_secs_f64())
    }
}

/// The kinds of events that are requests of clients.
pub const REQUESTS: &[&str] = &["put", "get", "wait", "dns", "health", "list", "storm"];

#[test]
fn the_hash_depends_on_the_order_and_events_have_fixed_columns() {
    let hash = |kinds: [&'static str; 2]| {
        let journal = Journal::default();
        for kind in kinds {
            journal.note(Duration::from_millis(1_500), None, "dc1-n1", kind, "a thing".into());
        }
        (journal.hash(), journal.events(1)[0].to_string())
    };
    assert_eq!(hash(["put", "get"]), hash(["put", "get"]));
    assert_ne!(hash(["put", "get"]).0, hash(["get", "put"]).0);
    assert_eq!(hash(["put", "cut"]).1, "    1.500000 dc1-n1   cut       a thing");
}
