//! The search for services, instances, nodes, keys and pages.

use tribune_state::acl::Kind;
use tribune_state::catalog::Instance;
use tribune_ui::page::{Hit, Search};
use tribune_ui::{Links, Section};

use super::folder::find;
use super::frame::{document, frame};
use super::service::{host, with_port};
use super::{Place, acl};
use crate::evaluate::QueryContext;
use crate::sort;

/// `text` is in lower case.
pub(super) fn render(place: Place, text: &str, cx: &QueryContext<'_>) -> String {
    let frame = frame(place, Section::Services, cx);
    let links = &frame.links;
    let matches = |name: &str| text.split_whitespace().all(|it| name.to_lowercase().contains(it));
    let hit = |section, name: &str, link| Hit { section, name: name.to_owned(), link };

    let sections = frame.sections().filter(|it| matches(it.name()));
    let mut hits: Vec<_> = sections.map(|it| hit(it, it.name(), links.section(it))).collect();
    let services = cx.snapshot.service_sizes().map(|it| &**it.0).filter(|it| matches(it));
    hits.extend(best(services, text).map(|it| hit(Section::Services, it, links.service(it))));
    let nodes = cx.snapshot.nodes().1.filter(|it| matches(&it.name) || matches(&it.address));
    let nodes = nodes.map(|it| it.name.as_str());
    hits.extend(best(nodes, text).map(|it| hit(Section::Nodes, it, links.node(it))));
    if !text.is_empty() {
        hits.extend(instances(&matches, links, cx));
    }
    let datacenters = frame.datacenters.iter().map(|it| it.name).filter(|it| matches(it));
    hits.extend(
        best(datacenters, text).map(|it| hit(Section::Datacenters, it, links.datacenter(it))),
    );
    for kind in [Kind::Policy, Kind::Role, Kind::AuthMethod] {
        let rows = cx
            .snapshot
            .acl_rows_of(kind)
            .filter(|it| frame.has_acl && !text.is_empty() && matches(&it.name));
        hits.extend(
            rows.take(HITS_MAX).map(|it| hit(Section::Access, &it.name, acl::link(it, links))),
        );
    }
    if !text.is_empty() && cx.listable(b"").is_some() {
        let (keys, _) = find(b"", text, false, HITS_MAX, cx);
        let keys = keys.iter().map(|it| &it.key);
        hits.extend(keys.map(|it| hit(Section::Keys, &String::from_utf8_lossy(it), links.key(it))));
    }
    document(&Search { frame, text, hits }, cx)
}

/// The first instances whose id or address matches. One whose service is a hit itself needs no second one.
fn instances(matches: &dyn Fn(&str) -> bool, links: &Links, cx: &QueryContext<'_>) -> Vec<Hit> {
    let mut hits = Vec::new();
    for name in cx.snapshot.service_sizes().map(|it| &**it.0).filter(|it| !matches(it)) {
        for Instance { node, service } in cx.snapshot.service(name).1 {
            let address = with_port(host(node, service), service.port);
            if !matches(&service.id) && !matches(&address) {
                continue;
            }
            let link = links.instance(&service.name, &node.name, &service.id);
            hits.push(Hit {
                section: Section::Services,
                name: format!("{} at {address}", service.id),
                link,
            });
            if hits.len() == HITS_MAX {
                return hits;
            }
        }
    }
    hits
}

/// The best names. Those that start with `text` come first.
fn best<'a>(names: impl Iterator<Item = &'a str>, text: &str) -> impl Iterator<Item = &'a str> {
    let mut names: Vec<_> = names.collect();
    sort::by_key(&mut names, |it| !it.to_lowercase().starts_with(text));
    names.into_iter().take(HITS_MAX)
}

/// The maximum number of hits of each kind.
const HITS_MAX: usize = 8;
