//! A log that stores nothing, for development mode.

use tokio::sync::mpsc::UnboundedSender;
use tribune_base::id::Index;

use super::{Batch, Event, Wal};

/// A log that confirms every batch at once and discards it.
#[derive(Debug)]
pub struct MemoryWal {
    events: UnboundedSender<Event>,
}

impl MemoryWal {
    /// Returns a log that sends its reports to `events`.
    pub const fn new(events: UnboundedSender<Event>) -> Self {
        Self { events }
    }
}

impl Wal for MemoryWal {
    fn submit(&mut self, batch: Batch) {
        // This fails only while the agent stops.
        _ = self.events.send(Event::Persisted(batch.seq));
    }

    fn forget(&mut self, _: Index) {}
}

#[test]
fn a_log_in_memory_confirms_every_batch_at_once() {
    let (sender, mut events) = tokio::sync::mpsc::unbounded_channel();
    MemoryWal::new(sender).submit(Batch { seq: 7, records: Vec::new() });
    assert!(matches!(events.try_recv(), Ok(Event::Persisted(7))));
}
