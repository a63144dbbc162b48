//! The execution of requests about the agent itself.

use std::cell::Cell;

use tribune_acl::{Access, Resource, Visibility};
use tribune_base::time::Instant;
use tribune_local::{ChangeSeq, LocalServices, Origin, RegisterError};
use tribune_state::catalog::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};

use super::{AgentCall, AgentService, NodeFacts, containers, health, itself, needs, render};
use crate::limits::{Exceeded, Steps};
use crate::traffic::Report;
use crate::wire::error::Error;
use crate::wire::http::{FILTERED, Response, UNCHANGED};
use crate::wire::json::Json;

impl AgentCall {
    /// Whether the answer grows with the agent's own services or with its pool.
    pub const fn is_list(&self) -> bool {
        use AgentCall::{Checks, Containers, HealthByName, Members, Services};
        matches!(
            self,
            Checks { .. }
                | Containers { .. }
                | HealthByName { .. }
                | Members { .. }
                | Services { .. }
        )
    }
}

/// Executes `call` and returns its response.
///
/// If there is a number too, hold the response back until [`LocalServices::is_settled`] confirms this
/// change: only then is it saved and in the catalog. [`AgentCall::Leave`] and [`AgentCall::Reload`]
/// only get their response here.
///
/// Refuses a [list](AgentCall::is_list) whose text would take more than `len_max` bytes of memory.
pub fn perform(
    call: AgentCall,
    visibility: &Visibility,
    local: &mut LocalServices,
    facts: impl FnOnce(&LocalServices) -> NodeFacts,
    (now, len_max): (Instant, usize),
) -> (Response, Option<ChangeSeq>) {
    // Indenting makes a longer copy.
    let len_max = |pretty| if pretty { len_max / 3 } else { len_max };
    let read = |response| (response, None);
    let steps = &Steps::new(local.config().limits.steps);
    let rows = VisibleRows { visibility, has_hidden: Cell::new(false) };
    let filtered = |json, pretty| read(rows.mark(filtered(json, steps, pretty)));
    match call {
        AgentCall::Itself { pretty, runtime } => {
            read(itself::itself(&facts(local), &runtime).response(pretty))
        }
        AgentCall::Version { pretty } => read(itself::version(&facts(local)).response(pretty)),
        AgentCall::Members { wan, filter, pretty } => {
            let facts = facts(local);
            let members = if wan { &facts.members_wan } else { &facts.members };
            let (filter, sees) =
                ((filter.as_ref(), steps), |it: &str| rows.has((Resource::Node, it)));
            filtered(render::members(members, filter, sees, len_max(pretty)), pretty)
        }
        AgentCall::Services { filter, pretty } => {
            let visible = local.services().filter(|it| rows.has((Resource::Service, &it.name)));
            let services: Vec<_> =
                visible.map(|it| AgentService::of(it, &local.config().datacenter)).collect();
            filtered(render::services(&services, (filter.as_ref(), steps), len_max(pretty)), pretty)
        }
        AgentCall::Checks { filter, pretty } => {
            let checks: Vec<_> = local.checks().filter(|it| rows.has(needs::owner(it))).collect();
            filtered(render::checks(&checks, (filter.as_ref(), steps), len_max(pretty)), pretty)
        }
        AgentCall::Containers { pretty } => {
            read(containers::list(local, visibility, len_max(pretty)).response(pretty))
        }
        AgentCall::Service(call) => read(call.answer(local)),
        AgentCall::HealthById { id, text, pretty } => read(health::by_id(local, &id, text, pretty)),
        AgentCall::HealthByName { name, text, pretty } => {
            read(health::by_name(local, &name, (text, pretty), len_max(pretty)))
        }
        AgentCall::RegisterService { definition, replace_checks } => {
            let admitted = local.admit_service(&definition, replace_checks);
            register(admitted, || {
                local.register_service(now, *definition, Origin::Api, replace_checks)
            })
        }
        AgentCall::RegisterCheck { definition } => register(local.admit_check(&definition), || {
            local.register_check(now, *definition, Origin::Api)
        }),
        // It is no error if the service or the check does not exist.
        AgentCall::DeregisterService { id } => {
            let change = local.deregister_service(now, &id);
            (accepted(change.is_none()), change)
        }
        AgentCall::DeregisterCheck { id } => done(local.deregister_check(now, &id)),
        AgentCall::ServiceMaintenance { id, enable, reason } => {
            set_service_maintenance(local, now, &id, enable.then_some(&reason))
        }
        AgentCall::Maintenance { enable, reason } => {
            let response = accepted(local.check(NODE_MAINTENANCE).is_some() == enable);
            (response, Some(local.set_node_maintenance(now, enable.then_some(&reason))))
        }
        AgentCall::UpdateTtl { id, status, output } => {
            changed(local.update_check(now, &id, status, &output))
        }
        AgentCall::Refusals => read(Report::of_refusals(local).response()),
        AgentCall::Metrics(_)
        | AgentCall::Traffic(_)
        | AgentCall::Log(_)
        | AgentCall::Host { .. }
        | AgentCall::Xds { .. }
        | AgentCall::Diagnose { .. } => read(Error::not_found(NO_PROCESS).into()),
        AgentCall::Leave | AgentCall::Reload | AgentCall::SetToken(..) => done(None),
    }
}

/// The response with a list, unless its filter has taken too many steps or it is too long.
fn filtered(json: Json, steps: &Steps, pretty: bool) -> Response {
    steps.check().map_or_else(|it| Error::from(it).into(), |()| json.response(pretty))
}

/// Selects the rows of a list that a caller may read, and remembers whether it has left one out.
struct VisibleRows<'a> {
    visibility: &'a Visibility,
    has_hidden: Cell<bool>,
}

impl VisibleRows<'_> {
    fn has(&self, (resource, name): (Resource, &str)) -> bool {
        let is_visible = self.visibility.permits(resource, name.as_bytes(), Access::Read);
        self.has_hidden.set(self.has_hidden.get() || !is_visible);
        is_visible
    }

    fn mark(&self, response: Response) -> Response {
        if self.has_hidden.get() {
            response.with_header(FILTERED, "true".to_owned())
        } else {
            response
        }
    }
}

fn register(
    admitted: Result<(), Exceeded>,
    register: impl FnOnce() -> Result<ChangeSeq, RegisterError>,
) -> (Response, Option<ChangeSeq>) {
    changed(admitted.map_err(Error::from).and_then(|()| Ok(register()?)))
}

fn changed<E: Into<Error>>(result: Result<ChangeSeq, E>) -> (Response, Option<ChangeSeq>) {
    match result {
        Ok(seq) => done(Some(seq)),
        Err(error) => (error.into().into(), None),
    }
}

fn set_service_maintenance(
    local: &mut LocalServices,
    now: Instant,
    id: &str,
    reason: Option<&str>,
) -> (Response, Option<ChangeSeq>) {
    let was_enabled = local.check(&format!("{SERVICE_MAINTENANCE_PREFIX}{id}")).is_some();
    match local.set_service_maintenance(now, id, reason) {
        Ok(change) => (accepted(was_enabled == reason.is_some()), Some(change)),
        Err(error) => (Error::from(error).into(), None),
    }
}

/// Tells a command whether its request had no effect, so that it needs no reading before it.
fn accepted(is_unchanged: bool) -> Response {
    let response = Response::empty(200);
    if is_unchanged { response.with_header(UNCHANGED, "true".to_owned()) } else { response }
}

const fn done(change: Option<ChangeSeq>) -> (Response, Option<ChangeSeq>) {
    (Response::empty(200), change)
}

const NO_PROCESS: &str = "this agent does not run in a process of its own";
