//! An empty log in place of a damaged one.

use std::io;

use tokio::sync::mpsc::UnboundedSender;
use tribune_base::id::Index;
use tribune_core::start::LogState;

use super::{Batch, Event, MappedWal, Wal};

/// A log that is created for its first batch. A server with a [damaged](LogState::Damaged) log writes that only
/// after a leader has admitted it again. So the damaged files stay in place for as long as an operator may need them.
pub struct Replacement {
    create: Option<Box<dyn FnOnce() -> io::Result<MappedWal> + Send>>,
    wal: Option<MappedWal>,
    events: UnboundedSender<Event>,
}

impl Replacement {
    /// `create` makes the new log. Its error goes to `events`.
    pub fn new(
        events: UnboundedSender<Event>,
        create: impl FnOnce() -> io::Result<MappedWal> + Send + 'static,
    ) -> Self {
        Self { create: Some(Box::new(create)), wal: None, events }
    }
}

impl Wal for Replacement {
    /// The first call waits for the disk. The server has no vote at that time.
    fn submit(&mut self, batch: Batch) {
        match self.create.take().map(|create| create()) {
            Some(Ok(wal)) => self.wal = Some(wal),
            Some(Err(error)) => _ = self.events.send(Event::Failed(error)),
            None => {}
        }
        if let Some(wal) = &mut self.wal {
            wal.submit(batch);
        }
    }

    fn forget(&mut self, through: Index) {
        if let Some(wal) = &mut self.wal {
            wal.forget(through);
        }
    }

    fn state(&self) -> LogState {
        LogState::Damaged
    }
}
