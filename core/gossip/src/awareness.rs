//! The local health score (Lifeguard, section 3.A). A member that misses responses may be slow itself,
//! so it allows others more time before it suspects them.

use tribune_base::time::Duration;

/// The local health score. Zero is healthy.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Awareness {
    score: u32,
    /// Invariant: `score < max`.
    max: u32,
    /// Whether the last evidence was against this member. The score takes much longer to recover.
    is_worsening: bool,
}

impl Awareness {
    /// A healthy member. With a `max` of one, the score is always zero.
    pub(crate) fn new(max: u32) -> Self {
        Self { score: 0, max: max.max(1), is_worsening: false }
    }

    /// Adds `delta` to the score. Positive values mean less healthy.
    pub(crate) fn apply(&mut self, delta: i32) {
        self.score = self.score.saturating_add_signed(delta).min(self.max - 1);
        self.is_worsening = 0 < delta;
    }

    pub(crate) const fn is_worsening(self) -> bool {
        self.is_worsening
    }

    pub(crate) const fn score(self) -> u32 {
        self.score
    }

    /// The timeout, multiplied by the score plus one.
    pub(crate) fn scale(self, timeout: Duration) -> Duration {
        timeout * (self.score + 1)
    }
}

#[test]
fn the_score_stays_within_its_bounds() {
    let mut awareness = Awareness::new(8);
    awareness.apply(-1);
    assert_eq!(awareness.score(), 0);
    awareness.apply(100);
    assert_eq!(awareness.score(), 7);
    assert_eq!(awareness.scale(Duration::from_secs(1)), Duration::from_secs(8));
    let mut disabled = Awareness::new(1);
    disabled.apply(1);
    assert_eq!(disabled.score(), 0);
}
