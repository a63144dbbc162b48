//! CH-1, aggregation: the status of a service is the worst status among its own checks and those of its
//! node. From worst to best: maintenance, critical, warning, passing.

use tribune_api::http::Response;
use tribune_state::{Check, Status};

use super::Report;

/// Returns the worst status of `checks`, computed from the documentation alone.
pub(crate) fn worst(checks: &[&Check]) -> Status {
    let words: Vec<_> = checks.iter().map(|it| word(&it.id, it.status.as_str())).collect();
    match worst_word(&words) {
        "maintenance" => Status::Maintenance,
        "critical" => Status::Critical,
        "warning" => Status::Warning,
        _ => Status::Passing,
    }
}

/// Checks an agent's response about the health of one of its services.
pub(crate) fn check_answer(report: &mut Report, response: &Response) {
    let body = String::from_utf8_lossy(&response.body);
    let Some(status) = strings(&body, "AggregatedStatus").next() else { return };
    if response.status == 404 {
        return;
    }
    let checks = strings(&body, "CheckID").zip(strings(&body, "Status"));
    let words: Vec<_> = checks.map(|(id, status)| word(id, status)).collect();
    let worst = worst_word(&words);
    let code = match worst {
        "passing" => 200,
        "warning" => 429,
        _ => 503,
    };
    report.require(status == worst && response.status == code, "CH-1", || {
        format!("got {status} with HTTP status {}, expected {worst}: {body}", response.status)
    });
}

fn word<'a>(id: &str, status: &'a str) -> &'a str {
    let maintained = id == "_node_maintenance" || id.starts_with("_service_maintenance:");
    if maintained { "maintenance" } else { status }
}

fn worst_word(words: &[&str]) -> &'static str {
    let worst_first = ["maintenance", "critical", "warning"];
    worst_first.into_iter().find(|it| words.contains(it)).unwrap_or("passing")
}

/// Returns the string values of all fields named `field`, in order. The values contain no quotes.
pub(crate) fn strings<'a>(json: &'a str, field: &str) -> impl Iterator<Item = &'a str> {
    let start = format!("\"{field}\":\"");
    let mut rest = json;
    std::iter::from_fn(move || {
        let (_, after) = rest.split_once(&start)?;
        let (value, after) = after.split_once('"')?;
        rest = after;
        Some(value)
    })
}

#[test]
fn an_aggregated_status_other_than_the_worst_is_a_violation() {
    let answer = |status, word: &str, id: &str| {
        let body = format!(
            r#"{{"AggregatedStatus":"{word}","Checks":[{{"CheckID":"{id}","Status":"warning"}}]}}"#
        );
        let mut report = Report::default();
        check_answer(&mut report, &Response::json(status, body));
        report.first.map(|it| it.id)
    };
    assert_eq!(answer(429, "warning", "a"), None);
    assert_eq!(answer(503, "maintenance", "_node_maintenance"), None);
    assert_eq!(answer(200, "passing", "a"), Some("CH-1".into()));
    assert_eq!(answer(429, "warning", "_service_maintenance:web"), Some("CH-1".into()));
    assert_eq!(answer(200, "warning", "a"), Some("CH-1".into()), "the status code must match, too");
}
