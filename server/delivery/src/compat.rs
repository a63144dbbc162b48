//! Items of earlier releases that the commands no longer use.

#![allow(deprecated, missing_docs)]

#[deprecated(since = "0.3.0", note = "use `deployment`")]
pub mod verify {
    use std::collections::BTreeSet;
    use std::time::Duration;

    pub use crate::deployment::Timing;
    use crate::deployment::{
        Condition, Deployment, Folder, InstanceStatus, Observation, Policy, Reads, Subject, Verdict,
    };
    use crate::report::Failure;

    #[derive(Clone, Debug, Default)]
    pub struct Census {
        pub present: BTreeSet<String>,
        pub unfinished: usize,
        pub failure: Option<String>,
    }

    #[derive(Debug)]
    pub struct Verification(Deployment);

    impl Verification {
        pub fn new(timing: Timing, before: &[Census]) -> Self {
            let report_expiry = Duration::ZERO;
            let policy = Policy { timing, report_expiry, instances_min: 0, unchanged_since: None };
            let group = |it| (Subject::Service("the service".to_owned()), statuses(it));
            let deployment = Deployment::new(policy, before.iter().map(group).collect());
            Self(deployment.expect("all instances read the changes"))
        }

        pub fn observe(
            &mut self,
            all: Result<&[Census], &str>,
            now: Duration,
        ) -> Option<Result<(), String>> {
            if let Some(failure) = all.unwrap_or_default().iter().find_map(|it| it.failure.clone())
            {
                return Some(Err(failure));
            }
            let verdict = match all {
                Ok(all) => {
                    let (groups, folder) =
                        (all.iter().map(statuses).collect(), Some(Folder::default()));
                    self.0.observe(&Observation { groups, leader: String::new(), folder }, now)
                }
                Err(why) => self.0.on_error(&Failure::Outage(why.to_owned()), now),
            };
            Some(match verdict? {
                Verdict::Passed { .. } => Ok(()),
                Verdict::RollBack(cause) | Verdict::Unverified(cause) => Err(cause),
            })
        }

        pub const fn is_soaking(&self) -> bool {
            self.0.is_soaking()
        }
    }

    fn statuses(census: &Census) -> Vec<InstanceStatus> {
        let status = |(n, id): (usize, &String)| InstanceStatus {
            id: id.clone(),
            session: Some(id.clone()),
            condition: if n < census.unfinished { Condition::Unfinished } else { Condition::Well },
            reads: Reads::Changes,
            ..InstanceStatus::default()
        };
        census.present.iter().enumerate().map(status).collect()
    }
}

#[test]
fn a_verification_passes_after_its_soak_and_fails_after_the_grace() {
    use std::time::Duration;

    use verify::{Census, Timing, Verification};

    let [soak, grace, timeout] = [2, 3, 9].map(Duration::from_secs);
    let both = [Census { present: ["a".into(), "b".into()].into(), ..Census::default() }];
    let one = [Census { present: ["a".into()].into(), ..Census::default() }];
    let missing = Err("b has been missing or unhealthy for 3s".to_owned());
    for (after, end, want) in [(&both, soak, Ok(())), (&one, grace, missing)] {
        let mut verification = Verification::new(Timing { soak, grace, timeout }, &both);
        assert_eq!(verification.observe(Ok(after), Duration::ZERO), None);
        assert_eq!(verification.observe(Ok(after), end), Some(want));
    }
}
