//! The execution of requests about the agent itself.

use tribune_acl::{Access, Resource, Visibility};
use tribune_base::time::Instant;
use tribune_local::{ChangeSeq, LocalServices, Origin};

use super::{AgentCall, NodeFacts, health, itself, needs, render};
use crate::error::Error;
use crate::http::Response;

/// Executes `call` and returns its response.
///
/// If there is a number too, hold the response back until [`LocalServices::is_settled`] confirms this
/// change: only then is it saved and in the catalog. [`AgentCall::Leave`] and [`AgentCall::Reload`]
/// only get their response here.
pub fn perform(
    call: AgentCall,
    visibility: &Visibility,
    local: &mut LocalServices,
    facts: impl FnOnce(&LocalServices) -> NodeFacts,
    now: Instant,
) -> (Response, Option<ChangeSeq>) {
    let read = |response| (response, None);
    let sees = |(resource, name): (Resource, &str)| {
        visibility.permits(resource, name.as_bytes(), Access::Read)
    };
    match call {
        AgentCall::Itself { pretty, runtime } => {
            read(itself::itself(&facts(local), &runtime).response(pretty))
        }
        AgentCall::Version { pretty } => read(itself::version(&facts(local)).response(pretty)),
        AgentCall::Members { wan, filter, pretty } => {
            let facts = facts(local);
            let members = if wan { &facts.members_wan } else { &facts.members };
            read(render::members(members, filter.as_ref(), visibility).response(pretty))
        }
        AgentCall::Services { filter, pretty } => {
            let services: Vec<_> =
                local.services().filter(|it| sees((Resource::Service, &it.name))).collect();
            read(render::services(&services, filter.as_ref()).response(pretty))
        }
        AgentCall::Checks { filter, pretty } => {
            let checks: Vec<_> = local.checks().filter(|it| sees(needs::owner(it))).collect();
            read(render::checks(&checks, filter.as_ref()).response(pretty))
        }
        AgentCall::Service(call) => read(call.answer(local)),
        AgentCall::HealthById { id, text, pretty } => read(health::by_id(local, &id, text, pretty)),
        AgentCall::HealthByName { name, text, pretty } => {
            read(health::by_name(local, &name, text, pretty))
        }
        AgentCall::RegisterService { definition, replace_checks } => {
            changed(local.register_service(now, *definition, Origin::Api, replace_checks))
        }
        AgentCall::RegisterCheck { definition } => {
            changed(local.register_check(now, *definition, Origin::Api))
        }
        // It is no error if the service or the check does not exist.
        AgentCall::DeregisterService { id } => {
            (Response::empty(200), local.deregister_service(now, &id))
        }
        AgentCall::DeregisterCheck { id } => {
            (Response::empty(200), local.deregister_check(now, &id))
        }
        AgentCall::ServiceMaintenance { id, enable, reason } => {
            changed(local.set_service_maintenance(now, &id, enable.then_some(&reason)))
        }
        AgentCall::Maintenance { enable, reason } => {
            let seq = local.set_node_maintenance(now, enable.then_some(&reason));
            (Response::empty(200), Some(seq))
        }
        AgentCall::UpdateTtl { id, status, output } => {
            changed(local.update_check(now, &id, status, &output))
        }
        AgentCall::Metrics(_)
        | AgentCall::Log(_)
        | AgentCall::Host { .. }
        | AgentCall::Diagnose { .. } => {
            read(Error::not_found("this agent does not run in a process of its own").into())
        }
        AgentCall::Leave | AgentCall::Reload | AgentCall::SetToken(..) => {
            read(Response::empty(200))
        }
    }
}

fn changed<E: Into<Error>>(result: Result<ChangeSeq, E>) -> (Response, Option<ChangeSeq>) {
    match result {
        Ok(seq) => (Response::empty(200), Some(seq)),
        Err(error) => (error.into().into(), None),
    }
}
