//! Decides whether an outcome of the new binary is worse than that of the old one.
//!
//! The samples of one run depend on each other: one slow election delays all writes. So no single run decides. An outcome
//! is worse only if all of these hold after [`RUNS`] runs:
//!
//! 1. The difference has the least size of its [`Scale`].
//! 2. Each run of the new binary is worse than each run of the old one.
//! 3. For a share, Fisher's exact test gives chance at most [`CHANCE_MAX`].
//!
//! | Outcome | Least size |
//! | --- | --- |
//! | a share of samples | 2 points, plus a third of its distance from 0 or 100 %. Fisher's exact test must give at most 0.2 % |
//! | a time | 30 %, and 1 s |
//! | processor time, the least of several batches | 70 %, and 50 µs |
//! | a zone's share | 8 points |

use std::collections::{BTreeMap, BTreeSet};

/// The samples of one run, by the name of their outcome.
pub(super) type Outcomes = BTreeMap<String, Samples>;

#[derive(Clone, Debug)]
pub(super) struct Samples {
    pub(super) scale: Scale,
    pub(super) values: Vec<f64>,
}

/// What the samples of an outcome are. Less is better in each scale.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Scale {
    /// 100 if something bad has happened, and else 0. Their mean counts.
    Share,
    /// Their median counts.
    Seconds,
    /// Microseconds of processor time. The least one counts, because other work only adds to it.
    Processor,
    /// Percentage points. Their median counts.
    Points,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Verdict {
    Same,
    /// By the least size. No further run confirms that.
    Better,
    /// Worse so far, but in too few runs.
    Suspect,
    Worse,
    /// A binary has no samples in a run.
    Unknown,
}

/// The samples of one outcome in each run, for the old and the new binary.
#[derive(Debug)]
pub(super) struct Comparison {
    pub(super) scale: Scale,
    pub(super) old: Vec<Vec<f64>>,
    pub(super) new: Vec<Vec<f64>>,
}

/// The comparisons of one workload, by the name of their outcome.
#[derive(Debug, Default)]
pub(super) struct Comparisons(pub(super) BTreeMap<String, Comparison>);

impl Comparisons {
    /// Adds a run. Of a later one, only the `suspects` count.
    pub(super) fn add(
        &mut self,
        old: Outcomes,
        new: Outcomes,
        suspects: Option<&BTreeSet<String>>,
    ) {
        for (name, Samples { scale, .. }) in old.iter().chain(&new).filter(|_| suspects.is_none()) {
            self.0.insert(name.clone(), Comparison { scale: *scale, old: vec![], new: vec![] });
        }
        for (name, comparison) in &mut self.0 {
            if suspects.is_none_or(|it| it.contains(name)) {
                let values = |all: &Outcomes| all.get(name).map(|it| it.values.clone());
                comparison.old.push(values(&old).unwrap_or_default());
                comparison.new.push(values(&new).unwrap_or_default());
            }
        }
    }

    pub(super) fn suspects(&self) -> BTreeSet<String> {
        let suspects = self.0.iter().filter(|it| it.1.verdict() == Verdict::Suspect);
        suspects.map(|it| it.0.clone()).collect()
    }
}

impl Comparison {
    pub(super) fn verdict(&self) -> Verdict {
        if self.old.iter().chain(&self.new).any(Vec::is_empty) {
            return Verdict::Unknown;
        }
        let (scale, old, new) = (self.scale, self.old.concat(), self.new.concat());
        if scale.is_clearly_more(scale.value(&old), scale.value(&new)) {
            return Verdict::Better;
        }
        let exceeds_all =
            |run: &Vec<f64>| self.old.iter().all(|it| scale.value(it) < scale.value(run));
        if !scale.is_clearly_more(scale.value(&new), scale.value(&old))
            || !self.new.iter().all(exceeds_all)
        {
            return Verdict::Same;
        }
        if self.new.len() < RUNS {
            return Verdict::Suspect;
        }
        if scale != Scale::Share || chance(&old, &new) <= CHANCE_MAX {
            return Verdict::Worse;
        }
        if self.new.len() < RUNS_MAX { Verdict::Suspect } else { Verdict::Same }
    }
}

impl Scale {
    /// The one number that stands for these samples.
    pub(super) fn value(self, samples: &[f64]) -> f64 {
        if self == Self::Share {
            return samples.iter().sum::<f64>() / samples.len() as f64;
        }
        let mut sorted = samples.to_vec();
        sorted.sort_by(f64::total_cmp);
        if self == Self::Processor {
            return sorted[0];
        }
        f64::midpoint(sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2])
    }

    /// Whether `value` exceeds `base` by the least size.
    fn is_clearly_more(self, value: f64, base: f64) -> bool {
        let least = match self {
            Self::Share => 2.0 + base.min(100.0 - base) / 3.0,
            Self::Seconds => f64::max(1.0, base * 0.3),
            Self::Processor => f64::max(50.0, base * 0.7),
            Self::Points => 8.0,
        };
        base + least <= value
    }
}

/// The probability that the new binary gets at least as many of the bad samples, if both are alike.
fn chance(old: &[f64], new: &[f64]) -> f64 {
    let count_bad = |samples: &[f64]| samples.iter().filter(|it| 0.0 < **it).count();
    let (all, bad) = (old.len() + new.len(), count_bad(old) + count_bad(new));
    let ln_choose = |n: usize, k: usize| -> f64 {
        (0..k).map(|it| ((n - it) as f64 / (it + 1) as f64).ln()).sum()
    };
    let ways = |own: usize| ln_choose(new.len(), own) + ln_choose(old.len(), bad - own);
    (count_bad(new)..=bad.min(new.len())).map(|it| (ways(it) - ln_choose(all, bad)).exp()).sum()
}

const RUNS: usize = 3;

/// A share that fails only the test of significance gets more samples, up to this many runs.
const RUNS_MAX: usize = 4;

/// Six bad samples against six good ones are just below it.
const CHANCE_MAX: f64 = 0.002;

#[test]
fn a_share_is_worse_only_by_a_clear_and_repeated_difference() {
    use Verdict::{Better, Same, Suspect, Unknown, Worse};

    let cases: [(_, _, &[_], &[_], _); 12] = [
        ("equal", 40, &[5], &[5], Same),
        ("less", 40, &[20], &[5], Better),
        ("one run", 40, &[0], &[40], Suspect),
        ("three runs", 40, &[5, 3, 6], &[14, 16, 13], Worse),
        ("not repeated", 40, &[0, 0], &[40, 0], Same),
        ("the old one varies as much", 40, &[0, 0, 30], &[30, 30, 35], Same),
        ("too small", 1_000, &[0, 0, 0], &[15, 15, 15], Same),
        ("nearly all before", 40, &[34, 34, 34], &[40, 40, 40], Worse),
        ("few samples that agree", 2, &[0, 0, 0], &[2, 2, 2], Worse),
        ("few samples", 2, &[0, 0, 0], &[1, 1, 2], Suspect),
        ("they stay few", 2, &[0, 0, 0, 0], &[1, 1, 2, 1], Same),
        ("no samples", 0, &[0], &[0], Unknown),
    ];
    for (name, total, old, new, want) in cases {
        let run = |bad: &usize| [vec![100.0; *bad], vec![0.0; total - bad]].concat();
        let [old, new] = [old, new].map(|it| it.iter().map(run).collect());
        assert_eq!(Comparison { scale: Scale::Share, old, new }.verdict(), want, "{name}");
    }
}

#[test]
fn an_amount_is_worse_only_by_a_ratio_and_a_floor() {
    let cases: [(_, &[f64], &[f64], _); 5] = [
        ("both", &[2.0], &[5.0], Verdict::Worse),
        ("only the ratio", &[0.1], &[0.9], Verdict::Same),
        ("only the floor", &[20.0], &[24.0], Verdict::Same),
        ("one slow sample", &[2.0, 2.0, 2.0], &[2.0, 60.0, 2.0], Verdict::Same),
        ("less", &[5.0], &[2.0], Verdict::Better),
    ];
    for (name, old, new, want) in cases {
        let [old, new] = [old, new].map(|it| vec![it.to_vec(); RUNS]);
        assert_eq!(Comparison { scale: Scale::Seconds, old, new }.verdict(), want, "{name}");
    }
}

#[test]
fn the_chance_is_that_of_fishers_test() {
    // In the tasting of tea, three or more right cups of four have a probability of 17 in 70.
    let found = chance(&[100.0, 0.0, 0.0, 0.0], &[100.0, 100.0, 100.0, 0.0]);
    assert!((found - 17.0 / 70.0).abs() < 1e-9, "{found}");
}
