//! The rows that a restore writes.
//!
//! Rows that belong to a running program stay as they are, because the program relies on them: sessions with
//! their locked keys and their queries, and the nodes of agents. The sessions of the backup count as ended.

use super::Part;
use crate::catalog::{self, Check, Deregistration, Node, Registration, SERF_HEALTH, Status};
use crate::reader::Reader;
use crate::table::{Command, Snapshot, Tx};
use crate::{acl, autopilot, coordinate, kv, mesh, prepared_query};

/// Writes the rows of these parts in which the backup differs from the state.
pub(super) fn write(tx: &mut Tx<'_>, backup: &Snapshot, parts: &[Part]) {
    for part in Part::ALL.into_iter().filter(|it| parts.contains(it)) {
        let (current, saved) = (tx.state.all(), backup.all());
        let commands = match part {
            Part::Acl => {
                acl::restore(tx, backup);
                continue;
            }
            Part::Kv => {
                kv::restore_keys(tx, backup);
                continue;
            }
            Part::Mesh => mesh::restore_commands(tx.state, backup),
            Part::Catalog => {
                write_catalog(tx, saved);
                continue;
            }
            Part::Query => query_commands(current, saved),
            Part::Autopilot => autopilot_command(saved).into_iter().collect(),
        };
        for command in commands {
            apply(tx, command);
        }
    }
}

/// A command is refused only if a row that stays has the same name.
fn apply(tx: &mut Tx<'_>, command: impl Into<Command>) {
    _ = Snapshot::apply(tx, &command.into());
}

/// Writes one node at a time, because the commands for all of them would be another copy of the backup.
fn write_catalog(tx: &mut Tx<'_>, saved: Reader<'_>) {
    let before = tx.state.clone();
    let current = before.all();
    for node in current.nodes().1.filter(|it| !has_agent(current, it)) {
        let wanted = saved.node(&node.name).1.filter(|it| it.id == node.id);
        let wanted = wanted.map(|it| registration(saved, it));
        let removals = removals(&registration(current, node), wanted.as_ref());
        removals.into_iter().for_each(|it| apply(tx, it));
    }
    for node in saved.nodes().1.filter(|it| !is_superseded(current, it)) {
        let mut wanted = registration(saved, node);
        let known = current.node_checks(&node.name).1;
        wanted.checks.iter_mut().for_each(|it| update_status(it, &known));
        apply(tx, catalog::Command::Register(wanted));
        if let Some(coordinate) = saved.coordinate(&node.name) {
            let (node, coordinate) = (node.name.clone(), coordinate.into());
            apply(tx, coordinate::Command::Set { node, coordinate });
        }
    }
}

/// Removes the services and checks of a node that are not wanted, or the whole node.
fn removals(current: &Registration, wanted: Option<&Registration>) -> Vec<Deregistration> {
    let node =
        Deregistration { node: current.node.clone(), keep_sessions: true, ..Default::default() };
    let Some(wanted) = wanted else { return vec![node] };
    let services = current.services.iter().map(|it| it.id.clone());
    let services = services.filter(|id| wanted.services.iter().all(|it| it.id != *id));
    let checks = current.checks.iter().map(|it| it.id.clone());
    let checks = checks.filter(|id| wanted.checks.iter().all(|it| it.id != *id));
    let services = services.map(|service_id| Deregistration { service_id, ..node.clone() });
    services.chain(checks.map(|check_id| Deregistration { check_id, ..node.clone() })).collect()
}

/// Replaces the old result of a check by what the cluster knows now.
fn update_status(check: &mut Check, known: &[&Check]) {
    if check.id == SERF_HEALTH {
        check.status = Status::Critical;
        check.output = "Restored from a backup. The agent has not been seen since".to_owned();
    } else if let Some(known) = known.iter().find(|it| it.id == check.id) {
        (check.status, check.output) = (known.status, known.output.clone());
    } else if check.session_name().is_some() {
        check.status = Status::Critical;
        check.output = "Restored from a backup, which has no sessions".to_owned();
    }
}

/// Whether an agent has the name or the id of a node of the backup.
pub(super) fn is_superseded(current: Reader<'_>, saved: &Node) -> bool {
    let renamed = saved.id.and_then(|id| current.resolve_node(&id.to_string()));
    has_agent(current, saved) || renamed.is_some_and(|it| has_agent(current, it))
}

pub(super) fn has_agent(rows: Reader<'_>, node: &Node) -> bool {
    rows.node_checks(&node.name).1.iter().any(|it| it.id == SERF_HEALTH)
}

/// A node with all its services and checks.
pub(super) fn registration(rows: Reader<'_>, node: &Node) -> Registration {
    let services = rows.node_services(&node.name).1.into_iter().flat_map(|it| it.services);
    let checks = rows.node_checks(&node.name).1.into_iter().cloned().collect();
    Registration { services: services.cloned().collect(), checks, ..node.clone().into() }
}

fn query_commands(current: Reader<'_>, saved: Reader<'_>) -> Vec<Command> {
    use prepared_query::Command::{Create, Delete};
    // A renamed query is deleted first, because another one may need its name.
    let obsolete = current.prepared_queries().1.filter(|it| {
        it.session.is_none()
            && saved.prepared_query(it.id).1.is_none_or(|wanted| {
                (&wanted.name, wanted.is_template(), wanted.session)
                    != (&it.name, it.is_template(), None)
            })
    });
    let has_session = |id| current.prepared_query(id).1.is_some_and(|it| it.session.is_some());
    let wanted =
        saved.prepared_queries().1.filter(|it| it.session.is_none() && !has_session(it.id));
    let commands =
        obsolete.map(|it| Delete(it.id)).chain(wanted.map(|it| Create(it.clone().into())));
    commands.map(Command::from).collect()
}

fn autopilot_command(saved: Reader<'_>) -> Option<Command> {
    let settings = saved.autopilot().1?.settings.clone();
    Some(autopilot::Command::Set { settings, cas: None }.into())
}
