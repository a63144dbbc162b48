//! Lamport clocks (Lamport, 1978).

use std::fmt;

use minicbor::{Decode, Encode};

use crate::codec;
use crate::pool::Pool;

/// A Lamport time. It is greater than all times that its member knew when it chose it.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[cbor(transparent)]
pub struct LTime(#[cbor(n(0), decode_with = "codec::counter")] pub u64);

/// A Lamport clock. It never goes back.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Clock(u64);

impl Clock {
    /// The greatest time that this member has chosen or received.
    pub(crate) const fn time(self) -> LTime {
        LTime(self.0)
    }

    /// Chooses a time that is greater than all known ones.
    pub(crate) const fn tick(&mut self) -> LTime {
        self.0 += 1;
        LTime(self.0)
    }

    /// Advances to `time`, which another member has chosen.
    pub(crate) fn witness(&mut self, time: LTime) {
        self.0 = self.0.max(time.0);
    }
}

impl fmt::Display for LTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Pool {
    /// The greatest incarnation or Lamport time that this member accepts now.
    ///
    /// A message at a fixed limit could never be superseded. This limit grows by one in each millisecond, and
    /// follows the wall clock so that members agree on it, even after a restart.
    pub(crate) fn counter_limit(&self) -> u64 {
        COUNTER_LIMIT_MIN + (self.config.started + self.now.since_start()).0
    }
}

/// Honest members never count this far, so a wrong wall clock does not affect them.
const COUNTER_LIMIT_MIN: u64 = 1 << 40;

/// Counters stay far below this value. Decoding rejects greater ones, so that increments of a received
/// value cannot overflow.
pub(crate) const COUNTER_MAX: u64 = 1 << 53;
