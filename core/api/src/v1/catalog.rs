//! `/v1/catalog/*`: nodes and the services on them.

pub(crate) mod definition;
mod gateway;
pub(crate) mod place;
pub(crate) mod registration;

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use tribune_acl::{Caller, Resource, Visibility};
use tribune_base::id::Index;
use tribune_state::catalog::{Command, Name, Topic};
use tribune_state::mesh::{self, Route};
use tribune_state::{
    self as state, Instance, Node, NodeServices, Reader, Service, ServiceAddress, Snapshot, Weights,
};

use self::place::{locality, ports, socket_path};
use crate::ask::Ask;
use crate::endpoint::{Cost, Endpoint, Listing, Properties};
use crate::evaluate::{
    Answer, Evaluate, QueryContext, Selection, catalog_index, visibility_of_services,
};
use crate::filter::Rows;
use crate::plan::{Plan, StatusCall, WriteAnswer};
use crate::traffic::{self, Question};
use crate::wan::{self, Translate, Translated};
use crate::wire::body;
use crate::wire::error::Error;
use crate::wire::http::Method::{Get, Put};
use crate::wire::json::{Json, Map, Or, Raw, Render, object};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Get.at("/v1/catalog/nodes", |ask| ask.list(Query::Nodes(ask.selection(Rows::Nodes)?))),
    Get.at("/v1/catalog/services", |ask| {
        ask.read(Query::Services(ask.selection(Rows::Instances)?))
    }),
    Get.at("/v1/catalog/service/", |ask| service(ask, Route::Direct)).with(INSTANCES),
    Get.at("/v1/catalog/connect/", |ask| service(ask, Route::Connect)).with(INSTANCES),
    Get.at("/v1/catalog/gateway-services/", |ask| {
        ask.read(Query::Gateway(ask.name("Missing gateway name")?))
    }),
    Get.at("/v1/catalog/node/", |ask| {
        let node = ask.name("Missing node name")?;
        ask.read(Query::Node { node, selection: ask.selection(Rows::Services)? })
    })
    .with(NODE),
    Get.at("/v1/catalog/node-services/", |ask| {
        let node = ask.name("Missing node name")?;
        ask.read(Query::NodeServices { node, selection: ask.selection(Rows::Services)? })
    })
    .with(NODE),
    Get.at("/v1/catalog/datacenters", |ask| {
        Ok(Plan::Status(StatusCall::Datacenters { pretty: ask.pretty() }))
    }),
    Get.at("/v1/catalog/refused", |ask| traffic::plan_survey(ask, Question::Refusals))
        .with(Properties::DEFAULT),
    Put.at("/v1/catalog/register", register).with(CHANGE),
    Put.at("/v1/catalog/deregister", deregister).with(CHANGE),
];

/// The properties of the endpoints above that name none.
pub(crate) const DEFAULT: Properties = Properties::cached(Listing::Other);
const INSTANCES: Properties =
    Properties::cached(Listing::Instances).counted_for(traffic::of_service);
const CHANGE: Properties = Properties { cost: Cost::Body, ..DEFAULT };
const NODE: Properties = Properties::cached(Listing::NodeServices);

/// A query to the catalog.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Query {
    /// Nodes.
    Nodes(Selection),
    /// The names and tags of services. The selection applies to their instances.
    Services(Selection),
    /// The instances of a service.
    Service {
        /// The name of the service.
        service: String,
        /// Tags that an instance must have.
        tags: Vec<String>,
        /// Which instances.
        selection: Selection,
    },
    /// The services behind the gateway with this name.
    Gateway(String),
    /// A node and its services, as an object by id.
    Node {
        /// The name of the node, its id, or the beginning of its id.
        node: String,
        /// Which services.
        selection: Selection,
    },
    /// A node and its services, as a list.
    NodeServices {
        /// The name of the node, its id, or the beginning of its id.
        node: String,
        /// Which services.
        selection: Selection,
    },
}

impl Evaluate for Query {
    fn topic(&self) -> state::Topic {
        match self {
            Self::Nodes(_) => Topic::Nodes.into(),
            Self::Services(selection) if selection.filter.is_some() => Topic::All.into(),
            Self::Services(selection) => selection.topic(Topic::Services),
            Self::Gateway(_) => Topic::All.into(),
            Self::Service { selection, .. } if selection.route != Route::Direct => {
                Topic::All.into()
            }
            Self::Service { service, .. } => Topic::service(service).into(),
            Self::Node { node, .. } | Self::NodeServices { node, .. } => node_topic(node).into(),
        }
    }

    fn narrow_topics(&self, rows: Reader<'_>) -> Option<Vec<state::Topic>> {
        (self.topic() == Topic::All.into()).then(|| match self {
            Self::Nodes(_) | Self::Services(_) => WITHOUT_CHECKS.map(Into::into).into(),
            Self::Gateway(_) => vec![Topic::Services.into(), mesh::Topic.into()],
            Self::Service { service, selection, .. } => {
                rows.topics_of_route(service, selection.route)
            }
            Self::Node { node, .. } | Self::NodeServices { node, .. } => {
                let found = rows.resolve_node(node);
                // A name takes precedence, while any node can come to match an id.
                let is_named = found.is_some_and(|it| it.name.eq_ignore_ascii_case(node));
                let own = found.map(|it| Topic::node_services(&it.name));
                own.into_iter().chain((!is_named).then_some(Topic::Nodes)).map(Into::into).collect()
            }
        })
    }

    fn index(&self, snapshot: &Snapshot) -> Index {
        if matches!(self, Self::Services(_)) && self.topic() == Topic::All.into() {
            let [nodes, services] = WITHOUT_CHECKS.map(|it| snapshot.index_of(&it.into()));
            return nodes.max(services);
        }
        catalog_index(&self.topic(), snapshot)
    }

    fn may_hide_changes(&self) -> bool {
        !matches!(self, Self::Services(_)) && self.topic() == Topic::All.into()
    }

    /// Gateways such as APISIX watch only the list of services, and then read the instances of each.
    fn signal(&self, _: &Snapshot) -> Option<state::Topic> {
        matches!(self, Self::Services(_)).then(|| self.topic())
    }

    fn visibility(&self, caller: &Caller) -> Visibility {
        if let Self::Service {
            service, selection: Selection { route: Route::Direct, .. }, ..
        } = self
        {
            visibility_of_services(caller, slice::from_ref(service))
        } else if let Self::Nodes(_) = self {
            caller.visibility_of(&[Resource::Node])
        } else {
            visibility_of_services(caller, &[])
        }
    }

    fn selection(&self) -> Option<&Selection> {
        match self {
            Self::Nodes(selection)
            | Self::Services(selection)
            | Self::Service { selection, .. }
            | Self::Node { selection, .. }
            | Self::NodeServices { selection, .. } => Some(selection),
            Self::Gateway(_) => None,
        }
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let json = match self {
            Self::Nodes(selection) => {
                let nodes = selection.nodes(cx.snapshot, cx.page.position().0);
                let nodes = nodes.filter(|it| selection.accepts(*it, cx.steps));
                let rows = nodes.map(|row| Translated { row, wan: selection.wan_addresses });
                return selection.render(rows, cx, |it| [&it.row.name, "", ""]);
            }
            Self::Services(selection) if *selection == Selection::default() => {
                cx.json(&cx.snapshot.services().1)
            }
            Self::Services(selection) => cx.json(&services(selection, cx)),
            Self::Gateway(name) => gateway::services(name, cx.snapshot, cx.answer_max)?,
            Self::Service { service, tags, selection } => {
                return instances(service, tags, selection, cx);
            }
            Self::Node { node, selection } => match node_services(node, selection, cx) {
                Some(found) => wan::render(&ById(found), selection.wan_addresses),
                None => cx.json(&None::<ById<'_>>),
            },
            Self::NodeServices { node, selection } => match node_services(node, selection, cx) {
                Some(found) => wan::render(&found, selection.wan_addresses),
                None => cx.json(&object! { "Node": None::<&Node>, "Services": None::<&Service> }),
            },
        };
        Ok(json.into())
    }
}

/// What a list of services with a filter depends on.
const WITHOUT_CHECKS: [Topic; 2] = [Topic::Nodes, Topic::Services];

object! { Node, it =>
    "ID": Or(it.id, r#""""#),
    "Node": it.name,
    "Address": it.address,
    "Datacenter": it.datacenter,
    "TaggedAddresses": it.tagged_addresses,
    "Meta": it.meta,
    "CreateIndex": it.create,
    "ModifyIndex": it.modify,
}

object! { Service, it =>
    "Kind"?: *it.kind,
    "ID": it.id,
    "Service": it.name,
    "Tags": it.tags,
    "Address": it.address,
    "TaggedAddresses"?: it.tagged_addresses,
    "Meta": it.meta,
    "Port": it.port,
    "Ports"?: ports(it),
    "SocketPath"?: socket_path(it),
    "Weights": it.weights,
    "EnableTagOverride": it.enable_tag_override,
    "Locality"?: locality(it),
    "Proxy": proxy(it),
    "Connect": Or(connect(it), "{}"),
    "PeerName": "",
    "CreateIndex": it.create,
    "ModifyIndex": it.modify,
}

object! { Instance<'_>, it =>
    "ID": Or(it.node.id, r#""""#),
    "Node": it.node.name,
    "Address": it.node.address,
    "Datacenter": it.node.datacenter,
    "TaggedAddresses": it.node.tagged_addresses,
    "NodeMeta": it.node.meta,
    "ServiceKind": *it.service.kind,
    "ServiceID": it.service.id,
    "ServiceName": it.service.name,
    "ServiceTags": it.service.tags,
    "ServiceAddress": it.service.address,
    "ServiceTaggedAddresses"?: it.service.tagged_addresses,
    "ServiceWeights": it.service.weights,
    "ServiceMeta": Or(it.service.meta.as_ref(), "{}"),
    "ServicePort": it.service.port,
    "ServicePorts"?: ports(it.service),
    "ServiceSocketPath"?: socket_path(it.service),
    "ServiceEnableTagOverride": it.service.enable_tag_override,
    "ServiceLocality"?: locality(it.service),
    "ServiceProxy": proxy(it.service),
    "ServiceConnect": Or(connect(it.service), "{}"),
    "CreateIndex": it.service.create,
    "ModifyIndex": it.service.modify,
}

object! { ServiceAddress, it => "Address": it.address, "Port": it.port }
object! { Weights, it => "Passing": it.passing, "Warning": it.warning }
object! { NodeServices<'_>, it => "Node": it.node, "Services": it.services }

/// A node with an object of its services by id, instead of a list.
struct ById<'a>(NodeServices<'a>);

object! { ById<'_>, it =>
    "Node": it.0.node,
    "Services": Map(it.0.services.iter().map(|it| (&it.id, it))),
}

impl Translate for ById<'_> {
    fn render_wan(&self, json: &mut Json) {
        wan::with_node_services(&self.0, |it| ById(it).render(json));
    }
}

/// The field `Proxy` of a service.
pub(crate) fn proxy(service: &Service) -> Raw<&str> {
    Raw(service.mesh.as_ref().and_then(|it| it.proxy.as_deref()).unwrap_or(NO_PROXY))
}

/// The field `Connect` of a service, unless it is empty.
pub(crate) fn connect(service: &Service) -> Option<Raw<&str>> {
    service.mesh.as_ref()?.native.then_some(Raw(r#"{"Native":true}"#))
}

/// The service mesh settings of a service outside any service mesh.
const NO_PROXY: &str = r#"{"MeshGateway":{},"Expose":{}}"#;

fn service(ask: &Ask<'_>, route: Route) -> Result<Plan, Error> {
    let (service, tags) = (ask.name("Missing service name")?, ask.tags());
    let selection = Selection { route, ..ask.selection(Rows::Instances)? };
    ask.list(Query::Service { service, tags, selection })
}

fn register(ask: &Ask<'_>) -> Result<Plan, Error> {
    let body = body::parse(&ask.request.body)?;
    let request = registration::register(&body, ask.context)?;
    let command = Command::Register(request.body);
    Ok(ask.commit_in(&request.datacenter, command, WriteAnswer::Bool))
}

fn deregister(ask: &Ask<'_>) -> Result<Plan, Error> {
    let request = registration::deregister(&body::parse(&ask.request.body)?)?;
    let command = Command::Deregister(request.body);
    Ok(ask.commit_in(&request.datacenter, command, WriteAnswer::Bool))
}

/// The topic of a node that is given by its name, its id, or the beginning of its id. Only the
/// state knows which of them the text is, so a text that could be an id has the index of the whole
/// catalog.
fn node_topic(text: &str) -> Topic {
    let could_be_id =
        2 <= text.len() && text.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-');
    if could_be_id { Topic::All } else { Topic::node_services(text) }
}

fn instances(
    service: &str,
    tags: &[String],
    selection: &Selection,
    cx: &QueryContext<'_>,
) -> Result<Answer, Error> {
    let all: &mut dyn Iterator<Item = _> = if selection.route == Route::Direct {
        &mut cx.snapshot.service_from(service, cx.page.position())
    } else {
        let found = cx.snapshot.routed(service, selection.route).into_iter();
        &mut found.map(|it| Instance { node: it.node, service: it.service })
    };
    let wanted = all.filter(|it| {
        has_tags(it.service, tags) && selection.has_node(it.node) && selection.accepts(it, cx.steps)
    });
    let rows = wanted.map(|row| Translated { row, wan: selection.wan_addresses });
    selection.render(rows, cx, |it| [&it.row.node.name, &it.row.service.id, ""])
}

/// The names and tags of the instances that the client wants.
fn services<'a>(
    selection: &Selection,
    cx: &QueryContext<'a>,
) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
    let snapshot = cx.snapshot;
    let mut services: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for node in selection.nodes(snapshot, Name::default()) {
        let (_, found) = snapshot.node_services(&node.name);
        let found = found.into_iter().flat_map(|it| it.services);
        for service in
            found.filter(|service| selection.accepts(&Instance { node, service }, cx.steps))
        {
            let tags = services.entry(&service.name).or_default();
            tags.extend(service.tags.iter().map(String::as_str));
        }
    }
    services
}

/// The node that `text` names, with the services that the client wants.
fn node_services<'a>(
    text: &str,
    selection: &Selection,
    cx: &QueryContext<'a>,
) -> Option<NodeServices<'a>> {
    let node = cx.snapshot.resolve_node(text)?;
    let mut found = cx.snapshot.node_services(&node.name).1?;
    found.services.retain(|it| selection.accepts(*it, cx.steps));
    Some(found)
}

pub(crate) fn has_tag(service: &Service, tag: &str) -> bool {
    service.tags.iter().any(|it| it.eq_ignore_ascii_case(tag))
}

/// Whether an instance has all of `tags`. Upper and lower case are equal.
pub(crate) fn has_tags(service: &Service, tags: &[String]) -> bool {
    // A few tags are found fastest without a set.
    if tags.len() <= 8 {
        return tags.iter().all(|tag| has_tag(service, tag));
    }
    let own: BTreeSet<_> = service.tags.iter().map(|it| it.to_ascii_lowercase()).collect();
    tags.iter().all(|it| own.contains(&it.to_ascii_lowercase()))
}
