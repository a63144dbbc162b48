//! CH-3, no orphans: removing a node or a service also removes its checks. The node of each check
//! exists, and so does its service, if it has one.

use std::collections::BTreeSet;

use tribune_state::{Command, Snapshot, catalog};

use super::Report;
use super::truth::{CommittedEntry, Content};

/// Checks the state after a committed catalog command.
pub(crate) fn check(report: &mut Report, committed: &CommittedEntry) {
    let state = &committed.state;
    let orphan = find(state);
    report.require(orphan.is_none(), "CH-3", || {
        format!("{}: the node or service of the check {orphan:?} does not exist", committed.id)
    });
    if let Content::Commands(entry) = &committed.content {
        let leftover = entry.commands.iter().find_map(|it| leftover(state, it));
        report.require(leftover.is_none(), "CH-3", || {
            format!("{}: {leftover:?} still exists after its removal", committed.id)
        });
    }
    let integrity = state.check_integrity();
    report.require(integrity.is_ok(), "CH-3", || format!("{}: {integrity:?}", committed.id));
}

/// Finds a check whose node or service does not exist. Returns the node's name and the check's id.
fn find(state: &Snapshot) -> Option<(String, String)> {
    let services = |node: &str| {
        let services = state.all().node_services(node).1.map(|it| it.services).unwrap_or_default();
        services.into_iter().map(|it| it.id.as_str())
    };
    let mut existing = BTreeSet::new();
    for node in state.all().nodes().1 {
        existing.insert((node.name.as_str(), ""));
        existing.extend(services(&node.name).map(|id| (node.name.as_str(), id)));
    }
    let checks = state.all().checks_in_state(None).1.into_iter();
    let mut checks =
        checks.filter(|it| !existing.contains(&(it.node.as_str(), it.service_id.as_str())));
    checks.next().map(|it| (it.node.clone(), it.id.clone()))
}

/// Finds a check that `command` should have removed. An agent's commands put removals last, so that
/// nothing in the same entry adds the check again.
fn leftover(state: &Snapshot, command: &Command) -> Option<(String, String)> {
    let Command::Catalog(catalog::Command::Deregister(it)) = command else { return None };
    let (node, service) = (it.node.as_str(), it.service_id.as_str());
    let check_id = it.check_id.as_str();
    let checks = state.all().node_checks(node).1;
    let mut leftover = checks.iter().filter(|it| match (service, check_id) {
        ("", "") => true,
        ("", check) => it.id == check,
        (service, _) => it.service_id == service,
    });
    leftover.next().map(|it| (it.node.clone(), it.id.clone()))
}

#[test]
fn a_check_that_outlives_its_service_is_detected() {
    use tribune_state::{Check, Deregistration, Registration, Service};

    let node = || "a1".to_owned();
    let service = Service { id: "web".into(), name: "web".into(), ..Service::default() };
    let check = Check { id: "up".into(), service_id: "web".into(), ..Check::default() };
    let (services, checks) = (vec![service], vec![check]);
    let mut store = tribune_state::Store::default();
    let mut apply = |command: &Command| {
        let at = store.index().next();
        store.apply(at, &command.clone().into());
        store.snapshot()
    };
    let state = apply(&Command::from(Registration {
        node: node(),
        services,
        checks,
        ..Registration::default()
    }));
    assert_eq!(find(&state), None);
    let service_id = "web".to_owned();
    let deregister =
        Command::from(Deregistration { node: node(), service_id, ..Deregistration::default() });
    assert_eq!(
        leftover(&state, &deregister),
        Some((node(), "up".into())),
        "the check still exists"
    );
    assert_eq!(leftover(&apply(&deregister), &deregister), None);
}
