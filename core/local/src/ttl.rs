//! TTL checks, which become critical if no report comes in time.

use tribune_base::time::{Duration, Instant};

use crate::output::ChangeSeq;

/// The timer of a TTL check.
#[derive(Debug)]
pub(crate) struct Ttl {
    ttl: Duration,
    /// `None` after a missed report, until the next one comes.
    expires: Option<Instant>,
    /// The change by which a report has last given the catalog something new, such as another status.
    pub(crate) changed: ChangeSeq,
    /// From then on, a report is saved even if it equals the last one.
    save_due: Instant,
}

impl Ttl {
    /// Starts the timer at the registration of the check.
    pub(crate) fn new(now: Instant, ttl: Duration) -> Self {
        Self { ttl, expires: Some(now + ttl), changed: ChangeSeq::default(), save_due: now }
    }

    /// Restarts the timer after a report.
    pub(crate) fn renew(&mut self, now: Instant) {
        self.expires = Some(now + self.ttl);
    }

    /// Whether to save a report. One that repeats the last one only renews the date of the file, which may therefore be
    /// too old by a tenth of the TTL, and by a second at most.
    pub(crate) fn take_save_due(&mut self, now: Instant, is_repetition: bool) -> bool {
        let is_due = !is_repetition || self.save_due <= now;
        if is_due {
            self.save_due = now + (self.ttl / 10).min(Duration::from_secs(1));
        }
        is_due
    }

    /// Continues the timer after a restart of the agent. The last report was `age` ago. Returns whether it
    /// is still valid.
    pub(crate) fn resume(&mut self, now: Instant, age: Duration) -> bool {
        let Some(rest) = self.ttl.checked_sub(age).filter(|it| !it.is_zero()) else {
            return false;
        };
        self.expires = Some(now + rest);
        true
    }

    /// When the check becomes critical without another report.
    pub(crate) fn expires(&self) -> Option<Instant> {
        self.expires
    }

    /// Returns `true` once after a missed report.
    pub(crate) fn take_expired(&mut self, now: Instant) -> bool {
        self.expires.take_if(|it| *it <= now).is_some()
    }
}

/// The output of a check after a missed report. `last` is its output before.
pub(crate) fn expired_output(last: &str) -> String {
    // The output is already that of a missed report.
    if last.is_empty() || last == EXPIRED || last.starts_with(EXPIRED_AFTER) {
        return if last.is_empty() { EXPIRED.to_owned() } else { last.to_owned() };
    }
    format!("{EXPIRED_AFTER}{last}")
}

const EXPIRED: &str = "TTL expired";
const EXPIRED_AFTER: &str = "TTL expired (last output before timeout follows): ";

#[test]
fn a_missed_report_is_returned_once() {
    let at = |seconds| Instant::from_start(Duration::from_secs(seconds));
    let mut ttl = Ttl::new(at(0), Duration::from_secs(10));
    assert!(!ttl.take_expired(at(9)));
    ttl.renew(at(9));
    assert!(!ttl.take_expired(at(18)));
    assert!(ttl.take_expired(at(19)));
    assert!(!ttl.take_expired(at(99)), "returned twice");
    ttl.renew(at(100));
    assert_eq!(ttl.expires(), Some(at(110)));
}

#[test]
fn a_report_from_before_a_restart_is_valid_for_the_rest_of_its_ttl() {
    let at = |seconds| Instant::from_start(Duration::from_secs(seconds));
    let mut ttl = Ttl::new(at(5), Duration::from_secs(10));
    assert!(ttl.resume(at(5), Duration::from_secs(7)));
    assert_eq!(ttl.expires(), Some(at(8)));
    assert!(!ttl.resume(at(5), Duration::from_secs(10)));
}

#[test]
fn the_output_of_a_missed_report_quotes_the_last_one() {
    assert_eq!(expired_output(""), "TTL expired");
    let text = "TTL expired (last output before timeout follows): disk full";
    assert_eq!(expired_output("disk full"), text);
    assert_eq!(expired_output(text), text);
}
