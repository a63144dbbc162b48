//! The list of nodes.

use std::cmp::Reverse;

use tribune_state::Node;
use tribune_ui::page::{NodeRow, Nodes};
use tribune_ui::{Counts, Health, List, Order, Section};

use super::Place;
use super::condition::Condition;
use super::frame::{Unhealthy, agent, check_health, document, frame, problems};
use super::history::last_change;
use crate::evaluate::QueryContext;
use crate::filter::Rows;
use crate::sort;

pub(super) fn render(place: Place, list: &List, cx: &QueryContext<'_>) -> String {
    let unhealthy = Unhealthy::new(cx.snapshot);
    let (condition, invalid_filter) = Condition::parse(&list.filter, Rows::Nodes);
    let accepts = |node: &Node| match &condition {
        Condition::Expression(filter) => filter.accepts_within(node, cx.steps),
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
        Order::Health => sort::by_key(&mut found, |(node, health)| {
            Reverse((*health, *health == Health::Critical && agent(&node.name, cx).has_failed))
        }),
        Order::Size => {
            sort::by_key(&mut found, |it| Reverse(cx.snapshot.node_checks(&it.0.name).1.len()));
        }
    }
    let rows = list.on_page(found.iter()).map(|(node, health)| row(node, *health, cx)).collect();
    let nodes =
        Nodes { frame: frame(place, Section::Nodes, cx), list, invalid_filter, counts, rows };
    document(&nodes, cx)
}

fn row<'a>(node: &'a Node, health: Health, cx: &QueryContext<'a>) -> NodeRow<'a> {
    let (_, all) = cx.snapshot.node_checks(&node.name);
    let mut checks = Counts::default();
    all.iter().for_each(|it| checks.add(check_health(it), 1));

    let newest = all.iter().filter_map(|it| last_change(it, cx)).max();
    let named = all.iter().map(|it| {
        let name = if it.is_of_node() { &it.name } else { &it.service_id };
        (name.as_str(), *it)
    });
    NodeRow {
        health,
        name: &node.name,
        address: &node.address,
        agent: agent(&node.name, cx),
        checks,
        problems: problems(named),

        changed: newest.or_else(|| cx.snapshot.time_of(node.modify)),
    }
}
