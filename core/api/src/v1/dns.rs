//! `/v1/dns/*`: which instances the DNS of the client's agent returns, and why it omits the others.

use minicbor::{Decode, Encode};
use tribune_acl::{Needs, Resource, Visibility};
use tribune_base::secret::Digest;
use tribune_base::time::WallTime;
use tribune_base::{cbor, json};
use tribune_state::catalog::{self, NODE_MAINTENANCE, SERF_HEALTH};
use tribune_state::{Check, HealthInstance, Instance, Status, Topic, aggregate};
use tribune_ui::{Counts, Health};

use crate::ask::Ask;
use crate::dns::{Config, Explanation, Omission};
use crate::endpoint::{Endpoint, Kind, Properties};
use crate::evaluate::{Answer, Evaluate, QueryContext};
use crate::plan::{Context, Plan};
use crate::v1::ui;
use crate::wire::error::Error;
use crate::wire::http::Method::Get;
use crate::wire::json::object;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Get.at("/v1/dns/services", |ask| plan(ask, None)),
    Get.at("/v1/dns/service/", |ask| plan(ask, Some(ask.name("Missing service name")?))),
];

/// The properties of the endpoints above.
pub(crate) const DEFAULT: Properties = Properties { kind: Kind::DnsStatus, ..Properties::DEFAULT };

/// A query for the instances of a service, or for a summary of all services.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Query {
    service: Option<String>,
    /// The node of the client's agent.
    agent: String,
    settings: Box<Settings>,
    /// The time at which the token for DNS has to be valid.
    pub(crate) now: WallTime,
}

/// What the DNS answers of an agent depend on, besides the catalog.
#[derive(Clone, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[cbor(map)]
struct Settings {
    #[n(1)]
    config: Config,
    /// `None`: the anonymous token.
    #[n(2)]
    token: Option<Digest>,
    /// The datacenter of the agent.
    #[n(3)]
    datacenter: String,
}

/// The parameters of a request with the settings of the agent that has received it. They go with it to a server.
pub fn with_settings(parameters: &str, config: &Config, context: &Context) -> String {
    let settings = Settings {
        config: config.clone(),
        token: context.acl.dns_token().map(|it| it.digest),
        datacenter: context.datacenter.clone(),
    };
    // The first parameter with a name counts.
    format!("{SETTINGS}={}&{parameters}", json::base64_url(&cbor::encode(&settings)))
}

const SETTINGS: &str = "dns-settings";

fn plan(ask: &Ask<'_>, service: Option<String>) -> Result<Plan, Error> {
    let datacenter = &ask.context.datacenter;
    let mut settings = match ask.param(SETTINGS) {
        Some(text) => json::base64_url_decode(text)
            .and_then(|it| cbor::decode(&it).ok())
            .ok_or_else(|| Error::bad(format!("Invalid {SETTINGS}")))?,
        None => Settings {
            config: Config::new(datacenter),
            token: None,
            datacenter: datacenter.clone(),
        },
    };
    settings.config.datacenter = datacenter.to_ascii_lowercase();
    let mut plan = ask.read(Query {
        service,
        agent: ask.agent().to_owned(),
        settings: settings.into(),
        now: WallTime(0),
    })?;
    if let Plan::Read(read) = &mut plan {
        // No index follows both the catalog and the token.
        read.min_index = Default::default();
    }
    Ok(plan)
}

impl Evaluate for Query {
    fn topic(&self) -> Topic {
        catalog::Topic::All.into()
    }

    fn needs(&self, _: &Context, needs: &mut Needs<'_>) {
        if let Some(service) = &self.service {
            needs.read(Resource::Service, service);
        }
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let (state, visibility) = (cx.snapshot.snapshot(), self.visibility_for_dns(cx));
        let explain = |service: &str| {
            let rows = visibility.as_ref().map(|it| state.reader(it));
            let explanation =
                Explanation::new(service, rows, cx.coordinates, &self.settings.config);
            let instances = cx.snapshot.health_service(service).1.into_iter();
            let rows: Vec<_> = instances.map(|it| self.row(it, &explanation, cx)).collect();
            (explanation.name, rows)
        };
        let Some(service) = &self.service else {
            let mut summaries = Vec::new();
            for (name, _) in cx.snapshot.service_sizes() {
                summaries.push(Summary::of(name, explain(name).1));
            }
            return Ok(cx.json(&summaries).into());
        };
        let (name, instances) = explain(service);
        let answer = object! {
            "Name": service,
            "Agent": self.agent,
            "DNSName": name.as_ref().map(|it| self.in_datacenter(it, cx)),
            "Instances": instances,
            "HasHiddenInstances": instances.len() < state.all().statuses(service).count(),
        };
        Ok(cx.json(&answer).into())
    }

    fn is_cacheable(&self) -> bool {
        false
    }

    fn is_discovery(&self) -> bool {
        false
    }
}

impl Query {
    fn is_remote(&self, cx: &QueryContext<'_>) -> bool {
        self.settings.datacenter != cx.context.datacenter
    }

    /// The rows that the token for DNS may see. `None`: it is invalid.
    fn visibility_for_dns(&self, cx: &QueryContext<'_>) -> Option<Visibility> {
        let state = cx.snapshot.snapshot();
        // A question goes to another datacenter without a local token.
        let token =
            self.settings.token.filter(|it| !self.is_remote(cx) || state.has_global_token(it));
        let caller = cx.context.acl.caller(state, token, self.now)?;
        Some(caller.visibility_of(&[Resource::Node, Resource::Service]))
    }

    /// The name under which the client's agent finds a service of this datacenter.
    fn in_datacenter(&self, name: &str, cx: &QueryContext<'_>) -> String {
        if !self.is_remote(cx) {
            return name.to_owned();
        }
        name.replacen(".service.", &format!(".service.{}.", self.settings.config.datacenter), 1)
    }

    fn row<'a: 'b, 'b>(
        &self,
        instance: HealthInstance<'a>,
        explanation: &Explanation<'b>,
        cx: &QueryContext<'_>,
    ) -> Row<'a> {
        let (node, service) = (instance.node, instance.service);
        let status = aggregate(instance.checks.iter().copied());
        let mut row = Row { instance, status, records: Vec::new(), reason: None, check: None };
        // Maintenance hides no failure.
        let statuses = row.instance.checks.iter().map(|it| aggregate([*it]));
        let worst = statuses.filter(|it| matches!(it, Status::Warning | Status::Critical)).max();
        row.check = worst.map(|it| Reason::of_checks(&row, it, "", cx));
        match explanation.of(Instance { node, service }, status) {
            Ok(records) => row.records = records.to_vec(),
            Err(omission) => row.reason = Some(self.reason(omission, &row, cx)),
        }
        row
    }

    fn reason(&self, omission: Omission, row: &Row<'_>, cx: &QueryContext<'_>) -> Reason {
        let agent = &self.agent;
        let (kind, text) = match omission {
            Omission::Name => ("name", NO_NAME.to_owned()),
            Omission::Address => {
                ("address", "its address is neither an IP address nor a valid host name".to_owned())
            }
            Omission::InvalidToken => {
                ("token", format!("the DNS token of {agent} has expired, or does not exist"))
            }
            Omission::Denied(resource) => {
                let token = match self.settings.token {
                    None => format!("{agent} has no DNS token, and the anonymous one"),
                    Some(_) if self.is_remote(cx) => {
                        format!("in that datacenter, the DNS token of {agent}")
                    }
                    Some(_) => format!("the DNS token of {agent}"),
                };
                let resource = resource.name();
                ("token", format!("{token} lacks {resource}:read for this {resource}"))
            }
            Omission::OtherZone => (
                "zone",
                format!("the service prefers zones, and this one gets no calls of {agent}"),
            ),
            Omission::Unhealthy => {
                return Reason::of_checks(
                    row,
                    row.status,
                    ", and dns_config.only_passing is set",
                    cx,
                );
            }
        };
        Reason { kind, text, since: None }
    }
}

const NO_NAME: &str = "DNS cannot carry the name: it has a dot, a space, a character outside ASCII, or more than 63 bytes";

/// An instance, and what DNS does with it.
struct Row<'a> {
    instance: HealthInstance<'a>,
    status: Status,
    records: Vec<&'static str>,
    /// Why it has no records.
    reason: Option<Reason>,
    /// Its worst check that fails or warns.
    check: Option<Reason>,
}

#[derive(Clone)]
struct Reason {
    /// A word for programs.
    kind: &'static str,
    text: String,
    since: Option<WallTime>,
}

impl Reason {
    /// Names the check that gives an instance this status. A failed node explains its other checks. `remark` follows a warning.
    fn of_checks(row: &Row<'_>, status: Status, remark: &str, cx: &QueryContext<'_>) -> Self {
        let causes = row.instance.checks.iter().filter(|it| aggregate([**it]) == status);
        let check: &Check = causes
            .min_by_key(|it| it.id != SERF_HEALTH)
            .expect("an instance without checks is passing");
        let name = if check.name.is_empty() { &check.id } else { &check.name };
        let detail = ui::reason(check);
        let detail = &detail[..detail.floor_char_boundary(DETAIL_LEN_MAX)];
        let (kind, mut text) = match status {
            Status::Maintenance if check.id == NODE_MAINTENANCE => {
                ("maintenance", "its node is in maintenance".to_owned())
            }
            Status::Maintenance => ("maintenance", "maintenance".to_owned()),
            _ if check.id == SERF_HEALTH => ("node", "its node has failed".to_owned()),
            Status::Critical => ("check", format!("check \"{name}\" is critical")),
            Status::Passing | Status::Warning => {
                ("check", format!("check \"{name}\" warns{remark}"))
            }
        };
        if !detail.is_empty() && detail != name && check.id != SERF_HEALTH {
            text = format!("{text}: {detail}");
        }
        Self { kind, text, since: ui::last_change(check, cx) }
    }
}

const DETAIL_LEN_MAX: usize = 200;

object! { Reason, it =>
    "Kind": it.kind,
    "Text": it.text,
    "Since": it.since.map(|it| it.to_string()),
}

object! { Row<'_>, it =>
    "ID": it.instance.service.id,
    "Node": it.instance.node.name,
    "Address": ui::host(it.instance.node, it.instance.service),
    "Port": it.instance.service.port,
    "Zone": it.instance.service.locality().zone,
    "Status": it.status.as_str(),
    "Records": it.records,
    "Reason": it.reason,
    "Check": it.check,
}

/// The instances of a service in numbers.
struct Summary<'a> {
    name: &'a str,
    /// `down`, `degraded` or `ok`.
    health: &'static str,
    instances: usize,
    passing: usize,
    in_dns: usize,
    /// That of the first instance which DNS omits. Another zone is no problem.
    reason: Option<Reason>,
    /// That of the first critical instance, or else of the first one that has any.
    check: Option<Reason>,
}

impl<'a> Summary<'a> {
    /// `name` is in lower case.
    fn of(name: &'a str, rows: Vec<Row<'a>>) -> Self {
        let failing = rows.iter().filter(|it| it.check.is_some());
        let mut counts = Counts::default();
        for row in &rows {
            counts.add(ui::instance_health(&row.instance.checks), 1);
        }
        let health = match counts.of_service() {
            Health::Critical => "down",
            Health::Warning => "degraded",
            Health::Passing | Health::Starting | Health::Maintenance => "ok",
        };
        Self {
            health,
            check: failing
                .min_by_key(|it| it.status != Status::Critical)
                .and_then(|it| it.check.clone()),
            name: rows.first().map_or(name, |it| &it.instance.service.name),
            instances: rows.len(),
            passing: rows.iter().filter(|it| it.status == Status::Passing).count(),
            in_dns: rows.iter().filter(|it| it.reason.is_none()).count(),
            reason: rows.into_iter().filter_map(|it| it.reason).find(|it| it.kind != "zone"),
        }
    }
}

object! { Summary<'_>, it =>
    "Name": it.name,
    "Health": it.health,
    "Instances": it.instances,
    "Passing": it.passing,
    "InDNS": it.in_dns,
    "Reason": it.reason,
    "Check": it.check,
}
