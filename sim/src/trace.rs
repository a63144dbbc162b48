//! The trace of a run: one line for each event, and a hash over all of them. Two runs of the same plan
//! must have the same hash, in every process and build profile.
//!
//! ```text
//!      3.141592 n2    deliver    n1 heartbeat 7 round 31 commit 12
//!      |        |     |          `- details
//!      |        |     `- kind of event
//!      |        `- where: a host, a client, or the world
//!      `- when, in seconds since the run began
//! ```

use std::fmt;

use crate::choice::mix;
use crate::time::SimTime;

/// The trace of a run.
#[derive(Debug, Default)]
pub struct Trace {
    hash: u64,
    count: u64,
    /// The lines, or `None` if only the hash is needed.
    lines: Option<Vec<Line>>,
    /// The hash after every [`CHECKPOINT`] events, which shows where two runs begin to differ.
    checkpoints: Vec<u64>,
}

/// One event of a trace.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Line {
    /// When it happened.
    pub at: SimTime,
    /// Where it happened.
    pub place: Place,
    /// The kind of event.
    pub kind: &'static str,
    /// The sender and the time of sending, if the event is the arrival of a message.
    pub from: Option<(Place, SimTime)>,
    /// The details.
    pub text: String,
}

/// The place of an event.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Place {
    /// The host with this number, from zero on. Client agents follow the servers.
    Host(usize),
    /// The client with this number.
    Client(usize),
    /// The whole simulated world.
    World,
}

impl Trace {
    /// Creates a trace. `keep` says whether it stores lines besides the hash.
    pub fn new(keep: bool) -> Self {
        Self { lines: keep.then(Vec::new), ..Self::default() }
    }

    /// Records an event. `payload` goes into the hash in place of `text`, and may cover more than
    /// the text.
    pub fn note(
        &mut self,
        at: SimTime,
        place: Place,
        kind: &'static str,
        payload: u64,
        text: impl FnOnce() -> String,
    ) {
        self.note_from(at, place, kind, None, payload, text);
    }

    /// Records an event that has a sender.
    pub fn note_from(
        &mut self,
        at: SimTime,
        place: Place,
        kind: &'static str,
        from: Option<(Place, SimTime)>,
        payload: u64,
        text: impl FnOnce() -> String,
    ) {
        let word = (kind.len() as u64) << 8 | u64::from(kind.as_bytes()[0]);
        self.hash = mix(self.hash ^ at.0).wrapping_add(payload);
        self.hash = mix(self.hash ^ place.number() << 32 ^ word);
        self.count += 1;
        if self.count.is_multiple_of(CHECKPOINT) {
            self.checkpoints.push(self.hash);
        }
        if let Some(lines) = &mut self.lines {
            lines.push(Line { at, place, kind, from, text: text() });
        }
    }

    /// Returns the hash over all events so far.
    pub const fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the number of events so far.
    pub const fn count(&self) -> u64 {
        self.count
    }

    /// Returns the hashes after every 4,096 events.
    pub fn checkpoints(&self) -> &[u64] {
        &self.checkpoints
    }

    /// Returns the stored lines, if lines are kept.
    pub fn lines(&self) -> &[Line] {
        self.lines.as_deref().unwrap_or_default()
    }

    /// Returns whether lines are kept.
    pub const fn keeps(&self) -> bool {
        self.lines.is_some()
    }
}

impl Place {
    const fn number(self) -> u64 {
        match self {
            Self::World => 0,
            Self::Host(n) => 1 + n as u64,
            Self::Client(n) => 1_000 + n as u64,
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host(n) => write!(f, "n{}", n + 1),
            Self::Client(n) => write!(f, "c{n}"),
            Self::World => f.write_str("world"),
        }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = self.place.to_string();
        write!(f, "{} {place:<5} {:<10} ", self.at, self.kind)?;
        if let Some((from, _)) = self.from {
            write!(f, "{from} ")?;
        }
        f.write_str(&self.text)
    }
}

/// The number of events between two checkpoints.
const CHECKPOINT: u64 = 4_096;

#[test]
fn the_hash_depends_on_the_order_of_events() {
    let hash = |events: [&'static str; 2]| {
        let mut trace = Trace::new(false);
        for kind in events {
            trace.note(SimTime(1), Place::World, kind, 0, String::new);
        }
        trace.hash()
    };
    assert_eq!(hash(["a", "b"]), hash(["a", "b"]));
    assert_ne!(hash(["a", "b"]), hash(["b", "a"]));
}

#[test]
fn a_line_shows_time_place_kind_sender_and_text() {
    let mut trace = Trace::new(true);
    let from = Some((Place::Host(0), SimTime(0)));
    let at = SimTime(3_141_592_653);
    trace.note_from(at, Place::Host(1), "deliver", from, 0, || "heartbeat 7".into());
    assert_eq!(trace.lines()[0].to_string(), "    3.141592 n2    deliver    n1 heartbeat 7");
}
