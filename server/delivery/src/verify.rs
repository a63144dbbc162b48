//! Decides whether a change of keys has gone well, for `tribune kv apply`. Times count from the write.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use tribune_base::duration;

/// The durations that a user chooses.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// How long all must be well.
    pub soak: Duration,
    /// How long an instance may be missing.
    pub grace: Duration,
    /// How long it may take, besides the soak, until one more instance has the change.
    pub timeout: Duration,
}

/// The instances of an application or a service at one moment.
#[derive(Clone, Debug, Default)]
pub struct Census {
    /// Those that run, or that pass their checks.
    pub present: BTreeSet<String>,
    /// How many of those have not applied the change.
    pub unfinished: usize,
    /// Why one has failed with the change.
    pub failure: Option<String>,
}

/// The verification of one change.
#[derive(Debug)]
pub struct Verification {
    timing: Timing,
    groups: Vec<Group>,
    well_since: Option<Duration>,
    /// The most instances that have had the change, and when.
    progress: (usize, Duration),
}

#[derive(Debug)]
struct Group {
    expected: usize,
    present: BTreeSet<String>,
    /// The instances that are gone and not replaced, with the time. The oldest is first.
    missing: VecDeque<(String, Duration)>,
}

impl Verification {
    /// Takes each group as it was before the write.
    pub fn new(timing: Timing, before: &[Census]) -> Self {
        let group = |it: &Census| Group {
            expected: it.present.len(),
            present: it.present.clone(),
            missing: VecDeque::new(),
        };
        Self {
            timing,
            groups: before.iter().map(group).collect(),
            well_since: None,
            progress: (0, Duration::ZERO),
        }
    }

    /// Takes the groups as they are now, or why they are unknown. Returns the verdict, once there is one.
    pub fn observe(
        &mut self,
        all: Result<&[Census], &str>,
        now: Duration,
    ) -> Option<Result<(), String>> {
        let Timing { soak, grace, timeout } = self.timing;
        let (mut is_well, mut finished) = (all.is_ok(), 0);
        for (group, census) in self.groups.iter_mut().zip(all.unwrap_or_default()) {
            if let Some(failure) = &census.failure {
                return Some(Err(failure.clone()));
            }
            group.update(&census.present, now);
            if let Some((id, _)) = group.missing.front().filter(|it| it.1 + grace <= now) {
                return Some(Err(format!(
                    "{id} has been missing or unhealthy for {}",
                    duration::format(grace)
                )));
            }
            is_well &= census.unfinished == 0 && group.missing.is_empty();
            finished += census.present.len() - census.unfinished;
        }
        if self.progress.0 < finished {
            self.progress = (finished, now);
        }
        self.well_since = is_well.then(|| self.well_since.unwrap_or(now));
        match self.well_since {
            Some(since) => (since + soak <= now).then_some(Ok(())),
            None => (self.progress.1 + timeout + soak <= now).then(|| {
                Err(format!(
                    "the time is up: {}",
                    all.err().unwrap_or("not all instances run well on the change")
                ))
            }),
        }
    }

    /// Whether all is well, and only the soak is left.
    pub const fn is_soaking(&self) -> bool {
        self.well_since.is_some()
    }
}

impl Group {
    /// In a rolling restart, the count stays lower while different instances are missing. One with a new id replaces the
    /// one that has been missing longest.
    fn update(&mut self, present: &BTreeSet<String>, now: Duration) {
        self.missing.retain(|it| !present.contains(&it.0));
        self.missing.extend(self.present.difference(present).map(|it| (it.clone(), now)));
        let lacking = self.expected.saturating_sub(present.len());
        self.missing.drain(..self.missing.len().saturating_sub(lacking));
        self.present.clone_from(present);
    }
}

#[test]
fn a_verdict_follows_the_instances() {
    // One word for each second. A capital has not applied the change, `!` is a failure, and `?` an outage.
    let cases = [
        ("ABC aBC abC abc abc abc", Ok(())),
        ("bc ac ab bc ac abc abc abc", Ok(())),
        ("bc cd de ef efg efg efg", Ok(())),
        ("abc abc ? abc abc abc", Ok(())),
        ("bc c b bc", Err("a has been missing")),
        ("ABC !BC", Err("fatal")),
        ("aBC aBC aBC aBC aBC aBC aBC", Err("the time is up")),
        ("abc ab abc ab abc ab abc ab", Err("the time is up")),
        ("? ? ? ? ? ? ?", Err("the time is up: outage")),
    ];
    let census = |word: &str| Census {
        present: word.to_lowercase().chars().map(String::from).collect(),
        unfinished: word.matches(char::is_uppercase).count(),
        failure: word.contains('!').then(|| "fatal".to_owned()),
    };
    let [soak, grace, timeout] = [2, 3, 4].map(Duration::from_secs);
    for (words, want) in cases {
        let (mut verification, mut verdict) =
            (Verification::new(Timing { soak, grace, timeout }, &[census("abc")]), None);
        for (word, second) in words.split(' ').zip(0..) {
            assert_eq!(verdict, None, "{words}");
            let all = [census(word)];
            verdict = verification.observe(
                if word == "?" { Err("outage") } else { Ok(&all) },
                Duration::from_secs(second),
            );
        }
        match (verdict, want) {
            (Some(Ok(())), Ok(())) => {}
            (Some(Err(error)), Err(want)) if error.contains(want) => {}
            (other, _) => panic!("{words}: {other:?}"),
        }
    }
}
