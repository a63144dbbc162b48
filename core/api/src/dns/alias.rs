//! Aliases: names that are registered as the address of a node or an instance. They are followed
//! within the zone.

use tribune_base::rng::Rng;
use tribune_state::excerpt::Subject;
use tribune_state::{Node, Service, Snapshot};

use super::answer::query_ttl;
use super::host::{self, Target};
use super::name::{self, Lookup, NameError};
use super::zone::Zone;
use super::{Elsewhere, Owner, Record, RecordData, RecordKind, lookup};
use crate::balance::{Order, TagAndPort};
use crate::v1::query::{Execution, QuerySource, Resolved};

/// Adds the record that makes `host` the canonical name of `owner`, and the records of `host`.
/// Returns where to find the rest of them.
pub(super) fn rows(
    zone: &Zone<'_>,
    kind: RecordKind,
    owner: Owner,
    host: &str,
    ttl: u32,
    rows: &mut Vec<Record>,
) -> Option<Elsewhere> {
    rows.push(Record { owner, ttl, data: RecordData::Cname(host.to_owned()) });
    if matches!(kind, RecordKind::Cname) { None } else { resolve(zone, kind, host, rows) }
}

/// Adds the records of `host` as far as this zone has them. Returns where to find the rest.
pub(super) fn resolve(
    zone: &Zone<'_>,
    kind: RecordKind,
    host: &str,
    rows: &mut Vec<Record>,
) -> Option<Elsewhere> {
    let mut visited = Vec::new();
    let mut host = host.to_owned();
    while let Some(next) = step(zone, kind, &host, rows) {
        // Registered names can form a cycle or a long chain.
        if STEPS_MAX <= visited.len() || visited.contains(&next.to_ascii_lowercase()) {
            return None;
        }
        visited.push(host.to_ascii_lowercase());
        host = next;
    }
    host.make_ascii_lowercase();
    match name::parse(&host, zone.config).map(|it| it.lookup) {
        Err(NameError::OutsideDomain) => Some(Elsewhere::Recursor),
        Ok(Lookup::PreparedQuery(_)) => zone.excerpts.map(|_| Elsewhere::Server),
        Ok(_) | Err(NameError::Unknown { .. }) => None,
    }
}

/// Adds the records of `host`. Returns the next alias, if `host` has no address.
fn step(zone: &Zone<'_>, kind: RecordKind, host: &str, rows: &mut Vec<Record>) -> Option<String> {
    // Each instance of a service can be an alias for all instances of another one.
    let room = ROWS_MAX.checked_sub(rows.len()).filter(|it| *it != 0)?;
    let lower = host.to_ascii_lowercase();
    let parsed = name::parse(&lower, zone.config).ok()?;
    if parsed.datacenter.is_some_and(|it| it != zone.config.datacenter) {
        return None;
    }
    let excerpt = match (zone.excerpts, parsed.lookup) {
        (Some(of), Lookup::Service { name, .. }) => Some(of(Subject::Service(name.into()))?),
        (Some(of), Lookup::Node(name)) => Some(of(Subject::Node(name.into()))?),
        _ => None,
    };
    let snapshot = excerpt.as_ref().map_or(zone.snapshot, Snapshot::all);
    let wan_addresses = zone.config.wan_addresses;
    let (targets, ttl) = match parsed.lookup {
        Lookup::Service { name, tag } => {
            let (zone, mut targets) = (Zone { snapshot, ..*zone }, Vec::new());
            let (wanted, rng) = (TagAndPort { tag, port: None }, &mut Rng::new(zone.seed));
            lookup::select(&zone, name, wanted, kind, rng, |candidates, _| {
                targets =
                    candidates.map(|it| target(it.node, it.service, kind, wan_addresses)).collect();
                targets.iter().any(|it| !matches!(it, Target::Ip(it) if !host::wanted(kind, *it)))
            });
            (targets, zone.config.service_ttl.of(name))
        }
        Lookup::PreparedQuery(name) => {
            let resolved = Resolved::find(snapshot, name).ok()?;
            let query_source = QuerySource { agent: zone.config.node.clone(), ip: None };
            let execution = Execution { query_source, seed: zone.seed, ..Execution::default() };
            let query = resolved.query();
            let instances = execution.instances(query, snapshot, zone.coordinates, Order::ByShare);
            let targets =
                instances.iter().map(|it| target(it.0.node, it.0.service, kind, wan_addresses));
            (targets.collect(), query_ttl(zone, &query.service.service, &query.dns_ttl))
        }
        Lookup::Node(name) => {
            let (_, node) = snapshot.node(name);
            let target = node.map(|it| host::target(host::of_node(it, kind, wan_addresses)));
            (target.into_iter().collect(), zone.config.node_ttl)
        }
        Lookup::Address(address) => (address.map(Target::Ip).into_iter().collect(), 0),
        Lookup::Apex
        | Lookup::Inner
        | Lookup::Mesh(..)
        | Lookup::Location { .. }
        | Lookup::Reverse(_) => (Vec::new(), 0),
    };
    let mut elsewhere = None;
    let before = rows.len();
    for target in targets {
        match target {
            _ if room <= rows.len() - before => break,
            Target::Ip(address) if host::wanted(kind, address) => {
                let row = Record::of(host, ttl, host::address(address));
                if !rows.contains(&row) {
                    rows.push(row);
                }
            }
            Target::Ip(_) => {}
            Target::Host(host) => elsewhere = elsewhere.or(Some(host)),
        }
    }
    let next = elsewhere.filter(|_| rows.len() == before)?.to_owned();
    rows.push(Record::of(host, ttl, RecordData::Cname(next.clone())));
    Some(next)
}

fn target<'a>(
    node: &'a Node,
    service: &'a Service,
    kind: RecordKind,
    wan_addresses: bool,
) -> Target<'a> {
    let of_node = || host::of_node(node, kind, wan_addresses);
    host::target(host::of_service(service, kind, wan_addresses).unwrap_or_else(of_node))
}

/// More records than fit into a message.
const ROWS_MAX: usize = 4_097;

/// The longest chain of aliases.
const STEPS_MAX: usize = 3;
