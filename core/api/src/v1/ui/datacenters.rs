//! The datacenters, as the WAN pool of this server knows them.

use tribune_ui::page::Datacenters;
use tribune_ui::{Datacenter, Section, WanServer};

use super::Place;
use super::frame::{document, frame};
use crate::evaluate::QueryContext;

/// `unreachable`: the page replaces one of this datacenter.
pub(super) fn render(
    place: Place,
    unreachable: Option<&str>,
    cx: &QueryContext<'_>,
) -> (u16, String) {
    let frame = frame(place, Section::Datacenters, cx);
    let status = match unreachable {
        None => 200,
        Some(name) if frame.datacenters.iter().any(|it| it.name == name) => 503,
        Some(_) => 404,
    };
    (status, document(&Datacenters { frame, unreachable }, cx))
}

/// A datacenter, and the round-trip time from this server to the nearest server there.
pub(super) fn datacenter<'a>(name: &'a str, cx: &QueryContext<'a>) -> Datacenter<'a> {
    let find = |name: &str| cx.coordinates.datacenters.iter().find(|it| *it.name == *name);
    let here = find(&cx.context.datacenter).and_then(|it| it.servers.get(&*cx.context.node));
    let there = find(name);
    let members = there.into_iter().flat_map(|it| &it.members);
    let alive = members.clone().filter(|it| it.failed.is_none());
    let distances = alive.filter_map(|it| Some(here?.distance(there?.servers.get(&it.name)?)));
    let servers = members.map(|it| WanServer {
        name: cx.server_name(&it.name).unwrap_or_default(),
        address: it.address,
        failed: it.failed,
    });
    Datacenter { name, distance: distances.min(), servers: servers.collect() }
}
