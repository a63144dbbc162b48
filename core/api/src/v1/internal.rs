//! `/v1/internal/ui/*`: the summaries behind the original's web interface, which other dashboards read too.

use std::collections::{BTreeMap, BTreeSet};

use tribune_acl::{Caller, Resource, Visibility};
use tribune_state::{
    Check, HealthInstance, Node, Reader, Service, Snapshot, Status, Topic, catalog,
};

use crate::ask::distinct;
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
                // Each spelling of a name has its own summary.
                let mut by_name = BTreeMap::<_, Vec<_>>::new();
                let names = distinct(rows.services().1.into_keys().map(catalog::fold));
                let all = names.iter().flat_map(|it| rows.health_from(it, Default::default()));
                for it in all.filter(|it| selection.accepts(it, cx.steps)) {
                    by_name.entry(&it.service.name).or_default().push(it);
                }
                cx.json(&by_name.into_values().map(ServiceSummary).collect::<Vec<_>>())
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

/// Invariant: there is at least one instance.
struct ServiceSummary<'a>(Vec<HealthInstance<'a>>);

impl<'a> ServiceSummary<'a> {
    /// The distinct values of all instances, or `None` if there are none.
    fn union<I: IntoIterator<Item = &'a String>>(
        &self,
        values: impl Fn(&'a Service) -> I,
    ) -> Option<BTreeSet<&'a String>> {
        let all = self.0.iter().flat_map(|it| values(it.service));
        let all: BTreeSet<_> = all.filter(|it| !it.is_empty()).collect();
        (!all.is_empty()).then_some(all)
    }

    fn count(&self, status: Status) -> usize {
        self.0.iter().flat_map(|it| &it.checks).filter(|it| it.status == status).count()
    }
}

object! { ServiceSummary<'_>, it =>
    "Kind"?: *it.0[0].service.kind,
    "Name": it.0[0].service.name,
    "Tags": it.union(|it| &it.tags),
    "Nodes": it.0.iter().map(|it| &it.node.name).collect::<Vec<_>>(),
    "InstanceCount": it.0.len(),
    "ProxyFor"?: it.union(|it| it.mesh.as_ref().map(|it| &it.destination)),
    "ChecksPassing": it.count(Status::Passing),
    "ChecksWarning": it.count(Status::Warning),
    "ChecksCritical": it.count(Status::Critical),
    "ExternalSources": it.union(|it| it.meta.as_ref()?.get("external-source")),
    "GatewayConfig": Raw("{}"),
}
