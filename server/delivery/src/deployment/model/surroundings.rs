//! What a pipeline sees besides the reports of the application that it changes. None of it may alter a verdict.

use tribune_base::rng::Rng;

use super::instances::Instances;
use crate::deployment::{Condition, InstanceStatus, NewestKey, Reads, Subject};

#[derive(Debug, Default)]
pub(super) struct Surroundings {
    /// How often each instance has crashed before, for other reasons.
    crashes: usize,
    /// Whether another writer keeps changing a key outside the directory.
    has_other_writer: bool,
    /// The dead registrations of the application's service, if that is watched too.
    dead_registrations: Option<u64>,
    /// Whether a service without instances is watched.
    has_idle_service: bool,
    /// Whether an application is watched that reads no changed key, and keeps losing instances.
    has_other_tenant: bool,
}

impl Surroundings {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        Self {
            crashes: rng.below(5) as usize,
            has_other_writer: rng.chance(1, 2),
            dead_registrations: rng.chance(1, 2).then(|| rng.below(8)),
            has_idle_service: rng.chance(1, 2),
            has_other_tenant: rng.chance(1, 2),
        }
    }

    /// All subjects. The first is the application with the instances `own`.
    pub(super) fn around(
        &self,
        mut own: Vec<InstanceStatus>,
        instances: &Instances,
        has_changes: bool,
    ) -> Vec<(Subject, Vec<InstanceStatus>)> {
        let second = instances.now.as_secs();
        for status in &mut own {
            status.crashes = self.crashes;
            if self.has_other_writer {
                status.newest_key = NewestKey { key: "flags/pay".into(), index: 1_000 + second };
            }
        }
        let mut subjects = vec![(Subject::Application("shop".into()), own)];
        let reads = if has_changes { Reads::Changes } else { Reads::Unchanged };
        let status = |id: String, condition, reads| {
            let session = (condition == Condition::Well).then(|| id.clone());
            InstanceStatus { id, session, condition, reads, ..InstanceStatus::default() }
        };
        if let Some(count) = self.dead_registrations {
            let dead = (0..count).map(|it| (format!("dead {it}"), Condition::Unhealthy(1)));
            let all =
                instances.health().into_iter().chain(dead).map(|it| status(it.0, it.1, reads));
            subjects.push((Subject::Service("web".into()), all.collect()));
        }
        if self.has_idle_service {
            subjects.push((Subject::Service("worker".into()), Vec::new()));
        }
        if self.has_other_tenant {
            let one = status(format!("south {second}"), Condition::Well, Reads::Unchanged);
            subjects.push((Subject::Application("south".into()), vec![one]));
        }
        subjects
    }
}
