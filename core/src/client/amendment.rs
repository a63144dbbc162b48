//! What a client agent adds to its views while no leader records it: the failures that gossip reports, and the state of
//! its own services and checks.

use std::collections::{BTreeMap, BTreeSet};

use tribune_base::bug;
use tribune_local::LocalServices;
use tribune_state::catalog::{Name, SERF_HEALTH, fold};
use tribune_state::excerpt::{Excerpt, Subject};
use tribune_state::{Check, HealthInstance, OwnedInstance, Service, Status};

use crate::wire::subscription::AGENT_FAILED;

/// What the agent knows besides its views.
pub(super) struct Knowledge<'a> {
    /// Says whether the agent of a node is gone. `None`: a leader records that.
    pub(super) is_gone: Option<&'a dyn Fn(&str) -> bool>,
    /// `None`: the views have the agent's own services as it knows them.
    pub(super) own: Option<OwnServices<'a>>,
}

/// The services of this agent, by their names in lower case.
pub(super) struct OwnServices<'a> {
    local: &'a LocalServices,
    by_name: BTreeMap<Name, Vec<&'a Service>>,
}

/// How the shown rows of a view differ from those of the servers.
#[derive(Debug, Default, Eq, PartialEq)]
pub(super) struct Amendment {
    /// The instances of this agent, by id. `None`: it no longer has this one.
    own: BTreeMap<String, Option<OwnedInstance>>,
    /// The nodes whose agents have failed.
    failed: BTreeSet<String>,
}

/// The rows of a view with their [`Amendment`].
pub(super) struct Amended {
    pub(super) amendment: Amendment,
    pub(super) rows: Excerpt,
    /// The same without the failures, if there are any.
    pub(super) before_failures: Option<Excerpt>,
}

impl Knowledge<'_> {
    /// Applies this knowledge to the rows that the servers have sent.
    pub(super) fn apply(&self, original: &Excerpt) -> Amended {
        let (mut rows, mut amendment) = (original.clone(), Amendment::default());
        let Subject::Service(name) = original.subject() else {
            return Amended { amendment, rows, before_failures: None };
        };
        if let Some(own) = &self.own {
            amendment.own = own.differences(name, original);
            for (id, instance) in &amendment.own {
                rows.replace_instance(&own.local.config().node, id, instance.clone());
            }
        }
        let mut failed = rows.clone();
        if let Some(is_gone) = self.is_gone {
            let nodes = rows.state().all().nodes().1.map(|it| &it.name);
            let nodes = nodes.filter(|it| is_gone(it) && failed.fail_agent(it, AGENT_FAILED));
            amendment.failed.extend(nodes.cloned());
        }
        // Clients drop all their connections after an empty answer, and gossip may be wrong.
        let is_careful = !bug!(V14);
        let is_usable = |rows: &Excerpt| {
            let mut statuses = rows.state().all().statuses(name);
            statuses.any(|it| matches!(it.1, Status::Passing | Status::Warning))
        };
        if amendment.failed.is_empty() || !is_usable(&failed) && is_usable(&rows) && is_careful {
            amendment.failed.clear();
            return Amended { amendment, rows, before_failures: None };
        }
        Amended { amendment, rows: failed, before_failures: is_careful.then_some(rows) }
    }
}

impl<'a> OwnServices<'a> {
    pub(super) fn of(local: &'a LocalServices) -> Self {
        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        local.services().for_each(|it| by_name.entry(fold(&it.name)).or_default().push(it));
        Self { local, by_name }
    }

    /// The instances of a service that are not in `rows` as this agent has them.
    fn differences(&self, name: &Name, rows: &Excerpt) -> BTreeMap<String, Option<OwnedInstance>> {
        let (all, own_node) = (rows.state().all(), self.local.node());
        let node = all.node(&own_node.name).1.unwrap_or(own_node);
        // Another agent has this name in the catalog.
        if node.id.is_some() && node.id != own_node.id {
            return BTreeMap::new();
        }
        let listed = all.health_from(name, (fold(&node.name), "".into()));
        let listed = listed.take_while(|it| it.node.name == node.name);
        let mut listed: BTreeMap<_, _> = listed.map(|it| (it.service.id.as_str(), it)).collect();
        let checks = listed.values().flat_map(|it| &it.checks);
        let of_agent = checks.copied().find(|it| it.id == SERF_HEALTH);
        let mut differences = BTreeMap::new();
        for &service in self.by_name.get(name).into_iter().flatten() {
            let checks =
                self.local.health_of_service(&service.id).into_iter().flat_map(|it| it.checks);
            let ours = HealthInstance { node, service, checks: checks.chain(of_agent).collect() };
            let theirs = listed.remove(service.id.as_str());
            if theirs.as_ref().is_none_or(|it| !is_same(&ours, it)) {
                let index = rows.state().index();
                let create = theirs.map_or(index, |it| it.service.create);
                let instance = OwnedInstance {
                    node: node.clone(),
                    service: Service { create, modify: index, ..service.clone() },
                    checks: ours.checks.into_iter().cloned().collect(),
                };
                differences.insert(service.id.clone(), Some(instance));
            }
        }
        differences.extend(listed.into_keys().map(|id| (id.to_owned(), None)));
        differences
    }
}

/// Whether clients would use two versions of an instance in the same way. The outputs of checks change all the time.
fn is_same(ours: &HealthInstance<'_>, theirs: &HealthInstance<'_>) -> bool {
    fn statuses<'a>(checks: &[&'a Check]) -> BTreeMap<&'a str, Status> {
        checks.iter().map(|it| (it.id.as_str(), it.status)).collect()
    }
    let (one, other) = (ours.service, theirs.service);
    (&one.address, one.port, one.weights) == (&other.address, other.port, other.weights)
        && (one.enable_tag_override || one.tags == other.tags)
        && one.meta.iter().flatten().eq(other.meta.iter().flatten())
        && statuses(&ours.checks) == statuses(&theirs.checks)
}
