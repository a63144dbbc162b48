//! The permissions for changes of the catalog.
//!
//! A service and its checks belong to the name of the service, all other rows to the name of their node. To
//! replace a row, a caller needs the permissions for the old row and for the new one.

use tribune_acl::{Access, Needs, Resource};

use super::{
    Check, Deregistration, NODE_MAINTENANCE, Node, Registration, Row, RowName, SERF_HEALTH,
    SERVICE_MAINTENANCE_PREFIX, Service, register,
};
use crate::table::Snapshot;

pub(super) fn register(state: &Snapshot, registration: &Registration, needs: &mut Needs<'_>) {
    let Registration { id, node, services, checks, skip_node_update, .. } = registration;
    let old = state.all().node(node).1;
    let new = register::node(registration, id.or_else(|| old?.id));
    let is_about_node = services.is_empty() && checks.is_empty();
    if is_about_node || old.is_none_or(|it| it.id != new.id || !skip_node_update && !it.same(&new))
    {
        put_node(state, &new, needs);
    }
    services.iter().for_each(|it| put_service(state, node, it, needs));
    checks.iter().for_each(|it| put_check(state, node, it, services, needs));
}

/// A caller that may change a node may also remove its services.
pub(super) fn deregister(state: &Snapshot, deregistration: &Deregistration, needs: &mut Needs<'_>) {
    let Deregistration { node, service_id, check_id, .. } = deregistration.clone();
    if needs.may_write(Resource::Node, &node) {
        return;
    }
    let row = if !service_id.is_empty() {
        RowName::Service { node, id: service_id }
    } else if !check_id.is_empty() {
        RowName::Check { node, id: check_id }
    } else {
        RowName::Node { name: node, id: None }
    };
    stored(state, &row, Access::Write, needs);
}

/// Lists the permissions to add or replace a row.
pub(crate) fn put(state: &Snapshot, row: &Row, needs: &mut Needs<'_>) {
    match row {
        Row::Node(node) => put_node(state, node, needs),
        Row::Service { node, service } => put_service(state, node, service, needs),
        Row::Check(check) => put_check(state, &check.node, check, &[], needs),
    }
}

/// Lists the permission to read or remove a row. A row that does not exist counts as one of its node: an
/// uncommitted entry may create it.
pub(crate) fn stored(state: &Snapshot, name: &RowName, access: Access, needs: &mut Needs<'_>) {
    let row = state.all().catalog_row(name);
    let (RowName::Node { name: node, .. }
    | RowName::Service { node, .. }
    | RowName::Check { node, .. }) = name;
    let (resource, name) = row.as_ref().map_or((Resource::Node, node.as_str()), owner);
    needs.stored(resource, name, access);
}

fn put_node(state: &Snapshot, node: &Node, needs: &mut Needs<'_>) {
    needs.write(Resource::Node, &node.name);
    // A node with the same id and another name is removed.
    replace(state, &RowName::Node { name: node.name.clone(), id: node.id }, needs);
}

fn put_service(state: &Snapshot, node: &str, service: &Service, needs: &mut Needs<'_>) {
    needs.write(Resource::Service, &service.name);
    if let Some(destination) = service.mesh_destination() {
        needs.write(Resource::Service, destination);
    }
    replace(state, &RowName::Service { node: node.to_owned(), id: service.id.clone() }, needs);
}

/// `services` are registered together with the check, and their permissions are listed already.
fn put_check(
    state: &Snapshot,
    node: &str,
    check: &Check,
    services: &[Service],
    needs: &mut Needs<'_>,
) {
    if is_reserved_check(&check.id, &check.service_id) {
        needs.write(Resource::Node, node);
    }
    if check.is_of_node() {
        needs.write(Resource::Node, node);
    } else if !services.iter().any(|it| it.id == check.service_id) {
        let service = RowName::Service { node: node.to_owned(), id: check.service_id.clone() };
        stored(state, &service, Access::Write, needs);
    }
    replace(state, &RowName::Check { node: node.to_owned(), id: check.id.clone() }, needs);
}

fn replace(state: &Snapshot, name: &RowName, needs: &mut Needs<'_>) {
    if let Some((resource, name)) = state.all().catalog_row(name).as_ref().map(owner) {
        needs.stored(resource, name, Access::Write);
    }
}

/// The object whose rules apply to a stored row.
fn owner(row: &Row) -> (Resource, &str) {
    match row {
        Row::Node(node) => (Resource::Node, &node.name),
        Row::Service { service, .. } => (Resource::Service, &service.name),
        Row::Check(check) if check.is_of_node() => (Resource::Node, &check.node),
        Row::Check(check) => (Resource::Service, &check.service_name),
    }
}

/// Whether a check with this id affects more than the service `service_id`, so that it belongs to the node.
pub fn is_reserved_check(id: &str, service_id: &str) -> bool {
    [SERF_HEALTH, NODE_MAINTENANCE].contains(&id)
        || id.strip_prefix(SERVICE_MAINTENANCE_PREFIX).is_some_and(|it| it != service_id)
}
