//! Follows the changes of all keys of a history at one agent.

pub(crate) mod judge;

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::Value as Json;
use tribune_tests::agent::Caller;
use tribune_tests::events::{Event, Events};

use crate::clients::Workload;
use crate::operation::{Key, Row};

/// What one client has received. After a broken connection, it continues from the last id.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stream {
    /// The event `compacted` begins a new span.
    pub(crate) spans: Vec<Span>,
    /// Whether it has reported the key [`END`].
    has_ended: bool,
}

/// A part of a stream that must have all changes.
#[derive(Clone, Debug)]
pub(crate) struct Span {
    /// When its first event has arrived.
    began: Duration,
    /// The id of that event. The changes follow this index.
    after: u64,
    pub(crate) entries: Vec<Entry>,
}

/// A later event: the changes of one log entry, or only its index.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    index: u64,
    changes: Vec<Change>,
}

#[derive(Clone, Copy, Debug)]
struct Change {
    folder: u64,
    key: Key,
    old: Option<Row>,
    new: Option<Row>,
}

/// Follows the changes until the key [`END`] is written, or until `gives_up` is set.
pub(crate) fn follow(agent: &Caller, workload: &Workload, gives_up: &AtomicBool) -> Stream {
    let mut stream = Stream::default();
    let mut connection = None;
    while !stream.has_ended && !gives_up.load(Ordering::SeqCst) {
        if connection.is_none() {
            let from = stream.spans.last().map(|it| format!("&index={}", it.through()));
            let path = format!("/v1/changes/kv/h/?stream{}", from.unwrap_or_default());
            connection = Events::request(agent, &path, PAUSE).ok();
        }
        match connection.as_mut().map(Events::receive) {
            Some(Ok(Some(event))) => stream.add(&event, workload),
            Some(Ok(None)) => {}
            Some(Err(_)) | None => {
                connection = None;
                thread::sleep(PAUSE);
            }
        }
    }
    stream
}

impl Stream {
    fn add(&mut self, event: &Event, workload: &Workload) {
        // A comment or an error has no id.
        let Ok(index) = event.id.parse() else { return };
        let Some(span) = self.spans.last_mut().filter(|_| event.kind != "compacted") else {
            let began = workload.clock.now();
            return self.spans.push(Span { began, after: index, entries: Vec::new() });
        };
        let mut changes = Vec::new();
        if !event.data.is_empty() {
            for change in serde_json::from_str::<Vec<Json>>(&event.data).unwrap() {
                let name = change["Key"].as_str().unwrap();
                if name == END {
                    self.has_ended = true;
                    continue;
                }
                let (folder, key) = name.strip_prefix("h/").unwrap().split_once('/').unwrap();
                let (folder, key) = (folder.parse().unwrap(), key.parse().unwrap());
                let row = |it: &Json| it.is_object().then(|| workload.row(it));
                changes.push(Change {
                    folder,
                    key,
                    old: row(&change["Old"]),
                    new: row(&change["New"]),
                });
            }
        }
        span.entries.push(Entry { index, changes });
    }
}

impl Span {
    /// The id of its last event.
    fn through(&self) -> u64 {
        self.entries.last().map_or(self.after, |it| it.index)
    }
}

/// The key that is written after all others.
pub(crate) const END: &str = "h/end";

/// The pause before a new connection, and the interval at which a client sees that it should give up.
const PAUSE: Duration = Duration::from_millis(50);
