//! The instances for an answer, as the [selection](crate::balance) gives them.
//!
//! The order of the records follows the weights, and a weight of 0 puts a record last. The same holds for a prepared
//! query without `Near`, also after its failover.

use tribune_base::rng::Rng;
use tribune_state::mesh::Route;
use tribune_state::{Instance, Node, Reader, Service};

use super::zone::Zone;
use super::{Config, RecordKind};
use crate::balance::{Order, Placement, ServiceLookup, TagAndPort, port_named};
use crate::v1::catalog::{has_tag, place};

/// An instance that clients may use.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate<'a> {
    /// The node of the instance.
    pub node: &'a Node,
    /// The instance.
    pub service: &'a Service,
    /// Its share of the calls.
    pub placement: Placement,
    /// The one of its `Ports` that the question names.
    pub named_port: Option<i64>,
}

impl<'a> Candidate<'a> {
    /// The instance with its default port.
    pub(super) const fn of((instance, placement): (Instance<'a>, Placement)) -> Self {
        Self { node: instance.node, service: instance.service, placement, named_port: None }
    }

    fn with_port(self, wanted: TagAndPort<'_>) -> Self {
        Self { named_port: port_of(self.service, wanted).flatten(), ..self }
    }
}

/// SRV records carry the weights themselves.
pub(super) fn order_for(kind: RecordKind) -> Order {
    if kind == RecordKind::Srv { Order::ByZone } else { Order::ByShare }
}

/// What a question of this kind asks for. Only SRV records have a port.
pub(super) fn wanted<'a>(
    tag: Option<&'a str>,
    port: Option<&'a str>,
    kind: RecordKind,
) -> TagAndPort<'a> {
    TagAndPort { tag, port: port.filter(|_| kind == RecordKind::Srv) }
}

/// The lookup for a question about a service.
pub(super) fn begin<'a>(
    snapshot: Reader<'a>,
    config: &Config,
    service: &str,
    route: Route,
    wanted: TagAndPort<'_>,
) -> ServiceLookup<'a> {
    ServiceLookup::new(snapshot, service, route, config.only_passing, |it| {
        port_of(it.service, wanted).is_some()
    })
}

/// The usable instances of a service in all zones, by node and id.
pub(super) fn candidates<'a>(
    snapshot: Reader<'a>,
    config: &Config,
    service: &str,
    route: Route,
    wanted: TagAndPort<'_>,
) -> Vec<Candidate<'a>> {
    let (lookup, mut usable) = (begin(snapshot, config, service, route, wanted), Vec::new());
    for it in snapshot.routed(service, route) {
        let placement = lookup.judge_checks(&it);
        if let Some(named_port) = port_of(it.service, wanted).filter(|_| placement.is_usable()) {
            usable.push(Candidate { node: it.node, service: it.service, placement, named_port });
        }
    }
    usable
}

/// Passes the instances for an answer about `service` to `add_records`, in their order. That returns whether the answer
/// has records now. If the zones with a share have none, as for another address family, it gets all instances.
#[inline]
pub(super) fn select<'a>(
    zone: &Zone<'a>,
    service: &str,
    wanted: TagAndPort<'a>,
    kind: RecordKind,
    rng: &mut Rng,
    mut add_records: impl FnMut(&mut dyn Iterator<Item = Candidate<'a>>, &mut Rng) -> bool,
) {
    let Zone { snapshot, config, .. } = *zone;
    let lookup = begin(snapshot, config, service, Route::Direct, wanted);
    let mut add_for = |caller| {
        let drawn = lookup.draw(service, caller, order_for(kind), rng.draw(), move |it| {
            port_of(it.0.service, wanted).map(|_| it.1)
        });
        add_records(&mut drawn.map(|it| Candidate::of(it).with_port(wanted)), rng)
    };
    let caller = config.locality.as_ref().filter(|_| snapshot.lookup_policy(service).prefers_zone);
    if !add_for(caller) && caller.is_some() {
        add_for(None);
    }
}

fn port_of(service: &Service, wanted: TagAndPort<'_>) -> Option<Option<i64>> {
    wanted.port_of(&|it| has_tag(service, it), &|it| port_named(&place::ports(service)?, it))
}
