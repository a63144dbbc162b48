//! The permissions for requests about the agent itself.

use tribune_acl::{Access, Needs, Resource};
use tribune_local::LocalServices;
use tribune_state::Check;
use tribune_state::catalog::{SERVERS_SERVICE, is_reserved_check};

use super::{AgentCall, ServiceRead, XdsList};

impl AgentCall {
    /// The id of the service whose rows the call changes, or the empty one for checks of the node. Registrations
    /// of services are not among these calls.
    pub fn changed_service<'a>(&'a self, local: &'a LocalServices) -> Option<&'a str> {
        if let Self::DeregisterService { id } | Self::ServiceMaintenance { id, .. } = self {
            Some(&local.service(id)?.id)
        } else if let Self::DeregisterCheck { id } | Self::UpdateTtl { id, .. } = self {
            Some(&local.check(id)?.service_id)
        } else {
            matches!(self, Self::Maintenance { .. }).then_some("")
        }
    }

    /// Lists the permissions for the call at the agent of `node`. Those that depend on its services and checks
    /// are listed only with `local`, which the agent's thread has. Lists need none, because they are filtered.
    pub fn needs(&self, node: &str, local: Option<&LocalServices>, needs: &mut Needs<'_>) {
        let service = |id: &str, access, needs: &mut Needs<'_>| {
            if let Some(service) = local.and_then(|it| it.service(id)) {
                needs.stored(Resource::Service, &service.name, access);
            } else if id == SERVERS_SERVICE {
                needs.stored(Resource::Service, SERVERS_SERVICE, access);
            }
        };
        let check = |id: &str, needs: &mut Needs<'_>| {
            if let Some((resource, name)) = local.and_then(|it| it.check(id)).map(owner) {
                needs.stored(resource, name, Access::Write);
            } else if local.is_some() && is_reserved_check(id, "") {
                needs.write(Resource::Node, node);
            }
        };
        match self {
            Self::Members { .. } | Self::Services { .. } | Self::Checks { .. } => {}
            Self::Xds { list: XdsList::Listeners, .. } => {}
            Self::Xds { list: XdsList::Clients, .. }
            | Self::Itself { .. }
            | Self::Containers { .. }
            | Self::Version { .. }
            | Self::Metrics(_)
            | Self::Log(_) => {
                needs.read(Resource::Agent, node);
            }
            Self::Leave | Self::Reload | Self::SetToken(..) => needs.write(Resource::Agent, node),
            Self::Host { .. } | Self::Diagnose { .. } | Self::Refusals => {
                needs.read(Resource::Operator, "");
            }
            Self::Traffic(call) => call.needs(needs),
            Self::Maintenance { .. } => needs.write(Resource::Node, node),
            Self::Service(ServiceRead { id, .. }) | Self::HealthById { id, .. } => {
                service(id, Access::Read, needs);
            }
            Self::HealthByName { name, .. } => needs.read(Resource::Service, name),
            Self::DeregisterService { id } | Self::ServiceMaintenance { id, .. } => {
                service(id, Access::Write, needs);
            }
            Self::DeregisterCheck { id } | Self::UpdateTtl { id, .. } => check(id, needs),
            Self::RegisterService { definition, .. } => {
                let sidecar = definition.sidecar(|| 0);
                for definition in [&**definition].into_iter().chain(&sidecar) {
                    needs.write(Resource::Service, &definition.name);
                    service(definition.id(), Access::Write, needs);
                    definition.named_checks().iter().for_each(|it| check(&it.id, needs));
                    if let Some(destination) = definition.mesh.destination(&definition.kind) {
                        needs.write(Resource::Service, destination);
                    }
                }
            }
            Self::RegisterCheck { definition } => {
                if definition.service_id.is_empty() {
                    needs.write(Resource::Node, node);
                }
                service(&definition.service_id, Access::Write, needs);
                check(
                    if definition.id.is_empty() { &definition.name } else { &definition.id },
                    needs,
                );
            }
        }
    }
}

/// The object whose rules apply to a check.
pub(super) fn owner(check: &Check) -> (Resource, &str) {
    if check.service_id.is_empty() {
        (Resource::Node, &check.node)
    } else {
        (Resource::Service, &check.service_name)
    }
}
