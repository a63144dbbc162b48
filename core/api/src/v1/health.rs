//! `/v1/health/*`: checks, and the instances of services with their checks.

use std::slice;

use tribune_acl::{Caller, Visibility};
use tribune_base::id::Index;
use tribune_state::mesh::Route;
use tribune_state::{Check, HealthInstance, Reader, Snapshot, Status, Topic, catalog};

use crate::ask::{self, Ask};
use crate::balance::{Placement, ServiceLookup};
use crate::endpoint::{Endpoint, Listing, Properties};
use crate::evaluate::{
    Answer, Evaluate, QueryContext, Selection, catalog_index, visibility_of_services,
};
use crate::filter::Rows;
use crate::limits::Steps;
use crate::plan::Plan;
use crate::traffic;
use crate::v1::catalog::has_tags;
use crate::wan::Translated;
use crate::wire::error::Error;
use crate::wire::http::Method::Get;
use crate::wire::json::{Json, Object, Or, Render, fields, object};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Get.at("/v1/health/service/", |ask| service(ask, Route::Direct)).with(HEALTH),
    Get.at("/v1/health/connect/", |ask| service(ask, Route::Connect)).with(HEALTH),
    Get.at("/v1/health/ingress/", |ask| service(ask, Route::Ingress))
        .with(DEFAULT.counted_for(traffic::of_service)),
    Get.at("/v1/health/checks/", |ask| {
        let service = ask.name("Missing service name")?;
        ask.list(Query::OfService { service, selection: ask.selection(Rows::Checks)? })
    })
    .with(CHECKS.counted_for(traffic::of_service)),
    Get.at("/v1/health/node/", |ask| {
        let node = ask.name("Missing node name")?;
        ask.list(Query::OfNode { node, selection: ask.selection(Rows::Checks)? })
    })
    .with(CHECKS),
    Get.at("/v1/health/state/", |ask| {
        let state = ask.name("Missing check state")?;
        ask.list(Query::InState { state, selection: ask.selection(Rows::Checks)? })
    })
    .with_properties_from(|state| if state == "any" { CHECKS } else { IN_STATE }),
];

/// The properties of the endpoints above that name none.
pub(crate) const DEFAULT: Properties = Properties::cached(Listing::Other);
const HEALTH: Properties = Properties::cached(Listing::Health).counted_for(traffic::of_service);
const CHECKS: Properties = Properties::cached(Listing::Checks);
const IN_STATE: Properties = Properties::cached(Listing::ChecksInState);

/// A query to the checks.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Query {
    /// The instances of a service, with their nodes and checks.
    Service {
        /// The name of the service.
        service: String,
        /// Tags that an instance must have.
        tags: Vec<String>,
        /// Whether all checks of an instance must pass.
        passing: bool,
        /// Which instances.
        selection: Selection,
    },
    /// The checks of a service.
    OfService {
        /// The name of the service.
        service: String,
        /// Which checks.
        selection: Selection,
    },
    /// The checks of a node.
    OfNode {
        /// The name of the node.
        node: String,
        /// Which checks.
        selection: Selection,
    },
    /// The checks in a state.
    InState {
        /// `any`, `passing`, `warning` or `critical`. No check is in another state.
        state: String,
        /// Which checks.
        selection: Selection,
    },
}

impl Evaluate for Query {
    fn topic(&self) -> Topic {
        match self {
            Self::Service { selection, .. } if selection.route != Route::Direct => {
                catalog::Topic::All.into()
            }
            Self::Service { service, .. } => catalog::Topic::health(service).into(),
            Self::OfService { service, selection } => {
                selection.topic(catalog::Topic::service_checks(service))
            }
            Self::OfNode { node, selection } => selection.topic(catalog::Topic::node_checks(node)),
            Self::InState { state, selection } => {
                selection.topic(catalog::Topic::Status(counted_as(state)))
            }
        }
    }

    fn narrow_topics(&self, rows: Reader<'_>) -> Option<Vec<Topic>> {
        let Self::Service { service, selection, .. } = self else { return None };
        (selection.route != Route::Direct).then(|| rows.topics_of_route(service, selection.route))
    }

    fn index(&self, snapshot: &Snapshot) -> Index {
        catalog_index(&self.topic(), snapshot)
    }

    fn may_hide_changes(&self) -> bool {
        self.selection().is_some_and(|it| it.route != Route::Direct)
    }

    fn signal(&self, _: &Snapshot) -> Option<Topic> {
        Some(self.topic())
            .filter(|it| *it == catalog::Topic::All.into() && !self.may_hide_changes())
    }

    fn visibility(&self, caller: &Caller) -> Visibility {
        let names = match self {
            Self::Service {
                service, selection: Selection { route: Route::Direct, .. }, ..
            }
            | Self::OfService { service, .. } => slice::from_ref(service),
            Self::Service { .. } | Self::OfNode { .. } | Self::InState { .. } => &[],
        };
        visibility_of_services(caller, names)
    }

    fn selection(&self) -> Option<&Selection> {
        let (Self::Service { selection, .. }
        | Self::OfService { selection, .. }
        | Self::OfNode { selection, .. }
        | Self::InState { selection, .. }) = self;
        Some(selection)
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let by_id: CheckKey = |it| [&it.node, &it.id, ""];
        match self {
            Self::Service { service, tags, passing, selection } => {
                instances(service, tags, *passing, selection, cx)
            }
            Self::OfService { service, selection } => {
                let mut all = cx.snapshot.service_checks_from(service, cx.page.position());
                checks(&mut all, |it| [&it.node, &it.service_id, &it.id], selection, cx)
            }
            Self::OfNode { node, selection } => {
                checks(&mut cx.snapshot.node_checks(node).1.into_iter(), by_id, selection, cx)
            }
            Self::InState { state, selection } => {
                let (status, from) = (counted_as(state), cx.page.position());
                let all: &mut dyn Iterator<Item = _> =
                    match selection.indexed_nodes(cx.snapshot, from.0.clone()) {
                        // The failing checks are usually fewer than those of the nodes.
                        Some(nodes) if status.is_none_or(|it| it == Status::Passing) => {
                            &mut nodes.flat_map(|it| cx.snapshot.node_checks(&it.name).1)
                        }
                        Some(_) | None => &mut cx.snapshot.checks_from(status, from),
                    };
                checks(
                    &mut all.filter(|it| state == ANY || it.status_word() == state),
                    by_id,
                    selection,
                    cx,
                )
            }
        }
    }
}

/// The status of the checks in a state, which may be a word such as `unknown`. `None` for all checks.
fn counted_as(state: &str) -> Option<Status> {
    (state != ANY).then(|| state.parse().unwrap_or(Status::Critical))
}

const ANY: &str = "any";

object! { HealthInstance<'_>, it => "Node": it.node, "Service": it.service, "Checks": it.checks }

impl Render for Check {
    fn render(&self, json: &mut Json) {
        let definition = Or(self.definition.as_deref(), "{}");
        Object(|json: &mut Json| check_fields(self, self.kind_word(), &definition, json))
            .render(json);
    }
}

pub(crate) fn check_fields(it: &Check, kind: &str, definition: &impl Render, json: &mut Json) {
    fields! { json,
        "Node": it.node,
        "CheckID": it.id,
        "Name": it.name,
        "Status": it.status_word(),
        "Notes": it.notes,
        "Output": it.output,
        "ServiceID": it.service_id,
        "ServiceName": it.service_name,
        "ServiceTags": it.service_tags,
        "Type": kind,
        "ExposedPort": 0_u64,
        "Definition": definition,
        "CreateIndex": it.create,
        "ModifyIndex": it.modify,
    }
}

fn service(ask: &Ask<'_>, route: Route) -> Result<Plan, Error> {
    let service = ask.name("Missing service name")?;
    let preferred_zone = ask.preferred_zone();
    let selection = Selection { route, preferred_zone, ..ask.selection(Rows::HealthInstances)? };
    ask.list(Query::Service { service, tags: ask.tags(), passing: passing(ask)?, selection })
}

/// Whether the client wants only instances whose checks all pass.
pub(crate) fn passing(ask: &Ask<'_>) -> Result<bool, Error> {
    match ask.param("passing") {
        None => Ok(false),
        Some("") => Ok(true),
        Some(text) => ask::parse_bool(text).ok_or_else(|| Error::bad("Invalid value for ?passing")),
    }
}

/// Whether the client wants this instance.
pub(crate) fn is_wanted(
    it: &HealthInstance<'_>,
    tags: &[String],
    passing: bool,
    selection: &Selection,
    steps: &Steps,
) -> bool {
    (!passing || is_passing(it))
        && has_tags(it.service, tags)
        && selection.has_node(it.node)
        && selection.accepts(it, steps)
}

fn is_passing(instance: &HealthInstance<'_>) -> bool {
    instance.checks.iter().all(|it| it.status == Status::Passing)
}

fn instances(
    service: &str,
    tags: &[String],
    passing: bool,
    selection: &Selection,
    cx: &QueryContext<'_>,
) -> Result<Answer, Error> {
    let all: &mut dyn Iterator<Item = _> = if selection.route == Route::Direct {
        &mut cx.snapshot.health_from(service, cx.page.position())
    } else {
        &mut cx.snapshot.routed(service, selection.route).into_iter()
    };
    let is_selected = |it: &HealthInstance<'_>| is_wanted(it, tags, false, selection, cx.steps);
    let needs_rules = passing || selection.preferred_zone.is_some();
    let wants = |it| cx.snapshot.health_of(it).is_some_and(|it| is_selected(&it));
    let lookup = needs_rules
        .then(|| ServiceLookup::new(cx.snapshot, service, selection.route, passing, wants));
    let is_listed = |it: &HealthInstance<'_>| {
        !passing || is_passing(it) || lookup.is_some_and(|rules| rules.judge_checks(it).is_usable())
    };
    let wanted: &mut dyn Iterator<Item = _> = match selection.preferred_zone.as_ref().zip(lookup) {
        None => &mut all.filter(|it| is_listed(it) && is_selected(it)),
        Some((caller, lookup)) => {
            let all: Vec<_> = all.filter(is_selected).collect();
            let mut placed: Vec<(Placement, _)> =
                lookup.place(&all, caller).into_iter().zip(all).collect();
            placed.retain(|it| !it.0.is_standby() && is_listed(&it.1));
            placed.sort_by_key(|it| !it.0.is_in_own_zone);
            &mut placed.into_iter().map(|it| it.1)
        }
    };
    let rows = wanted.map(|row| Translated { row, wan: selection.wan_addresses });
    selection
        .render(rows, cx, |it| [&it.row.node.name, &it.row.service.id, ""])
        .map(|it| it.about(service, cx.snapshot))
}

/// What a list of checks is ordered by.
type CheckKey = for<'a> fn(&'a &Check) -> [&'a str; 3];

fn checks(
    all: &mut dyn Iterator<Item = &Check>,
    key: CheckKey,
    selection: &Selection,
    cx: &QueryContext<'_>,
) -> Result<Answer, Error> {
    let has_node = |check: &Check| {
        selection.node_meta.is_empty()
            || cx.snapshot.node(&check.node).1.is_some_and(|it| selection.has_node(it))
    };
    selection.render(all.filter(|it| has_node(it) && selection.accepts(*it, cx.steps)), cx, key)
}
