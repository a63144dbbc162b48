//! JSON of the agent's own services, checks and members.

use tribune_base::hash::fnv1a;
use tribune_state::{Check, Service};

use super::Member;
use crate::filter::{Filter, Row};
use crate::limits::Steps;
use crate::v1::catalog::place::{locality, ports, socket_path};
use crate::v1::catalog::{connect, proxy};
use crate::wire::json::{Json, Map, Or, object};

/// The answer to `/v1/agent/services`: an object by id.
pub(super) fn services(
    services: &[AgentService<'_>],
    (filter, steps): (Option<&Filter>, &Steps),
    len_max: usize,
) -> Json {
    let wanted: Vec<_> = services.iter().filter(|it| accepts(filter, *it, steps)).collect();
    Json::up_to(&Map(wanted.iter().copied().map(|it| (&it.service.id, it))), len_max)
}

/// The answer to `/v1/agent/checks`: an object by id.
pub(super) fn checks(
    checks: &[&Check],
    (filter, steps): (Option<&Filter>, &Steps),
    len_max: usize,
) -> Json {
    let wanted: Vec<_> = checks.iter().filter(|it| accepts(filter, **it, steps)).collect();
    Json::up_to(&Map(wanted.iter().copied().map(|it| (&it.id, it))), len_max)
}

/// The answer to `/v1/agent/members`.
pub(super) fn members(
    members: &[Member],
    (filter, steps): (Option<&Filter>, &Steps),
    is_visible: impl Fn(&str) -> bool,
    len_max: usize,
) -> Json {
    let sees = |it: &&Member| is_visible(&it.name);
    let wanted =
        || members.iter().filter(sees).filter(|it| accepts(filter, *it, steps)).collect::<Vec<_>>();
    // An agent is always a member of its own pools, so without members it is not in this pool.
    Json::up_to(&(!members.is_empty()).then(wanted), len_max)
}

/// The answer to `/v1/agent/service/<id>`, with a hash of its other fields.
pub(super) fn service_with_hash(service: AgentService<'_>) -> (Json, String) {
    let json = Json::of(&service).into_bytes();
    // Without the closing brace, before which the hash is inserted.
    let hash = format!("{:016x}", fnv1a(&json[..json.len() - 1]));
    (Json::of(&AgentService { hash: &hash, ..service }), hash)
}

/// A service as its agent shows it. Its fields have another order than in the catalog.
#[derive(Clone, Copy)]
pub(crate) struct AgentService<'a> {
    pub(crate) service: &'a Service,
    pub(crate) datacenter: &'a str,
    hash: &'a str,
}

impl<'a> AgentService<'a> {
    pub(crate) const fn of(service: &'a Service, datacenter: &'a str) -> Self {
        Self { service, datacenter, hash: "" }
    }
}

object! { AgentService<'_>, it =>
    "Kind"?: *it.service.kind,
    "ID": it.service.id,
    "Service": it.service.name,
    "Tags": it.service.tags,
    "Meta": Or(it.service.meta.as_ref(), "{}"),
    "Port": it.service.port,
    "Ports"?: ports(it.service),
    "Address": it.service.address,
    "SocketPath"?: socket_path(it.service),
    "TaggedAddresses"?: it.service.tagged_addresses,
    "Weights": it.service.weights,
    "EnableTagOverride": it.service.enable_tag_override,
    "ContentHash"?: it.hash,
    "Proxy"?: (!it.service.kind.is_empty()).then(|| proxy(it.service)),
    "Connect"?: connect(it.service),
    "Datacenter": it.datacenter,
    "Locality"?: locality(it.service),
}

// The protocol versions are those of the original that this release behaves like.
object! { Member, it =>
    "Name": it.name,
    "Addr": it.address.to_string(),
    "Port": u64::from(it.port),
    "Tags": it.tags,
    "Status": it.status as u64,
    "ProtocolMin": 1_u64,
    "ProtocolMax": 5_u64,
    "ProtocolCur": 2_u64,
    "DelegateMin": 2_u64,
    "DelegateMax": 5_u64,
    "DelegateCur": 4_u64,
}

fn accepts(filter: Option<&Filter>, row: &dyn Row, steps: &Steps) -> bool {
    filter.is_none_or(|it| it.accepts_within(row, steps))
}
