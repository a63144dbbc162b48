//! `/v1/internal/ui/*`: the summaries behind the original's web interface, which other dashboards read too.

use std::collections::{BTreeMap, BTreeSet};

use tribune_acl::{Caller, Resource, Visibility};
use tribune_base::hash::fnv1a;
use tribune_state::{
    Check, HealthInstance, Node, Reader, Service, Snapshot, Status, Topic, catalog,
};

use crate::endpoint::Endpoint;
use crate::evaluate::{Answer, Evaluate, QueryContext, Selection};
use crate::filter::Rows;
use crate::wire::error::Error;
use crate::wire::http::Method::Get;
use crate::wire::json::{Raw, object};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Get.at("/v1/internal/ui/nodes", |ask| ask.read(Query::Nodes(ask.selection(Rows::Nodes)?))),
    Get.at("/v1/internal/ui/node/", |ask| ask.read(Query::Node(ask.name("Missing node name")?))),
    super::ui::SIGN_ON_METHODS,
    Get.at("/v1/internal/ui/services", |ask| {
        ask.read(Query::Services(ask.selection(Rows::HealthInstances)?))
    }),
];

/// A query for summaries.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Query {
    /// Nodes with their services and checks.
    Nodes(Selection),
    /// The same for the node with this name.
    Node(String),
    /// The totals of each service, over the selected instances.
    Services(Selection),
}

impl Evaluate for Query {
    fn topic(&self) -> Topic {
        catalog::Topic::All.into()
    }

    fn may_hide_changes(&self) -> bool {
        matches!(self, Self::Node(_))
    }

    fn signal(&self, _: &Snapshot) -> Option<Topic> {
        (!self.may_hide_changes()).then(|| self.topic())
    }

    fn visibility(&self, caller: &Caller) -> Visibility {
        caller.visibility_of(&[Resource::Node, Resource::Service])
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let rows = cx.snapshot;
        let json = match self {
            Self::Nodes(selection) => {
                let nodes = rows.nodes().1.filter(|it| selection.accepts(*it, cx.steps));
                cx.json(&nodes.map(|it| NodeSummary::of(it, rows)).collect::<Vec<_>>())
            }
            Self::Node(name) => match rows.node(name).1 {
                Some(node) => cx.json(&NodeSummary::of(node, rows)),
                None => return Ok(Answer::absent()),
            },
            Self::Services(selection) => {
                // Each spelling of a name has its own summary. Hashes are quicker to compare than names.
                let mut by_name = BTreeMap::new();
                for it in rows.all_health().filter(|it| selection.accepts(it, cx.steps)) {
                    let summary =
                        by_name.entry((fnv1a(it.service.name.as_bytes()), &it.service.name));
                    summary.or_insert_with(|| ServiceSummary::new(it.service)).add(&it);
                }
                let mut summaries: Vec<_> = by_name.into_values().collect();
                summaries.sort_unstable_by_key(|it| &it.first.name);
                cx.json(&summaries)
            }
        };
        Ok(json.into())
    }

    fn is_discovery(&self) -> bool {
        false
    }
}

struct NodeSummary<'a> {
    node: &'a Node,
    services: Vec<&'a Service>,
    checks: Vec<&'a Check>,
}

impl<'a> NodeSummary<'a> {
    fn of(node: &'a Node, rows: Reader<'a>) -> Self {
        let services = rows.node_services(&node.name).1.map(|it| it.services).unwrap_or_default();
        Self { node, services, checks: rows.node_checks(&node.name).1 }
    }
}

object! { NodeSummary<'_>, it =>
    "ID": it.node.id.map(|id| id.to_string()).unwrap_or_default(),
    "Node": it.node.name,
    "Address": it.node.address,
    "TaggedAddresses": it.node.tagged_addresses,
    "Meta": it.node.meta,
    "Services": it.services,
    "Checks": it.checks,
}

/// The totals of a service.
struct ServiceSummary<'a> {
    first: &'a Service,
    nodes: Vec<&'a String>,
    tags: Distinct<'a>,
    destinations: Distinct<'a>,
    sources: Distinct<'a>,
    /// The number of checks with each status.
    checks: [usize; 4],
}

/// The distinct values that are not empty, or `None` if there are none.
type Distinct<'a> = Option<BTreeSet<&'a String>>;

impl<'a> ServiceSummary<'a> {
    const fn new(first: &'a Service) -> Self {
        Self {
            first,
            nodes: Vec::new(),
            tags: None,
            destinations: None,
            sources: None,
            checks: [0; 4],
        }
    }

    fn add(&mut self, HealthInstance { node, service, checks }: &HealthInstance<'a>) {
        self.nodes.push(&node.name);
        extend(&mut self.tags, &service.tags);
        extend(&mut self.destinations, service.mesh.as_ref().map(|it| &it.destination));
        extend(&mut self.sources, service.meta.as_ref().and_then(|it| it.get("external-source")));
        for check in checks {
            self.checks[check.status as usize] += 1;
        }
    }
}

fn extend<'a>(all: &mut Distinct<'a>, values: impl IntoIterator<Item = &'a String>) {
    for value in values.into_iter().filter(|it| !it.is_empty()) {
        all.get_or_insert_default().insert(value);
    }
}

object! { ServiceSummary<'_>, it =>
    "Kind"?: *it.first.kind,
    "Name": it.first.name,
    "Tags": it.tags,
    "Nodes": it.nodes,
    "InstanceCount": it.nodes.len(),
    "ProxyFor"?: it.destinations,
    "ChecksPassing": it.checks[Status::Passing as usize],
    "ChecksWarning": it.checks[Status::Warning as usize],
    "ChecksCritical": it.checks[Status::Critical as usize],
    "ExternalSources": it.sources,
    "GatewayConfig": Raw("{}"),
}
