//! Which instances of a service DNS returns, and why it omits the others. It asks the code that selects them for answers.
//!
//! One response may have only some of these instances, because its size is limited. Without a leader, the explanation
//! is of the last state of a server. The DNS of a client agent can then differ, because it applies what the agent has
//! seen since.

use std::collections::BTreeMap;

use tribune_acl::{Access, Resource};
use tribune_base::rng::Rng;
use tribune_base::text::is_dns_label;
use tribune_state::mesh::Route;
use tribune_state::{Instance, Reader, Status};

use super::host::{self, Target};
use super::lookup::{self, Candidate};
use super::name::{self, Lookup};
use super::zone::Zone;
use super::{Config, RecordKind, service};
use crate::balance::{ServiceLookup, TagAndPort};
use crate::v1::coordinate::Coordinates;

/// What DNS answers about one service.
pub(crate) struct Explanation<'a> {
    /// The full name of the service. `None`: no question can have it.
    pub(crate) name: Option<String>,
    /// `None`: the token for DNS is invalid.
    lookup: Option<(Reader<'a>, ServiceLookup<'a>)>,
    /// The types of the records that lead to each instance, by its node and its id.
    records: BTreeMap<(&'a str, &'a str), Vec<&'static str>>,
}

/// Why DNS does not return an instance.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Omission {
    /// No question can have the name of its service.
    Name,
    /// The token for DNS has expired, or does not exist.
    InvalidToken,
    /// That token may not read the service or the node.
    Denied(Resource),
    /// Clients should not use an instance with its status.
    Unhealthy,
    /// Its address is neither an IP address nor a name that a record can have.
    Address,
    /// The service prefers zones, and that of the instance gets no calls of this agent.
    OtherZone,
}

impl<'a> Explanation<'a> {
    /// `rows` are those that the token for DNS may see, if it is valid.
    pub(crate) fn new(
        service: &str,
        rows: Option<Reader<'a>>,
        coordinates: &'a Coordinates,
        config: &'a Config,
    ) -> Self {
        let zone = rows.map(|snapshot| Zone {
            config,
            snapshot,
            coordinates,
            datacenter: &config.datacenter,
            domain: &config.domain,
            now_unix: 0,
            seed: 0,
            excerpts: None,
        });
        let service = service.to_ascii_lowercase();
        let name = format!("{service}.service.{}", config.domain);
        let wanted = Lookup::Service { name: &service, tag: None };
        let is_found = is_dns_label(&service)
            && name::parse(&name, config).is_ok_and(|it| it.lookup == wanted);
        let (all, mut records) = (TagAndPort::default(), BTreeMap::<_, Vec<_>>::new());
        if let Some(zone) = zone.as_ref().filter(|_| is_found) {
            for kind in [RecordKind::A, RecordKind::Aaaa, RecordKind::Srv] {
                lookup::select(zone, &service, all, kind, &mut Rng::new(0), |candidates, _| {
                    let found = with_records(zone, kind, &name, candidates);
                    for (candidate, record) in &found {
                        let types = records
                            .entry((&*candidate.node.name, &*candidate.service.id))
                            .or_default();
                        let (host, _) = service::destination(zone, kind, &name, candidate);
                        // Questions for both versions of IP can have the same alias.
                        if fits_in_record(&host) && !types.contains(record) {
                            types.push(*record);
                        }
                    }
                    !found.is_empty()
                });
            }
        }
        let lookup = rows.map(|it| (it, lookup::begin(it, config, &service, Route::Direct, all)));
        Self { name: is_found.then_some(name), lookup, records }
    }

    /// The types of the records that can lead to an instance with this status.
    pub(crate) fn of(
        &self,
        instance: Instance<'a>,
        status: Status,
    ) -> Result<&[&'static str], Omission> {
        let Instance { node, service } = instance;
        if let Some(records) = self.records.get(&(&*node.name, &*service.id)) {
            return if records.is_empty() { Err(Omission::Address) } else { Ok(records) };
        }
        if self.name.is_none() {
            return Err(Omission::Name);
        }
        let (snapshot, lookup) = self.lookup.ok_or(Omission::InvalidToken)?;
        for (resource, name) in [(Resource::Service, &service.name), (Resource::Node, &node.name)] {
            if snapshot.permissions().access(resource, name.as_bytes()) < Access::Read {
                return Err(Omission::Denied(resource));
            }
        }
        Err(if lookup.judge((instance, status)).is_usable() {
            Omission::OtherZone
        } else {
            Omission::Unhealthy
        })
    }
}

/// The candidates that can have a record in the answer to a question of this kind, each with the type of its record.
fn with_records<'a>(
    zone: &Zone<'_>,
    kind: RecordKind,
    name: &str,
    candidates: &mut dyn Iterator<Item = Candidate<'a>>,
) -> Vec<(Candidate<'a>, &'static str)> {
    if kind == RecordKind::Srv {
        return candidates.map(|it| (it, "SRV")).collect();
    }
    let (mut addresses, mut aliases) = (Vec::new(), Vec::new());
    for candidate in candidates {
        match service::registered(&candidate, kind, name, zone.config.wan_addresses).0 {
            Target::Ip(address) if !host::wanted(kind, address) => {}
            Target::Ip(address) => {
                addresses.push((candidate, if address.is_ipv4() { "A" } else { "AAAA" }));
            }
            Target::Host(_) => aliases.push((candidate, "CNAME")),
        }
    }
    if addresses.is_empty() { aliases } else { addresses }
}

/// Whether a message can have this name (RFC 1035, section 2.3.4). The encoder leaves out the records of others.
fn fits_in_record(name: &str) -> bool {
    name.len() <= 253 && name.split('.').all(|it| (1..=63).contains(&it.len()))
}
