//! `/v1/agent/health/service/*`: the health of local services as a status code, for load balancers.

use tribune_local::{LocalServices, ServiceHealth};
use tribune_state::{Check, Status};

use super::render::AgentService;
use crate::memory::Purpose;
use crate::v1::health::check_fields;
use crate::wire::error::Error;
use crate::wire::http::Response;
use crate::wire::json::{Json, List, Object, Raw, Render, object};

pub(super) fn by_id(local: &LocalServices, id: &str, text: bool, pretty: bool) -> Response {
    let Some(health) = local.health_of_service(id) else {
        let none = object! {
            "AggregatedStatus": "critical",
            "Service": None::<bool>,
            "Checks": None::<bool>,
        };
        return response(
            404,
            &format!("ServiceId {id} not found"),
            || Ok(Json::of(&none)),
            text,
            pretty,
        );
    };
    let json = || Ok(Json::of(&Health(&health, local)));
    response(code(health.status), health.status.as_str(), json, text, pretty)
}

pub(super) fn by_name(
    local: &LocalServices,
    name: &str,
    (text, pretty): (bool, bool),
    len_max: usize,
) -> Response {
    let all = local.health_of_services_named(name);
    // Each service repeats the checks of the node.
    let limit = local.config().limits.answer;
    let json = || {
        let list = List(all.iter().map(|it| Health(it, local)));
        Ok(Json::up_to(&list, limit.max.min(len_max)).within(limit)?)
    };
    match all.iter().map(|it| it.status).max() {
        Some(worst) => response(code(worst), worst.as_str(), json, text, pretty),
        None => response(404, &format!("ServiceName {name} Not Found"), json, text, pretty),
    }
}

/// The response with `reason` in a header, and as the whole body if the client wants text.
fn response(
    status: u16,
    reason: &str,
    json: impl FnOnce() -> Result<Json, Error>,
    text: bool,
    pretty: bool,
) -> Response {
    let response = if text {
        Response::text(status, reason.to_owned())
    } else {
        let response = |it: Json| it.try_response(status, pretty).ok_or(Purpose::Answers.refusal());
        json().and_then(response).unwrap_or_else(Response::from)
    };
    response.with_header("X-Consul-Reason", reason.to_owned())
}

const fn code(status: Status) -> u16 {
    match status {
        Status::Passing => 200,
        Status::Warning => 429,
        Status::Critical | Status::Maintenance => 503,
    }
}

/// The health of a service, and its agent.
struct Health<'a>(&'a ServiceHealth<'a>, &'a LocalServices);

object! { Health<'_>, it =>
    "AggregatedStatus": it.0.status.as_str(),
    "Service": AgentService::of(it.0.service, &it.1.config().datacenter),
    "Checks": it.0.checks.iter().map(|it| LocalCheck(it)).collect::<Vec<_>>(),
}

/// The original shows no type here, and a definition whose fields are all present and empty.
struct LocalCheck<'a>(&'a Check);

impl Render for LocalCheck<'_> {
    fn render(&self, json: &mut Json) {
        Object(|json: &mut Json| check_fields(self.0, "", &Raw(NO_DEFINITION), json)).render(json);
    }
}

const NO_DEFINITION: &str = concat!(
    r#"{"Interval":"0s","Timeout":"0s","DeregisterCriticalServiceAfter":"0s","HTTP":"","#,
    r#""Header":null,"Method":"","Body":"","TLSSkipVerify":false,"TCP":""}"#
);
