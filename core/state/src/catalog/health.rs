//! The health of a node or service, as the aggregate of its checks.

use tribune_base::bug;

use super::{Check, Status};

/// The id of the check that puts a node into maintenance, regardless of the status of the check.
pub const NODE_MAINTENANCE: &str = "_node_maintenance";

/// The prefix of the ids of checks that put a service into maintenance.
pub const SERVICE_MAINTENANCE_PREFIX: &str = "_service_maintenance:";

/// The worst status of `checks`. Without checks, it is passing.
pub fn aggregate<'a, I: IntoIterator<Item = &'a Check>>(checks: I) -> Status {
    let statuses = checks.into_iter().map(status);
    if bug!(C01) {
        // This makes maintenance better than a warning.
        let others = |it: &Status| *it != Status::Maintenance;
        return statuses
            .max_by_key(|it| (others(it) && *it != Status::Passing, *it))
            .unwrap_or(Status::Passing);
    }
    statuses.max().unwrap_or(Status::Passing)
}

fn status(check: &Check) -> Status {
    if check.id == NODE_MAINTENANCE || check.id.starts_with(SERVICE_MAINTENANCE_PREFIX) {
        return Status::Maintenance;
    }
    check.status
}

#[test]
fn the_worst_check_determines_the_aggregate() {
    let check = |id: &str, status| Check { id: id.into(), status, ..Check::default() };
    let passing = check("a", Status::Passing);
    let warning = check("b", Status::Warning);
    let critical = check("c", Status::Critical);
    let node = check("_node_maintenance", Status::Critical);
    let service = check("_service_maintenance:web", Status::Critical);
    let cases: [(&[&Check], _); 6] = [
        (&[], Status::Passing),
        (&[&passing], Status::Passing),
        (&[&warning, &passing], Status::Warning),
        (&[&passing, &critical, &warning], Status::Critical),
        (&[&node, &critical], Status::Maintenance),
        (&[&passing, &service], Status::Maintenance),
    ];
    for (checks, want) in cases {
        assert_eq!(aggregate(checks.iter().copied()), want, "{checks:?}");
    }
}
