//! Alias checks, which copy the worst status of the checks of a service or of the node.

use std::collections::BTreeSet;

use tribune_state::Status;

use crate::check::CheckSource;
use crate::output::CheckOutcome;
use crate::table::Tables;

/// The result of an alias check for `service`, or for the node if `service` is empty.
///
/// If the target has alias checks itself, the function visits their targets too, each one once. If the status
/// of an alias counted instead, two aliases of each other would stay critical forever.
pub(crate) fn outcome(tables: &Tables, service: &str) -> CheckOutcome {
    if !service.is_empty() && !tables.services.contains_key(service) {
        let output = format!("Service {service} could not be found on node {}", tables.node.name);
        return CheckOutcome { status: Status::Critical, output };
    }
    let mut worst = None;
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
            if worst.is_none_or(|(status, _)| status < check.row.status) {
                worst = Some((check.row.status, check));
            }
        }
    }
    let (status, output) = match worst {
        None => (Status::Passing, "No checks found.".to_owned()),
        Some((Status::Passing, _)) => (Status::Passing, "All checks passing.".to_owned()),
        Some((status, check)) => {
            let output =
                format!("Aliased check {:?} failing: {}", check.row.name, check.row.output);
            (status, output)
        }
    };
    CheckOutcome { status, output }
}
