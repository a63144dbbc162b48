//! The timeouts and retries of calls. With xDS, gRPC ignores the program's own service config, and takes both from the
//! routes in its listener (gRFC A31 and A44).
//!
//! A deadline of the call itself still applies if it is shorter than the timeout. A `num_retries` of 0 counts as 1. The
//! number of open calls has no limit.

use serde_json::Value;
use tribune_base::json::{self, items};
use tribune_base::time::Duration;

use crate::entries::{is_set, text};
use crate::proto::{RetryPolicy, RouteMatch};
use crate::route::Policy;

/// The timeout and the retries of some methods.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CallPolicy {
    pub(crate) methods: RouteMatch,
    pub(crate) timeout: Option<Duration>,
    pub(crate) retries: Option<RetryPolicy>,
}

impl Default for CallPolicy {
    fn default() -> Self {
        let methods = RouteMatch { prefix: Some(String::new()), ..RouteMatch::default() };
        Self { methods, timeout: None, retries: None }
    }
}

impl CallPolicy {
    /// Those of a service. The first one that matches a call applies, and the last one matches all.
    pub(crate) fn of_service(service: &str, [resolvers, routers, _]: Policy<'_>) -> Vec<Self> {
        let default = resolvers.0.get(service).and_then(|it| timeout(&it.fields));
        let routed = routers.0.get(service).into_iter().flat_map(|it| &it.call_policies);
        let all = routed.cloned().chain([Self::default()]);
        all.map(|it| Self { timeout: it.timeout.or(default), ..it }).collect()
    }

    /// Those of a `service-router`. Adds what is not applied to `problems`.
    pub(crate) fn of_router(router: &Value, problems: &mut Vec<String>) -> Vec<Self> {
        let mut policies = Vec::new();
        for (number, route) in (1..).zip(items(&router["Routes"])) {
            let mut report = |it: String| problems.push(format!("route {number}: {it}"));
            let destination = &route["Destination"];
            // The calls of a skipped route would get the retries of a later one, although they may not be idempotent.
            let methods = match methods(&route["Match"]["HTTP"]) {
                Ok(it) => it,
                Err(why) => {
                    report(format!("it and the later routes are not applied, because {why}"));
                    break;
                }
            };
            let service = text(destination, "Service");
            if !service.is_empty() && !service.eq_ignore_ascii_case(text(router, "Name")) {
                report("Service is not applied".to_owned());
            }
            for field in UNAPPLIED.into_iter().filter(|it| is_set(&destination[it])) {
                report(format!("{field} is not applied"));
            }
            let retries = retries(destination, report);
            policies.push(Self { methods, timeout: timeout(destination), retries });
        }
        policies
    }
}

/// A warning, if an entry or one of its routes has a timeout at which grpcio 1.86 fails each call at once.
pub(crate) fn check_timeouts(entry: &Value, routes: &[CallPolicy]) -> Option<String> {
    let mut all = routes.iter().filter_map(|it| it.timeout).chain(timeout(entry));
    let warning = "a RequestTimeout of 2s or less can fail all calls of gRPC for Python, which ends it up to 2s early";
    all.any(|it| it <= Duration::from_secs(2)).then(|| warning.to_owned())
}

fn timeout(fields: &Value) -> Option<Duration> {
    json::duration(&fields["RequestTimeout"]).ok().filter(|it| !it.is_zero())
}

fn methods(fields: &Value) -> Result<RouteMatch, String> {
    let unsupported = ["Header", "Methods", "PathRegex", "QueryParam"];
    if let Some(field) = unsupported.into_iter().find(|it| is_set(&fields[it])) {
        return Err(format!("it matches by {field}"));
    }
    let (exact, prefix) = (text(fields, "PathExact"), text(fields, "PathPrefix"));
    let (path, prefix) = match (exact.split('/').collect::<Vec<_>>().as_slice(), prefix) {
        ([""], it) if it.is_empty() || it.starts_with('/') => (None, Some(it.to_owned())),
        (["", service, method], "") if ![service, method].contains(&&"") => {
            (Some(exact.to_owned()), None)
        }
        _ => return Err("it needs one path, in the form /package.Service/Method".to_owned()),
    };
    Ok(RouteMatch {
        prefix,
        path,
        case_sensitive: (fields["CaseInsensitive"] == true).then_some(false),
    })
}

fn retries(destination: &Value, mut report: impl FnMut(String)) -> Option<RetryPolicy> {
    let conditions = items(&destination["RetryOn"]).iter().filter_map(Value::as_str);
    let (known, unknown): (Vec<_>, _) = conditions.partition(|it| STATUSES.contains(it));
    let count = destination["NumRetries"].as_i64().unwrap_or(0);
    if !unknown.is_empty() {
        report(format!("RetryOn {unknown:?} is not applied: use {}", STATUSES.join(", ")));
    } else if known.is_empty() && count != 0 {
        report("NumRetries is not applied without RetryOn, such as [\"unavailable\"]".to_owned());
    }
    if !(0..=RETRIES_MAX).contains(&count) {
        report(format!("NumRetries is limited to the range from 1 to {RETRIES_MAX}"));
    }
    let num_retries = count.clamp(1, RETRIES_MAX) as u32;
    (!known.is_empty()).then(|| RetryPolicy { retry_on: known.join(","), num_retries })
}

/// The statuses after which gRPC can retry.
const STATUSES: [&str; 5] =
    ["cancelled", "deadline-exceeded", "internal", "resource-exhausted", "unavailable"];

/// gRPC makes at most five attempts.
const RETRIES_MAX: i64 = 4;

/// Fields of a destination.
const UNAPPLIED: [&str; 7] = [
    "IdleTimeout",
    "PrefixRewrite",
    "RequestHeaders",
    "ResponseHeaders",
    "RetryOnConnectFailure",
    "RetryOnStatusCodes",
    "ServiceSubset",
];
