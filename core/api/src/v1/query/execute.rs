//! The execution of a prepared query on this datacenter's catalog.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use tribune_base::bug;
use tribune_base::secret::Secret;
use tribune_state::catalog::SERF_HEALTH;
use tribune_state::mesh::Route;
use tribune_state::prepared_query::{PreparedQuery, ServiceQuery};
use tribune_state::{HealthInstance, Instance, Node, Reader, Service, Status, aggregate};

use super::{render, template};
use crate::ask::distinct;
use crate::balance::{self, Order, Placement, ServiceLookup, Usage};
use crate::evaluate::{AGENT, Answer, QueryContext};
use crate::limits::{Exceeded, Limit};
use crate::plan::Consistency;
use crate::v1::catalog::has_tags;
use crate::v1::coordinate::Coordinates;
use crate::wire::error::Error;
use crate::wire::http::Content;
use crate::wire::http::QuerySource;

/// A request to execute a prepared query.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Execution {
    /// The id or the name of the query, or a name that matches its template.
    pub name: String,
    /// The highest number of instances; zero for all.
    pub limit: usize,
    /// Sort instances by their distance from this node. Empty: the query decides.
    pub near: String,
    /// Select only instances in a service mesh.
    pub connect: bool,
    /// The client.
    pub query_source: QuerySource,
    /// The token of the client, for other datacenters.
    pub token: Option<Secret>,
    /// The rules themselves instead of a name. Other datacenters send them, because each datacenter
    /// has its own prepared queries.
    pub rules: Option<ServiceQuery>,
    /// Answer with binary rows instead of JSON.
    pub rows: bool,
    /// The consistency of the answer, which the answer also contains.
    pub consistency: Consistency,
    /// Determines the order of instances with equal distance. It is random for each request, to
    /// spread the load.
    pub seed: u64,
    /// The client's datacenter, if it wants the addresses tagged `wan` for the instances of others.
    pub wan_addresses_outside: Option<String>,
}

/// A prepared query with the variables of its template replaced.
#[derive(Clone, Debug)]
pub(crate) struct Resolved<'a>(Cow<'a, PreparedQuery>);

/// The result of an execution.
pub(super) struct Executed<'a> {
    pub(super) query: &'a PreparedQuery,
    pub(super) instances: &'a [HealthInstance<'a>],
    pub(super) datacenter: &'a str,
    /// How many other datacenters were asked.
    pub(super) failovers: u64,
}

impl<'a> Resolved<'a> {
    /// Finds the query of an execution.
    pub(super) fn of(execution: &Execution, snapshot: Reader<'a>) -> Result<Self, Error> {
        let Some(service) = execution.rules.clone() else {
            return Self::find(snapshot, &execution.name);
        };
        Ok(Self(Cow::Owned(PreparedQuery { service, ..PreparedQuery::default() })))
    }

    /// Finds the query with this id or name, or the template that matches it.
    pub(crate) fn find(snapshot: Reader<'a>, name: &str) -> Result<Self, Error> {
        let (name, not_found) = (name_in(snapshot, name), || Error::not_found("Query not found"));
        let query = snapshot.resolve_query(name).ok_or_else(not_found)?;
        if !query.is_template() {
            return Ok(Self(Cow::Borrowed(query)));
        }
        if name.parse().is_ok_and(|it| query.id == it) {
            return Err(Error::bad(
                "prepared query templates can only be resolved up by name, not by ID",
            ));
        }
        let service = template::resolve(query, name)?;
        Ok(Self(Cow::Owned(PreparedQuery { service, ..query.clone() })))
    }

    /// The query without variables.
    pub(crate) fn query(&self) -> &PreparedQuery {
        &self.0
    }

    /// Whether the query sorts by the distance from the client's address.
    pub(crate) fn is_near_client(&self) -> bool {
        self.0.service.near == IP
    }
}

impl Execution {
    /// Executes the query in this datacenter.
    pub(super) fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let resolved = Resolved::of(self, cx.snapshot)?;
        let query = resolved.query();
        let found = self.instances(query, cx.snapshot, cx.coordinates, Order::ByZone);
        let instances = &Vec::from_iter(found.into_iter().map(|it| it.0));
        let datacenter = &cx.context.datacenter;
        let answer =
            Executed { query, instances, datacenter, failovers: 0 }.answer(self, cx.answer_max)?;
        Ok(answer.about(&query.service.service, cx.snapshot))
    }

    /// The instances that a query selects in this datacenter, in the order in which clients should
    /// try them.
    pub(crate) fn instances<'a>(
        &self,
        query: &PreparedQuery,
        snapshot: Reader<'a>,
        coordinates: &Coordinates,
        order: Order,
    ) -> Vec<(HealthInstance<'a>, Placement)> {
        let selected = self.selected(query, snapshot, coordinates);
        let mut found = balance::shuffle(selected, order, self.seed);
        let (rules, snapshot) = (&query.service, snapshot.for_query(query));
        if let Some(near) = self.near(rules, snapshot) {
            coordinates.sort(&mut found, near, snapshot, |it| &it.0.node.name);
            // Instances on the named node come first, also if other nodes have the same coordinate.
            let mut first = found.iter().take(NEAR_DEPTH_MAX);
            if let Some(at) = first.position(|it| it.0.node.name.eq_ignore_ascii_case(near)) {
                found.swap(0, at);
            }
        }
        if self.limit != 0 {
            found.truncate(self.limit);
        }
        found
    }

    /// Like [`instances`](Self::instances), for a caller that needs only the first few.
    pub(crate) fn draw<'a>(
        &self,
        query: &'a PreparedQuery,
        snapshot: Reader<'a>,
        coordinates: &Coordinates,
        order: Order,
    ) -> Box<dyn Iterator<Item = (Instance<'a>, Placement)> + 'a> {
        let (rules, rows) = (&query.service, snapshot.for_query(query));
        let (service, ignored) = (&rules.service, ignored_checks(rules));
        let is_ordered = self.limit != 0 || self.near(rules, rows).is_some();
        if rules.connect || self.connect || is_ordered || failed_nodes(rules, coordinates).is_some()
        {
            let all = self.instances(query, snapshot, coordinates, order).into_iter();
            return Box::new(all.map(|(it, placement)| (instance_of(&it), placement)));
        }
        let wants = wants(rules);
        let is_wanted = |it: Instance<'_>| wants(it.node, it.service);
        let has_ignored = !ignored.is_empty();
        let status = move |(it, status): (Instance<'a>, Status)| {
            let counts = status == Status::Passing || !has_ignored;
            Some(if counts { status } else { status_of(&rows.health_of(it)?, &ignored) })
        };
        // What the state knows about a whole service or a class counts all checks.
        let lookup = if has_ignored && rows.is_failing_open(service) {
            let all = rows.draw_statuses(service, self.seed).filter(|it| is_wanted(it.0));
            ServiceLookup::among(
                rows,
                rules.only_passing,
                all.filter_map(|it| Some((it.0, status(it)?))),
            )
        } else {
            ServiceLookup::new(rows, service, Route::Direct, rules.only_passing, is_wanted)
        };
        let drawn = if has_ignored {
            lookup.draw_each(service, order, self.seed, status)
        } else {
            lookup.draw(service, None, order, self.seed, status)
        };
        Box::new(drawn.filter(move |it| accepts(rules, it.1) && wants(it.0.node, it.0.service)))
    }

    /// All instances that a query selects in this datacenter, sorted by node and id.
    pub(crate) fn selected<'a>(
        &self,
        query: &PreparedQuery,
        snapshot: Reader<'a>,
        coordinates: &Coordinates,
    ) -> Vec<(HealthInstance<'a>, Placement)> {
        let route =
            if query.service.connect || self.connect { Route::Connect } else { Route::Direct };
        let (rules, rows) = (&query.service, snapshot.for_query(query));
        let (mut all, wants, ignored) =
            (rows.routed(&rules.service, route), wants(rules), ignored_checks(rules));
        all.retain(|it| wants(it.node, it.service));
        if let Some(failed) = failed_nodes(rules, coordinates) {
            all.retain(|it| !failed.contains(it.node.name.as_str()));
        }
        let statuses: Vec<_> =
            all.iter().map(|it| (instance_of(it), status_of(it, &ignored))).collect();
        let lookup = ServiceLookup::among(rows, rules.only_passing, statuses.iter().copied());
        let placed = all.into_iter().zip(statuses.into_iter().map(|it| lookup.judge(it)));
        placed.filter(|it| accepts(rules, it.1)).collect()
    }

    /// Whether a query selects an instance. That is fast if one passes all checks, because Raft's thread asks.
    pub(super) fn selects_any(
        &self,
        query: &PreparedQuery,
        snapshot: Reader<'_>,
        coordinates: &Coordinates,
    ) -> bool {
        let (rules, wants) = (&query.service, wants(&query.service));
        let failed = failed_nodes(rules, coordinates);
        let runs = |node: &Node| failed.is_none_or(|it| !it.contains(node.name.as_str()));
        let passes = |(it, status): (Instance<'_>, Status)| {
            status == Status::Passing && wants(it.node, it.service) && runs(it.node)
        };
        let mut all = snapshot.for_query(query).statuses(&rules.service);
        !(rules.connect || self.connect) && all.any(passes)
            || !self.selected(query, snapshot, coordinates).is_empty()
    }

    /// Whether this executes a query of this datacenter that names others. If another datacenter asks, it is
    /// already searching.
    pub fn has_failover(&self, snapshot: Reader<'_>) -> bool {
        let find = || snapshot.resolve_query(name_in(snapshot, &self.name));
        self.rules.is_none() && find().is_some_and(|it| fails_over(&it.service))
    }

    /// The node from which distances are measured. The request takes precedence over the prepared
    /// query.
    fn near<'a>(&'a self, rules: &'a ServiceQuery, snapshot: Reader<'a>) -> Option<&'a str> {
        let near = if self.near.is_empty() { &rules.near } else { &self.near };
        match near.as_str() {
            "" => None,
            AGENT => Some(&self.query_source.agent),
            IP => {
                let nodes = snapshot.node_by_address(&self.query_source.ip?.to_string());
                nodes.first().map(|it| it.name.as_str())
            }
            node => Some(node),
        }
    }
}

/// The name in `_NAME._PROTOCOL`, the form of RFC 2782. A query or a template that is made for this form gets all of it.
pub(super) fn name_in<'a>(snapshot: Reader<'_>, text: &'a str) -> &'a str {
    let protocol = text.rsplit_once('.').filter(|it| it.1.starts_with('_'));
    let Some(name) = protocol.and_then(|it| it.0.strip_prefix('_')) else { return text };
    let has_form =
        |it: &PreparedQuery| it.name.starts_with('_') || it.template.regexp.contains('_');
    if snapshot.resolve_query(text).is_some_and(has_form) { text } else { name }
}

/// A query with failover takes kept instances only when no other datacenter has healthy ones.
fn accepts(rules: &ServiceQuery, placement: Placement) -> bool {
    placement.usage == Usage::Healthy || placement.is_usable() && !fails_over(rules)
}

/// The nodes that a query leaves out although the catalog does not have their failure.
fn failed_nodes<'a>(
    rules: &ServiceQuery,
    coordinates: &'a Coordinates,
) -> Option<&'a BTreeSet<Arc<str>>> {
    let loss = coordinates.quorum_loss.as_ref()?;
    let ignores_agents = rules.ignore_check_ids.iter().flatten().any(|it| it == SERF_HEALTH);
    (fails_over(rules) && !ignores_agents && !bug!(D10)).then_some(&loss.failed)
}

/// A set keeps the work for an instance independent of the length of the rules.
pub(super) fn ignored_checks(rules: &ServiceQuery) -> BTreeSet<&String> {
    rules.ignore_check_ids.iter().flatten().collect()
}

pub(super) fn status_of(instance: &HealthInstance<'_>, ignored: &BTreeSet<&String>) -> Status {
    aggregate(instance.checks.iter().copied().filter(|it| !ignored.contains(&it.id)))
}

const fn instance_of<'a>(it: &HealthInstance<'a>) -> Instance<'a> {
    Instance { node: it.node, service: it.service }
}

pub(super) fn fails_over(rules: &ServiceQuery) -> bool {
    rules.failover.nearest_n != 0
        || rules.failover.datacenters.as_ref().is_some_and(|it| !it.is_empty())
}

/// Tests the tags and the metadata of an instance.
fn wants(rules: &ServiceQuery) -> impl Fn(&Node, &Service) -> bool {
    let tags = rules.tags.iter().flatten();
    let unwanted =
        distinct(tags.clone().filter_map(|it| it.strip_prefix('!')).map(str::to_ascii_lowercase));
    let wanted = distinct(tags.filter(|it| !it.starts_with('!')).map(|it| it.to_ascii_lowercase()));
    move |node, service| {
        let is_unwanted = |it: &String| unwanted.binary_search(&it.to_ascii_lowercase()).is_ok();
        wants_node(rules, node)
            && wants_service(rules, service)
            && has_tags(service, &wanted)
            && (unwanted.is_empty() || !service.tags.iter().any(is_unwanted))
    }
}

fn wants_node(rules: &ServiceQuery, node: &Node) -> bool {
    let has = |(key, value): (&String, &String)| {
        node.meta.as_ref().and_then(|it| it.get(key)).is_some_and(|it| it == value)
    };
    rules.node_meta.iter().flatten().all(has)
}

fn wants_service(rules: &ServiceQuery, service: &Service) -> bool {
    let has_meta = |(key, value): (&String, &String)| {
        service.meta.as_ref().and_then(|it| it.get(key)).is_some_and(|it| it == value)
    };
    rules.service_meta.iter().flatten().all(has_meta)
}

impl Executed<'_> {
    /// The answer in the format that `execution` requests. Each instance repeats its node.
    pub(super) fn answer(&self, execution: &Execution, limit: Limit) -> Result<Answer, Exceeded> {
        Ok(if execution.rows {
            Answer::new(Content::None, self.encode(limit)?)
        } else {
            render::executed(self, execution, limit)?.into()
        })
    }
}

/// The node name that stands for the client's own node.
const IP: &str = "_ip";

/// How many of the nearest instances are searched for one on the named node. Several nodes may share a
/// machine and thus a coordinate.
const NEAR_DEPTH_MAX: usize = 10;
