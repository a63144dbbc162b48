//! `/v1/agent/*`: the services, checks and members that this agent knows itself.

mod containers;
mod facts;
mod health;
mod itself;
mod log;
mod measure;
mod metrics;
mod needs;
mod perform;
mod render;
mod service;
mod stats;

use tribune_local::{CheckDefinition, ServiceDefinition};
use tribune_state::Status;

pub(crate) use self::render::AgentService;
use crate::ask::{Ask, parse_bool};
use crate::endpoint::{BodyFormat, Cost, Endpoint, Kind, Priority, Properties};
use crate::filter::{Filter, Rows};
use crate::plan::{Plan, PoolCall};
use crate::traffic::{self, TrafficCall};
use crate::v1::acl::{AgentToken, Credential};
use crate::wire::body::{self, Field};
use crate::wire::error::Error;
use crate::wire::http::Method::{Get, Put};

pub use facts::{Member, MemberStatus, NodeFacts};
pub use itself::{API_VERSION, Runtime, host_response};
pub use log::{LogCall, LogLevel};
pub use measure::{Counter, DiskSpace, Distribution, Measures, ProcessStats, Resources, Timer};
pub use metrics::{INTERVAL_SECS, MetricsCall, Telemetry, metric_descriptions, statsd_lines};
pub use perform::perform;
pub use service::ServiceRead;
pub use stats::{
    Certificate, MemberSummary, PoolStats, ServerMember, ServerStats, Stats, ViewStats,
};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Get.at("/v1/agent/self", |ask| {
        plan(AgentCall::Itself { pretty: ask.pretty(), runtime: Runtime::default() })
    })
    .with(NUMBERS),
    Get.at("/v1/agent/host", |ask| plan(AgentCall::Host { pretty: ask.pretty() })),
    Get.at("/v1/agent/version", |ask| plan(AgentCall::Version { pretty: ask.pretty() })),
    Get.at("/v1/agent/members", |ask| {
        let (wan, filter) = (ask.filled("wan").is_some(), ask.filter(Rows::Members)?);
        plan(AgentCall::Members { wan, filter, pretty: ask.pretty() })
    })
    .with(ESSENTIAL),
    Get.at("/v1/agent/services", |ask| {
        plan(AgentCall::Services { filter: ask.filter(Rows::AgentServices)?, pretty: ask.pretty() })
    })
    .with(STATE),
    Get.at("/v1/agent/service/", |ask| {
        let (id, pretty, (_, wait)) = (ask.rest_text(), ask.pretty(), ask.waiting()?);
        let seen = ask.filled("hash").map(ToOwned::to_owned);
        plan(AgentCall::Service(ServiceRead { id, pretty, seen, wait }))
    })
    .with(STATE),
    Put.at("/v1/agent/service/register", register_service).with(CHANGE),
    Put.at("/v1/agent/service/deregister/", |ask| {
        let id = ask.name("ServiceID missing")?;
        Ok(at_agent(ask, Plan::Agent(AgentCall::DeregisterService { id })))
    })
    .with(CHANGE),
    Put.at("/v1/agent/service/maintenance/", |ask| {
        let id = ask.name("Missing service ID")?;
        let (enable, reason) = maintenance(ask)?;
        Ok(at_agent(ask, Plan::Agent(AgentCall::ServiceMaintenance { id, enable, reason })))
    }),
    Get.at("/v1/agent/health/service/id/", |ask| {
        let id = ask.name("Bad request: Missing serviceID")?;
        plan(AgentCall::HealthById { id, text: wants_text(ask), pretty: ask.pretty() })
    })
    .with(STATE),
    Get.at("/v1/agent/health/service/name/", |ask| {
        let name = ask.name("Bad request: Missing service Name")?;
        plan(AgentCall::HealthByName { name, text: wants_text(ask), pretty: ask.pretty() })
    })
    .with(STATE.counted_for(traffic::of_service)),
    Put.at("/v1/agent/maintenance", |ask| {
        let (enable, reason) = maintenance(ask)?;
        Ok(at_agent(ask, Plan::Agent(AgentCall::Maintenance { enable, reason })))
    }),
    Get.at("/v1/agent/checks", |ask| {
        plan(AgentCall::Checks { filter: ask.filter(Rows::Checks)?, pretty: ask.pretty() })
    })
    .with(STATE),
    Get.at("/v1/agent/containers", |ask| plan(AgentCall::Containers { pretty: ask.pretty() })),
    Get.at("/v1/agent/xds/listeners", |ask| {
        plan(AgentCall::Xds { list: XdsList::Listeners, pretty: ask.pretty() })
    }),
    Get.at("/v1/agent/xds/clients", |ask| {
        plan(AgentCall::Xds { list: XdsList::Clients, pretty: ask.pretty() })
    }),
    Put.at("/v1/agent/check/register", |ask| {
        let mut definition = Box::new(CheckDefinition::from_json(&ask.request.body)?);
        keep_token(ask, &mut definition.token);
        plan(AgentCall::RegisterCheck { definition })
    })
    .with(CHANGE),
    Put.at("/v1/agent/check/deregister/", |ask| {
        plan(AgentCall::DeregisterCheck { id: ask.name("CheckID missing")? })
    })
    .with(CHANGE),
    Put.at("/v1/agent/check/pass/", |ask| report(ask, Status::Passing)).with(CHANGE),
    Put.at("/v1/agent/check/warn/", |ask| report(ask, Status::Warning)).with(CHANGE),
    Put.at("/v1/agent/check/fail/", |ask| report(ask, Status::Critical)).with(CHANGE),
    Put.at("/v1/agent/check/update/", update_check)
        .with(Properties { body: BodyFormat::CheckOutput, ..CHANGE }),
    Get.at("/v1/agent/metrics", metrics::metrics).with(NUMBERS),
    Get.at("/v1/agent/metrics/stream", metrics::stream)
        .with(Properties { always_blocks: true, ..ESSENTIAL }),
    Get.at("/v1/agent/top", traffic::plan_agent).with(ESSENTIAL),
    Get.at("/v1/agent/monitor", log::monitor).with(Properties { always_blocks: true, ..DEFAULT }),
    Put.at("/v1/agent/token/", set_token).with(Properties {
        kind: Kind::AgentToken,
        needs_acl: true,
        ..DEFAULT
    }),
    Put.at("/v1/agent/leave", |_| plan(AgentCall::Leave)),
    Put.at("/v1/agent/reload", |_| plan(AgentCall::Reload)),
    Put.at("/v1/agent/join/", |ask| {
        Ok(Plan::Pool(PoolCall::Join { address: ask.rest_text(), wan: is_wan(ask) }))
    }),
    Put.at("/v1/agent/force-leave/", |ask| {
        let (node, prune, wan) = (ask.rest_text(), ask.has("prune"), is_wan(ask));
        Ok(at_agent(ask, Plan::Pool(PoolCall::ForceLeave { node, prune, wan })))
    }),
];

/// The properties of the endpoints above that name none.
pub(crate) const DEFAULT: Properties =
    Properties { priority: Priority::ExemptFromServerRate, ..Properties::DEFAULT };
const CHANGE: Properties = Properties { cost: Cost::Body, ..DEFAULT };
const STATE: Properties = Properties { kind: Kind::AgentState, ..DEFAULT };
const NUMBERS: Properties = Properties { kind: Kind::AgentState, ..ESSENTIAL };
const ESSENTIAL: Properties = Properties { priority: Priority::Essential, ..DEFAULT };

/// A request about the agent itself, which [`perform`] executes. `pretty`: the client wants
/// indented JSON.
#[derive(Clone, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // Most fields are the parameters of the endpoint.
pub enum AgentCall {
    /// `/v1/agent/self`. The process adds `runtime` to the request.
    Itself { pretty: bool, runtime: Runtime },
    /// `/v1/agent/host`.
    Host { pretty: bool },
    /// `/v1/operator/diagnose`.
    Diagnose { pretty: bool },
    /// `/v1/agent/version`.
    Version { pretty: bool },
    /// `/v1/agent/members`. `wan`: the servers of all datacenters instead of this datacenter's
    /// agents.
    Members { wan: bool, filter: Option<Filter>, pretty: bool },
    /// `/v1/agent/services`.
    Services { filter: Option<Filter>, pretty: bool },
    /// `/v1/agent/service/<id>`.
    Service(ServiceRead),
    /// `/v1/agent/checks`.
    Checks { filter: Option<Filter>, pretty: bool },
    /// `/v1/agent/containers`.
    Containers { pretty: bool },
    /// `/v1/agent/health/service/id/<id>`. `text`: the answer is only the status.
    HealthById { id: String, text: bool, pretty: bool },
    /// `/v1/agent/health/service/name/<name>`. `text`: the answer is only the worst status.
    HealthByName { name: String, text: bool, pretty: bool },
    /// `/v1/agent/service/register`. `replace_checks`: remove all checks that the definition does
    /// not contain.
    RegisterService { definition: Box<ServiceDefinition>, replace_checks: bool },
    /// `/v1/agent/service/deregister/<id>`.
    DeregisterService { id: String },
    /// `/v1/agent/service/maintenance/<id>`.
    ServiceMaintenance { id: String, enable: bool, reason: String },
    /// `/v1/agent/maintenance`.
    Maintenance { enable: bool, reason: String },
    /// `/v1/agent/check/register`.
    RegisterCheck { definition: Box<CheckDefinition> },
    /// `/v1/agent/check/deregister/<id>`.
    DeregisterCheck { id: String },
    /// `/v1/agent/check/{pass,warn,fail,update}/<id>`.
    UpdateTtl { id: String, status: Status, output: String },
    /// `/v1/agent/metrics`.
    Metrics(MetricsCall),
    /// `/v1/agent/monitor`.
    Log(LogCall),
    /// `/v1/agent/token/<purpose>`. The caller of [`perform`] stores the token.
    SetToken(AgentToken, Credential),
    /// `/v1/agent/leave`. The caller of [`perform`] leaves the cluster after the response.
    Leave,
    /// `/v1/agent/reload`. The caller of [`perform`] reloads the configuration before the response.
    Reload,
    /// `/v1/agent/xds/<list>`, which the process answers.
    Xds { list: XdsList, pretty: bool },
    /// A request about callers and consumers, which the process answers.
    Traffic(Box<TrafficCall>),
    /// For a survey: the encoded [`Report`](traffic::Report) of the instances whose changes the servers refuse.
    Refusals,
}

/// What a request asks about discovery for gRPC and Envoy.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum XdsList {
    /// The addresses. This needs no valid token, so that programs can start while the servers are down.
    Listeners,
    /// The open streams.
    Clients,
}

const fn plan(call: AgentCall) -> Result<Plan, Error> {
    Ok(Plan::Agent(call))
}

/// Forwards the request if its parameters `agent` and `dc` name another agent. Otherwise `own` is the plan.
pub(crate) fn at_agent(ask: &Ask<'_>, own: Plan) -> Plan {
    let Some(name) = ask.filled("agent") else { return own };
    let is_other = name != ask.context.node;
    let here = if is_other { Plan::OtherAgent(name.to_owned()) } else { own };
    ask.other_datacenter("").unwrap_or(here)
}

fn register_service(ask: &Ask<'_>) -> Result<Plan, Error> {
    let name = "replace-existing-checks";
    let replace_checks = match ask.param(name) {
        None => false,
        Some("") => true,
        Some(text) => parse_bool(text)
            .ok_or_else(|| Error::bad(format!("Invalid value for {name}: {text:?}")))?,
    };
    let mut definition = Box::new(ServiceDefinition::from_json(&ask.request.body)?);
    keep_token(ask, &mut definition.token);
    definition.check_limits(&ask.context.limits)?;
    plan(AgentCall::RegisterService { definition, replace_checks })
}

/// The agent writes a registration to the catalog with the token of its request.
fn keep_token(ask: &Ask<'_>, token: &mut String) {
    if let Some(secret) = ask.request.token {
        secret.0.clone_into(token);
    }
}

fn set_token(ask: &Ask<'_>) -> Result<Plan, Error> {
    let name = ask.rest_text();
    let purpose = AgentToken::parse(&name)
        .ok_or_else(|| Error::not_found(format!("Token {name:?} is unknown")))?;
    let mut token = None;
    Field::body(&body::parse(&ask.request.body)?).each("api.AgentToken", |name, field| {
        token = Some(field.string()?);
        Ok(name == "token")
    })?;
    plan(AgentCall::SetToken(
        purpose,
        token.ok_or_else(|| Error::bad("Missing Token"))?.as_str().into(),
    ))
}

/// Whether to enable or to disable maintenance, and the reason.
fn maintenance(ask: &Ask<'_>) -> Result<(bool, String), Error> {
    let text = ask.param("enable").ok_or_else(|| Error::bad("Missing value for enable"))?;
    let invalid = || Error::bad(format!("Invalid value for enable: {text:?}"));
    let enable = parse_bool(text).ok_or_else(invalid)?;
    Ok((enable, ask.param("reason").unwrap_or_default().to_owned()))
}

/// Sets the status of a TTL check to the one in the path.
fn report(ask: &Ask<'_>, status: Status) -> Result<Plan, Error> {
    let output = ask.param("note").unwrap_or_default().to_owned();
    plan(AgentCall::UpdateTtl { id: ask.rest_text(), status, output })
}

/// Sets the status of a TTL check to the one in the body.
fn update_check(ask: &Ask<'_>) -> Result<Plan, Error> {
    let body = body::parse(&ask.request.body)?;
    let (mut word, mut output) = (String::new(), String::new());
    Field::body(&body).each("agent.checkUpdate", |name, field| {
        match name {
            "status" => word = field.string()?,
            "output" => output = field.string()?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    let invalid = |_| Error::bad(format!("Invalid check status: '{word}'"));
    let status = word.parse().map_err(invalid)?;
    plan(AgentCall::UpdateTtl { id: ask.rest_text(), status, output })
}

fn wants_text(ask: &Ask<'_>) -> bool {
    ask.param("format") == Some("text") || ask.request.wants_text
}

fn is_wan(ask: &Ask<'_>) -> bool {
    ask.param("wan") == Some("1")
}
