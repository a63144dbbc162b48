//! When the cluster of this server has had a leader. That tells a needless recovery from a needed one.

use std::fmt;
use std::str::FromStr;

use tribune_base::time::{Duration, Instant, WallTime};

use super::consensus::Consensus;
use crate::common::files::{Files, text};
use crate::common::local::LocalSync;
use crate::cx::Cx;
use crate::wire::split_tags::{Damaged, parse, words};

/// The periods in which this server has had a leader, since its last long outage.
#[derive(Debug)]
pub(super) struct Availability {
    /// The oldest first.
    periods: Vec<Period>,
    /// Whether this process has seen the last one. A restart ends a period, however short it is.
    is_open: bool,
    /// When they were last saved or loaded, and the last one then.
    saved: (Instant, Option<Period>),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Period {
    from: WallTime,
    until: WallTime,
}

impl Availability {
    pub(super) fn new(cx: &mut Cx, files: &Files) -> Self {
        let periods: Vec<Period> = files.list(cx, FILE);
        Self { saved: (cx.now(), periods.last().copied()), periods, is_open: false }
    }

    /// Notes whether there is a leader now. Call this at least once a second.
    pub(super) fn observe(&mut self, cx: &Cx, consensus: &Consensus) {
        if let Some(age) = consensus.freshness().age(cx.now())
            && consensus.has_leader(cx.now())
        {
            let age = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
            let election_max = consensus.election_max().max(PAUSE_MIN);
            self.extend(WallTime(cx.wall().0.saturating_sub(age)), election_max);
        }
    }

    /// There was a leader at this time. An election does not end a period.
    fn extend(&mut self, at: WallTime, election_max: Duration) {
        if let Some(last) = self.periods.last_mut() {
            if self.is_open && last.until <= at + election_max && at <= last.until + election_max {
                last.until = last.until.max(at);
                return;
            }
            if last.until + OUTAGE_MAX < at {
                self.periods.clear();
            }
        }
        if PERIODS_MAX <= self.periods.len() {
            self.periods.remove(0);
        }
        self.periods.push(Period { from: at, until: at });
        self.is_open = true;
    }

    pub(super) fn has_had_leader(&self, at: WallTime) -> bool {
        self.periods.iter().any(|it| (it.from..=it.until).contains(&at))
    }

    /// Writes what has changed. Unless `is_urgent`, that waits for some time.
    pub(super) fn save(&mut self, cx: &Cx, local: &mut LocalSync, is_urgent: bool) {
        let last = self.periods.last().copied();
        if last != self.saved.1 && (is_urgent || self.saved.0 + SAVE_INTERVAL <= cx.now()) {
            self.saved = (cx.now(), last);
            local.save(cx.now(), vec![(FILE, text(&self.periods))]);
        }
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.from.0, self.until.0)
    }
}

impl FromStr for Period {
    type Err = Damaged;

    fn from_str(line: &str) -> Result<Self, Damaged> {
        let [from, until] = words(line)?;
        Ok(Self { from: WallTime(parse(from)?), until: WallTime(parse(until)?) })
    }
}

/// Longer than the time between two observations.
const PAUSE_MIN: Duration = Duration::from_secs(2);

/// A reboot takes less. After a longer outage, the users of a cluster may have moved to its recovery.
const OUTAGE_MAX: Duration = Duration::from_mins(10);

const SAVE_INTERVAL: Duration = Duration::from_mins(1);

const PERIODS_MAX: usize = 32;

const FILE: &str = "raft/status/available";

#[test]
fn an_election_is_no_outage_and_a_long_outage_ends_all_earlier_periods() {
    let mut all =
        Availability { periods: Vec::new(), is_open: false, saved: (Instant::START, None) };
    let observe = |all: &mut Availability, seconds: &[u64]| {
        for second in seconds {
            all.extend(WallTime(second * 1_000), Duration::from_secs(4));
        }
        [2, 10, 21, 23].map(|it| all.has_had_leader(WallTime(it * 1_000)))
    };
    assert_eq!(observe(&mut all, &[0, 4, 20, 22]), [true, false, true, false]);
    all.is_open = false;
    assert_eq!(observe(&mut all, &[24, 25]), [true, false, true, false], "after a restart");
    assert_eq!(observe(&mut all, &[1_000]), [false; 4]);
}
