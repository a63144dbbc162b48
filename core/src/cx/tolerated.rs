//! The requests that only the permissive mode permits. Equal ones are reported once a minute.

use std::collections::BTreeMap;

use tribune_base::time::{Duration, Instant};

use crate::contract::event::Event;

/// The texts of the current minute.
#[derive(Debug, Default)]
pub(crate) struct Tolerated {
    /// How often each text has occurred since it was reported.
    repeats: BTreeMap<String, u64>,
    ends: Instant,
}

impl Tolerated {
    /// Counts a request. Returns the event for one with a new text.
    pub(crate) fn add(&mut self, now: Instant, mut text: String) -> Option<Event> {
        if self.repeats.is_empty() {
            self.ends = now + INTERVAL;
        }
        text.truncate(text.floor_char_boundary(TEXT_LEN_MAX));
        if TEXTS_MAX <= self.repeats.len() && !self.repeats.contains_key(&text) {
            text = "further permissions are missing".to_owned();
        }
        let repeats = *self.repeats.entry(text.clone()).and_modify(|it| *it += 1).or_default();
        (repeats == 0).then_some(Event::Tolerated { text, count: 1 })
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        if self.repeats.is_empty() { Instant::NEVER } else { self.ends }
    }

    /// Returns the events for the repeated requests, at the end of a minute.
    pub(crate) fn handle_timeout(&mut self, now: Instant) -> Vec<Event> {
        if now < self.poll_timeout() {
            return Vec::new();
        }
        self.ends = now + INTERVAL;
        self.repeats.retain(|_, count| *count != 0);
        let repeats = self.repeats.iter_mut();
        repeats
            .map(|(text, count)| Event::Tolerated {
                text: text.clone(),
                count: std::mem::take(count),
            })
            .collect()
    }
}

const INTERVAL: Duration = Duration::from_secs(60);
const TEXTS_MAX: usize = 1_000;
const TEXT_LEN_MAX: usize = 512;

#[test]
fn repeated_requests_are_reported_together() {
    let (mut tolerated, event) =
        (Tolerated::default(), |count| Event::Tolerated { text: "a".into(), count });
    let added = [(); 3].map(|()| tolerated.add(Instant::START, "a".into()));
    assert_eq!(added, [Some(event(1)), None, None]);
    assert_eq!(tolerated.handle_timeout(tolerated.poll_timeout()), [event(2)]);
    assert_eq!(tolerated.handle_timeout(tolerated.poll_timeout()), []);
    assert_eq!(tolerated.poll_timeout(), Instant::NEVER);
}
