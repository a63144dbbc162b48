//! The list of nodes.

use std::cmp::Reverse;

use tribune_state::Node;
use tribune_ui::page::{NodeRow, Nodes};
use tribune_ui::{Counts, Health, List, Order, Section};

use super::Place;
use super::frame::{Unhealthy, agent, check_health, frame, problems};
use super::history::last_change;
use super::services::{Condition, has_operator};
use crate::evaluate::QueryContext;
use crate::filter::Rows;

pub(super) fn render(place: Place, list: &List, cx: &QueryContext<'_>) -> String {
    let unhealthy = Unhealthy::new(cx.snapshot);
    // An operator in upper case makes the filter an invalid expression, and the page shows the error.
    let has_operator = has_operator(&list.filter.to_lowercase());
    let (condition, invalid_filter) = Condition::parse(&list.filter, has_operator, Rows::Nodes);
    let accepts = |node: &Node| match &condition {
        Condition::Expression(filter) => filter.accepts(node),
        Condition::Words(words) => words.iter().all(|word| {
            node.name.to_lowercase().contains(word)
                || node.address.contains(word)
                || node.meta.iter().flatten().any(|it| it.1.to_lowercase().contains(word))
        }),
    };
    let mut counts = Counts::default();
    let mut found = Vec::new();
    for node in cx.snapshot.nodes().1.filter(|it| accepts(it)) {
        let health = unhealthy.nodes.get(node.name.as_str()).copied().unwrap_or(Health::Passing);
        counts.add(health, 1);
        if list.health.is_none_or(|it| it == health) {
            found.push((node, health));
        }
    }
    match list.order {
        Order::Name => {}
        Order::Health => found.sort_by_key(|it| Reverse(it.1)),
        Order::Size => {
            found.sort_by_cached_key(|it| Reverse(cx.snapshot.node_checks(&it.0.name).1.len()));
        }
    }
    let shown = list.on_page(found.iter());
    tribune_ui::render(&Nodes {
        frame: frame(place, Section::Nodes, &unhealthy, cx),
        list,
        invalid_filter,
        counts,
        rows: shown.map(|(node, _)| row(node, cx)).collect(),
    })
}

fn row<'a>(node: &'a Node, cx: &QueryContext<'a>) -> NodeRow<'a> {
    let (_, all) = cx.snapshot.node_checks(&node.name);
    let mut checks = Counts::default();
    all.iter().for_each(|it| checks.add(check_health(it), 1));
    let (role, distance) = agent(&node.name, cx);
    let newest = all.iter().filter_map(|it| last_change(it, cx)).max();
    let named = all.iter().map(|it| {
        let name = if it.is_of_node() { &it.name } else { &it.service_id };
        (name.as_str(), *it)
    });
    NodeRow {
        name: &node.name,
        address: &node.address,
        role,
        checks,
        problems: problems(named),
        distance,
        changed: newest.or_else(|| cx.snapshot.time_of(node.modify)),
    }
}
