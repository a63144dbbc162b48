//! What a pipeline sees besides the reports of the application that it changes. None of it may alter a verdict.

use tribune_base::rng::Rng;

use super::instances::Instances;
use crate::deployment::{Condition, InstanceStatus, Subject};

#[derive(Debug, Default)]
pub(super) struct Surroundings {
    /// How often each instance has crashed before, for other reasons.
    crashes: usize,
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
            dead_registrations: rng.chance(1, 2).then(|| rng.below(8)),
            has_idle_service: rng.chance(1, 2),
            has_other_tenant: rng.chance(1, 2),
        }
    }

    pub(super) fn watch_service(&mut self) {
        self.dead_registrations.get_or_insert(0);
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
            status.crashes = if has_changes { self.crashes } else { 0 };
        }
        let mut subjects = vec![(Subject::Application("shop".into()), own)];
        if let Some(count) = self.dead_registrations {
            let dead =
                (0..count).map(|it| status(&format!("dead {it}"), (Condition::Unhealthy, 2)));
            let all = instances.health().into_values().chain(dead);
            subjects.push((Subject::Service("web".into()), all.collect()));
        }
        if self.has_idle_service {
            subjects.push((Subject::Service("worker".into()), Vec::new()));
        }
        if self.has_other_tenant && has_changes {
            let one = status(&format!("south {second}"), (Condition::Well, 1));
            let one = InstanceStatus { reads_keys: false, ..one };
            subjects.push((Subject::Application("south".into()), vec![one]));
        }
        subjects
    }
}

/// An instance with its condition, and the index since which it has had that.
pub(super) fn status(id: &str, (condition, since): (Condition, u64)) -> InstanceStatus {
    let (id, session) = (id.to_owned(), (condition == Condition::Well).then(|| id.to_owned()));
    InstanceStatus { id, session, condition, since, reads_keys: true, ..InstanceStatus::default() }
}
