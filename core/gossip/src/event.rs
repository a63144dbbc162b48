//! User events: each member gets each event once.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tribune_base::bug;
use tribune_base::time::Instant;

use crate::lamport::{Clock, LTime};
use crate::message::{Event, Message, Text};
use crate::output::{EventError, Output};
use crate::pool::Pool;
use crate::push_pull::event_hash;

/// The events of the last few Lamport times.
#[derive(Debug, Default)]
pub(crate) struct Events {
    pub(crate) clock: Clock,
    /// Events from before this time are ignored.
    begin: LTime,
    /// Invariant: none is older than the configured number of Lamport times.
    recent: BTreeMap<LTime, Vec<Event>>,
}

impl Events {
    /// Ignores events up to `ltime`, from before this member joined.
    pub(crate) fn begin_after(&mut self, ltime: LTime) {
        self.begin = self.begin.max(LTime(ltime.0 + 1));
    }

    /// Adds an event. Returns whether it is new.
    fn insert(&mut self, event: Event, window: u64) -> bool {
        self.witness(event.ltime);
        let oldest = LTime((self.clock.time().0 + 1).saturating_sub(window)).max(self.begin);
        if event.ltime < oldest {
            return false;
        }
        self.recent = self.recent.split_off(&oldest);
        let same = self.recent.entry(event.ltime).or_default();
        let known = same.contains(&event) || EVENTS_PER_LTIME_MAX <= same.len();
        if !known {
            same.push(event);
        }
        !known || bug!(G13)
    }

    /// Advances the Lamport clock past `ltime`.
    fn witness(&mut self, ltime: LTime) {
        if !bug!(G13) {
            self.clock.witness(ltime);
        }
    }

    /// The times and hashes of the events. A hash of zero stands for all events before that time.
    pub(crate) fn known(&self) -> Vec<(LTime, u64)> {
        let events = self.recent.values().flatten();
        let known = events.map(|it| (it.ltime, event_hash(&it.name, &it.payload)));
        let begin = (self.begin != LTime(0)).then_some((self.begin, 0));
        begin.into_iter().chain(known).collect()
    }

    /// The events that are not in `known`.
    pub(crate) fn missing_from(&self, known: &[(LTime, u64)]) -> Vec<Event> {
        if self.recent.is_empty() {
            return Vec::new();
        }
        let begin = known.iter().filter(|(_, hash)| *hash == 0).map(|(ltime, _)| *ltime).max();
        let begin = begin.unwrap_or_default();
        let known: BTreeSet<_> = known.iter().copied().collect();
        let lacking = |it: &&Event| {
            begin <= it.ltime && !known.contains(&(it.ltime, event_hash(&it.name, &it.payload)))
        };
        self.recent.values().flatten().filter(lacking).cloned().collect()
    }
}

impl Pool {
    /// Sends an event to all members, including this one. Returns its Lamport time.
    ///
    /// # Errors
    ///
    /// The event is too long.
    pub fn fire(
        &mut self,
        now: Instant,
        name: &str,
        payload: Bytes,
        coalesce: bool,
    ) -> Result<LTime, EventError> {
        self.advance(now);
        let (len, max) = (name.len() + payload.len(), self.config.event_len_max);
        if max < len {
            return Err(EventError::TooLarge { len, max });
        }
        let ltime = self.events.clock.tick();
        let event = Event { ltime, name: Text::from(name), payload, coalesce };
        self.on_event(&event, None);
        self.check_invariants();
        Ok(ltime)
    }

    /// Processes an event, and passes it on if it is new.
    pub(crate) fn on_event(&mut self, event: &Event, received: Option<Bytes>) {
        if !self.events.insert(event.clone(), self.config.events_max) {
            return;
        }
        self.rebroadcast(None, received, || Message::Event(event.clone()));
        self.outputs.push_back(Output::Event(event.clone()));
    }
}

/// How many events of one Lamport time are accepted.
const EVENTS_PER_LTIME_MAX: usize = 64;
