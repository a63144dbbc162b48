//! One node.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tribune_ui::page::{Node, NodeService};
use tribune_ui::{Health, List, Section};

use super::Place;
use super::frame::{absent, agent, check_health, document, frame};
use super::history::{check_row, events};
use super::locks::holder;
use crate::evaluate::QueryContext;
use crate::sort;

pub(super) fn render(place: Place, name: &str, cx: &QueryContext<'_>) -> (u16, String) {
    let frame = frame(place, Section::Nodes, cx);
    let Some(found) = cx.snapshot.node_services(name).1 else {
        let names = cx.snapshot.nodes().1.map(|it| it.name.as_str());
        let title = format!("No node has the name {name}");
        let history = events(&cx.snapshot.node_history(name).collect::<Vec<_>>(), &[], cx);
        return absent(frame, cx, title, history, name, names, |links, it| links.node(it));
    };
    let (node, (_, checks)) = (found.node, cx.snapshot.node_checks(name));
    let mut by_service = BTreeMap::<&str, Vec<_>>::new();
    checks.iter().for_each(|it| by_service.entry(&it.service_id).or_default().push(*it));
    let rows = |service: &str| {
        let checks = by_service.get(service).into_iter().flatten();
        let mut rows: Vec<_> = checks.map(|it| check_row(it, cx)).collect();
        sort::by_key(&mut rows, |it| Reverse(it.health));
        rows
    };

    let mut services: Vec<_> = found
        .services
        .iter()
        .map(|it| NodeService { name: &it.name, id: &it.id, port: it.port, checks: rows(&it.id) })
        .collect();
    sort::by_key(&mut services, |it| {
        Reverse(it.checks.first().map_or(Health::Passing, |it| it.health))
    });
    let of_services = found.services.iter().flat_map(|it| cx.snapshot.service_history(&it.name));
    let of_services = of_services.filter(|it| it.node.eq_ignore_ascii_case(name));
    let mut changes: Vec<_> = of_services.chain(cx.snapshot.node_history(name)).collect();
    // Several services of the node can have one name.
    sort::by_key(&mut changes, |it| (it.at, &it.check, &it.service_id));
    changes.dedup();

    let worst = checks.iter().copied().filter(|it| it.is_of_node()).map(check_health).max();
    let page = Node {
        frame,
        name: &node.name,
        id: node.id.map(|it| it.to_string()),
        address: &node.address,
        agent: agent(&node.name, cx),
        health: worst.unwrap_or(Health::Passing),
        services,
        checks: rows(""),
        history: events(&changes, &found.services, cx),
        locks: locks(name, cx),
        meta: node
            .meta
            .iter()
            .flatten()
            .filter(|it| !it.1.is_empty())
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect(),
    };
    (200, document(&page, cx))
}

/// The first keys that sessions of a node have locked, each after its holder.
fn locks<'a>(node: &str, cx: &QueryContext<'a>) -> Vec<(String, &'a [u8])> {
    let locks = cx.locks().filter_map(|(id, entry)| {
        let session = cx.snapshot.session(id).1.filter(|it| it.node.eq_ignore_ascii_case(node))?;
        Some((holder(session), entry.key()))
    });
    locks.take(List::PAGE_LEN).collect()
}
