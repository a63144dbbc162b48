//! Failing open: while no instance of a service passes, clients get those that are in the best condition.

use tribune_acl::Resource;

use super::{Group, Instance, SERF_HEALTH, Status, Table, named};
use crate::reader::Reader;

/// The condition of an instance, from the best to the worst.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Condition {
    /// All its checks pass.
    Passing,
    /// Its worst check has a warning.
    Warning,
    /// One of its checks is critical.
    Critical,
    /// The agent on its node has failed, so the machine is probably down.
    AgentFailed,
    /// It or its node is in maintenance.
    Maintenance,
}

impl Table {
    fn condition(&self, instance: Instance<'_>, status: Status) -> Condition {
        let agent = || {
            let check = self.stored_check(&instance.node.name, SERF_HEALTH)?;
            // A user can give this id to the check of another service, which the views of client agents lack.
            (check.is_of_node() || check.service_id == instance.service.id).then_some(check.status)
        };
        match status {
            Status::Passing => Condition::Passing,
            Status::Warning => Condition::Warning,
            Status::Critical if agent() == Some(Status::Critical) => Condition::AgentFailed,
            Status::Critical => Condition::Critical,
            Status::Maintenance => Condition::Maintenance,
        }
    }

    fn best_condition(&self, group: &Group) -> Condition {
        let mut best = Condition::Maintenance;
        for number in 0..group.instances.len() {
            let (instance, status) = self.status(group, number);
            best = best.min(self.condition(instance, status));
            if best == Condition::Passing {
                break;
            }
        }
        best
    }
}

impl<'a> Reader<'a> {
    /// Whether a service fails open now. Its topic is [`Topic::Health`](super::Topic::Health).
    pub fn is_failing_open(self, service: &str) -> bool {
        self.fail_open_condition(service).is_some() && self.sees(Resource::Service, service)
    }

    /// The names of these services, in lower case. Their topic is [`Topic::All`](super::Topic::All).
    pub fn failing_open(self) -> impl Iterator<Item = &'a str> {
        self.state.mesh.services_with_policy().filter(move |it| self.is_failing_open(it))
    }

    /// The condition of an instance with this status.
    pub fn condition(self, instance: Instance<'_>, status: Status) -> Condition {
        self.state.catalog.condition(instance, status)
    }

    /// The best condition among the instances of a service. `None`: it does not fail open now.
    pub fn fail_open_condition(self, service: &str) -> Option<Condition> {
        if !self.lookup_policy(service).fails_open {
            return None;
        }
        let catalog = &self.state.catalog;
        let group = named(&catalog.groups, service)?;
        let best = *group.statuses.best.get_or_init(|| catalog.best_condition(group));
        (best != Condition::Passing && best != Condition::Maintenance).then_some(best)
    }
}
