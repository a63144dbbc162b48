//! One service.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tribune_state::history::HealthChange;
use tribune_state::{HealthInstance, Node, Status};
use tribune_ui::page::{Instance, Placement, Service};
use tribune_ui::{Counts, Health, List, Section, segment};

use super::Place;
use super::condition::Condition;
use super::frame::{absent, document, frame, instance_health};
use super::history::{check_row, day, events};
use crate::evaluate::QueryContext;
use crate::filter::Rows;
use crate::sort;
use crate::wire::parameter::decode;

pub(super) fn render(
    place: Place,
    name: &str,
    list: &List,
    cx: &QueryContext<'_>,
) -> (u16, String) {
    let frame = frame(place, Section::Services, cx);
    let (_, mut instances) = cx.snapshot.health_service(name);
    let Some(first) = instances.first().map(|it| it.service) else {
        let names = cx.snapshot.service_sizes().map(|it| &**it.0);
        let title = format!("No service has the name {name}");
        let history = events(&changes(name, BTreeSet::new(), cx), &[], cx);
        return absent(frame, cx, title, history, name, names, |links, it| links.service(it));
    };
    let mut counts = Counts::default();
    let status = |it: &HealthInstance<'_>| instance_health(&it.checks);
    instances.iter().for_each(|it| counts.add(status(it), 1));
    let history = changes(name, instances.iter().map(|it| &*it.node.name).collect(), cx);
    let versions = versions(&instances, status);
    sort::by_key(&mut instances, |it| Reverse(status(it)));
    let (condition, invalid_filter) = Condition::parse(&list.filter, Rows::HealthInstances);
    let mut matching = Counts::default();
    let found = instances.iter().filter(|it| matches(it, &condition, cx));
    let found = found.inspect(|it| matching.add(status(it), 1));
    let found: Vec<_> =
        found.filter(|it| list.health.is_none_or(|want| want == status(it))).collect();
    let shown: Vec<_> = list.on_page(found.into_iter()).collect();
    let tags: BTreeSet<_> = instances.iter().flat_map(|it| &it.service.tags).collect();
    let is_common = |pair: &(&String, &String)| {
        let has = |it: &HealthInstance<'_>| {
            it.service.meta.as_ref().is_some_and(|it| it.get(pair.0) == Some(pair.1))
        };
        pair.0 != VERSION && instances.iter().all(has)
    };
    let folder = format!("config/{}/", first.name);
    let has_config = cx.listable(folder.as_bytes()).is_some()
        && cx.snapshot.kv_list(folder.as_bytes()).1.next().is_some();
    let queries = cx.snapshot.prepared_queries().1;
    let queries = queries.filter(|it| it.service.service.eq_ignore_ascii_case(name));
    let services: Vec<_> = instances.iter().map(|it| it.service).collect();
    let ports: BTreeSet<_> = services.iter().map(|it| it.port).filter(|it| *it != 0).collect();
    let has_one_weight = services.iter().all(|it| it.weights == first.weights);
    let placement = |it: &&HealthInstance<'_>| Placement {
        zone: it.service.locality().zone,
        weight: (!has_one_weight).then_some(it.service.weights.passing),
    };
    let page = Service {
        frame,
        name: &first.name,
        tags: tags.into_iter().map(String::as_str).collect(),
        counts,
        matching,
        invalid_filter,
        versions,
        list,
        instances: shown.iter().map(|it| instance(it, &history, cx)).collect(),
        placements: shown.iter().map(placement).collect(),
        history: events(&history, &services, cx),
        domain: &cx.context.domain,
        dashboard: dashboard(&first.name, cx),
        ports: ports.into_iter().take(List::PAGE_LEN).collect(),
        weights: has_one_weight.then_some((first.weights.passing, first.weights.warning)),
        meta: first
            .meta
            .iter()
            .flatten()
            .filter(is_common)
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect(),
        queries: queries.map(|it| it.name.as_str()).filter(|it| !it.is_empty()).collect(),
        config: has_config.then_some(folder),
    };
    (200, document(&page, cx))
}

fn matches(it: &HealthInstance<'_>, condition: &Condition, cx: &QueryContext<'_>) -> bool {
    match condition {
        Condition::Words(words) if words.is_empty() => true,
        Condition::Words(words) => {
            let (node, service, zone) = (it.node, it.service, it.service.locality().zone);
            let fields = [&service.id, &node.name, &node.address, &service.address, &zone];
            let fields: Vec<_> =
                fields.into_iter().chain(&service.tags).map(|it| it.to_lowercase()).collect();
            words.iter().all(|word| fields.iter().any(|it| it.contains(word)))
        }
        Condition::Expression(filter) => filter.accepts_within(it, cx.steps),
    }
}

/// What identifies an instance in a form.
pub(super) fn object(node: &str, id: &str) -> String {
    format!("{}/{}", segment(node), segment(id))
}

/// The node and the id in an [`object`].
pub(super) fn parse_object(object: &str) -> Option<(String, String)> {
    let (node, id) = object.split_once('/').filter(|it| !it.0.is_empty() && !it.1.is_empty())?;
    Some((decode(node).into_owned(), decode(id).into_owned()))
}

/// The URL of the service's dashboard, if the configuration has a template.
fn dashboard(service: &str, cx: &QueryContext<'_>) -> Option<String> {
    let values = [
        ("{{Service.Name}}", service),
        ("{{Datacenter}}", &cx.context.datacenter),
        ("{{Service.Namespace}}", "default"),
        ("{{Service.Partition}}", "default"),
    ];
    let template = cx.context.dashboard_url.clone()?;
    Some(values.iter().fold(template, |url, (name, value)| url.replace(name, &segment(value))))
}

/// The changes of all checks that the health of a service on these `nodes` depends on.
pub(super) fn changes<'a>(
    name: &str,
    nodes: BTreeSet<&str>,
    cx: &QueryContext<'a>,
) -> Vec<&'a HealthChange> {
    let of_nodes = nodes.into_iter().flat_map(|it| cx.snapshot.node_history(it));
    // A node joins before it has instances.
    let of_nodes = of_nodes.filter(|it| (it.old, it.new) != (None, Some(Status::Passing)));
    cx.snapshot.service_history(name).chain(of_nodes).collect()
}

pub(super) fn instance<'a>(
    it: &HealthInstance<'a>,
    history: &[&'a HealthChange],
    cx: &QueryContext<'_>,
) -> Instance<'a> {
    let (node, service) = (it.node, it.service);
    let failing = || it.checks.iter().copied().filter(|it| it.status != Status::Passing);
    let own = history.iter().copied().filter(|change| {
        change.node == node.name && (change.service.is_empty() || change.service_id == service.id)
    });
    let own: Vec<_> = own.collect();
    let last = own.iter().map(|it| it.at).max();
    Instance {
        id: &service.id,
        object: object(&node.name, &service.id),
        node: &node.name,
        address: with_port(host(it.node, service), service.port),
        health: instance_health(&it.checks),
        checks: it.checks.len(),
        failing: failing().map(|it| check_row(it, cx)).collect(),
        version: version(it),
        day: day(Some(service.create), &own, failing(), cx),
        changed: last.max(cx.snapshot.time_of(service.modify)),
    }
}

/// The address of an instance, or else that of its node.
pub(crate) fn host<'a>(node: &'a Node, service: &'a tribune_state::Service) -> &'a str {
    if service.address.is_empty() { &node.address } else { &service.address }
}

pub(super) fn with_port(host: &str, port: i64) -> String {
    match port {
        0 => host.to_owned(),
        port if host.contains(':') => format!("[{host}]:{port}"),
        port => format!("{host}:{port}"),
    }
}

/// The versions of the instances, the most frequent first. Each has the number of its instances, and of those
/// that do not pass.
fn versions<'a>(
    instances: &[HealthInstance<'a>],
    health: impl Fn(&HealthInstance<'_>) -> Health,
) -> Vec<(&'a str, usize, usize)> {
    let mut versions: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    for instance in instances {
        let Some(version) = version(instance) else { continue };
        let (count, failing) = versions.entry(version).or_default();
        *count += 1;
        *failing += usize::from(health(instance) != Health::Passing);
    }
    let mut versions: Vec<_> =
        versions.into_iter().map(|(name, (count, failing))| (name, count, failing)).collect();
    sort::by_key(&mut versions, |it| Reverse(it.1));
    versions
}

fn version<'a>(instance: &HealthInstance<'a>) -> Option<&'a str> {
    instance.service.meta.as_ref()?.get(VERSION).map(String::as_str)
}

/// The name of the version in the metadata of an instance.
const VERSION: &str = "version";
