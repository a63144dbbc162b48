//! The list of services.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use tribune_state::{HealthInstance, Status, catalog};
use tribune_ui::page::{ServiceRow, Services};
use tribune_ui::{Counts, List, Order, Section};

use super::Place;
use super::frame::{Unhealthy, frame, problems};
use super::history::periods;
use super::service::changes;
use crate::evaluate::QueryContext;
use crate::filter::{Filter, FilterError, Rows};

/// A service that matches the filter.
struct Found<'a> {
    /// The name in lower case.
    name: &'a str,
    instances: Counts,
}

/// The condition in the filter of a list.
pub(super) enum Condition {
    /// Words in lower case, which a row must all contain. Without words, it accepts all rows.
    Words(Vec<String>),
    Expression(Filter),
}

pub(super) fn render(place: Place, list: &List, cx: &QueryContext<'_>) -> String {
    let unhealthy = Unhealthy::new(cx.snapshot);
    let has_operator = has_operator(&list.filter);
    let (condition, invalid_filter) =
        Condition::parse(&list.filter, has_operator, Rows::HealthInstances);
    let mut counts = Counts::default();
    let mut found = Vec::new();
    let mut has_services = false;
    for (name, len) in cx.snapshot.service_sizes() {
        has_services = true;
        if has_match(name, &condition, cx) {
            let instances = unhealthy.counts(name, len);
            counts.add(instances.worst(), 1);
            if list.health.is_none_or(|it| it == instances.worst()) {
                found.push(Found { name, instances });
            }
        }
    }
    // The services are sorted by name already, and the sort is stable.
    match list.order {
        Order::Name => {}
        Order::Health => found.sort_by_key(|it| Reverse(it.instances.worst())),
        Order::Size => found.sort_by_key(|it| Reverse(it.instances.total())),
    }
    let shown = list.on_page(found.iter());
    let rows: Vec<_> = shown.map(|it| (it, cx.snapshot.health_service(it.name).1)).collect();
    tribune_ui::render(&Services {
        frame: frame(place, Section::Services, &unhealthy, cx),
        list,
        invalid_filter,
        has_services,
        counts,
        rows: rows.iter().map(|(found, instances)| row(found, instances, cx)).collect(),
    })
}

fn row<'a>(
    found: &Found<'a>,
    instances: &'a [HealthInstance<'a>],
    cx: &QueryContext<'_>,
) -> ServiceRow<'a> {
    let changes = changes(found.name, instances, cx);
    let checks = instances.iter().flat_map(|it| it.checks.iter().copied());
    let named = instances
        .iter()
        .flat_map(|it| it.checks.iter().map(move |check| (it.node.name.as_str(), *check)));
    let newest = instances.iter().map(|it| it.service.modify).max();
    let newest = newest.and_then(|it| cx.snapshot.time_of(it));
    let tags: BTreeSet<_> = instances.iter().flat_map(|it| &it.service.tags).collect();
    ServiceRow {
        name: instances.first().map_or(found.name, |it| &it.service.name),
        tags: tags.into_iter().map(String::as_str).collect(),
        instances: found.instances,
        problems: problems(named),
        changed: changes.iter().map(|it| it.at).max().max(newest),
        day: periods(&changes, checks.filter(|it| it.status != Status::Passing)),
    }
}

impl Condition {
    /// Parses a filter for `rows`, which is an expression if it `has_operator`. If the expression is
    /// invalid, the condition accepts all rows, and the second value is the reason.
    pub(super) fn parse(text: &str, has_operator: bool, rows: Rows) -> (Self, Option<String>) {
        if !has_operator {
            let words = text.split_whitespace().map(str::to_lowercase).collect();
            return (Self::Words(words), None);
        }
        match Filter::parse(text).and_then(|it| it.check(rows).map(|()| it)) {
            Ok(filter) => (Self::Expression(filter), None),
            Err(error) => (Self::Words(Vec::new()), Some(explain(&error))),
        }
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
        Condition::Expression(filter) => {
            cx.snapshot.health_service(service).1.iter().any(|it| filter.accepts(it))
        }
    }
}

/// Whether the text of a filter has an operator. Otherwise it consists of words.
pub(super) fn has_operator(text: &str) -> bool {
    let is_operator = |it: &str| ["in", "contains", "matches", "is"].contains(&it);
    text.contains("==") || text.contains("!=") || text.split_whitespace().any(is_operator)
}

/// The error of a filter as a sentence.
fn explain(error: &FilterError) -> String {
    match error {
        FilterError::Syntax { at, expected } => {
            format!("Character {} should start {expected}.", at + 1)
        }
        FilterError::TooLarge
        | FilterError::Selector(_)
        | FilterError::Operator { .. }
        | FilterError::Value { .. }
        | FilterError::Regex(_) => format!("{error}."),
    }
}

#[test]
fn text_with_an_operator_is_an_expression() {
    let kind = |text| match Condition::parse(text, has_operator(text), Rows::HealthInstances) {
        (_, Some(_)) => "invalid",
        (Condition::Words(_), None) => "words",
        (Condition::Expression(_), None) => "expression",
    };
    let cases = [
        ("", "words"),
        ("web", "words"),
        ("10.0.1 v2", "words"),
        ("v2 in Service.Tags", "expression"),
        ("Node.Node==n1", "expression"),
        ("v2 in", "invalid"),
        ("Nothing == 1", "invalid"),
    ];
    for (text, want) in cases {
        assert_eq!(kind(text), want, "{text}");
    }
}
