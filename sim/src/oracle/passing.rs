//! CH-2, health filtering: a query for healthy instances, over HTTP or DNS, returns exactly those that
//! were healthy at the index of the response.

use std::collections::BTreeSet;

use tribune_api::health;
use tribune_api::http::Response;
use tribune_api::plan::Query;
use tribune_base::id::Index;
use tribune_state::{Check, Snapshot, Status};

use super::aggregate::{strings, worst};
use super::{Report, Truth};

/// Checks an HTTP response that was rendered from the state after `applied`.
pub(crate) fn on_rendered(
    report: &mut Report,
    truth: &Truth,
    applied: Index,
    query: &Query,
    response: &Response,
) {
    let Query::Health(health::Query::Service { service, passing: true, tags, .. }) = query else {
        return;
    };
    let Some(committed) = truth.find(applied).filter(|_| tags.is_empty() && response.status == 200)
    else {
        return;
    };
    let passing = |checks: &[&Check]| checks.iter().all(|it| it.status == Status::Passing);
    let body = String::from_utf8_lossy(&response.body);
    let ports = numbers(&body, "Port");
    let mut want = ports_of(&committed.state, service, passing);
    // The one service that fails open is on one node, and has no warnings.
    let defaults = committed.state.all().config_entry("service-defaults", service);
    if want.is_empty() && defaults.is_some_and(|it| it.json.contains("FailOpen")) {
        want = ports_of(&committed.state, service, |checks| worst(checks) == Status::Critical);
    }
    report.require(ports == want, "CH-2", || {
        let names: Vec<_> = strings(&body, "Node").collect();
        format!("passing {service:?} at {applied}: got {ports:?} on {names:?}, expected {want:?}")
    });
}

/// Checks the ports that a DNS lookup returned from the state after `applied`.
pub(crate) fn on_resolved(
    report: &mut Report,
    truth: &Truth,
    applied: Index,
    service: &str,
    ports: &[u16],
) {
    let Some(committed) = truth.find(applied) else { return };
    let returned: BTreeSet<i64> = ports.iter().map(|it| i64::from(*it)).collect();
    let want = usable_ports(&committed.state, service);
    report.require(returned == want, "CH-2", || {
        format!("{service:?} in DNS at {applied}: got {returned:?}, expected {want:?}")
    });
}

/// Returns the ports that DNS lists for a service.
pub(super) fn usable_ports(state: &Snapshot, name: &str) -> BTreeSet<i64> {
    ports_of(state, name, |checks| matches!(worst(checks), Status::Passing | Status::Warning))
}

/// Returns the ports of the instances whose checks satisfy `wanted`. Each instance has its own port.
/// This reads only the rows of nodes, services and checks, and not the indexes that queries use.
fn ports_of(state: &Snapshot, name: &str, wanted: impl Fn(&[&Check]) -> bool) -> BTreeSet<i64> {
    let mut ports = BTreeSet::new();
    for node in state.all().nodes().1 {
        let checks = state.all().node_checks(&node.name).1;
        let services =
            state.all().node_services(&node.name).1.map(|it| it.services).unwrap_or_default();
        for service in services.into_iter().filter(|it| it.name == name) {
            let about = |it: &&&Check| it.service_id.is_empty() || it.service_id == service.id;
            let checks: Vec<&Check> = checks.iter().filter(about).copied().collect();
            if wanted(&checks) {
                ports.insert(service.port);
            }
        }
    }
    ports
}

/// Returns the numbers in all fields named `field`.
fn numbers(json: &str, field: &str) -> BTreeSet<i64> {
    let start = format!("\"{field}\":");
    let digits = |it: &str| it.split(|c: char| !c.is_ascii_digit()).next().unwrap_or("").to_owned();
    json.split(&start).skip(1).filter_map(|it| digits(it).parse().ok()).collect()
}

#[test]
fn an_unhealthy_instance_in_a_response_is_detected() {
    use tribune_state::{Command, Registration, Service};

    let (id, name) = ("web-0".to_owned(), "web".to_owned());
    let service = Service { id: id.clone(), name, port: 80, ..Service::default() };
    let warning =
        Check { id, status: Status::Warning, service_id: service.id.clone(), ..Check::default() };
    let node = "a1".to_owned();
    let (services, checks) = (vec![service], vec![warning]);
    let command = Command::from(Registration { node, services, checks, ..Registration::default() });
    let mut truth = Truth::default();
    truth.append(command);

    let (tags, selection) = (Vec::new(), tribune_api::plan::Selection::default());
    let query = health::Query::Service { service: "web".into(), tags, passing: true, selection };
    let query = Query::from(query);
    let rendered = |body: &str| {
        let mut report = Report::default();
        let response = Response::json(200, body.to_owned());
        on_rendered(&mut report, &truth, Index(1), &query, &response);
        report.first.map(|it| it.id)
    };
    assert_eq!(rendered("[]"), None);
    assert_eq!(
        rendered(r#"[{"Service":{"Port":80}}]"#),
        Some("CH-2".into()),
        "the instance has the status warning"
    );
    let resolved = |ports: &[u16]| {
        let mut report = Report::default();
        on_resolved(&mut report, &truth, Index(1), "web", ports);
        report.first.map(|it| it.id)
    };
    assert_eq!(resolved(&[80]), None, "DNS includes instances with the status warning");
    assert_eq!(resolved(&[]), Some("CH-2".into()));
}
