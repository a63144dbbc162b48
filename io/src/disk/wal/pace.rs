//! The pace at which the next segment is filled with zeros.
//!
//! The zeros delay the flushes of the writer, because both use one disk. So they are spread over the time in
//! which the writer uses two thirds of its remaining room. They are written at full speed only if the writer is
//! idle or waits for them.

/// The progress of the writer and of the allocator.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The unused bytes of the current segment. Zero if the writer is idle or waits for the next one.
    room: u64,
    /// The room when the allocator started the next segment.
    room_at_start: u64,
    /// The length of the next segment.
    len: u64,
    /// The complete bytes of the next segment, while the allocator waits for the writer.
    paused_at: Option<u64>,
}

impl Pace {
    /// The allocator starts a segment of `len` bytes.
    pub(super) const fn start(&mut self, len: u64) {
        (self.room_at_start, self.len) = (self.room, len);
    }

    /// Records the room of the writer. Returns whether to wake the allocator.
    pub(super) fn set_room(&mut self, room: u64) -> bool {
        self.room = room;
        self.room_at_start = self.room_at_start.max(room);
        let due = self.due();
        self.paused_at.take_if(|done| *done < due).is_some()
    }

    /// Returns how many bytes should be complete, if that is more than `done`. Otherwise the allocator must
    /// wait.
    pub(super) fn poll(&mut self, done: u64) -> Option<u64> {
        let due = self.due();
        self.paused_at = (due <= done).then_some(done);
        (done < due).then_some(due)
    }

    fn due(&self) -> u64 {
        let used = self.room_at_start - self.room;
        self.len.saturating_mul(used + used / 2).checked_div(self.room_at_start).unwrap_or(self.len)
    }
}

#[test]
fn the_allocator_stays_ahead_of_the_writer() {
    let mut pace = Pace::default();
    pace.start(1_000);
    assert_eq!(pace.poll(10), Some(1_000), "the log has no segment yet");

    assert!(!pace.set_room(600));
    pace.start(1_000);
    assert_eq!(pace.poll(100), None);
    assert!(!pace.set_room(560));
    assert!(pace.set_room(520));
    assert!(!pace.set_room(500), "the allocator is already awake");
    assert_eq!(pace.poll(100), Some(250));
    assert_eq!(pace.poll(999), None);
    assert!(pace.set_room(200));
}
