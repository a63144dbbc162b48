//! A device that calls the test before each operation.

use std::io;
use std::sync::Arc;

use tribune_wal::SegmentId;

use crate::disk::wal::device::{Device, Directory, Pause, Segment};

/// An operation on the device.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Op {
    Create,
    Remove,
    Write,
    Sync,
}

/// A function of the test that is called before each [`Op`]. It may wait, and its error fails the operation.
pub(super) type Hook = Arc<dyn Fn(Op) -> io::Result<()> + Send + Sync>;

/// A directory whose operations first call `hook`.
pub(super) struct HookedDevice {
    pub(super) directory: Directory,
    pub(super) hook: Hook,
}

struct HookedSegment {
    segment: Box<dyn Segment>,
    hook: Hook,
}

impl HookedDevice {
    fn wrap(&self, segment: Box<dyn Segment>) -> Box<dyn Segment> {
        Box::new(HookedSegment { segment, hook: Arc::clone(&self.hook) })
    }
}

impl Device for HookedDevice {
    fn create(&self, id: SegmentId, len: u64, pause: Pause<'_>) -> io::Result<Box<dyn Segment>> {
        (self.hook)(Op::Create)?;
        self.directory.create(id, len, pause).map(|it| self.wrap(it))
    }

    fn open(&self, id: SegmentId) -> io::Result<Box<dyn Segment>> {
        self.directory.open(id).map(|it| self.wrap(it))
    }

    fn remove(&self, id: SegmentId) -> io::Result<()> {
        (self.hook)(Op::Remove)?;
        self.directory.remove(id)
    }
}

impl Segment for HookedSegment {
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        (self.hook)(Op::Write)?;
        self.segment.write(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        (self.hook)(Op::Sync)?;
        self.segment.sync()
    }

    fn len(&self) -> u64 {
        self.segment.len()
    }

    fn is_in_place(&self) -> bool {
        self.segment.is_in_place()
    }
}
