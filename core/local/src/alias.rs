//! Alias checks, which copy the worst status of the checks of a service or of the node.

use std::collections::BTreeSet;

use tribune_base::secret::Secret;
use tribune_base::time::Duration;
use tribune_state::{Check, Status};

use crate::check::CheckSource;
use crate::definition::{CheckDefinition, CheckKind, CheckSpec};
use crate::output::CheckOutcome;
use crate::table::Tables;

/// The result of an alias check for `service`, or for the node if `service` is empty.
///
/// If the target has alias checks itself, the function visits their targets too, each one once. If the status
/// of an alias counted instead, two aliases of each other would stay critical forever.
pub(crate) fn outcome(tables: &Tables, service: &str, hides_output: bool) -> CheckOutcome {
    if !service.is_empty() && !tables.services.contains_key(service) {
        return missing(&tables.node.name, service);
    }
    let mut found = Vec::new();
    let mut waiting = vec![service];
    let mut seen = BTreeSet::from([service]);
    while let Some(target) = waiting.pop() {
        for check in tables.checks_about(target) {
            if let CheckSource::Alias(next) = &check.source {
                if seen.insert(next) {
                    waiting.push(next);
                }
                continue;
            }
            found.push(&check.row);
        }
    }
    let outcome = worst(&found);
    if hides_output && outcome.status != Status::Passing {
        return CheckOutcome { output: "An aliased check is failing.".to_owned(), ..outcome };
    }
    outcome
}

/// The result of an alias check whose target has these checks.
pub fn worst(checks: &[&Check]) -> CheckOutcome {
    let (status, output) = match checks.iter().rev().max_by_key(|it| it.status) {
        None => (Status::Passing, "No checks found.".to_owned()),
        Some(it) if it.status == Status::Passing => (it.status, "All checks passing.".to_owned()),
        Some(it) => (it.status, format!("Aliased check {:?} failing: {}", it.name, it.output)),
    };
    CheckOutcome { status, output }
}

/// The result of an alias check whose target does not exist.
pub fn missing(node: &str, service: &str) -> CheckOutcome {
    let output = match service {
        "" => format!("Node {node} could not be found"),
        _ => format!("Service {service} could not be found on node {node}"),
    };
    CheckOutcome { status: Status::Critical, output }
}

/// An alias of another node, which reads the catalog at intervals.
pub(crate) fn remote(definition: &CheckDefinition) -> CheckKind {
    let CheckDefinition { alias_node: node, alias_service: service, token, interval, .. } =
        definition.clone();
    let spec = CheckSpec::Alias { node, service, token: Secret(token) };
    let interval = if interval.is_zero() { REMOTE_INTERVAL } else { interval };
    CheckKind::Probe { timeout: spec.timeout(), spec, interval }
}

const REMOTE_INTERVAL: Duration = Duration::from_secs(3);
