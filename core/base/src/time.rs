//! Points in time, which the caller passes in.

use std::fmt;
use std::ops::{Add, Sub};

use chrono::{Datelike as _, NaiveDate};
use minicbor::{Decode, Encode};

pub use std::time::Duration;

/// A point in time, in nanoseconds since the start of the agent. Unlike the type of the standard library,
/// it can be created from a number and written to a file. It has only eight bytes, because there are many.
#[derive(Clone, Copy, Decode, Default, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[cbor(transparent)]
pub struct Instant(#[n(0)] u64);

impl Instant {
    /// The start of the agent.
    pub const START: Self = Self(0);

    /// A point in time that is never reached, 584 years after the start.
    pub const NEVER: Self = Self(u64::MAX);

    /// The point in time `elapsed` after the start.
    pub const fn from_start(elapsed: Duration) -> Self {
        Self(nanos(elapsed))
    }

    /// The time since the start.
    pub const fn since_start(self) -> Duration {
        if self.0 == Self::NEVER.0 { Duration::MAX } else { Duration::from_nanos(self.0) }
    }

    /// The time since `earlier`, or zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl fmt::Debug for Instant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Instant").field(&self.since_start()).finish()
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(nanos(duration)))
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    /// Returns [`Self::START`] instead of an earlier time.
    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(nanos(duration)))
    }
}

const fn nanos(duration: Duration) -> u64 {
    let nanos = duration.as_nanos();
    if nanos < u64::MAX as u128 { nanos as u64 } else { u64::MAX }
}

/// Wall-clock time, in milliseconds since 1970. The leader writes it into log entries, and agents show it
/// to people. No decision compares it with a clock.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[cbor(transparent)]
pub struct WallTime(#[n(0)] pub u64);

/// How long the cluster has had a leader, in milliseconds. Deadlines in the replicated state are such times.
///
/// Each leader continues where the log ends, so deadlines do not depend on the clocks of the servers. The
/// time stands still while there is no leader, because no client can renew anything then.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[cbor(transparent)]
pub struct LeaderTime(#[n(0)] pub u64);

impl LeaderTime {
    /// The time since `earlier`, or zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for LeaderTime {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(add_millis(self.0, duration))
    }
}

impl Add<Duration> for WallTime {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(add_millis(self.0, duration))
    }
}

impl Sub<Duration> for WallTime {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(add_millis(0, duration)))
    }
}

fn add_millis(millis: u64, duration: Duration) -> u64 {
    millis.saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

impl fmt::Display for WallTime {
    /// Writes the time in UTC, without fractions of a second (RFC 3339): `2026-01-02T03:04:05Z`.
    /// The format `{:#}` adds milliseconds.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0 / 1_000;
        let days = seconds / 86_400;
        let date =
            NaiveDate::from_epoch_days((days % DAYS_IN_400_YEARS) as i32).ok_or(fmt::Error)?;
        let year = date.year() as u64 + days / DAYS_IN_400_YEARS * 400;
        let (month, day) = (date.month(), date.day());
        let (hour, minute, second) = (seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60);
        write!(f, "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}")?;
        if f.alternate() { write!(f, ".{:03}Z", self.0 % 1_000) } else { f.write_str("Z") }
    }
}

/// The calendar repeats itself after 400 years. A date of `chrono` cannot hold the largest times.
const DAYS_IN_400_YEARS: u64 = 146_097;

#[test]
fn arithmetic_with_instants_saturates() {
    assert_eq!(Instant::NEVER + Duration::from_secs(1), Instant::NEVER);
    assert_eq!(Instant::START.since(Instant::NEVER), Duration::ZERO);
    assert_eq!(Instant::from_start(Duration::MAX), Instant::NEVER);
    assert_eq!(Instant::NEVER.since_start(), Duration::MAX);
}

#[test]
fn wall_time_is_written_as_a_date_in_utc() {
    let cases = [
        (0, "1970-01-01T00:00:00Z"),
        (951_782_400_000, "2000-02-29T00:00:00Z"),
        (951_868_799_999, "2000-02-29T23:59:59Z"),
        (951_868_800_000, "2000-03-01T00:00:00Z"),
        (1_767_323_045_678, "2026-01-02T03:04:05Z"),
        (1_798_761_599_000, "2026-12-31T23:59:59Z"),
        (4_107_542_400_000, "2100-03-01T00:00:00Z"),
        (253_402_300_799_000, "9999-12-31T23:59:59Z"),
        (u64::MAX, "584556019-04-03T14:25:51Z"),
    ];
    for (millis, want) in cases {
        assert_eq!(WallTime(millis).to_string(), want, "{millis}");
    }
}
