//! One instance of a service.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use percent_encoding::percent_decode_str;
use tribune_base::duration;
use tribune_base::secret::RedactedUrl;
use tribune_state::{Check, HealthInstance};
use tribune_ui::Section;
use tribune_ui::page::InstanceDetails;

use super::frame::{absent, document, frame};
use super::history::{check_row, events};
use super::{Path, Place, service};
use crate::evaluate::QueryContext;
use crate::sort;

/// A request for the page.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct InstancePage {
    pub(super) service: String,
    node: String,
    id: String,
}

impl InstancePage {
    /// Parses `SERVICE/instances/NODE/ID`. The original has further segments for the tabs of the page.
    pub(super) fn parse(path: &Path<'_>) -> Option<Self> {
        let segments: Vec<_> = path.rest.splitn(5, '/').collect();
        let [service, "instances", node, id, ..] = segments[..] else { return None };
        let [service, node, id] =
            [service, node, id].map(|it| percent_decode_str(it).decode_utf8_lossy().into_owned());
        Some(Self { service, node, id })
    }

    pub(super) fn render(&self, place: Place, cx: &QueryContext<'_>) -> (u16, String) {
        let frame = frame(place, Section::Services, cx);
        let mut history = service::changes(&self.service, BTreeSet::from([&*self.node]), cx);
        history.retain(|it| {
            it.node.eq_ignore_ascii_case(&self.node)
                && (it.service.is_empty() || it.service_id == self.id)
        });
        let is_wanted = |it: &HealthInstance<'_>| {
            it.service.id == self.id && it.node.name.eq_ignore_ascii_case(&self.node)
        };
        let (_, instances) = cx.snapshot.health_service(&self.service);
        let Some(found) = instances.iter().find(|it| is_wanted(it)) else {
            let title = format!("{} has no instance {} on {}", self.service, self.id, self.node);
            let names = instances.first().map(|it| &*it.service.name).into_iter();
            let history = events(&history, &[], cx);
            return absent(frame, cx, title, history, &self.service, names, |links, it| {
                links.service(it)
            });
        };
        let service = found.service;
        let mut checks: Vec<_> =
            found.checks.iter().map(|it| (check_row(it, cx), definition(it))).collect();
        sort::by_key(&mut checks, |it| Reverse(it.0.health));
        let locality = service.locality();
        let mut other_addresses = Vec::new();
        for (tag, it) in service.tagged_addresses.iter().flatten() {
            // An agent copies the address of an instance to some tags.
            if (&it.address, it.port) != (&service.address, service.port) {
                other_addresses.push((&**tag, service::with_port(&it.address, it.port)));
            }
        }
        let page = InstanceDetails {
            frame,
            service: &service.name,
            instance: service::instance(found, &history, cx),
            tags: service.tags.iter().map(String::as_str).collect(),
            meta: service.meta.iter().flatten().map(|it| (&**it.0, &**it.1)).collect(),
            other_addresses,
            passing_weight: service.weights.passing,
            warning_weight: service.weights.warning,
            region: locality.region,
            zone: locality.zone,
            checks,
            history: events(&history, &[service], cx),
        };
        (200, document(&page, cx))
    }
}

/// What a check examines, and how often, as far as the catalog has that.
fn definition(check: &Check) -> String {
    let Some(it) = &check.definition else { return String::new() };
    let url = RedactedUrl::new(&it.http).to_string();
    let mut parts = vec![url, it.tcp.clone(), it.udp.clone(), it.grpc.clone()];
    if !it.interval.is_zero() {
        parts.push(format!("every {}", duration::format(it.interval)));
    }
    parts.retain(|it| !it.is_empty());
    parts.join(" ")
}
