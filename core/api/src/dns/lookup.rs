//! The selection of instances for an answer.

use std::iter;

use serde_json::Value;
use tribune_base::bug;
use tribune_base::rng::Rng;
use tribune_state::mesh::Route;
use tribune_state::{HealthInstance, Instance, Locality, Node, Reader, Service, Status, aggregate};

use super::zone::Zone;
use super::{Config, RecordKind};
use crate::balance::{self, Zones};
use crate::v1::catalog::has_tag;
use crate::v1::catalog::place;

/// An instance that clients may use.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate<'a> {
    /// The node of the instance.
    pub node: &'a Node,
    /// The instance.
    pub service: &'a Service,
    /// The worst status of the checks of the instance and of its node: passing or warning.
    pub status: Status,
    /// The one of its `Ports` that the question names.
    pub named_port: Option<i64>,
}

/// The instances of `service` that clients may use, only those with `tag` if there is one. Upper
/// and lower case are equal in names and tags.
pub(super) fn candidates<'a>(
    snapshot: Reader<'a>,
    config: &Config,
    service: &str,
    route: Route,
    tag: Option<&str>,
) -> Vec<Candidate<'a>> {
    if route == Route::Direct {
        return usable(snapshot.statuses(service), snapshot, config, tag).collect();
    }
    let all = snapshot.routed(service, route).into_iter().map(
        |HealthInstance { node, service, checks }| (Instance { node, service }, aggregate(checks)),
    );
    usable(all, snapshot, config, tag).collect()
}

/// Passes the instances for an answer about `service` to `add_records`, in their order. That returns whether the answer
/// has records now.
#[inline]
pub(super) fn select<'a>(
    zone: &Zone<'a>,
    service: &str,
    tag: Option<&'a str>,
    kind: RecordKind,
    rng: &mut Rng,
    mut add_records: impl FnMut(&mut dyn Iterator<Item = Candidate<'a>>, &mut Rng) -> bool,
) {
    let Zone { snapshot, config, .. } = *zone;
    if let Some(caller) = &config.locality
        && snapshot.lookup_policy(service).prefers_zone
    {
        let near = &mut draw_weighted(zone, service, tag, kind, Some(caller), rng.draw());
        // The zone may have only instances of another address family, or only such that the token may not see.
        if add_records(near, rng) {
            return;
        }
    }
    let all: &mut dyn Iterator<Item = _> =
        if kind == RecordKind::Srv || snapshot.has_equal_weights(service) {
            &mut usable(snapshot.draw_statuses(service, rng.draw()), snapshot, config, tag)
        } else {
            &mut draw_weighted(zone, service, tag, kind, None, rng.draw())
        };
    add_records(all, rng);
}

/// Those of `instances` that clients may use.
pub(super) fn usable<'a>(
    instances: impl Iterator<Item = (Instance<'a>, Status)>,
    snapshot: Reader<'a>,
    config: &Config,
    tag: Option<&str>,
) -> impl Iterator<Item = Candidate<'a>> {
    instances.filter_map(move |(it @ Instance { node, service }, status)| {
        let named_port = match tag {
            Some(tag) if !has_tag(service, tag) => Some(named_port(service, tag)?),
            Some(_) | None => None,
        };
        let is_kept = !is_usable(status, config) && snapshot.keeps(it, status);
        let status = if is_kept { Status::Passing } else { status };
        is_usable(status, config).then_some(Candidate { node, service, status, named_port })
    })
}

/// The instances of `service` that clients may use, in an order that follows their weights if the records have none.
/// With a `caller`, the order also follows the shares of the zones, and zones without a share are left out.
fn draw_weighted<'a>(
    zone: &Zone<'a>,
    service: &str,
    tag: Option<&'a str>,
    kind: RecordKind,
    caller: Option<&Locality>,
    seed: u64,
) -> impl Iterator<Item = Candidate<'a>> + use<'a> {
    let Zone { snapshot, config, .. } = *zone;
    let mut zones = caller.map(Zones::new);
    let mut classes = Vec::new();
    for class in snapshot.classes(service) {
        let sample = usable(iter::once(class.sample()), snapshot, config, tag).next();
        let weight = sample.map(|it| f64::from(it.weight()));
        if let Some(zones) = &mut zones {
            zones.add(class.locality(), weight.unwrap_or(0.0) * class.size() as f64);
        }
        // The client of an SRV record applies its weight.
        classes.extend(weight.map(|it| (class, if kind == RecordKind::Srv { 1.0 } else { it })));
    }
    if let Some(shares) = zones.and_then(Zones::shares) {
        classes.retain_mut(|(class, weight)| {
            let share = shares.per_weight(class.locality());
            *weight *= share;
            share != 0.0
        });
    }
    usable(balance::in_weighted_order(classes, seed), snapshot, config, tag)
}

/// The port that the labels `[tag.]name.port` select, if the instance has that tag and a port of that name.
fn named_port(service: &Service, labels: &str) -> Option<i64> {
    let labels = labels.strip_suffix(".port")?;
    let name = match labels.rsplit_once('.') {
        Some((tag, name)) => has_tag(service, tag).then_some(name)?,
        None => labels,
    };
    let ports = place::ports(service)?;
    let has_name =
        |it: &&Value| it["Name"].as_str().is_some_and(|it| it.eq_ignore_ascii_case(name));
    ports.as_array()?.iter().find(has_name)?["Port"].as_i64()
}

fn is_usable(status: Status, config: &Config) -> bool {
    match status {
        Status::Passing => true,
        Status::Warning => !config.only_passing,
        Status::Critical => bug!(C06),
        Status::Maintenance => false,
    }
}

impl<'a> Candidate<'a> {
    /// The instance with its status.
    pub(super) fn of(instance: &HealthInstance<'a>) -> Self {
        let status = aggregate(instance.checks.iter().copied());
        Self { node: instance.node, service: instance.service, status, named_port: None }
    }

    /// The weight for load balancing.
    pub(super) fn weight(&self) -> u16 {
        match self.status {
            Status::Passing | Status::Warning => balance::weight(self.service, self.status),
            Status::Critical | Status::Maintenance => 0,
        }
    }
}
