//! The selection of instances for an answer.

use tribune_base::bug;
use tribune_state::mesh::Route;
use tribune_state::{HealthInstance, Instance, Node, Reader, Service, Status, aggregate};

use super::Config;

/// An instance that clients may use.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate<'a> {
    /// The node of the instance.
    pub node: &'a Node,
    /// The instance.
    pub service: &'a Service,
    /// The worst status of the checks of the instance and of its node: passing or warning.
    pub status: Status,
}

/// The instances of `service` that clients may use, only those with `tag` if there is one. Upper
/// and lower case are equal in names and tags.
pub(super) fn candidates<'a>(
    snapshot: Reader<'a>,
    config: &Config,
    service: &str,
    route: Route,
    tag: Option<&str>,
) -> Vec<Candidate<'a>> {
    let is_wanted = |it: &Candidate<'_>| {
        is_usable(it.status, config)
            && tag.is_none_or(|tag| it.service.tags.iter().any(|it| it.eq_ignore_ascii_case(tag)))
    };
    if route == Route::Direct && snapshot.mass_failure(service).is_none() {
        let all = snapshot
            .statuses(service)
            .map(|(Instance { node, service }, status)| Candidate { node, service, status });
        return all.filter(is_wanted).collect();
    }
    let instances = snapshot.routed(service, route);
    let candidates = instances.iter().map(|it| {
        let candidate = Candidate::of(it);
        if snapshot.is_kept(it) {
            Candidate { status: Status::Passing, ..candidate }
        } else {
            candidate
        }
    });
    candidates.filter(is_wanted).collect()
}

fn is_usable(status: Status, config: &Config) -> bool {
    match status {
        Status::Passing => true,
        Status::Warning => !config.only_passing,
        Status::Critical => bug!(C06),
        Status::Maintenance => false,
    }
}

impl<'a> Candidate<'a> {
    /// The instance with its status.
    pub(super) fn of(instance: &HealthInstance<'a>) -> Self {
        let status = aggregate(instance.checks.iter().copied());
        Self { node: instance.node, service: instance.service, status }
    }

    /// The weight for load balancing.
    pub(super) fn weight(&self) -> u16 {
        let weights = self.service.weights;
        let weight = match self.status {
            Status::Passing => weights.passing,
            Status::Warning => weights.warning,
            Status::Critical | Status::Maintenance => 0,
        };
        u16::try_from(weight.max(0)).unwrap_or(u16::MAX)
    }
}
