//! How long a suspected member has to refute: long if one member suspects it, and shorter with each
//! member that suspects it independently (Lifeguard, section 3.B).
//!
//! A *witness* is a member whose own probe has failed. Hearsay has none: it begins a suspicion, and confirms none.

use tribune_base::bug;
use tribune_base::time::{Duration, Instant};

/// The suspicion of one member.
#[derive(Clone, Debug)]
pub(crate) struct Suspicion {
    start: Instant,
    min: Duration,
    max: Duration,
    /// How many confirmations shorten the timeout to `min`.
    wanted: usize,
    /// The witnesses, as hashes of their names.
    witnesses: Vec<u64>,
    /// The witness with which it has begun.
    first: Option<u64>,
    deadline: Instant,
    /// How often the member was told directly after the timeout.
    pub(crate) reminders: u32,
}

impl Suspicion {
    /// `first` is the hash of the name of the witness, if there is one. The timeout is `max`, and shrinks to
    /// `min` with `wanted` confirmations.
    pub(crate) fn new(
        now: Instant,
        first: Option<u64>,
        wanted: usize,
        min: Duration,
        max: Duration,
    ) -> Self {
        let deadline = now + if wanted == 0 { min } else { max };
        let witnesses = Vec::from_iter(first);
        Self { start: now, min, max, wanted, witnesses, first, deadline, reminders: 0 }
    }

    /// Counts a witness. Returns whether it is new, so that it has to be spread.
    pub(crate) fn confirm(&mut self, from: u64) -> bool {
        let known = self.witnesses.contains(&from) && !bug!(G07);
        if known || self.wanted <= self.confirmations() {
            return false;
        }
        self.witnesses.push(from);
        let share = (self.confirmations() as f64 + 1.0).ln() / (self.wanted as f64 + 1.0).ln();
        let timeout = self.max.saturating_sub((self.max - self.min).mul_f64(share)).max(self.min);
        // A confirmation never extends the deadline, which `delay` may have moved.
        self.deadline = self.deadline.min(self.start + timeout);
        true
    }

    /// Extends the timeout after a stall of this member, which may have missed a refutation.
    pub(crate) fn delay(&mut self, by: Duration) {
        self.start = self.start + by;
        self.deadline = self.deadline + by;
    }

    pub(crate) const fn set_deadline(&mut self, deadline: Instant) {
        self.deadline = deadline;
    }

    /// When the suspected member is declared dead.
    pub(crate) const fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Whether it has begun with the probe of another member than this one.
    pub(crate) fn began_with_other_than(&self, member: u64) -> bool {
        self.first.is_some_and(|it| it != member)
    }

    pub(crate) fn has_witness(&self, member: u64) -> bool {
        self.witnesses.contains(&member)
    }

    fn confirmations(&self) -> usize {
        self.witnesses.len().saturating_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The deadlines in seconds, at first and after the suspicion of each of `members`.
    fn deadlines(wanted: usize, members: &[u64]) -> Vec<f64> {
        let (min, max) = (Duration::from_secs(2), Duration::from_secs(30));
        let mut suspicion = Suspicion::new(Instant::START, Some(0), wanted, min, max);
        let mut deadlines = vec![suspicion.deadline().since_start().as_secs_f64()];
        for member in members {
            suspicion.confirm(*member);
            let seconds = suspicion.deadline().since_start().as_secs_f64();
            deadlines.push((seconds * 10.0).round() / 10.0);
        }
        deadlines
    }

    #[test]
    fn each_independent_confirmation_shortens_the_timeout() {
        assert_eq!(deadlines(3, &[1, 2, 3, 4]), [30.0, 16.0, 7.8, 2.0, 2.0]);
        assert_eq!(deadlines(2, &[1, 2]), [30.0, 12.3, 2.0]);
    }

    #[test]
    fn a_member_that_suspects_twice_counts_once() {
        assert_eq!(deadlines(3, &[0, 1, 1, 0]), [30.0, 30.0, 16.0, 16.0, 16.0]);
    }

    #[test]
    fn the_first_witness_after_hearsay_confirms_nothing() {
        let (min, max) = (Duration::from_secs(2), Duration::from_secs(30));
        let mut suspicion = Suspicion::new(Instant::START, None, 1, min, max);
        assert!(suspicion.confirm(1));
        assert_eq!(suspicion.deadline(), Instant::START + max);
        assert!(suspicion.confirm(2));
        assert_eq!(suspicion.deadline(), Instant::START + min);
    }

    #[test]
    fn the_timeout_is_short_at_once_if_no_member_could_confirm() {
        assert_eq!(deadlines(0, &[1]), [2.0, 2.0]);
    }

    #[cfg(feature = "planted-bugs")]
    #[test]
    fn the_planted_bug_is_caught() {
        use tribune_base::bug::{self, Bug};
        let test = a_member_that_suspects_twice_counts_once;
        let caught = bug::with(Bug::G07, || std::panic::catch_unwind(test).is_err());
        assert!(caught, "a member that suspects twice counted twice");
    }
}
