//! The list of services.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use tribune_state::{Check, catalog};
use tribune_ui::page::{ServiceRow, Services};
use tribune_ui::{Counts, List, Order, Section};

use super::Place;
use super::condition::Condition;
use super::frame::{Unhealthy, document, frame, problems};
use super::history::day;
use super::service::changes;
use crate::evaluate::QueryContext;
use crate::filter::Rows;
use crate::sort;

/// A service that matches the filter.
struct Found<'a> {
    /// The name in lower case.
    name: &'a str,
    instances: Counts,
}

pub(super) fn render(place: Place, list: &List, cx: &QueryContext<'_>) -> String {
    let unhealthy = Unhealthy::new(cx.snapshot);

    let (condition, invalid_filter) = Condition::parse(&list.filter, Rows::HealthInstances);
    let mut counts = Counts::default();
    let mut found = Vec::new();
    let mut has_services = false;
    for (name, len) in cx.snapshot.service_sizes() {
        has_services = true;
        if has_match(name, &condition, cx) {
            let instances = unhealthy.counts(name, len);
            counts.add(instances.of_service(), 1);
            if list.health.is_none_or(|it| it == instances.of_service()) {
                found.push(Found { name, instances });
            }
        }
    }
    // The services are sorted by name already, and the sort is stable.
    match list.order {
        Order::Name => {}
        Order::Health => sort::by_key(&mut found, |it| Reverse(it.instances.of_service())),
        Order::Size => sort::by_key(&mut found, |it| Reverse(it.instances.total())),
    }
    let shown = list.on_page(found.iter());
    document(
        &Services {
            frame: frame(place, Section::Services, cx),
            list,
            invalid_filter,
            has_services,
            counts,
            rows: shown.map(|it| row(it, unhealthy.checks(it.name), cx)).collect(),
        },
        cx,
    )
}

fn row<'a>(found: &Found<'a>, failing: &[&'a Check], cx: &QueryContext<'a>) -> ServiceRow<'a> {
    let (_, instances) = cx.snapshot.service(found.name);
    let changes = changes(found.name, instances.iter().map(|it| &*it.node.name).collect(), cx);
    let named = failing.iter().map(|it| (it.node.as_str(), *it));
    let newest = instances.iter().map(|it| it.service.modify).max();
    let newest = newest.and_then(|it| cx.snapshot.time_of(it));
    let tags: BTreeSet<_> = instances.iter().flat_map(|it| &it.service.tags).collect();
    ServiceRow {
        name: instances.first().map_or(found.name, |it| &it.service.name),
        tags: tags.into_iter().map(String::as_str).collect(),
        instances: found.instances,
        problems: problems(named),
        changed: changes.iter().map(|it| it.at).max().max(newest),
        day: day(
            instances.iter().map(|it| it.service.create).min(),
            &changes,
            failing.iter().copied(),
            cx,
        ),
    }
}

/// Whether an instance of the service fulfils the condition.
fn has_match(service: &catalog::Name, condition: &Condition, cx: &QueryContext<'_>) -> bool {
    match condition {
        Condition::Words(words) => {
            let is_missing = |it: &&String| !service.contains(it.as_str());
            let missing: Vec<_> = words.iter().filter(is_missing).collect();
            missing.is_empty()
                || cx.snapshot.service(service).1.iter().any(|it| {
                    let (node, service) = (it.node, it.service);
                    let fields = [&node.name, &node.address, &service.address];
                    let fields = fields.into_iter().chain(&service.tags);
                    let fields: Vec<_> = fields.map(|it| it.to_lowercase()).collect();
                    missing.iter().all(|word| fields.iter().any(|it| it.contains(*word)))
                })
        }
        Condition::Expression(filter) => cx
            .snapshot
            .health_service(service)
            .1
            .iter()
            .any(|it| filter.accepts_within(it, cx.steps)),
    }
}
