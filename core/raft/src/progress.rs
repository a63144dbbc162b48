//! The progress of one peer, and how many messages its leader sends before it waits for a response.

use std::collections::VecDeque;

use tribune_base::bug;
use tribune_base::id::{Index, LogId};
use tribune_base::time::{Duration, Instant};

use crate::config::Config;
use crate::divergence::TermComparison;
use crate::entry::Entry;
use crate::log::Log;
use crate::message::Round;
use crate::output::SnapshotMeta;

/// One peer as its leader sees it. Invariant: `matched < next`.
#[derive(Debug)]
pub(crate) struct Progress {
    /// The peer's log agrees with the leader's up to here, and is durable up to there (`matchIndex` in the
    /// paper).
    pub(crate) matched: Index,
    /// The next entry to send (`nextIndex` in the paper).
    pub(crate) next: Index,
    pub(crate) state: State,
    /// Appends without a response. Invariant: ascending.
    in_flight: VecDeque<InFlight>,
    /// Invariant: the sum of the bytes in `in_flight`.
    in_flight_bytes: usize,
    /// The last round of heartbeats that the peer has answered.
    pub(crate) acked: Round,
    /// When the leader last received a message from the peer.
    pub(crate) contact: Option<Instant>,
    /// The last commit index that the leader has sent.
    pub(crate) commit_sent: Index,
    /// A value of `matched`, and the first round of heartbeats that began with it.
    matched_since: (Index, u64),
}

/// How the leader sends its log to the peer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum State {
    /// The leader does not know where the logs agree. It sends one append at a time.
    Probe,
    /// The leader knows where the logs agree. It sends as many appends as the window allows.
    Replicate,
    /// The peer needs entries that the leader has discarded.
    Snapshot(Box<OutgoingSnapshot>),
}

/// A snapshot that the leader sends to a peer. Invariant: `acked <= requested`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct OutgoingSnapshot {
    pub(crate) meta: SnapshotMeta,
    /// No piece is sent before the peer has compared these with its log.
    pub(crate) terms: TermComparison,
    /// The peer has all bytes before this one.
    pub(crate) acked: u64,
    /// The leader has requested all bytes before this one from its caller.
    pub(crate) requested: u64,
    /// The size of the snapshot, once it is known.
    pub(crate) len: Option<u64>,
    /// When the peer last confirmed a piece, or the leader last started again after the confirmed part.
    pub(crate) progressed_at: Instant,
    /// When the leader last went back to a smaller offset that the peer had reported.
    pub(crate) rewound_at: Option<Instant>,
    /// The caller could not read the snapshot. The leader tries again when the peer answers a heartbeat.
    pub(crate) is_unavailable: bool,
}

/// An append without a response.
#[derive(Clone, Copy, Debug)]
struct InFlight {
    last: Index,
    bytes: usize,
    /// The last round of heartbeats before the append.
    round: u64,
}

/// The content of the next append.
#[derive(Debug)]
pub(crate) struct Append {
    pub(crate) prev_log: LogId,
    pub(crate) entries: Vec<Entry>,
}

impl Progress {
    /// A peer whose log is unknown. The leader first assumes that it lacks only the entry `next`.
    pub(crate) const fn new(next: Index) -> Self {
        Self {
            matched: Index(0),
            next,
            state: State::Probe,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            acked: Round { serial: 0, sent: Instant::START },
            contact: None,
            commit_sent: Index(0),
            matched_since: (Index(0), 0),
        }
    }

    /// Whether the leader has received a message from the peer within `duration`.
    pub(crate) fn responded_within(&self, duration: Duration, now: Instant) -> bool {
        self.contact.is_some_and(|at| now.since(at) < duration)
    }

    /// The next append, if the window has room and the log has the entries.
    pub(crate) fn next_append(&mut self, log: &Log, config: &Config, round: u64) -> Option<Append> {
        let has_room = match self.state {
            State::Probe => self.in_flight.is_empty(),
            State::Replicate => {
                self.in_flight.len() < config.window_messages_max
                    && self.in_flight_bytes < config.window_bytes_max
            }
            State::Snapshot(_) => false,
        };
        if !has_room || log.last().index < self.next {
            return None;
        }
        let prev = self.next.prev();
        let prev_log = LogId::new(log.term(prev)?, prev);
        let entries = log.batch(self.next, config.append_entries_max, config.append_bytes_max);
        let bytes = entries.iter().map(Entry::cost).sum();
        let last = entries.last().map_or(prev, |it| it.id.index);
        self.in_flight.push_back(InFlight { last, bytes, round });
        self.in_flight_bytes += bytes;
        if self.state == State::Replicate {
            self.next = last.next();
        }
        Some(Append { prev_log, entries })
    }

    /// The peer has the log up to `index` on disk. Returns whether the leader did not know that.
    pub(crate) fn on_matched(&mut self, index: Index) -> bool {
        while let Some(it) = self.in_flight.pop_front_if(|it| it.last <= index) {
            self.in_flight_bytes -= it.bytes;
        }
        let has_advanced = self.matched < index;
        self.matched = self.matched.max(index);
        self.next = self.next.max(self.matched.next());
        let is_position_known = match &self.state {
            State::Probe => true,
            State::Replicate => false,
            // The peer may also get there by an earlier append.
            State::Snapshot(it) => it.meta.last.index <= self.matched,
        };
        if is_position_known {
            self.reset(State::Replicate);
        }
        if bug!(R21) {
            self.matched = index;
        }
        has_advanced
    }

    /// The peer does not have the entry `prev` of the leader. The logs may agree up to `hint`.
    pub(crate) fn on_conflict(&mut self, prev: Index, hint: LogId, log: &Log) {
        let is_old = match self.state {
            State::Probe => prev != self.next.prev(),
            State::Replicate => prev <= self.matched,
            State::Snapshot(_) => true,
        };
        if is_old {
            return;
        }
        // `hint` skips the terms of the peer that are too new for the leader. Skip the terms of the leader
        // that are too new for the peer.
        let agreed = log.last_at_most(hint.index, hint.term).index.min(prev.prev());
        self.probe(agreed);
    }

    /// The peer has answered a round of heartbeats at `now`.
    pub(crate) fn on_round(&mut self, round: Round, now: Instant) {
        let round = if bug!(R37) { Round { sent: now, ..round } } else { round };
        self.acked = self.acked.max(round);
    }

    /// The leader begins this round of heartbeats.
    pub(crate) fn on_round_sent(&mut self, round: u64) {
        if self.matched_since.0 != self.matched {
            self.matched_since = (self.matched, round);
        }
    }

    /// Forgets what the peer has acknowledged if it has confirmed less in a later `round`. It has restarted
    /// then, and may have lost entries. The next append finds that out.
    pub(crate) fn forget_if_restarted(&mut self, agreed: Index, round: u64, last: Index) {
        let (matched, since) = self.matched_since;
        if matched == self.matched && since <= round && agreed < matched && !bug!(R52) {
            *self = Self {
                acked: self.acked,
                contact: self.contact,
                ..Self::new(matched.next().min(last))
            };
        }
    }

    /// When the peer answered `round`, its log in memory agreed with the leader's up to `agreed`. An append
    /// from before the round that reaches further was lost.
    pub(crate) fn on_agreed(&mut self, agreed: Index, round: u64) {
        let is_lost = |it: &InFlight| it.round < round && agreed < it.last;
        if !self.in_flight.iter().any(is_lost) {
            return;
        }
        if self.state == State::Probe {
            // Repeat the append, or continue after `agreed` if that is further.
            self.next = self.next.max(agreed.next());
            self.reset(State::Probe);
        } else {
            self.probe(agreed);
        }
    }

    /// Probes again after `agreed`, but not before `matched`.
    fn probe(&mut self, agreed: Index) {
        let agreed = if bug!(R43) { agreed } else { agreed.max(self.matched) };
        self.next = agreed.next();
        self.reset(State::Probe);
    }

    pub(crate) fn reset(&mut self, state: State) {
        if bug!(R40) && state == State::Probe {
            self.state = state;
            return;
        }
        if state == State::Replicate {
            self.next = self.matched.next();
        }
        self.state = state;
        self.in_flight.clear();
        self.in_flight_bytes = 0;
    }

    /// The number of appends without a response.
    pub(crate) fn in_flight_count(&self) -> usize {
        self.in_flight.len()
    }

    pub(crate) fn check_invariants(&self, last: Index) {
        debug_assert!(self.matched < self.next);
        debug_assert!(self.matched <= last);
        debug_assert!(self.next <= last.next());
        debug_assert_eq!(
            self.in_flight_bytes,
            self.in_flight.iter().map(|it| it.bytes).sum::<usize>()
        );
    }
}
