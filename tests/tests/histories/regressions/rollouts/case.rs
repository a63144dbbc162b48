//! The cases of a rollout: a change, what else happens to the fleet, and what happens to the job.

use std::fmt;

use super::fleet::{Defect, Event, Kind, SIZE, Value};

#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    pub(super) kind: Kind,
    pub(super) change: Change,
    pub(super) event: Event,
    pub(super) job: Job,
    /// The value of `-instances`.
    pub(super) instances: Option<usize>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Change {
    Good,
    /// It changes only a key that the fleet does not read.
    Unread,
    /// It writes this value.
    Bad(Value),
    /// It replaces this value by a good one.
    Correcting(Value),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Job {
    Once,
    /// It is killed after its write, and runs again: at once, and after the soak.
    Repeated,
    /// It gets Ctrl-C after its write.
    Interrupted,
}

pub(super) fn good() -> Vec<Case> {
    let (good, unread, once) = (&[Change::Good], &[Change::Unread], &[Job::Once]);
    let (counts, quiet) = ([None, Some(SIZE), Some(SIZE + 1)], [Event::None, Event::DeadBefore]);
    [
        product(good, &[Event::ScaleIn, Event::Replacement], once, &counts[..2]),
        product(good, &quiet, &[Job::Once, Job::Repeated], &counts[..1]),
        product(good, &quiet[..1], once, &counts[1..]),
        product(unread, &quiet[..1], once, &counts),
    ]
    .concat()
}

pub(super) fn bad() -> Vec<Case> {
    let changes = BAD_VALUES.map(Change::Bad);
    [
        product(&changes, &[Event::None], &[Job::Repeated, Job::Once], &[None]),
        product(&changes[..2], &[Event::None], &[Job::Repeated], &[Some(SIZE)]),
        product(&changes[..2], &[Event::DeadBefore], &[Job::Once], &[None]),
        product(&changes[..1], &[Event::None], &[Job::Interrupted], &[None]),
    ]
    .concat()
}

pub(super) fn correcting() -> Vec<Case> {
    let changes = &BAD_VALUES.map(Change::Correcting)[..3];
    [
        product(changes, &[Event::Crash], &[Job::Once], &[None, Some(SIZE)]),
        product(changes, &[Event::None], &[Job::Once, Job::Interrupted], &[None]),
    ]
    .concat()
}

fn product(
    changes: &[Change],
    events: &[Event],
    jobs: &[Job],
    counts: &[Option<usize>],
) -> Vec<Case> {
    let mut all = Vec::new();
    for &change in changes {
        for &event in events {
            for &job in jobs {
                for &instances in counts {
                    let kinds = [Kind::Reporting, Kind::Checked];
                    all.extend(kinds.map(|kind| Case { kind, change, event, job, instances }));
                }
            }
        }
    }
    all
}

impl Case {
    /// Whether the job runs to its end, and then has as many healthy instances as it wants.
    pub(super) fn should_pass(&self) -> bool {
        let left = SIZE - usize::from(self.event == Event::ScaleIn);
        !matches!(self.change, Change::Bad(_))
            && self.job != Job::Interrupted
            && self.instances.is_none_or(|it| it <= left)
    }
}

impl Change {
    /// The fleet's value before and after it.
    pub(super) const fn values(self) -> [Value; 2] {
        match self {
            Self::Good => [FIRST, SECOND],
            Self::Unread => [FIRST, FIRST],
            Self::Bad(bad) => [FIRST, bad],
            Self::Correcting(bad) => [bad, SECOND],
        }
    }

    /// The key that it writes, and its text.
    pub(super) fn write(self) -> (&'static str, String) {
        if self == Self::Unread {
            return ("other", "2".to_owned());
        }
        ("app/value", self.values()[1].number().to_string())
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, ", self.kind.flag())?;
        match self.change {
            Change::Good => write!(f, "a good value")?,
            Change::Unread => write!(f, "an unread key")?,
            Change::Bad(bad) => write!(f, "{bad}")?,
            Change::Correcting(bad) => write!(f, "after {bad}")?,
        }
        f.write_str(match self.event {
            Event::None => "",
            Event::DeadBefore => ", a dead instance",
            Event::ScaleIn => ", scaling in",
            Event::Replacement => ", a rolling replacement",
            Event::Crash => ", one other crash",
        })?;
        f.write_str(match self.job {
            Job::Once => "",
            Job::Repeated => ", job repeated",
            Job::Interrupted => ", Ctrl-C",
        })?;
        self.instances.map_or(Ok(()), |it| write!(f, ", -instances={it}"))
    }
}

pub(super) const FIRST: Value = Value::Good(1);
const SECOND: Value = Value::Good(2);

const BAD_VALUES: [Value; 4] = [
    Value::Bad(Defect::Fail, 2),
    Value::Bad(Defect::Crash, SIZE),
    Value::Bad(Defect::Hang, 2),
    Value::Bad(Defect::Hang, SIZE),
];
